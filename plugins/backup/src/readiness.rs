//! The lines that actions add to `runbook ready`.

use runbook_sdk::prelude::*;

/// A line of `runbook ready`.
#[derive(Output)]
pub(crate) struct Check {
    /// The subject, such as "PVC media/photos".
    what: String,
    /// "good", "doubtful" or "missing".
    state: String,
    /// The evidence.
    found: String,
    /// The remedy, unless all is good.
    advice: String,
}

/// Returns a line that is good without `advice`, and doubtful with it.
pub(crate) fn check(what: String, found: &str, advice: &str) -> Check {
    let state = if advice.is_empty() { "good" } else { "doubtful" };
    Check { what, state: state.to_owned(), found: found.to_owned(), advice: advice.to_owned() }
}

/// Returns a line that means "not ready". An error wouldn't do: a plan excuses it after a change such as a new package.
pub(crate) fn no_backup(found: &str, advice: &str) -> Check {
    Check { state: "missing".to_owned(), ..check("backup".to_owned(), found, advice) }
}
