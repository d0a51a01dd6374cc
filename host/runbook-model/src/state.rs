//! The state machine of a run. A live run and a recovery from the journal share its one transition function.

use std::collections::BTreeSet;

use crate::call::{Answer, CallError, Outcome, Response, Verdict};
use crate::event::{Event, Instance, RunOutcome, Settlement};

/// Identifies a call by its instance and number. The numbers continue through all attempts.
pub type CallId = (Instance, u32);

/// The reason why an event can't follow the events before it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransitionError {
    /// The run was abandoned, so no event can follow.
    #[error("the run was abandoned")]
    Abandoned,
    /// A second `RunStarted` arrived.
    #[error("the run has begun already")]
    AlreadyStarted,
    /// An event arrived before `RunStarted`.
    #[error("the run has not begun")]
    NotStarted,
    /// An event arrived after `RunFinished`, outside of a session.
    #[error("the run has ended")]
    Finished,
    /// A new session doesn't have the next number.
    #[error("session {new} cannot follow session {last}")]
    WrongSession {
        /// The number of the new session.
        new: u32,
        /// The number of the last session.
        last: u32,
    },
    /// A change was dropped that isn't deferred.
    #[error("call {1} of {0} does not wait")]
    NotDeferred(Instance, u32),
    /// A change was reported as undone that isn't in effect.
    #[error("call {1} of {0} is not in effect")]
    NotInEffect(Instance, u32),
    /// An undo was sent for a change that isn't in effect.
    #[error("call {1} of {0} is not in effect: it cannot be undone")]
    NothingToUndo(Instance, u32),
    /// A change was sent again before it was answered or settled.
    #[error("call {1} of {0} is in flight already")]
    AlreadyInFlight(Instance, u32),
    /// An outcome arrived for a change that wasn't sent.
    #[error("call {1} of {0} was not in flight")]
    NotInFlight(Instance, u32),
    /// A block ended that wasn't entered.
    #[error("the block {0} was not entered")]
    BlockNotEntered(String),
    /// An event arrived for an instance that isn't running.
    #[error("{0} is not at work")]
    NotRunning(Instance),
}

/// The state of a run after some of its events.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    /// The number of sessions so far. It is 0 before the run begins.
    session: u32,
    finished: Option<RunOutcome>,
    abandoned: bool,
    /// The step instances that are running.
    open: BTreeSet<Instance>,
    /// The changes that were sent and haven't been answered.
    in_flight: BTreeSet<CallId>,
    /// The changes in flight that only a person can settle.
    unclear: BTreeSet<CallId>,
    /// The changes that were carried out and not undone.
    in_effect: BTreeSet<CallId>,
    /// The deferred changes that are pending. They may outlive their step.
    deferred: BTreeSet<CallId>,
    /// The blocks that were entered and haven't ended.
    blocks: BTreeSet<String>,
    /// The instances that have a change being undone.
    undoing: BTreeSet<Instance>,
}

impl State {
    /// Returns the outcome of the run. `None` if it is still running, or was killed before it could record one.
    pub fn finished(&self) -> Option<RunOutcome> {
        self.finished
    }

    /// True if a person has declared that the run won't be continued.
    pub fn is_abandoned(&self) -> bool {
        self.abandoned
    }

    /// Returns the number of sessions so far.
    pub fn sessions(&self) -> u32 {
        self.session
    }

    /// Returns the instances that have started and not ended, or have ended with a change in doubt.
    pub fn open(&self) -> impl Iterator<Item = &Instance> {
        self.open.iter()
    }

    /// Returns the changes in doubt: those that were sent and whose result isn't known.
    pub fn in_doubt(&self) -> impl Iterator<Item = &CallId> {
        self.in_flight.iter()
    }

    /// True if only a person can state the outcome of this call.
    pub fn is_unclear(&self, call: &CallId) -> bool {
        self.unclear.contains(call)
    }

    /// Returns the deferred changes that are pending.
    pub fn deferred(&self) -> impl Iterator<Item = &CallId> {
        self.deferred.iter()
    }

    /// Returns the blocks that were entered and haven't ended.
    pub fn blocks(&self) -> impl Iterator<Item = &str> {
        self.blocks.iter().map(String::as_str)
    }

    /// True if this change was carried out and not undone.
    pub fn is_in_effect(&self, call: &CallId) -> bool {
        self.in_effect.contains(call)
    }

    /// True if this change is deferred and still pending.
    pub fn is_deferred(&self, call: &CallId) -> bool {
        self.deferred.contains(call)
    }

    /// True if this change was sent and its result isn't known.
    pub fn is_in_doubt(&self, call: &CallId) -> bool {
        self.in_flight.contains(call)
    }

    /// True if the run has unfinished work. No other run may use its targets until it is resumed, undone or abandoned.
    pub fn holds_targets(&self) -> bool {
        let ended = self.finished.is_some_and(|outcome| outcome != RunOutcome::Stuck);
        let settled = self.in_flight.is_empty() && self.deferred.is_empty() && self.blocks.is_empty();
        self.session > 0 && !self.abandoned && !(ended && settled)
    }

    /// Returns the state after an event.
    ///
    /// # Errors
    ///
    /// The event is impossible in this state.
    pub fn next(mut self, event: &Event) -> Result<Self, TransitionError> {
        if self.abandoned {
            return Err(TransitionError::Abandoned);
        }

        match event {
            Event::RunStarted { .. } if self.session > 0 => return Err(TransitionError::AlreadyStarted),
            Event::RunStarted { .. } => {
                self.session = 1;
                return Ok(self);
            }
            Event::Unknown => {
                // The event may be a newer program's way to reopen the run.
                self.finished = None;
                return Ok(self);
            }
            _ if self.session == 0 => return Err(TransitionError::NotStarted),
            Event::Reopened { session, .. } => {
                if *session != self.session + 1 {
                    return Err(TransitionError::WrongSession { new: *session, last: self.session });
                }
                self.session += 1;
                self.finished = None;
                self.undoing.clear();
                return Ok(self);
            }
            Event::Abandoned { .. } => {
                self.abandoned = true;
                return Ok(self);
            }
            _ if self.finished.is_some() => return Err(TransitionError::Finished),
            _ => {}
        }
        self.apply_in_session(event)?;
        Ok(self)
    }

    /// Applies an event that occurs within a session.
    fn apply_in_session(&mut self, event: &Event) -> Result<(), TransitionError> {
        match event {
            Event::StepStarted { instance, .. } => {
                self.open.insert(instance.clone());
            }
            // A step that never started, because it was skipped or can't be planned yet, still gets this event, so that
            // all steps are accounted for. A step with a change in doubt stays open: it continues from there once the
            // outcome is known.
            Event::StepFinished { instance, .. } => {
                if !self.in_flight.iter().any(|(of, _)| of == instance) {
                    self.open.remove(instance);
                }
            }
            Event::Deferred { instance, call, .. } => {
                self.require_running(instance, None)?;
                self.deferred.insert((instance.clone(), *call));
            }
            Event::Intended { instance, call, undoes, .. } => {
                self.apply_intended((instance.clone(), *call), *undoes)?
            }
            Event::Changed { instance, call, response, .. } => {
                let call = self.take_in_flight(instance, *call)?;
                self.unclear.remove(&call);
                if is_done(response) {
                    self.deferred.remove(&call);
                }
                if may_have_changed(response) {
                    self.in_effect.insert(call);
                }
            }
            Event::Settled { instance, call, finding, .. } => match finding {
                Settlement::Done => self.require_in_flight(instance, *call)?,
                Settlement::NotDone | Settlement::Again => {
                    let call = self.take_in_flight(instance, *call)?;
                    self.unclear.remove(&call);
                }
                Settlement::Unclear => {
                    self.require_in_flight(instance, *call)?;
                    self.unclear.insert((instance.clone(), *call));
                }
            },
            Event::Resolved { instance, call, done, .. } => {
                self.require_in_flight(instance, *call)?;
                let call = (instance.clone(), *call);
                self.unclear.remove(&call);
                if !done {
                    self.in_flight.remove(&call);
                }
            }
            Event::Lost { instance, call, .. } => self.require_in_flight(instance, *call)?,
            Event::Unchanged { instance, call, .. } => {
                self.require_running(instance, Some(*call))?;
                self.deferred.remove(&(instance.clone(), *call));
            }
            Event::Lapsed { instance, call } => {
                if !self.deferred.remove(&(instance.clone(), *call)) {
                    return Err(TransitionError::NotDeferred(instance.clone(), *call));
                }
            }
            Event::TakingBack { instance, .. } => {
                self.undoing.insert(instance.clone());
            }
            Event::TakenBack { instance, call, .. } => {
                self.undoing.remove(instance);
                if !self.in_effect.remove(&(instance.clone(), *call)) {
                    return Err(TransitionError::NotInEffect(instance.clone(), *call));
                }
            }
            Event::Looked { instance, call, .. }
            | Event::Planned { instance, call, .. }
            | Event::Denied { instance, call, .. } => self.require_running(instance, Some(*call))?,
            Event::Baseline { instance, .. }
            | Event::Receipt { instance, .. }
            | Event::Diverged { instance, .. }
            | Event::Verifying { instance }
            | Event::Checked { instance, .. }
            | Event::Verified { instance, .. }
            | Event::Retrying { instance, .. } => self.require_running(instance, None)?,
            Event::Entered { block } => {
                self.blocks.insert(block.clone());
            }
            Event::Exited { block, .. } => {
                if !self.blocks.remove(block) {
                    return Err(TransitionError::BlockNotEntered(block.clone()));
                }
            }
            Event::Left { instance, .. } => {
                self.undoing.remove(instance);
            }
            Event::RunFinished { outcome, .. } => {
                self.undoing.clear();
                self.finished = Some(*outcome);
            }
            Event::Log { .. }
            | Event::Progress { .. }
            | Event::Secret { .. }
            | Event::Confirmed { .. }
            | Event::Kept { .. }
            | Event::ByHand { .. }
            | Event::Stuck { .. }
            | Event::Overridden { .. }
            | Event::StateRead { .. }
            | Event::UndoNote { .. }
            | Event::HostFacts { .. }
            | Event::Drilled { .. }
            | Event::TookOver { .. }
            | Event::RunStarted { .. }
            | Event::Reopened { .. }
            | Event::Abandoned { .. }
            | Event::Unknown => {}
        }
        Ok(())
    }

    fn apply_intended(&mut self, call: CallId, undoes: Option<u32>) -> Result<(), TransitionError> {
        match undoes {
            Some(undone) if !self.in_effect.contains(&(call.0.clone(), undone)) => {
                return Err(TransitionError::NothingToUndo(call.0, undone));
            }
            Some(_) => {}
            None => self.require_running(&call.0, Some(call.1))?,
        }
        if self.in_flight.contains(&call) {
            return Err(TransitionError::AlreadyInFlight(call.0, call.1));
        }
        self.in_flight.insert(call);
        Ok(())
    }

    fn require_in_flight(&self, instance: &Instance, call: u32) -> Result<(), TransitionError> {
        if self.in_flight.contains(&(instance.clone(), call)) {
            return Ok(());
        }
        Err(TransitionError::NotInFlight(instance.clone(), call))
    }

    fn take_in_flight(&mut self, instance: &Instance, call: u32) -> Result<CallId, TransitionError> {
        self.require_in_flight(instance, call)?;
        let call = (instance.clone(), call);
        self.in_flight.remove(&call);
        Ok(call)
    }

    fn require_running(&self, instance: &Instance, call: Option<u32>) -> Result<(), TransitionError> {
        let deferred = call.is_some_and(|call| self.deferred.contains(&(instance.clone(), call)));
        if deferred || self.open.contains(instance) || self.undoing.contains(instance) {
            Ok(())
        } else {
            Err(TransitionError::NotRunning(instance.clone()))
        }
    }
}

/// True if the response says that a change succeeded.
pub fn is_done(response: &Response) -> bool {
    match response {
        Ok(Answer::Outcome(Outcome::Done(output))) => output.exit.success(),
        Ok(Answer::Outcome(Outcome::PodDone(output))) => output.exit_code == 0,
        Ok(_) => true,
        Err(_) => false,
    }
}

/// True if the target may have changed, given this response to a change.
pub fn may_have_changed(response: &Response) -> bool {
    match response {
        Ok(Answer::Verdict(Verdict::Unchanged) | Answer::Outcome(Outcome::Already)) => false,
        Ok(_) => true,
        // With these errors, the change never began.
        Err(
            CallError::Denied(_)
            | CallError::Unknown(_)
            | CallError::NotFound(_)
            | CallError::Conflict(_)
            | CallError::Invalid(_),
        ) => false,
        Err(CallError::Unreachable(_) | CallError::TimedOut(_) | CallError::Failed(_)) => true,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::event::StepOutcome;
    use serde_json::Value;

    #[test]
    fn a_step_with_a_change_in_doubt_is_gone_on_with_where_it_was() {
        let instance = Instance { step: "s".to_owned(), host: None, item: None };
        let finished = |outcome| Event::StepFinished {
            instance: instance.clone(),
            outcome,
            outputs: Value::Null,
            reason: None,
            elapsed_ms: 0,
        };
        let goes_on = Event::Verifying { instance: instance.clone() };
        for done in [true, false] {
            let mut state = State { session: 1, ..State::default() };
            state.open.insert(instance.clone());
            state.in_flight.insert((instance.clone(), 3));
            let state = state.next(&finished(StepOutcome::Stuck)).unwrap();
            let because = "it was looked at".to_owned();
            let said = Event::Resolved { instance: instance.clone(), call: 3, done, because };
            let state = state.next(&said).unwrap().next(&goes_on).unwrap();
            assert_eq!(state.is_in_doubt(&(instance.clone(), 3)), done);
        }
        let mut state = State { session: 1, ..State::default() };
        state.open.insert(instance.clone());
        assert!(state.next(&finished(StepOutcome::Failed)).unwrap().next(&goes_on).is_err(), "it begins anew");
    }
}
