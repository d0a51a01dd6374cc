//! `runbook init`: a first inventory and runbook, from what a person has already.

mod ansible;
mod found;
mod text;
mod vault;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;

use found::{Cluster, Found, Host, Project};

use crate::args;
use crate::commands::exec;
use crate::commands::new::{ask, write};
use crate::error::CliError;

/// The files that are written.
const HOSTS: &str = "hosts.toml";
const RUNBOOK: &str = "home.toml";

/// Where people keep their Ansible inventories.
const INVENTORIES: [&str; 8] = [
    "inventory.yml",
    "inventory.yaml",
    "inventory.ini",
    "inventory/hosts.yml",
    "inventory/hosts.yaml",
    "inventory/hosts",
    "inventory",
    "hosts.yml",
];

/// Looks around, asks, writes, and plans.
pub(crate) async fn run(args: args::Init) -> Result<u8, CliError> {
    if let Some(there) = [HOSTS, RUNBOOK].into_iter().find(|file| Path::new(file).exists()) {
        return Err(CliError::usage(format!("{there} is there already")).hint("go to another folder, or remove it"));
    }
    let asks = !args.yes && io::stdin().is_terminal() && io::stderr().is_terminal();
    let inventory = match args.ansible {
        Some(file) => Some(file),
        None => INVENTORIES.iter().map(Path::new).find(|file| file.exists() && ansible::is_installed()).map(Into::into),
    };
    let mut found = Found::default();
    if let Some(file) = inventory {
        (found.hosts, found.left_out) = ansible::hosts(&file)?;
        let title = format!("Hosts of {}", file.display());
        found.hosts = chosen(asks, &title, std::mem::take(&mut found.hosts), |host| &host.name)?;
    }
    let more = found::ssh_hosts()?.into_iter().filter(|host| !found.hosts.iter().any(|known| known.is(host)));
    found.hosts.extend(chosen(asks, "Hosts of ~/.ssh/config", more.collect(), |host: &Host| &host.name)?);
    found.clusters =
        chosen(asks, "Clusters of your kubeconfig", found::clusters(), |cluster: &Cluster| &cluster.context)?;
    found.projects = chosen(asks, "Compose projects", found::projects(), |project: &Project| &project.path)?;
    found.name_apart();

    write(HOSTS, &text::inventory(&found))?;
    write(RUNBOOK, &text::runbook(&found))?;
    let mut out = anstream::stdout().lock();
    let _ = writeln!(out, "wrote {HOSTS}: your machines\nwrote {RUNBOOK}: a runbook that looks at them\n");
    drop(out);
    exec::plan(args::Plan { inputs: args::Inputs::of(RUNBOOK), detailed_exitcode: false, show_private: false }).await
}

/// Those that a person picks; all of them where nobody is asked.
fn chosen<T>(asks: bool, title: &str, all: Vec<T>, name: impl Fn(&T) -> &String) -> Result<Vec<T>, CliError> {
    if !asks || all.is_empty() {
        return Ok(all);
    }
    let names: Vec<&str> = all.iter().map(|one| name(one).as_str()).collect();
    let question = format!("{title}, with blanks between them, or none [{}]: ", names.join(" "));
    loop {
        let said = ask(&question)?;
        let words: Vec<&str> = said.split([' ', ',']).filter(|word| !word.is_empty()).collect();
        match words[..] {
            [] => return Ok(all),
            ["none"] => return Ok(Vec::new()),
            _ => {}
        }
        match words.iter().find(|word| !names.contains(word)) {
            Some(unknown) => {
                let _ = writeln!(anstream::stderr().lock(), "{unknown} isn't among them.");
            }
            None => {
                let is_wanted = |one: &T| words.contains(&name(one).as_str());
                return Ok(all.into_iter().filter(is_wanted).collect());
            }
        }
    }
}
