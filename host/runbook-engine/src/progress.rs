//! Counts the outcomes of a session's steps, for its last event.

use std::sync::Mutex;

use runbook_model::event::{Event, RunOutcome, StepOutcome, Summary};
use runbook_model::summary::Counter;

use crate::sync::lock;

/// The counts and the worst outcome of a session so far.
#[derive(Default)]
pub(crate) struct RunProgress {
    counter: Mutex<Counter>,
    worst: Mutex<Option<StepOutcome>>,
}

impl RunProgress {
    /// Adds an event to the counts.
    pub(crate) fn count(&self, event: &Event) {
        lock(&self.counter).read(event);
    }

    /// Notes an outcome that keeps the run from succeeding.
    pub(crate) fn fail(&self, outcome: StepOutcome) {
        let mut worst = lock(&self.worst);
        *worst = Some(worst.map_or(outcome, |known| known.max(outcome)));
    }

    pub(crate) fn outcome(&self) -> RunOutcome {
        match *lock(&self.worst) {
            None => RunOutcome::Succeeded,
            Some(StepOutcome::Stuck) => RunOutcome::Stuck,
            Some(StepOutcome::Cancelled) => RunOutcome::Cancelled,
            Some(_) => RunOutcome::Failed,
        }
    }

    pub(crate) fn summary(&self) -> Summary {
        lock(&self.counter).summary()
    }
}
