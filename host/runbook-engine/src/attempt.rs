//! One attempt of an instance of a step: begun, or gone on with where an earlier session broke off.

mod outcome;
mod plan;
mod retry;
mod task;
mod verify;

use std::sync::Arc;

use runbook_model::call::CallError;
use runbook_model::event::{Event, StepOutcome};
use runbook_model::history::CallResult;
use runbook_model::state::may_have_changed;
use runbook_traits::plugin::PluginError;

use crate::broker::{Mode, Pulse, StepBroker};
use crate::clock;
use crate::deferred::Deferred;
use crate::journal::JournalError;
use crate::prefetch::{Role, Turn};
use crate::resume::Replay;
use crate::undo;
use outcome::went_on_without;

pub(crate) use outcome::{Finished, Outputs};
pub(crate) use plan::may_change;
pub(crate) use task::Task;

/// What goes on from one attempt to the next.
struct Going {
    pulse: Arc<Pulse>,
    turn: Arc<Turn>,
    replay: Option<Arc<Replay>>,
    /// What an earlier attempt changed must be verified, though a later one finds nothing left to change.
    changed: bool,
    attempt: u32,
    /// An attempt is to be begun from its start.
    begins: bool,
    /// What was to be carried out at the end of an attempt may not have been.
    is_open: bool,
    /// What waits for the end of the block or run.
    later: Vec<(Arc<StepBroker>, Deferred)>,
}

impl Going {
    fn role(&self) -> Role {
        Role::AtTurn(Arc::clone(&self.turn))
    }
}

/// Why an attempt gave no result.
enum Broke {
    /// The plugin, or a call of it.
    Plugin(PluginError),
    /// It asks something else than what the journal says.
    Diverged { call: u32, why: String },
    /// Nobody can tell what became of a change.
    Stuck(String),
    /// The answer to a change was lost.
    Lost(PluginError),
}

impl From<PluginError> for Broke {
    fn from(error: PluginError) -> Self {
        Self::Plugin(error)
    }
}

impl From<CallError> for Broke {
    fn from(error: CallError) -> Self {
        Self::Plugin(error.into())
    }
}

impl Task<'_> {
    async fn attempt(&self, going: &mut Going, more: bool) -> Result<Finished, Broke> {
        let deadline = clock::now() + self.timeout();
        if going.begins {
            // Nobody asks for it again where all else is as it should be.
            if going.is_open {
                undo::close_now(self.shared, &self.instance).await?;
                going.is_open = false;
            }
            self.begin(going).await.map_err(|error| CallError::Failed(error.to_string()))?;
            going.begins = false;
        }
        if let Some(replay) = &going.replay {
            going.pulse.begin(replay.first(), replay.began_at());
        }
        let replay = going.replay.clone();
        let broker = self.broker_with(going.role(), Mode::Apply, deadline, Arc::clone(&going.pulse), replay.clone());
        let converged = self.plugins.converge(self.call(&broker, deadline)).await;
        broker.wait_for_changes().await;
        if let Some((call, why)) = replay.as_ref().and_then(|replay| replay.diverged()) {
            return Err(Broke::Diverged { call, why });
        }
        // What was deferred runs however the step ended; it gets time of its own. Where the step is unwound, its time comes on the way.
        let unwinds = self.unwinds && converged.is_err() && !more;
        let finished = if unwinds { Ok(()) } else { self.finish(&broker, going).await };
        going.is_open = unwinds || finished.is_err();
        let tally = broker.tally();
        going.changed |= tally.changed + tally.repeated > 0;
        if let Some(why) = tally.stuck {
            return Err(Broke::Stuck(why));
        }
        let outputs = converged.map_err(|error| if tally.lost { Broke::Lost(error) } else { error.into() })?;
        if let Some(denied) = &tally.denied_change {
            return Err(went_on_without(denied).into());
        }
        finished.map_err(|error| if tally.lost { Broke::Lost(error.into()) } else { error.into() })?;
        let secrets = self.secret_outputs();
        let outputs = broker.with_references(&secrets, outputs).await?;
        if tally.changed > 0 {
            self.check(going.role()).await?;
        }
        self.verify(going, &broker, deadline).await?;
        let outcome = if going.changed { StepOutcome::Changed } else { StepOutcome::Unchanged };
        Ok(Finished { secrets, ..Finished::of(outcome, Outputs::Known(outputs)) })
    }

    /// Begins the first attempt of this session, or continues one that an earlier session began.
    async fn set_out(&self, turn: Arc<Turn>) -> Result<Going, Finished> {
        let failed = |error: &dyn std::fmt::Display| Finished::without_outputs(StepOutcome::Failed, error.to_string());
        let history = &self.shared.past;
        let past = history.past(&self.instance);
        let mut going = Going {
            pulse: Pulse::after(past, self.shared.now_ms()),
            turn,
            replay: None,
            changed: past.is_some_and(|past| past.changed_before),
            attempt: past.map_or(0, |past| past.attempts),
            begins: false,
            is_open: false,
            later: Vec::new(),
        };
        let replay = Replay::of(history, &self.instance, &self.shared.vault);
        if let (Some(replay), Some(started)) = (replay, past.and_then(|past| past.started.as_ref())) {
            if self.is_as_started(started) {
                going.replay = Some(Arc::new(replay.after(&self.moves)));
                return Ok(going);
            }
            let why = "its inputs are not what they were".to_owned();
            self.diverged(&mut going, 0, why).await?;
            return Ok(going);
        }
        undo::close(self.shared, &self.instance).await.map_err(|error| failed(&error))?;
        self.begin(&mut going).await.map_err(|error| failed(&error))?;
        Ok(going)
    }

    /// Begins an attempt from its start.
    async fn begin(&self, going: &mut Going) -> Result<(), JournalError> {
        going.attempt += 1;
        going.replay = None;
        let calls = going.pulse.calls();
        let event = Event::StepStarted {
            instance: self.instance.clone(),
            attempt: going.attempt,
            calls,
            inputs: self.inputs.clone(),
            roles: self.roles.clone(),
            fingerprint: self.fingerprint(),
            ahead: false,
        };
        let place = self.shared.journal.append(event, false).await?;
        going.pulse.begin(calls, place.at);
        Ok(())
    }

    /// What the journal knows of the attempt that is going on.
    async fn replay_now(&self) -> Option<Arc<Replay>> {
        let history = self.shared.history().await.ok()?;
        Replay::of(&history, &self.instance, &self.shared.vault).map(|replay| Arc::new(replay.after(&self.moves)))
    }

    /// The step is looked at from its start. Where it has changed something already, a person is asked first.
    async fn diverged(&self, going: &mut Going, call: u32, why: String) -> Result<(), Finished> {
        let failed = |error: &dyn std::fmt::Display| Finished::without_outputs(StepOutcome::Failed, error.to_string());
        let changed = self.past().is_some_and(|past| {
            past.call_log
                .0
                .values()
                .any(|recorded| matches!(&recorded.what, CallResult::Changed(response) if may_have_changed(response)))
        });
        if changed {
            let text = format!(
                "it had made changes when the run was interrupted, and now it makes other calls than then ({why}). Start the step over?"
            );
            let verdict = self.gate.confirm(&self.instance.to_string(), &text, None).await;
            let (step, by) = (format!("{}: from its start", self.instance), verdict.by);
            let event = Event::Confirmed { step, by, approved: verdict.approved, chosen: None };
            self.tell(event).await.map_err(|error| failed(&error))?;
            if !verdict.approved {
                let why = format!("{why}; it was not agreed to look at it again from its start");
                return Err(Finished::without_outputs(StepOutcome::Cancelled, why));
            }
        }
        undo::close(self.shared, &self.instance).await.map_err(|error| failed(&error))?;
        let event = Event::Diverged { instance: self.instance.clone(), call, why };
        self.tell(event).await.map_err(|error| failed(&error))?;
        going.changed |= changed;
        self.begin(going).await.map_err(|error| failed(&error))
    }

    /// Carries out what was deferred to the end of the step; what waits longer goes along.
    async fn finish(&self, broker: &Arc<StepBroker>, going: &mut Going) -> Result<(), CallError> {
        let (later, finished) = broker.finish().await;
        going.later.extend(later.into_iter().map(|deferred| (Arc::clone(broker), deferred)));
        finished
    }

    /// A person did what the step is for: it is recorded as an attempt that found nothing to do.
    pub(crate) async fn by_hand(&self, because: &str) -> Result<Finished, JournalError> {
        let past = self.past();
        let mut going = Going {
            pulse: Pulse::after(past, self.shared.now_ms()),
            turn: Arc::default(),
            replay: None,
            changed: false,
            attempt: past.map_or(0, |past| past.attempts),
            begins: false,
            is_open: false,
            later: Vec::new(),
        };
        self.begin(&mut going).await?;
        let event = Event::ByHand { instance: self.instance.clone(), because: because.to_owned() };
        self.shared.journal.append(event, false).await?;
        let outputs = self.is_due().await.outputs;
        let reason = Some(format!("done by hand: {because}"));
        Ok(Finished { reason, ..Finished::of(StepOutcome::Unchanged, outputs) })
    }

    async fn tell(&self, event: Event) -> Result<(), CallError> {
        let written = self.shared.journal.append(event, false).await;
        written.map(|_| ()).map_err(|error| CallError::Failed(error.to_string()))
    }
}
