//! Undoes a run's changes, or redoes them.

use std::path::PathBuf;

use runbook_engine::drill::Faults;
use runbook_engine::run::{SessionResult, UndoRequest};
use runbook_engine::undo::UndoSummary;
use runbook_model::event::Verb;
use runbook_model::history::History;

use super::reopen::ReopenedRun;
use super::{holds_targets, journal_error};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::gate::{ApprovalGate, Approvals};
use crate::launch::ActiveSession;
use crate::load;
use crate::locks::TargetLocks;
use crate::run_folders::{self, RunSettings};

/// The options of an undo.
#[derive(Default)]
pub struct UndoOptions {
    /// The beginning of the run's name. The default is the newest unfinished run, or else the newest run.
    pub run: Option<String>,
    /// The runbook's file, if it has moved.
    pub moved_runbook: Option<PathBuf>,
    /// Limits the undo to this step or block.
    pub step: Option<String>,
    /// True to overwrite what has changed since the run.
    pub force: bool,
    /// True to revert the last undo.
    pub redo: bool,
    /// Faults to inject in a drill.
    pub faults: Faults,
}

/// The result of an undo.
pub struct UndoResult {
    /// The name of the run.
    pub run: String,
    /// The outcome of the session and the counts of changes. `None` if there was nothing to undo.
    pub session: Option<(SessionResult, UndoSummary)>,
}

/// Undoes a run, the last change first.
pub async fn undo(options: UndoOptions, frontend: &Frontend) -> Result<UndoResult, ControllerError> {
    let run = run_folders::find_open(options.run.as_deref())?;
    let opened = ReopenedRun::new(run.clone(), options.moved_runbook.as_deref(), frontend)?;
    // A run that crashed before its first change still holds its targets, and the undo releases them.
    let is_open = !options.redo && options.step.is_none() && opened.past.state.holds_targets();
    if !is_open
        && opened.past.in_effect(options.redo).next().is_none()
        && opened.past.pending_deferred().next().is_none()
    {
        return Ok(UndoResult { run, session: None });
    }
    if let Some(step) = options.step.as_deref().filter(|step| !has_step_or_block(&opened.past, &opened.settings, step))
    {
        return Err(ControllerError::usage(format!("the run {run} has no step `{step}`"))
            .hint(format!("runbook show {run} lists them")));
    }

    let session = opened.session(load::saved_without_plugins(&opened.settings, frontend)?, &[], frontend).await?;
    let gate = ApprovalGate::new(&Approvals::default(), frontend);
    let locks = TargetLocks::take(&run, &session.inventory, &session.used_targets(), false)?;
    let verb = if options.redo { Verb::Redo } else { Verb::Undo };
    let mut setup = opened.setup(verb, gate, frontend);
    setup.force = options.force;
    setup.faults = options.faults;

    let active = ActiveSession::start(setup, session, frontend)?;
    let result = active.undo(&UndoRequest { step: options.step, force: options.force, redo: options.redo }).await;
    active.close().await;
    locks.release(holds_targets(&run, result.as_ref().ok().map(|(ended, _)| ended)));
    Ok(UndoResult { run, session: Some(result.map_err(journal_error)?) })
}

/// Returns the command that undoes or redoes a run or one of its steps, for messages.
pub fn undo_command(run: &str, step: Option<&str>, redo: bool) -> String {
    let step = step.map(|step| format!(" --step {step}")).unwrap_or_default();
    format!("runbook undo {run}{step}{}", if redo { " --redo" } else { "" })
}

/// Returns the command that repeats a run's last undo. Any other could undo more, or go in the other direction.
pub fn repeat_undo_command(run: &str, history: &History) -> String {
    undo_command(run, history.step.as_deref(), history.verb == Some(Verb::Redo))
}

fn has_step_or_block(past: &History, settings: &RunSettings, step: &str) -> bool {
    past.instances.keys().any(|instance| instance.is_of(step)) || settings.runbook.block(step).is_some()
}
