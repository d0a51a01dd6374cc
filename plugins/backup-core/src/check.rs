//! The lines that actions add to `runbook ready`. They state ages, and the host judges those as `runbook status` does.

use runbook_sdk::prelude::*;

use crate::retention::CLOCK_SKEW;
use crate::time;

/// Fails unless the newest backup of `name` is known to be within the `max_age` that a step sets. `age` is in seconds.
pub fn require_age(name: &str, age: i64, max_age: Option<Period>) -> Result<()> {
    let Some(most) = max_age.map(|it| i64::try_from(it.duration().as_secs()).unwrap_or(i64::MAX)) else {
        return Ok(());
    };
    ensure!(age >= -CLOCK_SKEW, "the newest backup of {name} is from the future, so its age is unknown");
    ensure!(
        age <= most,
        "the newest backup of {name} is {} old, which is more than the limit of {}",
        time::age(age),
        time::age(most)
    );
    Ok(())
}

/// The verdict of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Output)]
pub enum State {
    /// Nothing is wrong.
    Good,
    /// Somebody should look at it.
    Doubtful,
    /// A recovery would fail.
    Missing,
}

/// A finding about a backup.
#[derive(Debug, Output)]
pub struct Check {
    /// The thing that was checked, such as "stack photos".
    pub what: String,
    /// The verdict, apart from the ages.
    pub state: State,
    /// The evidence, such as "last backup 5 hours ago; no test restore yet".
    pub found: String,
    /// The remedy, unless all is good.
    pub advice: String,
    /// The name of the backup.
    pub subject: Option<String>,
    /// The age of that backup, in seconds.
    pub backup_age: Option<i64>,
    /// The age of its last test restore, in seconds.
    pub test_age: Option<i64>,
}

impl Check {
    /// Returns a line that is good without `advice`, and doubtful with it.
    pub fn new(what: impl Into<String>, found: impl Into<String>, advice: &str) -> Self {
        let state = if advice.is_empty() { State::Good } else { State::Doubtful };
        let (what, found, advice) = (what.into(), found.into(), advice.to_owned());
        Self { what, state, found, advice, subject: None, backup_age: None, test_age: None }
    }

    /// Returns a line that means "not ready". An error wouldn't do: a plan excuses it after a change of the host.
    pub fn missing(what: impl Into<String>, found: impl Into<String>, advice: &str) -> Self {
        Self { state: State::Missing, ..Self::new(what, found, advice) }
    }

    /// Adds the age of a backup.
    pub fn of_backup(self, name: &str, age: i64) -> Self {
        Self { subject: Some(name.to_owned()), backup_age: Some(age), ..self }
    }
}
