//! Starts, resumes and undoes runs, and records what the user did by hand.

mod idle;
mod manual;
mod predecessors;
mod preflight;
mod reopen;
mod resume;
mod undo;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use runbook_engine::drill::Faults;
use runbook_engine::journal;
use runbook_engine::run::SessionResult;
use runbook_model::event::{RunOutcome, Verb};
use runbook_model::history::History;
use runbook_report::report::Report;
use rustix::process::{Pid, Signal, kill_process};

use crate::dirs;
use crate::engine::SessionStart;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::gate::Approvals;
use crate::grants::{self, UnusedGrants};
use crate::launch::ActiveSession;
use crate::locks::{self, RunLock, TargetLocks};
use crate::prune::ScheduledRuns;
use crate::run_folders::{self, SummaryWriter};
use crate::session::Session;

pub use manual::{DoneOptions, DoneResult, ResolveOptions, mark_done, release_block, resolve};
pub use resume::{ResumeOptions, resume};
pub use undo::{UndoOptions, UndoResult, repeat_undo_command, undo, undo_command};

/// The options of a new run.
#[derive(Default)]
pub struct StartOptions {
    /// Answers that were given in advance.
    pub approvals: Approvals,
    /// True to abandon unfinished runs that hold the same targets.
    pub abandon: bool,
    /// Faults to inject in a drill.
    pub faults: Faults,
    /// The schedule that the run belongs to, so that it can be pruned later.
    pub scheduled: Option<ScheduledRuns>,
}

/// The result of a session that ran steps.
pub struct RunResult {
    /// The name of the run.
    pub run: String,
    /// Tells whether the session started or resumed the run.
    pub verb: Verb,
    /// The outcome and the counts of steps.
    pub ended: SessionResult,
    /// A line that compares the recovery time with the runbook's target, if it has one and the run succeeded.
    pub recovery_line: Option<String>,
    /// The third-party plugins that used some of their grants, but not all.
    pub unused_grants: Vec<UnusedGrants>,
    /// Set if the run stopped at a question that nobody could answer.
    pub unanswered: Option<ControllerError>,
}

/// Starts a new run of a session, and runs it to its end. `file` is the runbook's path.
pub async fn start(
    session: Session,
    file: &Path,
    options: StartOptions,
    frontend: &Frontend,
) -> Result<RunResult, ControllerError> {
    let gate = preflight::confirm_run(&session, &History::default(), &options.approvals, frontend).await?;
    let turn = match options.scheduled {
        Some(_) => predecessors::wait_for_turn(&session, frontend).await?,
        None => None,
    };
    if session.runbook.job && !options.abandon {
        Box::pin(predecessors::clean_up(&session, frontend)).await?;
    }

    let run = run_folders::new_name(&session.runbook.name);
    let folder = dirs::runs()?.join(&run);
    let locks = TargetLocks::take(&run, &session.inventory, &session.used_targets(), options.abandon)?;
    drop(turn);
    let path = std::path::absolute(file).map_err(ControllerError::internal)?;
    let file = journal::create(&folder).map_err(|error| run_folders::cannot_keep(&folder, &error))?;
    let run_lock = RunLock::take(&folder)?;
    run_folders::make_newest(&folder)
        .and_then(|()| options.scheduled.map_or(Ok(()), |scheduled| scheduled.mark(&folder)))
        .map_err(|error| run_folders::cannot_keep(&folder, &error))?;
    let mut settings = session.settings(path, &folder);
    (settings.yes, settings.approve) = (options.approvals.all, options.approvals.steps);
    settings.save(&folder)?;

    let mut setup = SessionStart::new(Verb::Exec, run, folder, gate, frontend);
    setup.file = Some(file);
    setup.run_lock = Some(run_lock);
    setup.faults = options.faults;
    run_to_end(setup, session, locks, frontend).await
}

/// Returns the names of the runs that a process on this computer is working on.
pub fn running() -> Result<BTreeSet<String>, ControllerError> {
    Ok(locks::live_runs()?.into_keys().collect())
}

/// Cancels a run that another process on this computer is working on. It can be resumed or undone afterwards.
pub fn cancel(run: &str) -> Result<(), ControllerError> {
    let pid = locks::live_runs()?.remove(run).and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
    let pid = pid.ok_or_else(|| ControllerError::usage(format!("the run {run} isn't running")))?;
    // Unlike an interrupt, a second hangup doesn't make the process exit at once.
    kill_process(pid, Signal::HUP).map_err(ControllerError::internal)
}

/// Runs the steps, releases the locks, and collects the result.
async fn run_to_end(
    mut setup: SessionStart,
    session: Session,
    locks: TargetLocks,
    frontend: &Frontend,
) -> Result<RunResult, ControllerError> {
    let (run, verb) = (setup.run.clone(), setup.verb);
    let has_time_target = session.runbook.targets.rto_ms.is_some();
    let third_party = session.catalog.lock_file().map(|_| (session.runbook.clone(), Arc::clone(&session.catalog)));
    let (folder, unanswered) = (setup.folder.clone(), setup.gate.unanswered());
    let summary = Arc::new(SummaryWriter::default());
    setup.watchers.push(Arc::clone(&summary) as _);

    let mut active = ActiveSession::start(setup, session, frontend)?;
    let ended = active.run().await;
    if ended.as_ref().is_ok_and(|ended| !ended.holds_targets) {
        summary.save(&folder);
    }
    active.close().await;
    locks.release(holds_targets(&run, ended.as_ref().ok()));
    let ended = ended.map_err(journal_error)?;

    let recovery_line =
        (has_time_target && ended.outcome == RunOutcome::Succeeded).then(|| recovery_line(&run)).flatten();
    let unused_grants = third_party.map(|(runbook, catalog)| grants::partly_used(&runbook, &catalog, &run));
    let unanswered = unanswered.error().filter(|_| ended.outcome == RunOutcome::Cancelled);
    Ok(RunResult { run, verb, ended, recovery_line, unused_grants: unused_grants.unwrap_or_default(), unanswered })
}

/// Builds the error for a journal that couldn't be written during a session.
fn journal_error(error: journal::JournalError) -> ControllerError {
    ControllerError::internal(error)
        .hint("nothing was done after that; free some space, then `runbook resume` continues")
}

/// True if the run is unfinished. If the session didn't record its end, the journal decides, and an unreadable journal
/// counts as unfinished.
fn holds_targets(run: &str, ended: Option<&SessionResult>) -> bool {
    let read = || run_folders::history(run).map_or(true, |history| history.state.holds_targets());
    ended.map_or_else(read, |ended| ended.holds_targets)
}

/// Returns the line about the recovery time. An unreadable journal is reported by the commands that need it.
fn recovery_line(run: &str) -> Option<String> {
    Some(Report::of(run_folders::read(run).ok()?).ok()?.recovery_line())
}
