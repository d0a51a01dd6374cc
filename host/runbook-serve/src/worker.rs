//! The process that carries a task out, with the same library, grants, locks and journal as the commands.

mod comparison;
mod desk;
mod nights;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use runbook_controller::error::ControllerError;
use runbook_controller::frontend::Frontend;
use runbook_controller::load::FileStamps;
use runbook_controller::ready::{self, Readiness};
use runbook_controller::run::{self, ResumeOptions, RunResult, StartOptions, UndoOptions};
use runbook_controller::session::{self, Session, SessionRequest};
use runbook_controller::{launch, run_folders, status};
use runbook_model::event::RunOutcome;
use runbook_model::summary::last_line;
use runbook_model::words::count;

use self::comparison::{PlanOutline, Recorder};
use self::desk::Desk;
use crate::steps::Steps;
use crate::task::{End, Field, Job};

/// The time for which a plan can be started. After that, the hosts may be different.
const PLAN_LIFE: Duration = Duration::from_secs(30 * 60);

/// Carries out the job on the standard input, as the task with this folder.
pub async fn work(folder: &Path) -> Result<(), ControllerError> {
    // In a session of its own, it doesn't get the signals of the server's terminal.
    rustix::process::setsid().map_err(ControllerError::internal)?;
    let job: Job = serde_json::from_reader(std::io::stdin()).map_err(ControllerError::usage)?;
    let (title, run) = match &job {
        Job::Refresh => ("Results of jobs on other hosts".to_owned(), None),
        Job::Nights => ("Backups".to_owned(), None),
        Job::Log { job } => (format!("Log of {job}"), None),
        Job::Ready { file, .. } => (format!("Readiness of {file}"), None),
        Job::Plan { file, .. } => (format!("Plan of {file}"), None),
        Job::Resume { run } => (format!("Resume {run}"), Some(run.clone())),
        Job::Undo { run } => (format!("Undo {run}"), Some(run.clone())),
    };
    let desk = Desk::open(folder, title, run).map_err(ControllerError::internal)?;
    let frontend = desk.frontend();
    let result = match job {
        Job::Refresh => desk.until_cancelled(refresh(&frontend)).await,
        Job::Ready { file, vars } => desk.until_cancelled(check(&desk, Path::new(&file), &vars, &frontend)).await,
        Job::Plan { file, vars } => {
            let request = SessionRequest { file: file.into(), vars, ..SessionRequest::default() };
            plan_and_run(&desk, &request.file, async || session::prepare(&request, &frontend).await, &frontend).await
        }
        Job::Nights => Box::pin(nights::browse(&desk, &frontend)).await,
        Job::Log { job } => desk.until_cancelled(status::job_log(Path::new("."), &job, &frontend)).await.map(|log| {
            desk.update(|state| state.notices.push(log));
            End { is_good: true, text: "The log was fetched.".to_owned(), hints: Vec::new() }
        }),
        Job::Resume { run } => {
            let options = ResumeOptions { run: Some(run), asks_about_edits: true, ..ResumeOptions::default() };
            run::resume(options, &frontend).await.map(end_of)
        }
        Job::Undo { run } => undo(&desk, run, &frontend).await,
    };
    let end = result.unwrap_or_else(|error| End { is_good: false, text: error.message, hints: error.hints });
    desk.update(|state| state.end = Some(end));
    desk.save().map_err(ControllerError::internal)
}

async fn refresh(frontend: &Frontend) -> Result<End, ControllerError> {
    let folder = std::env::current_dir().map_err(ControllerError::internal)?;
    status::refresh(&folder, frontend).await?;
    // A host that doesn't answer is a stored result, and no error.
    let status = status::gather(&folder)?;
    Ok(End { is_good: status.attention.is_empty(), text: status.sentence, hints: Vec::new() })
}

async fn check(desk: &Desk, file: &Path, vars: &[(String, String)], to: &Frontend) -> Result<End, ControllerError> {
    let checks = ready::check(file, vars, &runbook_controller::status::age_limits(file), to).await?;
    let number = |state| checks.iter().filter(|check| check.state == state).count();
    let (missing, doubtful) = (number(Readiness::Missing), number(Readiness::Doubtful));
    desk.update(|state| state.checks = checks.iter().map(|check| serde_json::json!(check)).collect());
    let text = match (missing, doubtful) {
        (0, 0) => "ready".to_owned(),
        (0, _) => format!("ready, with {doubtful} to look at"),
        _ => format!("not ready: {missing} missing"),
    };
    Ok(End { is_good: missing == 0, text, hints: Vec::new() })
}

/// Shows a plan, and runs the very session that was planned, unless it would do something else by now.
async fn plan_and_run(
    desk: &Arc<Desk>,
    file: &Path,
    prepare: impl AsyncFn() -> Result<Session, ControllerError>,
    to: &Frontend,
) -> Result<End, ControllerError> {
    let mut details = Vec::new();
    loop {
        let stamps = FileStamps::of(file, to)?;
        let session = desk.until_cancelled(prepare()).await?;
        let (mut question, mut shown) = plan(desk, &session, to).await?;
        loop {
            match tokio::time::timeout(PLAN_LIFE, desk.ask_for(question, details, Field::Button, "Start the run")).await
            {
                Ok(Some(_)) => desk.update(|state| state.is_agreed = true),
                Ok(None) => return Err(ControllerError::cancelled("Not started; nothing was touched.")),
                Err(_) => return Err(ControllerError::cancelled("This plan is half an hour old; make a new one.")),
            }
            if FileStamps::of(file, to)? != stamps {
                break;
            }
            let (_, now) = plan(desk, &session, to).await?;
            if now != shown {
                // A time in the plan must have moved on.
                tokio::time::sleep(Duration::from_secs(1)).await;
                let again = plan(desk, &session, to).await?;
                let steps = shown.differences(&now, &again.1).join(", ");
                if !steps.is_empty() {
                    details = vec![format!("The plan has changed, so nothing was started. Look again at: {steps}")];
                    (question, shown) = again;
                    continue;
                }
            }
            desk.update(|state| (state.title, state.plan) = (format!("Run of {}", file.display()), None));
            let watched = Frontend { watcher: Some(Arc::clone(desk) as _), ..to.clone() };
            return run::start(session, file, StartOptions::default(), &watched).await.map(end_of);
        }
        details = vec!["The runbook or one of its files has changed, so nothing was started. This plan is new.".into()];
    }
}

/// Makes a plan on the page. Returns the question to ask about it, and what it would do.
async fn plan(
    desk: &Arc<Desk>,
    session: &Session,
    to: &Frontend,
) -> Result<(&'static str, PlanOutline), ControllerError> {
    desk.update(|state| state.plan = Some(Steps::default()));
    let recorder = Recorder::new(Arc::clone(desk) as _);
    let question = match launch::plan_with(session.copy(), Arc::clone(&recorder) as _, false, to).await?.outcome {
        RunOutcome::Succeeded => "Start this plan?",
        RunOutcome::Cancelled => return Err(ControllerError::cancelled("Cancelled; nothing was touched.")),
        RunOutcome::Failed | RunOutcome::Stuck => "A step has failed in this plan. Start it anyway?",
    };
    Ok((question, recorder.finish()))
}

fn end_of(RunResult { verb, ended, recovery_line, .. }: RunResult) -> End {
    let text = last_line(verb, ended.outcome, &ended.summary);
    End { is_good: ended.outcome == RunOutcome::Succeeded, text, hints: Vec::from_iter(recovery_line) }
}

async fn undo(desk: &Desk, run: String, frontend: &Frontend) -> Result<End, ControllerError> {
    let changes = count(run_folders::history(&run)?.in_effect(false).count(), "change");
    let details = vec!["Anything that has changed since the run is left as it is, and stops the undo.".to_owned()];
    if desk.ask_for(&format!("Undo the {changes} of this run?"), details, Field::Button, "Undo them").await.is_none() {
        return Err(ControllerError::cancelled("Not undone; nothing was touched."));
    }
    let result = run::undo(UndoOptions { run: Some(run), ..UndoOptions::default() }, frontend).await?;
    let Some((ended, summary)) = result.session else {
        return Err(ControllerError::usage("Nothing that the run has changed is left."));
    };
    let is_good = ended.outcome == RunOutcome::Succeeded;
    let word = match (is_good, summary.cancelled) {
        (true, _) => "undone",
        (false, true) => "cancelled",
        (false, false) => "stuck",
    };
    let text = format!("{word}: {} undone, {} left", count(summary.undone, "change"), summary.left);
    Ok(End { is_good, text, hints: summary.stuck.into_iter().chain(summary.notes).collect() })
}
