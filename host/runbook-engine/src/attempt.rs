//! Runs one attempt of a step instance: calls the plugin, makes its deferred changes, and checks the result.

mod outcome;
mod plan;
mod programs;
mod reboot;
mod retry;
mod task;
mod verify;

use std::fmt::Display;
use std::sync::Arc;

use runbook_model::call::CallError;
use runbook_model::event::{Event, StepOutcome};
use runbook_model::history::CallResult;
use runbook_model::state::may_have_changed;
use runbook_traits::plugin::PluginError;

use crate::broker::StepBroker;
use crate::caller::{CallCounter, Mode};
use crate::clock;
use crate::journal::JournalError;
use crate::prefetch::{CallTiming, Turn};
use crate::replay::{Divergence, Replay};
use crate::unfinished;
use outcome::ignored_denial;

pub(crate) use outcome::{InstanceResult, Outputs, WaitingChange};
pub(crate) use plan::may_change;
pub(crate) use task::Task;

/// The state that continues from one attempt to the next.
struct AttemptState {
    counter: Arc<CallCounter>,
    turn: Arc<Turn>,
    /// The recorded part of the current attempt, if it was interrupted.
    replay: Option<Arc<Replay>>,
    /// True if any attempt has changed something. The result must be verified even if the last one changes nothing.
    has_changed: bool,
    /// The number of the current attempt, from 1.
    number: u32,
    /// True if the next call of the plugin starts a new attempt.
    needs_start: bool,
    /// True if changes that were deferred to the end of an attempt may not have been made.
    has_unfinished: bool,
    /// The changes that wait for the end of the block or run.
    waiting: Vec<WaitingChange>,
}

impl AttemptState {
    fn timing(&self) -> CallTiming {
        CallTiming::AtTurn(Arc::clone(&self.turn))
    }
}

/// The reason why an attempt has no result.
enum AttemptError {
    /// The plugin or one of its calls failed.
    Plugin(PluginError),
    /// The plugin made another call than the journal has recorded.
    Diverged(Divergence),
    /// The outcome of a change can't be found, so the user has to step in.
    Stuck(String),
    /// The plugin failed after the answer to a change was lost.
    LostAnswer(PluginError),
}

impl From<PluginError> for AttemptError {
    fn from(error: PluginError) -> Self {
        Self::Plugin(error)
    }
}

impl From<CallError> for AttemptError {
    fn from(error: CallError) -> Self {
        Self::Plugin(error.into())
    }
}

impl Task<'_> {
    /// Runs or continues one attempt. `may_retry` says that another one can follow if it fails.
    async fn attempt(&self, state: &mut AttemptState, may_retry: bool) -> Result<InstanceResult, AttemptError> {
        let deadline = clock::now() + self.timeout();
        Box::pin(self.restart_after_reboot(state)).await.map_err(|error| AttemptError::LostAnswer(error.into()))?;
        if state.needs_start {
            // A plugin that finds nothing left to change wouldn't ask for the deferred changes again.
            if state.has_unfinished {
                unfinished::finish_instance(self.session, &self.instance).await?;
                state.has_unfinished = false;
            }
            self.start_attempt(state).await.map_err(CallError::from)?;
            state.needs_start = false;
        }
        if let Some(replay) = &state.replay {
            state.counter.begin_attempt(replay.calls_before(), replay.began_at());
        }

        let broker = self.applying_broker(state, deadline);
        let converged = self.converge(&broker, deadline).await;
        broker.wait_for_changes().await;
        if let Some(divergence) = state.replay.as_deref().and_then(Replay::divergence) {
            return Err(AttemptError::Diverged(divergence));
        }

        // Deferred changes are made however the plugin ended. If the step is going to be undone, the undo makes them.
        let will_be_undone = self.is_undone_on_failure && converged.is_err() && !may_retry;
        let finished = if will_be_undone { Ok(()) } else { finish_step(&broker, state).await };
        state.has_unfinished = will_be_undone || finished.is_err();

        let calls = broker.result();
        state.has_changed |= calls.changed + calls.repeated > 0;
        if let Some(why) = calls.stuck {
            return Err(AttemptError::Stuck(why));
        }
        let failed = |error| if calls.has_lost_answer { AttemptError::LostAnswer(error) } else { error.into() };
        let outputs = converged.map_err(failed)?;
        if let Some(denied) = &calls.denied_change {
            return Err(ignored_denial(denied).into());
        }
        finished.map_err(|error| failed(error.into()))?;

        let secrets = self.secret_outputs();
        let outputs = broker.caller().reference_secret_outputs(&secrets, outputs).await?;
        if calls.changed > 0 {
            self.check_convergence(state.timing()).await?;
        }
        self.verify(state, &broker, deadline).await?;

        let outcome = if state.has_changed { StepOutcome::Changed } else { StepOutcome::Unchanged };
        Ok(InstanceResult { secrets, ..InstanceResult::new(outcome, Outputs::Known(outputs)) })
    }

    /// Returns the broker that makes the changes of the current attempt.
    fn applying_broker(&self, state: &AttemptState, deadline: std::time::Instant) -> Arc<StepBroker> {
        self.broker_with(state.timing(), Mode::Apply, deadline, Arc::clone(&state.counter), state.replay.clone())
    }

    /// Returns the state after the attempts of earlier sessions.
    fn initial_state(&self, turn: Arc<Turn>) -> AttemptState {
        let past = self.past();
        AttemptState {
            counter: CallCounter::after(past, self.session.now_ms()),
            turn,
            replay: None,
            has_changed: past.is_some_and(|past| past.changed_before),
            number: past.map_or(0, |past| past.attempts),
            needs_start: false,
            has_unfinished: false,
            waiting: Vec::new(),
        }
    }

    /// Starts the first attempt of this session, or continues one that an earlier session began.
    async fn start_or_resume(&self, turn: Arc<Turn>) -> Result<AttemptState, InstanceResult> {
        let mut state = self.initial_state(turn);
        let replay = Replay::of(self.session.past(), &self.instance, self.session.vault());

        match (replay, self.past().and_then(|past| past.started.as_ref())) {
            (Some(replay), Some(started)) if self.has_same_inputs(started) => {
                state.replay = Some(Arc::new(replay.with_moves(&self.moves)));
            }
            (Some(_), Some(_)) => {
                let why = "its inputs are not what they were".to_owned();
                self.start_over(&mut state, Divergence { call: 0, why }).await?;
            }
            _ => {
                unfinished::finish_earlier_sessions(self.session, &self.instance).await.map_err(failed)?;
                self.start_attempt(&mut state).await.map_err(failed)?;
            }
        }
        Ok(state)
    }

    /// Records the start of a new attempt.
    async fn start_attempt(&self, state: &mut AttemptState) -> Result<(), JournalError> {
        state.number += 1;
        state.replay = None;
        let calls = state.counter.calls();
        let event = Event::StepStarted {
            instance: self.instance.clone(),
            attempt: state.number,
            calls,
            inputs: self.inputs.clone(),
            roles: self.roles.clone(),
            fingerprint: self.fingerprint(&self.inputs),
            ahead: false,
        };

        let position = self.session.journal().append(event, false).await?;
        state.counter.begin_attempt(calls, position.at);
        Ok(())
    }

    /// Reads the recorded part of the current attempt back from the journal.
    async fn replay_current_attempt(&self) -> Option<Arc<Replay>> {
        let history = self.session.history().await.ok()?;
        let replay = Replay::of(&history, &self.instance, self.session.vault())?;
        Some(Arc::new(replay.with_moves(&self.moves)))
    }

    /// Abandons an attempt that can't be replayed, and starts a new one. If it has changed something, the user is
    /// asked.
    async fn start_over(&self, state: &mut AttemptState, divergence: Divergence) -> Result<(), InstanceResult> {
        let Divergence { call, why } = divergence;
        let is_change = |result: &CallResult| matches!(result, CallResult::Changed(it) if may_have_changed(it));
        let has_changed = self.past().is_some_and(|past| past.call_log.0.values().any(|it| is_change(&it.result)));

        if has_changed {
            let text = format!(
                "it had made changes when the run was interrupted, and now it makes other calls than then ({why}). Start \
                 the step over?"
            );
            let answer = self.gate.confirm(&self.instance.to_string(), &text, None).await;
            let step = format!("{}: from its start", self.instance);
            let event = Event::Confirmed { step, by: answer.by, approved: answer.approved, chosen: None };
            self.record(event).await.map_err(failed)?;
            if !answer.approved {
                let why = format!("{why}; it was not agreed to look at it again from its start");
                return Err(InstanceResult::without_outputs(StepOutcome::Cancelled, why));
            }
        }

        unfinished::finish_earlier_sessions(self.session, &self.instance).await.map_err(failed)?;
        self.record(Event::Diverged { instance: self.instance.clone(), call, why }).await.map_err(failed)?;
        state.has_changed |= has_changed;
        self.start_attempt(state).await.map_err(failed)
    }

    /// Records that the user has done the step by hand, as an attempt that found nothing to do.
    pub(crate) async fn record_done_by_hand(&self, because: &str) -> Result<InstanceResult, JournalError> {
        self.start_attempt(&mut self.initial_state(Arc::default())).await?;
        let event = Event::ByHand { instance: self.instance.clone(), because: because.to_owned() };
        self.session.journal().append(event, false).await?;

        let outputs = self.dry_run().await.outputs;
        let reason = Some(format!("done by hand: {because}"));
        Ok(InstanceResult { reason, ..InstanceResult::new(StepOutcome::Unchanged, outputs) })
    }

    async fn record(&self, event: Event) -> Result<(), CallError> {
        Ok(self.session.journal().append(event, false).await.map(drop)?)
    }
}

/// Makes the changes that were deferred to the end of the step, and keeps those that wait longer.
async fn finish_step(broker: &Arc<StepBroker>, state: &mut AttemptState) -> Result<(), CallError> {
    let (waiting, finished) = broker.finish_step().await;
    state.waiting.extend(waiting.into_iter().map(|change| WaitingChange { broker: Arc::clone(broker), change }));
    finished
}

fn failed(error: impl Display) -> InstanceResult {
    InstanceResult::without_outputs(StepOutcome::Failed, error.to_string())
}
