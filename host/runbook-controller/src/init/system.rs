//! The questions about the backup of whole hosts.

use std::path::Path;

use runbook_report::status::HostCoverage;

use super::backups::ask_until;
use super::repositories::KEEPER;
use super::{HostReport, Scheme};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::recoveries::hosts_file;
use crate::status;

/// The label of those hosts.
pub(super) const LABEL: &str = "system";

/// The runbook that saves them.
pub const SAVE: &str = "system-save.toml";
pub(super) const RESTORE: &str = "system-restore.toml";

pub(super) fn has(host: &str) -> bool {
    hosts_file::labelled(LABEL).iter().any(|it| it == host)
}

/// Offers it for the hosts that serve something. The nodes of a cluster come back with that.
pub fn offer(found: &[HostReport], frontend: &Frontend) -> Result<(), ControllerError> {
    let serving = found.iter().filter(|it| it.serves && !Scheme::cluster_hosts().contains(&it.id));
    let usual = Vec::from_iter(serving.map(|it| &*it.id)).join(" ");
    if usual.is_empty() {
        return Ok(());
    }
    let question = format!(
        "A whole machine can be saved: packages, settings, users, services and data.\nWhich ones, with blanks between \
         them, or none? [{usual}] "
    );
    let hosts = ask_until(frontend, &question, |answer| {
        let words = if answer.is_empty() { &usual } else { answer }.split([' ', ',']);
        let hosts = Vec::from_iter(words.filter(|it| !["", "none"].contains(it)).map(str::to_owned));
        check(&hosts).map(|()| hosts)
    })?;
    add(&hosts, frontend).map(drop)
}

fn check(hosts: &[String]) -> Result<(), String> {
    let mut known = hosts_file::hosts();
    known.retain(|it| !hosts_file::labelled(KEEPER).contains(it));
    match hosts.iter().find(|it| !known.contains(it)) {
        Some(host) if hosts_file::hosts().contains(host) => {
            Err(format!("{host} keeps the second copy, so it can't be a saved host"))
        }
        Some(host) => Err(format!("{host} isn't among the hosts of this folder: {}", known.join(", "))),
        None => Ok(()),
    }
}

/// Gives hosts the label. Returns false if the user doesn't want other hosts to read their keys.
pub fn add(hosts: &[String], frontend: &Frontend) -> Result<bool, ControllerError> {
    check(hosts).map_err(ControllerError::usage)?;
    let mut sharing = Scheme::Hosts.hosts();
    sharing.extend(Vec::from_iter(hosts.iter().filter(|it| !sharing.contains(it)).cloned()));
    let question = format!(
        "{} share one repository, so root on each can read\nthe saved keys and password hashes of all. Is that all right?",
        sharing.join(", ")
    );
    if sharing.len() > 1 && !hosts.iter().all(|it| has(it)) && !frontend.agrees(&question, false)? {
        frontend.hint("for a repository of its own, run `runbook init` for that host in another folder");
        return Ok(false);
    }
    hosts.iter().try_for_each(|host| hosts_file::add_label(host, LABEL)).map(|()| true)
}

/// Asks about each thing that the first night has left unprotected. Returns the paths to save, each as HOST:PATH.
pub fn ask_about_gaps(hosts: &[HostCoverage], frontend: &Frontend) -> Result<Vec<String>, ControllerError> {
    let mut include = Vec::new();
    for address in hosts.iter().filter(|it| has(&it.host)).flat_map(|it| &it.open) {
        let choices = &["save", "waive", "later"][usize::from(!address.contains(":/"))..];
        let question = format!("{address} is unprotected: {}? [later] ", choices.join(", "));
        let parse = |answer: &str| {
            choices.iter().rfind(|it| it.starts_with(&answer.to_lowercase())).ok_or("name one of them".to_owned())
        };
        match *ask_until(frontend, &question, parse)? {
            "save" => include.push(address.clone()),
            "waive" => status::waive(Path::new("."), std::slice::from_ref(address))?,
            _ => {}
        }
    }
    Ok(include)
}
