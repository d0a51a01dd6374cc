//! Sets up the nightly backups of the current folder's inventory.
//!
//! The caller first has [`ask_and_write`] complete the inventory for all [`schemes`], since each job gets a copy of it.
//! For each scheme, it then sets up the [access](super::access), runs the runbooks, and installs the jobs that
//! [`ask_for_nights`] returns. Each part can be repeated.

use std::path::{Path, PathBuf};

use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};

use super::access::prepare_logins;
pub use super::installed::Nights;
use super::repositories::{self, KEEPER, server_of};
use super::{Scheme, installed};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::monitoring::Monitoring;
use crate::reader::TargetReader;
use crate::recoveries::{CopyEvent, INVENTORY_FILE, hosts_file};
use crate::schedule::{ScheduleOptions, ScheduleTime};
use crate::setup::table;
use crate::survey::Survey;
use crate::{notify, programs, session, transport};

/// The retention that is offered.
const KEEP: &str = "7 daily, 4 weekly, 12 monthly";

/// The answer that stands for this computer.
const HERE: &str = "here";

/// Returns the backups that the inventory calls for. If its labels name none, the user is asked for the Docker hosts.
pub fn schemes(frontend: &Frontend) -> Result<Vec<Scheme>, ControllerError> {
    if !Path::new(INVENTORY_FILE).exists() {
        return Err(
            ControllerError::usage(format!("there is no {INVENTORY_FILE} here")).hint("`runbook init` writes it")
        );
    }
    if !frontend.prompts.is_interactive() {
        return Err(ControllerError::usage("the backup needs answers, and there is no terminal")
            .hint("in a script, use `runbook new --from compose-save`, `exec` and `schedule --store-secrets`"));
    }
    if Scheme::of_inventory()?.is_empty() && !hosts_file::ask_for_label(Scheme::Hosts.label(), frontend)? {
        return Err(ControllerError::usage(format!("no host in {INVENTORY_FILE} has the label \"docker\""))
            .hint("`runbook init --system HOST` saves a machine without containers")
            .hint("the nodes of a cluster need the labels that docs/guides/cluster.md lists"));
    }
    Scheme::of_inventory()
}

/// Asks for the repository, its password and the retention, and writes the runbooks.
pub async fn ask_and_write(
    scheme: Scheme,
    frontend: &Frontend,
    report: &dyn Fn(CopyEvent<'_>),
) -> Result<(), ControllerError> {
    scheme.write(frontend, report).await?;
    let Some(input) = scheme.repository_input() else {
        if !hosts_file::missing(&["backup"]).is_empty() && !hosts_file::ask_for_label("backup", frontend)? {
            return Err(ControllerError::usage("no machine has the label \"backup\", so none keeps the copies"));
        }
        return scheme.write_save("", report);
    };
    let inventory = session::prepare_without_secrets(Path::new(&scheme.restore()), &[], frontend).await?.inventory;
    repositories::ask_for_first(scheme, input, &inventory, frontend)?;
    repositories::ask_for_password(scheme, frontend)?;
    let question = format!("Remove old backups, and keep {KEEP} ones?");
    let prunes = scheme.saves().iter().any(|it| !Path::new(it).exists()) && frontend.agrees(&question, true)?;
    scheme.write_save(if prunes { KEEP } else { "" }, report)?;
    scheme.write_upkeep("check", &table([]), report)?;
    repositories::ask_for_copy(scheme, &inventory, frontend)?;
    let Some(file) = scheme.second_copy() else { return Ok(()) };
    let question = format!("Thin out the copy, and keep {KEEP} states of it?");
    let prunes = prunes || !Path::new(&file).exists() && frontend.agrees(&question, true)?;
    scheme.write_upkeep("copy", &table([("copy_keep", if prunes { KEEP } else { "" }.into())]), report)
}

/// Asks whether the hosts that nothing saves need no backup, so that `status` doesn't miss one.
pub fn ask_about_other_hosts(frontend: &Frontend) -> Result<(), ControllerError> {
    let mut settled = hosts_file::labelled("no-backup");
    settled.extend(Scheme::of_inventory()?.into_iter().flat_map(Scheme::hosts));
    let others = Vec::from_iter(hosts_file::hosts().into_iter().filter(|host| !settled.contains(host)));
    let question = format!("Nothing is saved of {}. Is that all right?", others.join(", "));
    if !others.is_empty() && frontend.agrees(&question, true)? {
        for error in others.iter().filter_map(|host| hosts_file::add_label(host, "no-backup").err()) {
            frontend.hint(&error.message);
        }
    }
    Ok(())
}

/// Asks where and when the jobs run, and who hears of them. Returns `None` if the user wants none. `programs` are
/// those that can be installed.
pub async fn ask_for_nights(
    scheme: Scheme,
    programs: &[PathBuf],
    frontend: &Frontend,
) -> Result<Option<Nights>, ControllerError> {
    let repository = [repositories::answer(scheme), repositories::address(scheme)];
    let mut kept = installed::ask_to_keep(&scheme.jobs(), &repository, frontend)?;
    let kept_job = |file: &str| kept.iter().find(|(_, job)| job.file.ends_with(file));
    if scheme.jobs().iter().all(|file| kept_job(file).is_some()) {
        return Ok(Some(kept));
    }
    let kept_save = kept_job(scheme.save());
    let programs = programs::with_architectures(programs)?;
    let session = prepare_logins(scheme, frontend).await?;
    let inventory = &session.inventory;
    let reader = TargetReader::of(&session, frontend);
    let saved = scheme.hosts();
    let mut hosts = Vec::from_iter(&saved);
    // A host elsewhere can't run steps that are meant for this computer.
    let is_any_local = hosts.iter().any(|name| transport::is_local(&inventory.hosts[*name]));
    hosts.extend(inventory.hosts.keys().filter(|name| !saved.contains(name)));
    hosts.retain(|name| !is_any_local && transport::uses_ssh(&inventory.hosts[*name]));
    // The jobs of a cluster store its password, so they stay away from the Docker hosts, and from what those can read.
    if matches!(scheme, Scheme::Cluster(_)) && Scheme::has_outsiders() {
        let server = repositories::address(Scheme::Hosts).and_then(|it| server_of(&it, inventory));
        if let Some(node) = server.filter(|server| saved.contains(server)) {
            frontend.hint(&format!("the Docker hosts can read files on {node}, which has their repository: move that"));
        }
        hosts.retain(|name| Some(*name) != server && (saved.contains(name) || !Scheme::Hosts.hosts().contains(name)));
    }
    let surveys = futures::future::join_all(hosts.iter().map(|host| Survey::of(&reader, host))).await;
    reader.close().await;
    let can_run = |it: &Survey| it.has("systemd", "yes") && programs.iter().any(|(arch, _)| it.has("arch", arch));
    for (host, survey) in hosts.iter().zip(&surveys).filter_map(|(host, survey)| Some((host, survey.as_ref().ok()?))) {
        if let Some(arch) = survey.all("arch").find(|it| !can_run(survey) && matches!(*it, "aarch64" | "x86_64"))
            && survey.has("systemd", "yes")
        {
            frontend.hint(&format!(
                "{host} has another processor. For jobs there, answer none, download runbook-{arch}, and run `runbook \
                 init --backups --program runbook-{arch}`"
            ));
        }
    }
    let able = hosts.iter().zip(surveys).filter(|(_, survey)| survey.as_ref().is_ok_and(can_run));
    let mut choices: Vec<&str> = able.map(|(host, _)| host.as_str()).chain([HERE, "none"]).collect();
    choices.sort_by_key(|it| kept_save.is_none_or(|(host, _)| host.as_deref().unwrap_or(HERE) != *it));

    let question =
        format!("Which machine is on at night, and runs the jobs: {}? [{}] ", choices.join(", "), choices[0]);
    let host = ask_until(frontend, &question, |answer| match answer {
        "" => Ok(choices[0]),
        _ => choices.iter().copied().find(|it| *it == answer).ok_or(format!("{answer} isn't among them")),
    })?;
    if host == "none" {
        return Ok(None);
    }
    let time = |question: &str, default: &str| {
        let parse = |answer: &str| ScheduleTime::parse(if answer.is_empty() { default } else { answer });
        ask_until(frontend, &format!("{question} [{default}] "), parse)
    };
    let save_at = kept_save.map_or_else(|| time("When should it save?", "03:00"), |(_, job)| Ok(job.when.clone()))?;
    let new_proof = scheme.proofs().into_iter().find(|file| kept_job(file).is_none());
    let prove_at = new_proof.map(|_| time("When should it make a test restore?", "sun 06:00")).transpose()?;
    let Monitoring { ping, notify, .. } = match kept_save {
        Some(_) => Monitoring {
            notify: ask_for_address("Address of an ntfy topic, for failures of the new jobs?", frontend)?,
            ..Monitoring::default()
        },
        None => ask_for_monitoring(frontend)?,
    };

    let job = |file: &str, when, ping| ScheduleOptions {
        file: PathBuf::from(file),
        vars: Vec::new(),
        exec: true,
        // The user has chosen the retention, which is the only question.
        yes: scheme.saves().contains(&file) || Some(file) == scheme.second_copy().as_deref(),
        when,
        monitoring: Monitoring { ping, notify: notify.clone(), metrics: None },
        store_secrets: false,
        updates: None,
        starts: true,
    };
    let host = (host != HERE).then(|| host.to_owned());
    let night = save_at.next(Timestamp::now(), &TimeZone::UTC, 1).first().map(|it| it.time()).unwrap_or_default();
    let later = |minutes: i64| {
        ScheduleTime::parse(&night.wrapping_add(minutes.minutes()).strftime("%H:%M").to_string())
            .map_err(ControllerError::internal)
    };
    let mut jobs = vec![(host.clone(), job(scheme.save(), save_at, ping))];
    for file in &scheme.saves()[1..] {
        jobs.push((host.clone(), job(file, later(30)?, None)));
    }
    let proofs = scheme.proofs().into_iter().zip(prove_at.iter().cycle());
    jobs.extend(proofs.map(|(file, at)| (host.clone(), job(file, at.clone(), None))));
    if let Some(file) = scheme.check() {
        jobs.push((host, job(&file, later(60)?, None)));
    }
    if let Some(file) = scheme.second_copy() {
        jobs.push((hosts_file::labelled(KEEPER).pop(), job(&file, later(120)?, None)));
    }
    jobs.retain(|(_, job)| kept_job(&job.file.to_string_lossy()).is_none());
    for (_, job) in &mut jobs {
        job.vars = installed::inputs(&job.file)?;
    }
    kept.extend(jobs);
    Ok(Some(kept))
}

fn ask_for_address(question: &str, frontend: &Frontend) -> Result<Option<String>, ControllerError> {
    ask_until(frontend, &format!("{question} [none] "), |answer| match answer {
        "" | "none" => Ok(None),
        _ if notify::is_address(answer) => Ok(Some(answer.to_owned())),
        _ => Err("it must begin with http:// or https://".to_owned()),
    })
}

/// Asks who hears of the nights.
pub(super) fn ask_for_monitoring(frontend: &Frontend) -> Result<Monitoring, ControllerError> {
    let address = |question| ask_for_address(question, frontend);
    let notify = address("Address of an ntfy topic, for messages about failures?")?;
    let ping = address("Address of a check in healthchecks or Uptime Kuma, which notices missed nights?")?;
    if notify.is_none() && ping.is_none() {
        frontend.hint("nobody will be told if a night fails: `runbook status --refresh` shows how they went");
    }
    Ok(Monitoring { ping, notify, metrics: None })
}

/// Asks a question until `parse` accepts the answer.
pub(super) fn ask_until<T>(
    frontend: &Frontend,
    question: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<T, ControllerError> {
    loop {
        match parse(&frontend.ask(question)?) {
            Ok(value) => return Ok(value),
            Err(why) => frontend.hint(&why),
        }
    }
}
