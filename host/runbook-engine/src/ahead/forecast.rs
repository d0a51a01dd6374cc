//! Forecasts: steps that are carried out without another call of their plugin.
//!
//! A plugin depends on nothing but its inputs, its answers and its clock. If it was called in a check and didn't read the clock, a call with the same
//! inputs and answers would ask the same and give the same outputs. So the journal gets the records of the first call, and the change that it
//! asked for, if any, takes the usual road. The step then only needs its check. This happens at the step's turn, or before it in a chain (chain.rs).
//!
//! Where the change does not end as it was forecast, the plugin is called after all.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use runbook_model::call::{
    Act, Answer, Call, CallError, FileWant, FilesAct, Look, Request, Response, SshLook, Target, Verdict,
};
use runbook_model::event::Event;
use runbook_model::history::{Heard, History};
use serde_json::Value;

use crate::ahead::Slot;
use crate::attempt::Task;
use crate::backend::Secrets;
use crate::broker::{Broker, Mode};
use crate::change::{Passage, Ready};
use crate::clock;
use crate::journal::{Journal, JournalError};
use crate::shared::lock;

/// What a plugin asked for in a check.
#[derive(Default)]
pub(crate) struct Story {
    /// Its looks, and its changes that are so already.
    pub(crate) answered: Vec<Event>,
    pub(crate) changes: Vec<Ready>,
}

/// A step's reads and outputs, without its change.
pub(crate) struct Forecast {
    /// One record for each call.
    pub(crate) answered: Vec<Event>,
    /// Its secrets, including those in the files it read, which it may write back.
    pub(crate) held: BTreeSet<String>,
    pub(crate) outputs: Value,
}

/// A forecast that waits for the turn of its step.
pub(super) struct Kept {
    forecast: Forecast,
    change: Option<Ready>,
    fingerprint: String,
    /// The run's secrets at the time of the call. A later one wasn't redacted from the answers, so the step must be called again.
    secrets: Arc<Secrets>,
}

/// What became of a step that was begun by its forecast.
pub(crate) enum Fate {
    /// It had nothing to do. Holds its outputs.
    Unchanged(Value),
    /// Its change was made. Holds its outputs.
    Made(Value),
    /// Its change was in a chain, and was not made: the step starts from its beginning.
    Dropped,
    /// Its change failed, was refused or got no answer: the plugin continues from the journal.
    Open,
}

impl Fate {
    /// From the change's response.
    pub(crate) fn of(response: &Response, outputs: Value) -> Self {
        match response {
            Ok(Answer::Verdict(Verdict::Changed)) => Self::Made(outputs),
            _ => Self::Open,
        }
    }
}

impl Forecast {
    /// Begins the attempt, and writes down what the plugin would have been answered. Gives the outputs.
    pub(crate) async fn begin(self, started: Event, journal: &Journal) -> Result<Value, JournalError> {
        for event in [started].into_iter().chain(self.answered) {
            journal.append(event, false).await?;
        }
        Ok(self.outputs)
    }
}

impl Kept {
    pub(super) fn changes(&self) -> bool {
        self.change.is_some()
    }
}

/// Whether a call leaves nothing but this record, in a check as in a run. Secrets, also those of a cluster, are sealed in a run alone.
fn is_plain(event: &Event) -> bool {
    match event {
        Event::Unchanged { .. } => true,
        Event::Looked { request: Request { call: Call::Look(look), .. }, .. } => match look {
            Look::Files(_) | Look::Ssh(SshLook::Facts) => true,
            Look::Ssh(SshLook::Observe { commands }) => commands.iter().all(|command| command.secret_output.is_none()),
            Look::Ssh(_) | Look::Kube(_) => false,
        },
        _ => false,
    }
}

impl Broker {
    /// After a check that gave these outputs: what the step does, where that is certain. It is nothing but plain reads, and at most one change of a
    /// file or directory at their end.
    pub(crate) fn forecast(&self, outputs: Value) -> Option<(Forecast, Option<Ready>)> {
        let Story { answered, mut changes } = std::mem::take(&mut *lock(&self.story));
        let (change, tally) = (changes.pop(), self.tally());
        let calls = answered.len() + usize::from(change.is_some());
        let is_all = calls > 0 && usize::try_from(self.calls()) == Ok(calls) && tally.deferred.is_empty();
        let is_certain = !tally.perhaps && !tally.refused && tally.denied.is_none();
        let fits = match &change {
            Some(ready) => self.stands_alone(&ready.passage, &answered),
            None => answered.iter().all(is_plain),
        };
        let held = self.held().0.keys().cloned().collect();
        (is_all && is_certain && fits && !self.has_read_clock.load(Ordering::Relaxed))
            .then_some((Forecast { answered, held, outputs }, change))
    }

    /// Whether a change is the last call, of a file or directory, and its outcome depends on nothing else.
    fn stands_alone(&self, passage: &Passage, looked: &[Event]) -> bool {
        let Passage { call, target, change, .. } = passage;
        let Act::Files(FilesAct { path, want: FileWant::File { .. } | FileWant::Directory { .. } }) = &change.act
        else {
            return false;
        };
        // The machine makes sure that the file itself is still what it was.
        let holds = |event: &Event| match event {
            Event::Looked {
                request: Request { target: of, call: Call::Look(Look::Files(look)) }, response, ..
            } => {
                let is_answer = matches!(response, Ok(_) | Err(CallError::NotFound(_)));
                is_answer && (*of == Target::Controller || (of == target && look.path() == path))
            }
            _ => false,
        };
        let is_unguarded = self.needs_receipt.is_none()
            && self.passes(&passage.request()).is_ok_and(|passed| passed.needs_receipt.is_none())
            && !self.shared.quorums.is_concerned(target, change);
        *call == self.calls() && is_unguarded && looked.iter().all(holds)
    }
}

impl Task<'_> {
    /// Whether the step is new to this run, and has neither a `verify` nor secret outputs.
    pub(crate) fn can_be_forecast(&self) -> bool {
        self.past().is_none() && !self.action.verifies && self.secret_outputs().is_empty()
    }

    /// Keeps the forecast of a look ahead, if there is one, and the slot has all answers that it rests on.
    pub(crate) fn keep_forecast(&self, slot: &Slot, road: &Broker, secrets: Arc<Secrets>, outputs: Value) {
        if self.can_be_forecast()
            && usize::try_from(road.calls()) == Ok(slot.answers())
            && let Some((forecast, change)) = road.forecast(outputs)
        {
            let size = forecast.outputs.to_string().len();
            slot.conclude(Kept { forecast, change, fingerprint: self.fingerprint(), secrets }, size);
        }
    }

    /// The history for a step whose fate is [`Fate::Open`]. A change often fails on all hosts at once, so the last one read is reused if it
    /// already has this step's answer.
    pub(crate) async fn history_of_forecast(&self) -> Result<Arc<History>, JournalError> {
        let has_answer = |history: &Arc<History>| {
            let past = history.past(&self.instance).filter(|past| past.ended.is_none());
            past.is_some_and(|past| past.tape.0.values().any(|taped| matches!(taped.what, Heard::Changed(_))))
        };
        self.shared.journal.seen().await;
        let mut last = lock(&self.shared.prefetch.history);
        let history = last.take().filter(has_answer).map_or_else(|| self.shared.journal.read().map(Arc::new), Ok)?;
        Ok(Arc::clone(last.insert(history)))
    }

    /// Carries the step out by its forecast, up to its check. None: there is none that holds. `meanwhile` is called when its change has left.
    pub(crate) async fn as_forecast(&self, meanwhile: &(dyn Fn() + Sync)) -> Result<Option<Fate>, JournalError> {
        let foresight = &self.shared.prefetch;
        let Some(slot) = foresight.seen(&self.instance).await else { return Ok(None) };
        let Some(Kept { forecast, change, fingerprint, secrets }) = slot.conclusion() else { return Ok(None) };
        let started = self.started(1, 0, false);
        let is_same = matches!(&started, Event::StepStarted { fingerprint: now, .. } if *now == fingerprint);
        let is_same = is_same && Arc::ptr_eq(&secrets, &self.shared.secrets.all());
        // A runbook that began meanwhile may have declared a quorum.
        let is_guarded =
            |Ready { passage, .. }: &Ready| self.shared.quorums.is_concerned(&passage.target, &passage.change);
        if !is_same || change.as_ref().is_some_and(is_guarded) || self.shared.cancel.is_cancelled() {
            return Ok(None);
        }
        foresight.forget(&self.instance);
        let Some(ready) = change else {
            return Ok(Some(Fate::Unchanged(forecast.begin(started, &self.shared.journal).await?)));
        };
        let _acting = foresight.acts();
        let road = self.broker(Arc::clone(&self.shared.backend), Mode::Apply, clock::now() + self.timeout());
        road.hold(forecast.held.clone());
        let outputs = forecast.begin(started, &self.shared.journal).await?;
        let response = road.with_each_change(Box::pin(road.apply(ready, true)), meanwhile).await;
        Ok(Some(Fate::of(&response, outputs)))
    }
}
