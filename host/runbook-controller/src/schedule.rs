//! Writes a systemd timer or a Kubernetes CronJob that checks a runbook for drift, or runs it.

mod calendar;
mod clusters;
mod cronjob;
mod install;
mod pod_files;
mod retry;
mod secrets;
mod systemd;
mod update;

use std::path::{Path, PathBuf};

use runbook_language::expr;
use runbook_language::plan::{Confirm, InputDef, InputFrom, InputType, Runbook, Step, Uses};

use crate::error::ControllerError;
use crate::load::LoadedRunbook;
use crate::monitoring::Monitoring;
use crate::prune::SHORTEST_RETENTION;
use crate::status_store::{self, JobPlace, StoredJob};
use crate::steps::walk;
use crate::{clock, inputs};

pub use calendar::ScheduleTime;
pub use cronjob::cronjob_manifest;
pub use install::{InstalledJob, prepare_install};
pub use retry::{JobAttempt, retry_if_due};
pub use systemd::{SystemdUnits, write_units};
pub(crate) use systemd::{runbook_of_service, stored_secrets};
pub use update::{UpdatePlace, installed_jobs, prepare_cronjob_update};

/// Describes what to schedule.
#[derive(Clone)]
pub struct ScheduleOptions {
    /// The runbook.
    pub file: PathBuf,
    /// Values of inputs.
    pub vars: Vec<(String, String)>,
    /// True to run the runbook, false to check for drift.
    pub exec: bool,
    /// True to answer the runbook's questions with yes.
    pub yes: bool,
    /// The days and the time of day at which the job runs.
    pub when: ScheduleTime,
    /// The places that hear of each run or check.
    pub monitoring: Monitoring,
    /// True to store the secrets that the job needs, without asking.
    pub store_secrets: bool,
    /// The installed job that only gets new files, secrets and logins. Its units stay as they are.
    pub updates: Option<StoredJob>,
    /// False to leave a timer on another host as it is, which the user may have switched off.
    pub starts: bool,
}

impl ScheduleOptions {
    /// Returns the command that the job runs.
    fn verb(&self) -> &'static str {
        if self.exec { "exec" } else { "drift" }
    }

    /// Describes the job for `status`. `file` is the runbook's path from the present current folder.
    fn record(&self, name: &str, runbook: &Runbook, file: &Path, place: JobPlace) -> StoredJob {
        let is_plain = |name: &str| runbook.inputs.iter().any(|it| it.name == name && it.kind != InputType::Secret);
        StoredJob {
            name: name.to_owned(),
            file: status_store::identity(file),
            vars: self.vars.iter().filter(|(name, _)| is_plain(name)).cloned().collect(),
            exec: self.exec,
            place,
            times: self.when.calendars(),
            since: clock::now_ms(),
            originals: None,
        }
    }

    fn gives(&self, input: &InputDef) -> bool {
        self.vars.iter().any(|(name, _)| *name == input.name)
    }
}

/// Refuses a runbook that would ask for an input or a confirmation, since nobody answers a scheduled run.
/// `has_secrets` is true if the job will be given its secrets.
fn refuse_questions(
    loaded: &LoadedRunbook,
    options: &ScheduleOptions,
    has_secrets: bool,
) -> Result<(), ControllerError> {
    let asked = loaded.runbook.inputs.iter().find(|input| {
        let has_value =
            input.default.is_some() || options.gives(input) || has_secrets && input.kind == InputType::Secret;
        matches!(input.from, Some(InputFrom::Prompt(_)) | None) && !has_value
    });
    if let Some(input) = asked {
        let why = match input.from {
            Some(_) => "is asked for at the terminal, and a timer has none",
            None => "has no value",
        };
        return Err(ControllerError::usage(format!("the input {} {why}", input.name))
            .hint("give it `from = { file = \"...\" }`, or set it with --var"));
    }
    if !options.exec {
        return Ok(());
    }

    let mut question = None;
    let mut visit = |step: &Step| {
        let action = loaded.catalog.action_of(&step.uses);
        let what = match &step.confirm {
            Some(Confirm { choose: Some(_), .. }) => "lets a person choose",
            _ if options.yes => return,
            Some(_) => "asks a question",
            None if action.is_some_and(|it| it.asks.iter().any(|ask| ask.irreversible.is_some())) => {
                "does what can't be undone"
            }
            None => return,
        };
        question.get_or_insert_with(|| (step.id.clone(), what));
    };
    for step in steps_that_may_run(loaded, options) {
        visit(step);
        if let Uses::Include { runbook, .. } = &step.uses {
            walk(runbook, &mut visit);
        }
    }
    match question {
        Some((step, what)) => {
            Err(ControllerError::usage(format!("the step {step} {what}, and at night nobody answers"))
                .hint("--yes says yes to everything beforehand, but can't choose"))
        }
        None => Ok(()),
    }
}

/// Returns the steps, except those whose `when` is false with the defaults of the inputs.
fn steps_that_may_run<'l>(loaded: &'l LoadedRunbook, options: &ScheduleOptions) -> Vec<&'l Step> {
    let mut scope = inputs::early_scope(&loaded.runbook, &[]);
    for input in loaded.runbook.inputs.iter().filter(|input| input.from.is_some() || options.gives(input)) {
        scope.unknown.insert(format!("inputs.{}", input.name), String::new());
    }
    let is_off = |when: &Option<String>| {
        let when = when.as_deref().filter(|when| expr::uses_only(when, |name| name == "inputs"));
        when.is_some_and(|when| matches!(expr::condition(when, &scope), Ok(Some(false))))
    };
    let blocks: Vec<_> =
        loaded.runbook.blocks.iter().filter(|it| is_off(&it.when)).map(|it| it.first..it.end).collect();
    let steps = loaded.runbook.steps.iter().enumerate();
    let steps = steps.filter(|(index, step)| !is_off(&step.when) && !blocks.iter().any(|block| block.contains(index)));
    steps.map(|(_, step)| step).collect()
}

/// Returns the inputs that come from environment variables, each with its variable. A scheduled run doesn't have the
/// variables of the user's shell.
fn env_inputs<'l>(loaded: &'l LoadedRunbook, options: &ScheduleOptions) -> Vec<(&'l InputDef, &'l str)> {
    let inputs = loaded.runbook.inputs.iter().filter_map(|input| match &input.from {
        Some(InputFrom::Env(variable)) => Some((input, variable.as_str())),
        _ => None,
    });
    // An input whose variable isn't set here either uses its default in both cases, so it is left out.
    let matters = |input: &InputDef, variable: &str| input.default.is_none() || std::env::var_os(variable).is_some();
    inputs.filter(|(input, variable)| !options.gives(input) && matters(input, variable)).collect()
}

/// Returns the arguments of the scheduled `runbook` command.
fn command(options: &ScheduleOptions, monitoring: &Monitoring, file: &str) -> Vec<String> {
    let words: &[&str] =
        if options.exec { &["exec", "--prune-after", SHORTEST_RETENTION, file] } else { &["drift", file] };
    let mut command: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    command.extend(var_arguments(options));
    command.extend(options.yes.then(|| "--yes".to_owned()));
    command.extend(monitoring_arguments(monitoring));
    command
}

fn var_arguments(options: &ScheduleOptions) -> impl Iterator<Item = String> {
    options.vars.iter().flat_map(|(name, value)| ["--var".to_owned(), format!("{name}={value}")])
}

fn monitoring_arguments(Monitoring { ping, notify, metrics }: &Monitoring) -> Vec<String> {
    let metrics = metrics.as_ref().map(|file| file.to_string_lossy().into_owned());
    let given = [("--notify", notify.clone()), ("--ping", ping.clone()), ("--metrics", metrics)];
    given.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?])).flatten().collect()
}
