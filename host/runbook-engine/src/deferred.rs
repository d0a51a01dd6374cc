//! Changes that wait: for the end of their step, of their block, or of the run.

use std::sync::{Arc, Mutex};

use runbook_model::call::{Call, CallError, Change, Level as LogLevel, Request, Response, Target, Timing};
use runbook_model::event::{Event, Instance, StepOutcome};
use runbook_model::journal;

use crate::broker::{Mode, Pulse, StepBroker, deferred};
use crate::change::{Passage, judged};
use crate::journal::JournalError;
use crate::run::{Engine, Progress};
use crate::shared::lock;
use crate::undo;

/// A change that waits for its timing.
#[derive(Debug, Clone)]
pub struct Deferred {
    pub(crate) call: u32,
    pub(crate) target: Target,
    pub(crate) change: Change,
}

impl Deferred {
    /// What it will do.
    pub fn summary(&self) -> &str {
        &self.change.effect.summary
    }
}

/// What waits for the end of a level, the first deferred first.
pub(crate) type Later = Mutex<Vec<(Arc<StepBroker>, Deferred)>>;

impl StepBroker {
    pub(crate) async fn defer(&self, call: u32, target: Target, change: Change, jail: Option<String>) -> Response {
        let answer = deferred(&change.op);
        if matches!(self.mode, Mode::Apply) {
            // Durable before the next change: also a crash must not forget it. That change's intent does it where
            // there is nothing to be carried out without one.
            let moot = change.effect.timing == Timing::StepEndIfChanged && !self.has_changed();
            let request = Request { target: target.clone(), call: Call::Change(change.clone()) };
            // It must be carried out as it is, also where the journal hides a part of it.
            let hidden = journal::cleaned(&request, &self.shared.redactor).as_ref() != Some(&request);
            let kept = hidden.then(|| self.shared.vault.keep(&request)).transpose();
            let kept = kept.map_err(|error| CallError::Failed(format!("a change cannot be kept: {error}")))?;
            let event = Event::Deferred { instance: self.instance.clone(), call, request, jail, kept };
            self.note(event, !moot).await?;
        }
        lock(&self.tally).deferred.push(Deferred { call, target, change });
        Ok(answer)
    }

    /// Carries out what was deferred to the end of the step, last in, first out. Gives what waits for the end of the block, and the
    /// first change that failed; the others are tried all the same.
    pub async fn finish(&self) -> (Vec<Deferred>, Result<(), CallError>) {
        let deferred = std::mem::take(&mut lock(&self.tally).deferred);
        if deferred.is_empty() {
            return (Vec::new(), Ok(()));
        }
        let broker = self.afterwards();
        // Where only a person can tell what became of a change, the step is not at its end: it is gone on with in the middle, and what
        // it needs there must not go before.
        let is_stuck = lock(&self.tally).stuck.is_some();
        let (mut later, mut finished) = (Vec::new(), Ok(()));
        for change in deferred.into_iter().rev() {
            if let Some(has_changed) = self.replay().and_then(|replay| replay.carried(change.call)) {
                lock(&self.tally).changed += usize::from(has_changed && !change.change.effect.repeats);
                continue;
            }
            let in_doubt = self.replay().is_some_and(|replay| replay.doubt(change.call).is_some());
            match change.change.effect.timing {
                Timing::BlockEnd => later.push(change),
                Timing::StepEnd | Timing::StepEndIfChanged if is_stuck => {}
                Timing::StepEndIfChanged if !self.has_changed() && !in_doubt => {
                    finished = finished.and(self.lapses(change.call).await);
                }
                Timing::StepEndIfChanged | Timing::StepEnd | Timing::Now => {
                    finished = finished.and(broker.carry_out(change).await);
                }
            }
        }
        let afterwards = broker.tally();
        let mut tally = lock(&self.tally);
        tally.changed += afterwards.changed;
        tally.repeated += afterwards.repeated;
        tally.planned.extend(afterwards.planned);
        tally.perhaps |= afterwards.perhaps;
        tally.refused |= afterwards.refused;
        tally.settled |= afterwards.settled;
        tally.lacks = tally.lacks.take().or(afterwards.lacks);
        tally.unseen = tally.unseen.take().or(afterwards.unseen);
        tally.lost |= afterwards.lost;
        tally.stuck = tally.stuck.take().or(afterwards.stuck);
        drop(tally);
        later.reverse();
        (later, finished)
    }

    async fn lapses(&self, call: u32) -> Result<(), CallError> {
        if !matches!(self.mode, Mode::Apply) {
            return Ok(());
        }
        self.note(Event::Lapsed { instance: self.instance.clone(), call }, false).await.map(drop)
    }

    /// Carries out a change whose time has come.
    ///
    /// # Errors
    ///
    /// It failed; a command that ended with another code than 0 did.
    pub async fn carry_out(&self, deferred: Deferred) -> Result<(), CallError> {
        let Deferred { call, target, change } = deferred;
        let summary = change.effect.summary.clone();
        let jail = self.passes(&Request { target: target.clone(), call: Call::Change(change.clone()) })?.jail;
        let passage = Passage { call, target, change, jail, undoes: None };
        let response = match self.replay().and_then(|replay| replay.doubt(call)) {
            Some(doubt) => self.bring_to_end(passage, doubt).await,
            None => self.pass(passage).await,
        };
        judged(&summary, response)
    }
}

impl Engine {
    /// What was deferred to an end, last in, first out; what earlier sessions left waiting, too.
    pub(crate) async fn carry_out_later(
        &self,
        later: Later,
        includes: &(dyn Fn(&Instance) -> bool + Sync),
        outermost: bool,
        progress: &Progress,
    ) -> Result<bool, JournalError> {
        let mut well = true;
        let stack = later.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
        let known: Vec<_> = stack.iter().map(|(broker, deferred)| (broker.instance().clone(), deferred.call)).collect();
        for (broker, deferred) in stack.into_iter().rev() {
            let (instance, summary) = (broker.instance().clone(), deferred.summary().to_owned());
            let result = broker.afterwards().carry_out(deferred).await;
            well &= self.carried_out(instance, &summary, result, progress).await?;
        }
        if self.shared.past.waiting().next().is_some() {
            // What a block that is held has deferred waits until a person has looked.
            let held: Vec<String> = lock(&self.entered).values().flatten().cloned().collect();
            let held = |instance: &Instance| held.iter().any(|step| instance.is_of(step));
            let now = self.shared.history().await?;
            let old: Vec<_> = now
                .waiting()
                .filter(|entry| includes(&entry.instance) && self.shared.past.state.is_deferred(&entry.id()))
                .filter(|entry| !outermost || !held(&entry.instance))
                .filter(|entry| !known.contains(&entry.id()))
                // As in `Broker::finish`: a step with a change of unknown outcome hasn't reached its end.
                .filter(|entry| {
                    let is_for_block = entry.change().is_some_and(|change| change.effect.timing == Timing::BlockEnd);
                    let is_unresolved = |call: &(Instance, u32)| {
                        now.state.is_unclear(call) && call.0 == entry.instance && *call != entry.id()
                    };
                    is_for_block || !now.state.in_doubt().any(is_unresolved)
                })
                .collect();
            for entry in old {
                let pulse = Pulse::after(now.past(&entry.instance), self.shared.now_ms());
                let summary = entry.change().map(|change| change.effect.summary.clone()).unwrap_or_default();
                let result = undo::carry_out(&self.shared, &now, entry, &pulse).await;
                well &= self.carried_out(entry.instance.clone(), &summary, result, progress).await?;
            }
        }
        Ok(well)
    }

    /// Says where something that was deferred failed.
    async fn carried_out(
        &self,
        instance: Instance,
        summary: &str,
        result: Result<(), CallError>,
        progress: &Progress,
    ) -> Result<bool, JournalError> {
        let Err(error) = result else { return Ok(true) };
        progress.worse(StepOutcome::Failed);
        let message = format!("deferred to the end, and failed: {summary}: {error}");
        self.shared.journal.append(Event::Log { instance, level: LogLevel::Warn, message }, false).await?;
        Ok(false)
    }
}
