//! Keeps the state of a folder's repositories, and judges it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use runbook_language::plan::is_repository_input;
use runbook_report::status::{Fact, FactState, RepositoryStatus, one_line};

use super::evidence::{Evidence, REPOSITORIES, RunbookEvidence};
use super::open::{self, OpenedRepository, RepositoryHealth};
use super::outline;
use super::verdict::{DAY, Urgency, Verdict};
use crate::error::{ControllerError, ErrorKind};
use crate::freshness::UNSCHEDULED_LIMIT;
use crate::frontend::Frontend;
use crate::inputs::InputValues;
use crate::load::{self, FileCheck};
use crate::reader::TargetReader;
use crate::session::{self, Session, StepSelection};
use crate::status_store::{self, JobPlace, StoredJob};
use crate::{clock, run_folders, schedule};

/// Runs a job's wrapper with its arguments, as root.
pub(super) const SCRIPT: &str = r#"[ "$(id -u)" = 0 ] || set -- sudo -n "$@"; "$@" | head -c 2000000"#;

/// Opens the repositories of the runbooks that have a job or have run. `logins` has the sessions of remote jobs.
pub(super) async fn refresh(
    folder: &Path,
    logins: &BTreeMap<PathBuf, Session>,
    frontend: &Frontend,
) -> Result<(), ControllerError> {
    let (root, evidence) =
        (outline::canonical(folder)?, Evidence::collect(folder, &mut Verdict::new(folder, clock::now_ms()))?);
    let quiet = Frontend { notices: Frontend::unattended().notices, ..frontend.clone() };
    let mut runbooks = Vec::from_iter(evidence.runbooks.iter().filter(|it| it.outline.keeps_backups));
    // A job has its secrets, so nobody is asked.
    runbooks.sort_by_key(|it| it.jobs.is_empty());
    let mut all: Vec<OpenedRepository> = Vec::new();
    for runbook in runbooks {
        let (file, job) = (root.join(&runbook.file), runbook.jobs.iter().map(|it| &it.stored).find(|it| it.exec));
        let Some(vars) = job.map(|it| it.vars.clone()).or_else(|| last_inputs(runbook)) else { continue };
        let Ok(bare) = session::prepare_without_secrets(&file, &vars, &quiet).await else {
            all.push(OpenedRepository { name: format!("of {}", runbook.file), ..OpenedRepository::default() });
            continue;
        };
        let used = open::uses(&bare, open::keeps_backups);
        if used.keys().any(|name| !all.iter().any(|it| it.name == *name)) {
            let opened = match ask_job(job, logins.get(&file), frontend).await {
                Some(opened) => opened,
                None => open_from_here(&file, &vars, job, &quiet).await?,
            };
            for mut new in opened.into_iter().chain(used.values().map(|(it, _)| it.clone())) {
                new.is_of_job = job.is_some();
                all.extend((!all.iter().any(|it| it.name == new.name)).then_some(new));
            }
        }
        for (it, (own, _)) in all.iter_mut().filter_map(|it| used.get(&it.name).map(|own| (it, own))) {
            it.checked_by = it.checked_by.take().or(own.checked_by.clone());
            it.is_off_site = own.is_off_site;
            // With several repositories, or a folder on each host, a backup may be in another one.
            if used.len() == 1 && (!own.is_on_its_host || bare.used_targets().hosts.len() == 1) {
                it.error = it.error.take().or_else(|| lost_backup(runbook, &bare, it.health.as_ref()?));
            }
        }
    }
    all.iter_mut().for_each(|it| it.at = clock::now_ms());
    all.iter_mut().flat_map(|it| &mut it.health).for_each(|health| health.snapshots.clear());
    let path = status_store::path(REPOSITORIES, &root)?;
    status_store::try_write(&path, &all).map_err(|it| ControllerError::internal(format!("{}: {it}", path.display())))
}

/// Returns the runbooks of a folder, each with the inputs of its job, or else the repositories of its last run.
pub(crate) fn usual_inputs(folder: &Path) -> Result<Vec<(PathBuf, InputValues)>, ControllerError> {
    let evidence = Evidence::collect(folder, &mut Verdict::new(folder, clock::now_ms()))?;
    let keeps_any = evidence.runbooks.iter().any(|it| it.outline.keeps_backups);
    // The inventory may have been edited since that run.
    let inventory = crate::files::read_text(&folder.join(crate::recoveries::INVENTORY_FILE)).unwrap_or_default();
    let answers = inventory.parse::<toml::Table>().unwrap_or_default().remove("answers");
    let is_unanswered = |(name, _): &(String, String)| answers.as_ref().is_none_or(|it| it.get(name).is_none());
    let inputs = |runbook: &RunbookEvidence| {
        let earlier = || Some(last_inputs(runbook)?.into_iter().filter(is_unanswered).collect());
        let job = runbook.jobs.iter().map(|it| &it.stored).find(|it| it.exec);
        let given = job.map(|it| it.vars.clone()).or_else(earlier).into_iter().flatten().collect();
        (
            folder.join(&runbook.file),
            InputValues { given, secrets: job.and_then(schedule::stored_secrets).unwrap_or_default() },
        )
    };
    Ok(evidence.runbooks.iter().filter(|it| it.outline.keeps_backups || !keeps_any).map(inputs).collect())
}

/// Returns the repositories that the last run on this computer was given, if there was one that got anywhere.
fn last_inputs(runbook: &RunbookEvidence) -> Option<Vec<(String, String)>> {
    let run = runbook.runs.iter().rfind(|run| run.succeeded || !run.backups.is_empty())?;
    let inputs = run_folders::history(&run.run).ok()?.inputs;
    let named = inputs.as_object().into_iter().flatten().filter(|(name, _)| is_repository_input(name));
    Some(named.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect())
}

/// Says so if the repository lacks a backup that the last run has made in it.
fn lost_backup(runbook: &RunbookEvidence, session: &Session, health: &RepositoryHealth) -> Option<String> {
    let (run, job) = runbook.all_runs().max_by_key(|(run, _)| run.started)?;
    let is_same = |(name, value): &(String, String)| session.inputs.values.get(name).is_some_and(|it| it == value);
    let went_there = job.is_some() || last_inputs(runbook)?.iter().all(is_same);
    let mut made = run.backups.iter().filter(|it| went_there && !it.is_test && !it.snapshot.is_empty());
    let lost = made.find(|it| !health.snapshots.contains(&it.snapshot))?;
    Some(format!("it lacks the last backup of {} ({})", lost.subject, lost.snapshot))
}

/// Has a job on another host open its repositories. Returns `None` if that fails, as it does with an older program.
async fn ask_job(
    job: Option<&StoredJob>,
    logins: Option<&Session>,
    frontend: &Frontend,
) -> Option<Vec<OpenedRepository>> {
    let StoredJob { place: JobPlace::Host { host, wrapper }, file, vars, .. } = job? else { return None };
    let file = format!("--open=./{}", file.file_name()?.display());
    let vars = Vec::from_iter(vars.iter().map(|(name, value)| format!("--var={name}={value}")));
    let script = Vec::from_iter([SCRIPT, wrapper, "status", &file].into_iter().chain(vars.iter().map(String::as_str)));
    let reader = TargetReader::of(logins?, frontend);
    let output = reader.script(host, &script, true).await;
    reader.close().await;
    serde_json::from_slice(&output.ok()?.stdout.0).ok()
}

/// Returns nothing if a secret can't be read.
async fn open_from_here(
    file: &Path,
    vars: &[(String, String)],
    job: Option<&StoredJob>,
    frontend: &Frontend,
) -> Result<Vec<OpenedRepository>, ControllerError> {
    let values = InputValues {
        given: vars.iter().cloned().collect(),
        secrets: job.and_then(schedule::stored_secrets).unwrap_or_default(),
    };
    let loaded = load::load(file, FileCheck::Skip, frontend)?;
    match session::prepare_loaded(loaded, &values, StepSelection::default(), file, frontend).await {
        Ok(session) => open::open(&session, frontend).await,
        Err(error) if error.kind == ErrorKind::Cancelled => Err(error),
        Err(_) => Ok(Vec::new()),
    }
}

pub(super) fn judge(evidence: &Evidence, verdict: &mut Verdict) -> Vec<RepositoryStatus> {
    let judge = |it: &OpenedRepository| {
        let (name, ago) = (one_line(&it.name), verdict.ago(it.at));
        let facts = match (&it.error, &it.health) {
            (Some(why), _) => {
                let (text, command) = remedy(it, verdict);
                verdict.add(Urgency::Repository, format!("The repository {name} {text} ({ago}): {why}"), Some(command));
                vec![("opened", Fact::new(FactState::Bad, format!("failed {ago}: {why}"), Some(it.at)))]
            }
            (None, None) => vec![(
                "opened",
                Fact::new(FactState::Unknown, "no, since a password or another input is missing here", None),
            )],
            (None, Some(health)) => facts(it, health, evidence, verdict),
        };
        RepositoryStatus { name, facts }
    };
    let (shared, own): (Vec<_>, Vec<_>) = evidence.repositories.iter().partition(|it| it.is_shared_copy);
    let is_explained = own.iter().any(|it| it.is_copy && it.error.is_some());
    own.into_iter().chain(shared.into_iter().filter(|it| it.health.is_none() && !is_explained)).map(judge).collect()
}

/// Says what is wrong with a repository that has an error, and which command may help.
fn remedy(it: &OpenedRepository, verdict: &Verdict) -> (&'static str, String) {
    let says = |words: &str| it.error.iter().any(|why| why.contains(words));
    let is_wrong_password = says("the password does not open");
    match it.checked_by.as_ref().filter(|_| !is_wrong_password && !says("can't log in to the repository's server")) {
        _ if is_wrong_password && it.is_of_job => (
            "doesn't open for its job. If you have changed the password, update the jobs",
            verdict.folder_command("schedule", "--update"),
        ),
        _ if it.is_host_down => {
            ("wasn't opened. If a host was replaced, update the jobs", verdict.folder_command("schedule", "--update"))
        }
        _ if it.is_shared_copy => {
            ("doesn't open. The next pull mends its files' rights", "runbook init --access".to_owned())
        }
        Some(file) => ("isn't in order", format!("{} --var repair=true", verdict.command("exec", file))),
        None => ("isn't in order", verdict.status_command("--refresh")),
    }
}

fn facts(
    it: &OpenedRepository,
    health: &RepositoryHealth,
    evidence: &Evidence,
    verdict: &mut Verdict,
) -> Vec<(&'static str, Fact)> {
    let (name, checker) = (&it.name, evidence.runbooks.iter().find(|own| Some(&own.file) == it.checked_by.as_ref()));
    let check = checker.map(|own| verdict.command("exec", &own.file));
    // Old findings are neither good nor bad. The jobs have newer ones.
    let is_overtaken = checker.is_some_and(|own| own.all_runs().any(|(run, _)| run.succeeded && run.started > it.at));
    let good = if verdict.is_recent(it.at, DAY) && !is_overtaken { FactState::Good } else { FactState::Neutral };
    let fact = |state, text: String| Fact::new(state, text, Some(it.at));
    let ago = |seconds: Option<u64>| seconds.map_or("never".to_owned(), |at| verdict.ago(at.saturating_mul(1000)));
    let (checked, copied, mut facts) =
        (ago(health.checked), ago(health.copied), vec![("opened", fact(good, verdict.ago(it.at)))]);
    let mut state = |is_bad: bool, text: String, command: Option<String>| match is_bad && !is_overtaken {
        true => {
            verdict.add(Urgency::Repository, text, command);
            FactState::Bad
        }
        false => good,
    };

    let free =
        health.free.map_or("its server doesn't tell the free room".to_owned(), |free| format!("{} free", size(free)));
    let room = state(
        health.is_nearly_full,
        format!("The repository {name} has only {free}: make room, or keep fewer backups."),
        None,
    );
    let as_of = if health.checked.is_some() { " at the last check" } else { "" };
    let used = health.size.map_or("not measured".to_owned(), |it| size(it) + as_of);
    facts.push(("size", fact(room, format!("{used}; {free}"))));

    let repair = check.as_ref().map(|check| format!("{check} --var repair=true"));
    let soundness = state(health.is_damaged, format!("The repository {name} is damaged."), repair);
    facts.push((
        "last check",
        match health.checked {
            None => fact(FactState::Neutral, "never; repository-check.toml reads all data over time".to_owned()),
            Some(_) => fact(soundness, format!("{checked}{}", if health.is_damaged { ": damaged" } else { "" })),
        },
    ));

    let limit = checker.and_then(|own| own.age_limit(true)).unwrap_or(UNSCHEDULED_LIMIT);
    let is_behind = it.is_copy && health.copied.is_none_or(|at| it.at.saturating_sub(at.saturating_mul(1000)) > limit);
    let freshness = state(is_behind, format!("The repository {name} was last brought up to date: {copied}."), check);
    facts.extend(it.is_copy.then(|| ("last copy", fact(freshness, copied))));
    if !health.is_damaged && !is_behind {
        facts.push(("survives", fact(FactState::Neutral, survival(it, health))));
    }
    facts
}

/// Says which losses the data in a repository would survive.
fn survival(it: &OpenedRepository, health: &RepositoryHealth) -> String {
    let disk = if it.is_copy || !it.is_on_its_host { "yes" } else { "only if it's on another one" };
    let break_in = if it.is_copy && health.is_protected { "yes" } else { "no" };
    let house = if it.is_off_site { "yes" } else { "no" };
    format!("a dead disk: {disk}; a break-in on a saved host: {break_in}; the loss of the house: {house}")
}

fn size(bytes: u64) -> String {
    let unit = [(1e12, "TB"), (1e9, "GB")].into_iter().find(|(unit, _)| bytes as f64 >= *unit).unwrap_or((1e6, "MB"));
    format!("{:.1} {}", bytes as f64 / unit.0, unit.1)
}
