//! A test harness that checks the laws which every plugin must keep. Plugin authors run it on their own plugins.
//!
//! A [`Case`] is a runbook and a simulated world. [`Harness::judge`] runs it many times against [`runbook_world`] with
//! the real engine (broker, plans, journal, undo, resume): as a plan, twice in a row, with a crash at every point, with
//! an undo, after sabotage, and against hostile hosts. A breach is reported with the name of the trial that reproduces
//! it.
//!
//! A law that can't be judged is reported as such, and doesn't pass. That happens if the case fails, or makes a call
//! that its world doesn't describe.
//!
//! The harness doesn't show how an action behaves on a real machine: a case is only as good as its world. If steps run
//! in parallel, the same record number may mean a different moment in the next trial.
//!
//! Plugins run on their own threads, for which tokio's paused clock doesn't wait. So time is real here. A plugin's
//! pauses are skipped, and its own clock advances instead.

#![warn(missing_docs)]

mod case;
mod contained;
mod crashes;
mod fast_forward;
mod hostile;
mod idempotence;
mod plans;
mod preserves;
mod runbook_plan;
mod trial;
mod undo;

use std::fmt;
use std::sync::Arc;

use runbook_engine::options::Actions;
use runbook_traits::plugin::Plugins;

pub use case::{Case, CaseError};
pub use runbook_world::file::LARGEST as LARGEST_CASE;
use trial::ReferenceRun;

/// A rule that every plugin must keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Law {
    /// A plan changes nothing.
    Pure,
    /// A plan predicts what apply does.
    Predicts,
    /// The second apply finds nothing to do.
    Converges,
    /// A run that crashes anywhere resumes to the same final state.
    Resumes,
    /// An undo restores the earlier state, except for changes that are declared to stay.
    Undoes,
    /// Sabotage is noticed.
    Notices,
    /// The plugin stays within its grants and limits, and leaks no secret.
    Contained,
    /// An undo command is checked, and destroys nothing that the run didn't write.
    Preserves,
}

impl Law {
    /// All laws, in the order of their numbers.
    pub const ALL: [Self; 8] = [
        Self::Pure,
        Self::Predicts,
        Self::Converges,
        Self::Resumes,
        Self::Undoes,
        Self::Notices,
        Self::Contained,
        Self::Preserves,
    ];

    /// Returns the number of the law, from 1 to 8.
    pub fn number(self) -> usize {
        Self::ALL.iter().position(|law| *law == self).unwrap_or_default() + 1
    }

    /// Returns the law with this number.
    pub fn numbered(number: usize) -> Option<Self> {
        Self::ALL.get(number.checked_sub(1)?).copied()
    }
}

impl fmt::Display for Law {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pure => "a plan changes nothing",
            Self::Predicts => "a plan predicts what apply does",
            Self::Converges => "the second apply finds nothing to do",
            Self::Resumes => "cut off anywhere, a run comes to the same end",
            Self::Undoes => "an undo puts back what was there before",
            Self::Notices => "sabotage is noticed",
            Self::Contained => "it stays within its grants and limits, and tells no secret",
            Self::Preserves => "an undo is checked, and destroys nothing that the run didn't write",
        })
    }
}

/// The result of checking one law in one case.
#[derive(Debug, Clone, PartialEq)]
pub enum Judgement {
    /// The law holds.
    Holds {
        /// The number of trials.
        trials: usize,
        /// Remarks for the report, such as "left, as declared: ...".
        notes: Vec<String>,
    },
    /// The law is broken.
    Broken(Breach),
    /// The law can't be judged, for this reason.
    Unjudged(String),
}

impl Judgement {
    fn holds(trials: usize) -> Self {
        Self::Holds { trials, notes: Vec::new() }
    }
}

/// A violation of a law, and the way to reproduce it.
#[derive(Debug, Clone, PartialEq)]
pub struct Breach {
    /// The description of the violation.
    pub what: String,
    /// The name of the trial. Passing it as `only` runs just that trial.
    pub at: Option<String>,
    /// The last calls before the violation.
    pub calls: Vec<String>,
}

impl Breach {
    fn of(what: impl Into<String>) -> Self {
        Self { what: what.into(), at: None, calls: Vec::new() }
    }

    fn at(self, at: impl Into<String>) -> Self {
        Self { at: Some(at.into()), ..self }
    }

    fn after(self, calls: Vec<String>) -> Self {
        Self { calls, ..self }
    }
}

/// The reason why a trial doesn't pass.
#[derive(Clone)]
enum TrialError {
    Breach(Breach),
    Unjudged(String),
}

impl From<Breach> for TrialError {
    fn from(breach: Breach) -> Self {
        Self::Breach(breach)
    }
}

impl From<runbook_engine::journal::JournalError> for TrialError {
    fn from(error: runbook_engine::journal::JournalError) -> Self {
        Self::Unjudged(format!("the journal of a trial: {error}"))
    }
}

type TrialResult = Result<Judgement, TrialError>;

fn judged(tried: TrialResult) -> Judgement {
    match tried {
        Ok(judgement) => judgement,
        Err(TrialError::Breach(breach)) => Judgement::Broken(breach),
        Err(TrialError::Unjudged(why)) => Judgement::Unjudged(why),
    }
}

/// Checks the laws for a set of plugins.
pub struct Harness {
    plugins: Arc<dyn Plugins>,
    actions: Arc<dyn Actions>,
    /// If set, only the trial with this name is run.
    only: Option<String>,
    /// The shard of the crash points that is tried, from 1, and the number of shards.
    shard: (usize, usize),
    /// The name of the plugin under test. `None` judges all plugins alike.
    subject: Option<String>,
}

impl Harness {
    /// Creates a harness. `only` selects a single trial by the name in [`Breach::at`]. As `K/N`, it selects the
    /// K-th of N shards of the crash points, and all other trials.
    pub fn new(plugins: Arc<dyn Plugins>, actions: Arc<dyn Actions>, only: Option<String>) -> Self {
        let shard = only.as_deref().and_then(|text| {
            let (shard, shards) = text.split_once('/')?;
            shard.parse().ok().zip(shards.parse().ok()).filter(|(shard, shards)| (1..=*shards).contains(shard))
        });
        Self { plugins, actions, only: only.filter(|_| shard.is_none()), shard: shard.unwrap_or((1, 1)), subject: None }
    }

    /// Restricts the check of undo commands to this plugin.
    #[must_use]
    pub fn about(self, plugin: String) -> Self {
        Self { subject: Some(plugin), ..self }
    }

    fn only(&self) -> Option<&str> {
        self.only.as_deref()
    }

    fn in_shard<T>(&self, crash_points: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
        crash_points.skip(self.shard.0 - 1).step_by(self.shard.1)
    }

    fn is_selected(&self, trial: &str) -> bool {
        self.only.as_deref().is_none_or(|only| only == trial)
    }

    /// Checks some laws in a case. `on_judged` is called with each result as soon as it is known.
    pub async fn judge(
        &self,
        case: &Case,
        laws: &[Law],
        on_judged: &(dyn Fn(Law, &Judgement) + Sync),
    ) -> Vec<(Law, Judgement)> {
        let reference = self.reference_run(case).await;
        let mut judged = Vec::new();
        for law in laws {
            let tried = match (&reference, law) {
                // Check this law even if the case fails, because a denied call may be the cause.
                (Ok(reference), Law::Contained) => self.contained(case, reference).await,
                (Err(error), _) => Err(error.clone()),
                (Ok(reference), law) => match reference.check_succeeded() {
                    Ok(()) => self.law(*law, case, reference).await,
                    Err(error) => Err(error),
                },
            };
            let judgement = self::judged(tried);
            on_judged(*law, &judgement);
            judged.push((*law, judgement));
        }
        judged
    }

    async fn law(&self, law: Law, case: &Case, reference: &ReferenceRun) -> TrialResult {
        match law {
            Law::Pure => self.pure(case).await,
            Law::Predicts => self.predicts(case, reference).await,
            Law::Converges => self.converges(case, reference).await,
            Law::Resumes => self.resumes(case, reference).await,
            Law::Undoes => self.undoes(case, reference).await,
            Law::Notices => self.notices(case, reference).await,
            Law::Contained => self.contained(case, reference).await,
            Law::Preserves => self.preserves(case, reference).await,
        }
    }
}

#[cfg(test)]
mod tests;
