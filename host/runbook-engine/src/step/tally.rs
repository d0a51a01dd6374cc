//! Sums up the instances of a step, to decide whether the steps after it can run.

use runbook_model::event::StepOutcome;

/// The results of some or all instances of a step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tally {
    pub(crate) worst: StepOutcome,
    /// True if an instance has failed, and wasn't dropped for it.
    pub(crate) has_stopping_failure: bool,
    /// True if an instance has neither failed nor been dropped.
    has_survivor: bool,
}

impl Tally {
    pub(crate) const EMPTY: Self = Self::dropped(StepOutcome::Skipped);

    /// Returns the tally of an instance that isn't dropped.
    pub(crate) fn of(outcome: StepOutcome) -> Self {
        Self { worst: outcome, has_stopping_failure: !outcome.is_ok(), has_survivor: outcome.is_ok() }
    }

    /// Returns the tally of an instance that was dropped, for this outcome or earlier.
    pub(crate) const fn dropped(outcome: StepOutcome) -> Self {
        Self { worst: outcome, has_stopping_failure: false, has_survivor: false }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.worst = self.worst.max(other.worst);
        self.has_stopping_failure |= other.has_stopping_failure;
        self.has_survivor |= other.has_survivor;
    }

    /// True if all failures were dealt with by drops, and some host or item is left to go on with.
    pub(crate) fn has_only_dropped(&self) -> bool {
        !self.worst.is_ok() && !self.has_stopping_failure && self.has_survivor
    }
}

/// True if the others can continue after this outcome. They can't if the run is stuck or cancelled.
pub(super) fn can_drop(outcome: StepOutcome) -> bool {
    matches!(outcome, StepOutcome::Failed | StepOutcome::Unreachable | StepOutcome::Denied)
}
