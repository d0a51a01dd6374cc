//! Lets a job wait for the runs that are working on its targets, and clean up after interrupted jobs.

use std::time::{Duration, Instant};

use runbook_model::call::Target;
use runbook_model::event::{RunOutcome, Verb};
use runbook_model::history::StackEntry;

use super::journal_error;
use super::reopen::ReopenedRun;
use crate::error::{ControllerError, ErrorKind};
use crate::frontend::Frontend;
use crate::gate::{ApprovalGate, Approvals};
use crate::launch::ActiveSession;
use crate::locks::{self, RunLock, TargetLocks};
use crate::run_folders::{self, RunSettings};
use crate::session::Session;
use crate::{dirs, files, load};

/// The longest time for which a scheduled run waits for others.
const LONGEST_WAIT: Duration = Duration::from_secs(12 * 3600);

/// Waits until no process works on the targets. The returned lock keeps other scheduled runs from starting meanwhile.
pub(super) async fn wait_for_turn(session: &Session, frontend: &Frontend) -> Result<Option<RunLock>, ControllerError> {
    let (folder, began, mut awaited) = (dirs::state()?.join("locks"), Instant::now(), None);
    files::make_private(&folder).map_err(|error| run_folders::cannot_keep(&folder, &error))?;
    while began.elapsed() < LONGEST_WAIT {
        let turn = RunLock::take(&folder);
        let live =
            locks::holders(&session.inventory, &session.used_targets())?.into_iter().find(|(_, is_live)| *is_live);
        match (turn, live) {
            (Ok(turn), None) => return Ok(Some(turn)),
            (Err(error), _) if error.kind != ErrorKind::Refused => return Err(error),
            (_, Some((run, _))) if awaited.as_ref() != Some(&run) => {
                frontend.hint(&format!("waiting for the run {run}"));
                awaited = Some(run);
            }
            _ => {}
        }
        if tokio::time::timeout(Duration::from_secs(1), frontend.interrupts.wait()).await.is_ok() {
            return Err(ControllerError::cancelled("cancelled; nothing was touched"));
        }
    }
    Ok(None)
}

/// Cleans up after the interrupted jobs that hold the targets, and abandons them. Other runs are left alone.
pub(super) async fn clean_up(session: &Session, frontend: &Frontend) -> Result<(), ControllerError> {
    for (run, is_live) in locks::holders(&session.inventory, &session.used_targets())? {
        let is_job = || RunSettings::load(&run).is_ok_and(|settings| settings.runbook.job);
        if is_live || !run_folders::history(&run).is_ok_and(|it| it.state.holds_targets()) || !is_job() {
            continue;
        }
        frontend.hint(&format!("cleaning up after the interrupted run {run}"));
        let (outcome, locks) = make_deferred_changes(&run, &frontend.hidden()).await?;
        match outcome {
            RunOutcome::Cancelled => return Err(ControllerError::cancelled("cancelled")),
            RunOutcome::Stuck => {
                return Err(ControllerError::refused(format!("a command of the run {run} may still be running"))
                    .hint(format!("runbook show {run} names it. The next job looks again")));
            }
            RunOutcome::Failed | RunOutcome::Succeeded => {}
        }
        let history = run_folders::history(&run)?;
        for entry in history.pending_deferred() {
            let summary = entry.change().map_or("", |change| &change.effect.summary);
            let failure = format!("this clean-up of the run {run} has failed on {}: {summary}", entry.request.target);
            if !is_made_by_each_run(entry) {
                return Err(ControllerError::refused(failure)
                    .hint(format!("runbook show {run} says why. The next job tries it again"))
                    .hint("--abandon gives it up for good, and starts this run"));
            }
            frontend.hint(&failure);
        }
        locks::abandon_run(&run, format!("it was interrupted, and the job {} came next", session.runbook.name))?;
        locks.release(false);
    }
    Ok(())
}

/// True for a clean-up that the next night makes, too. So a host that is still down doesn't cost the others their
/// backup. Other changes, such as a workload's replicas, are only known to the run that has deferred them.
fn is_made_by_each_run(entry: &StackEntry) -> bool {
    matches!(entry.request.target, Target::Machine(_)) && entry.change().is_some_and(|change| change.effect.repeats)
}

async fn make_deferred_changes(run: &str, frontend: &Frontend) -> Result<(RunOutcome, TargetLocks), ControllerError> {
    let opened = ReopenedRun::new(run.to_owned(), None, frontend)?;
    let session = opened.session(load::saved_without_plugins(&opened.settings, frontend)?, &[], frontend).await?;
    let locks = TargetLocks::take(run, &session.inventory, &session.used_targets(), false)?;
    let gate = ApprovalGate::new(&Approvals::default(), frontend);
    let active = ActiveSession::start(opened.setup(Verb::Done, gate, frontend), session, frontend)?;
    let result = active.clean_up().await;
    active.close().await;
    Ok((result.map_err(journal_error)?.outcome, locks))
}
