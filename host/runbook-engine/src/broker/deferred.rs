//! Deferred changes: those that wait for the end of their step, block or run, such as a restart.

use runbook_model::call::{Answer, Call, CallError, Change, Outcome, Request, Response, Target, Timing, Verdict};
use runbook_model::event::Event;
use runbook_model::journal;

use super::{StepBroker, expect_success, is_process};
use crate::sync::lock;

/// A change that waits for the end of its step, block or run.
#[derive(Debug, Clone)]
pub(crate) struct DeferredChange {
    /// The number of the call that asked for it.
    pub(crate) call: u32,
    pub(crate) target: Target,
    pub(crate) change: Change,
}

impl StepBroker {
    /// Records a deferred change, and queues it.
    pub(super) async fn defer(&self, deferred: DeferredChange, jail: Option<String>) -> Response {
        if self.caller.mode().is_apply() {
            let session = self.caller.session();
            let request = Request { target: deferred.target.clone(), call: Call::Change(deferred.change.clone()) };
            // If the journal hides a part of the request, a later session needs an encrypted copy of all of it.
            let is_hidden = journal::redacted(&request, session.redactor()).as_ref() != Some(&request);
            let kept = is_hidden.then(|| session.vault().store(&request)).transpose();
            let kept = kept.map_err(|error| CallError::Failed(format!("a change cannot be kept: {error}")))?;
            let event = Event::Deferred { instance: self.instance().clone(), call: deferred.call, request, jail, kept };

            // A crash must not lose the record. If it only matters after a later change, that change's intent syncs it.
            let is_conditional = deferred.change.effect.timing == Timing::StepEndIfChanged;
            if is_conditional && !lock(&self.result).has_changes() {
                self.caller.record(event).await?;
            } else {
                self.caller.record_durably(event).await?;
            }
        }
        Ok(self.queue(deferred))
    }

    /// Queues a deferred change, and returns the answer that the plugin gets for it.
    pub(super) fn queue(&self, deferred: DeferredChange) -> Answer {
        let is_process = is_process(&deferred.change.op);
        lock(&self.result).deferred.push(deferred);
        if is_process { Answer::Outcome(Outcome::Deferred) } else { Answer::Verdict(Verdict::Deferred) }
    }

    /// Makes the changes that were deferred to the end of the step, newest first. All are tried, even if one fails.
    ///
    /// Returns the changes that wait for the end of the block, and the first error.
    pub(crate) async fn finish_step(&self) -> (Vec<DeferredChange>, Result<(), CallError>) {
        let queued = std::mem::take(&mut lock(&self.result).deferred);
        if queued.is_empty() {
            return (Vec::new(), Ok(()));
        }

        let cleanup = self.for_cleanup();
        // A stuck step will continue in the middle, so whatever it needs there must not be cleaned up yet.
        let is_stuck = lock(&self.result).stuck.is_some();
        let (mut for_block, mut finished) = (Vec::new(), Ok(()));
        for deferred in queued.into_iter().rev() {
            let effect = &deferred.change.effect;
            if let Some(has_changed) = self.replay.as_ref().and_then(|replay| replay.finished_deferred(deferred.call)) {
                lock(&self.result).changed += usize::from(has_changed && !effect.repeats);
                continue;
            }

            let is_needed = lock(&self.result).has_changes() || self.replayed_doubt(deferred.call).is_some();
            match effect.timing {
                Timing::BlockEnd => for_block.push(deferred),
                Timing::StepEnd | Timing::StepEndIfChanged if is_stuck => {}
                Timing::StepEndIfChanged if !is_needed => finished = finished.and(self.lapse(deferred.call).await),
                Timing::StepEndIfChanged | Timing::StepEnd | Timing::Now => {
                    finished = finished.and(cleanup.run_deferred(deferred).await);
                }
            }
        }

        let of_cleanup = cleanup.result();
        lock(&self.result).add_cleanup(of_cleanup);
        for_block.reverse();
        (for_block, finished)
    }

    /// Records that a deferred change isn't needed.
    pub(crate) async fn lapse(&self, call: u32) -> Result<(), CallError> {
        if !self.caller.mode().is_apply() {
            return Ok(());
        }
        self.caller.record(Event::Lapsed { instance: self.instance().clone(), call }).await
    }

    /// Makes a deferred change now.
    ///
    /// # Errors
    ///
    /// The change failed, or its command ended with a nonzero exit code.
    pub(crate) async fn run_deferred(&self, deferred: DeferredChange) -> Result<(), CallError> {
        let DeferredChange { call, target, change } = deferred;
        let summary = change.effect.summary.clone();
        let request = self.granted(call, target, change)?;
        let response = match self.replayed_doubt(call) {
            Some(doubt) => self.complete(request, doubt).await,
            None => self.change(request).await,
        };
        expect_success(&summary, response)
    }
}
