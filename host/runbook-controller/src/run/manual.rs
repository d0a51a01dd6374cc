//! Records what the user did or found out by hand, and releases held blocks.

use std::path::PathBuf;

use runbook_engine::journal::{Journal, Start};
use runbook_engine::run::ByHand;
use runbook_model::event::{Event, Instance, RunOutcome, Verb};
use runbook_model::redact::Redactor;

use super::reopen::ReopenedRun;
use super::undo::repeat_undo_command;
use super::{holds_targets, journal_error};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::gate::{ApprovalGate, Approvals};
use crate::launch::ActiveSession;
use crate::locks::{self, TargetLocks};
use crate::{load, run_folders};

/// A step that the user did by hand.
pub struct DoneOptions {
    /// The beginning of the run's name. The default is the newest unfinished run.
    pub run: Option<String>,
    /// The runbook's file, if it has moved.
    pub moved_runbook: Option<PathBuf>,
    /// The id of the step.
    pub step: String,
    /// The user's description of what they did.
    pub because: String,
}

/// The result of checking a step that was done by hand.
pub struct DoneResult {
    /// The name of the run.
    pub run: String,
    /// The changes that the step would still make. If there are none, it was recorded as done.
    pub remaining: Vec<String>,
}

/// Lets a step check the user's manual work, and records it as done if nothing is left to do.
pub async fn mark_done(options: DoneOptions, frontend: &Frontend) -> Result<DoneResult, ControllerError> {
    let run = run_folders::find_open(options.run.as_deref())?;
    let mut opened = ReopenedRun::new(run.clone(), options.moved_runbook.as_deref(), frontend)?;
    let of_step = |instance: &Instance| instance.step == options.step;
    if opened.past.state.in_doubt().any(|(instance, _)| of_step(instance)) {
        return Err(ControllerError::usage(format!("a change of {} is in doubt", options.step)).hint(format!(
            "first record whether it was done: runbook resolve {run} {} --done | --not-done",
            options.step
        )));
    }
    let session = opened.session(load::saved(&opened.settings, frontend)?, &[], frontend).await?;
    if session.runbook.step(&options.step).is_none() {
        return Err(ControllerError::usage(format!("the runbook has no step `{}`", options.step)));
    }

    let locks = TargetLocks::take(&run, &session.inventory, &session.used_targets(), false)?;
    // The settings are saved again, because the step is recorded with the paths of this session.
    opened.settings.save(&opened.folder)?;
    let gate = ApprovalGate::new(&Approvals::default(), frontend);
    let mut active = ActiveSession::start(opened.setup(Verb::Done, gate, frontend), session, frontend)?;
    let result = active.done_by_hand(&ByHand { step: options.step, because: options.because }).await;
    active.close().await;
    locks.release(holds_targets(&run, result.as_ref().ok().map(|(ended, _)| ended)));
    let (_, remaining) = result.map_err(journal_error)?;
    Ok(DoneResult { run, remaining })
}

/// The user's finding about a change that is in doubt, or whose undo is stuck.
pub struct ResolveOptions {
    /// The beginning of the run's name.
    pub run: String,
    /// The step that made the change.
    pub step: String,
    /// The host, if the step ran on several.
    pub host: Option<String>,
    /// True if the change was made, or, for a stuck undo, if the user has undone it.
    pub done: bool,
    /// The user's explanation of how they know.
    pub because: String,
}

/// Records the user's finding in the journal, as a session of its own. Returns the name of the run.
pub async fn resolve(options: &ResolveOptions, frontend: &Frontend) -> Result<String, ControllerError> {
    let run = run_folders::find(Some(&options.run))?;
    let opened = ReopenedRun::new(run.clone(), None, frontend)?;
    let (instance, call) = waiting_call(&opened, options)?;
    let because = options.because.clone();
    let event = match (opened.past.state.is_in_doubt(&(instance.clone(), call)), options.done) {
        (true, done) => Event::Resolved { instance, call, done, because },
        (false, true) => Event::TakenBack { instance, call, how: format!("by hand: {because}") },
        (false, false) => {
            return Err(ControllerError::usage("if it isn't undone, there is nothing to record")
                .hint(format!("{} tries again", repeat_undo_command(&run, &opened.past))));
        }
    };

    let outcome = opened.past.state.finished().unwrap_or(RunOutcome::Stuck);
    let reopened = Event::Reopened {
        verb: opened.past.verb.unwrap_or(Verb::Done),
        session: opened.past.state.sessions() + 1,
        program: env!("CARGO_PKG_VERSION").to_owned(),
        sha256: opened.past.sha256.clone(),
        steps: opened.past.steps.clone(),
        plugins: opened.past.plugins.clone(),
        edits: Vec::new(),
        force: false,
        step: opened.past.step.clone(),
        pid: std::process::id(),
        boot_id: locks::boot_id(),
    };
    let finished = Event::RunFinished { outcome, summary: Default::default(), elapsed_ms: 0 };

    let start = Start::after(&opened.past);
    let journal = Journal::new(Some(opened.file), start, Redactor::default(), Vec::new());
    for event in [reopened, event, finished] {
        journal.append(event, true).await.map_err(journal_error)?;
    }
    Ok(run)
}

/// Finds the one call of the step that waits for the user.
fn waiting_call(opened: &ReopenedRun, options: &ResolveOptions) -> Result<(Instance, u32), ControllerError> {
    let run = &opened.run;
    let is_selected = |instance: &Instance| {
        instance.step == options.step && options.host.as_ref().is_none_or(|host| instance.host.as_ref() == Some(host))
    };
    let doubts = opened.past.state.in_doubt().filter(|(instance, _)| is_selected(instance));
    let stuck =
        opened.past.stuck.iter().filter(|(instance, _)| is_selected(instance)).filter_map(|(instance, stuck)| {
            let id = (instance.clone(), stuck.call?);
            opened.past.state.is_in_effect(&id).then_some(id)
        });
    let calls: Vec<(Instance, u32)> = doubts.cloned().chain(stuck).collect();

    let [(instance, call)] = calls.as_slice() else {
        let error = match calls.is_empty() {
            true => format!("nothing of {} waits for you", options.step),
            false => format!("{} waits for you on several hosts", options.step),
        };
        let hosts: Vec<&str> = calls.iter().filter_map(|(instance, _)| instance.host.as_deref()).collect();
        let error = ControllerError::usage(error).hint(format!("runbook next {run} shows what does"));
        return Err(if hosts.is_empty() {
            error
        } else {
            error.hint(format!("name one: --host {}", hosts.join(" or ")))
        });
    };
    Ok((instance.clone(), *call))
}

/// Makes the changes that a held block deferred to its end. `run` is the beginning of the run's name.
pub async fn release_block(run: &str, block: &str, frontend: &Frontend) -> Result<RunOutcome, ControllerError> {
    let run = run_folders::find(Some(run))?;
    let opened = ReopenedRun::new(run.clone(), None, frontend)?;
    if !opened.past.state.blocks().any(|open| open == block) {
        return Err(ControllerError::usage(format!("the block `{block}` is not open in the run {run}")));
    }
    let session = opened.session(load::saved_without_plugins(&opened.settings, frontend)?, &[], frontend).await?;

    let locks = TargetLocks::take(&run, &session.inventory, &session.used_targets(), false)?;
    let gate = ApprovalGate::new(&Approvals::default(), frontend);
    let active = ActiveSession::start(opened.setup(Verb::Done, gate, frontend), session, frontend)?;
    let result = active.release(block).await;
    active.close().await;
    locks.release(holds_targets(&run, result.as_ref().ok()));
    Ok(result.map_err(journal_error)?.outcome)
}
