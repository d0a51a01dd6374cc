//! Exit codes of the program. They are a contract: scripts branch on them, so a number never changes its meaning.

/// The command succeeded.
pub const SUCCESS: u8 = 0;
/// A step failed. The summary says whether the changes so far remain or were undone.
pub const STEP_FAILED: u8 = 1;
/// The command line is wrong.
pub const USAGE: u8 = 2;
/// The runbook or one of its inputs is wrong. No target was touched.
pub const INVALID: u8 = 3;
/// A plugin or a grant was refused before anything ran.
pub const REFUSED: u8 = 4;
/// The run is stuck and needs a person.
pub const STUCK: u8 = 5;
/// The run was cancelled.
pub const CANCELLED: u8 = 6;
/// The program has a bug.
pub const INTERNAL: u8 = 7;
/// `plan --detailed-exitcode` or `drift` has found changes.
pub const CHANGES: u8 = 10;

/// Returns the exit code for the outcome of a run.
pub fn of(outcome: crate::event::RunOutcome) -> u8 {
    use crate::event::RunOutcome;
    match outcome {
        RunOutcome::Succeeded => SUCCESS,
        RunOutcome::Failed => STEP_FAILED,
        RunOutcome::Stuck => STUCK,
        RunOutcome::Cancelled => CANCELLED,
    }
}
