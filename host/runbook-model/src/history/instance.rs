//! The history of one step instance.

use serde_json::Value;

use super::CallLog;
use crate::event::StepOutcome;

/// The history of one step instance.
#[derive(Debug, Clone, Default)]
pub struct InstanceHistory {
    /// The number of attempts so far.
    pub attempts: u32,
    /// The highest call number that the instance has used.
    pub calls: u32,
    /// The start of the last attempt.
    pub started: Option<AttemptStart>,
    /// The calls and answers of the last attempt.
    pub call_log: CallLog,
    /// The end of the instance. `None` if it hasn't ended, has a change in doubt, or was undone.
    pub ended: Option<InstanceEnd>,
    /// True if an attempt before the last one changed something.
    pub changed_before: bool,
    /// The number of the record that reports the instance's latest undone change.
    pub last_undo_record: Option<u64>,
    /// True if any attempt may have changed something.
    pub(super) changed: bool,
    /// The highest number of a call that undid one of the instance's changes.
    pub(super) last_undo_call: u32,
}

/// The start of an attempt.
#[derive(Debug, Clone, PartialEq)]
pub struct AttemptStart {
    /// The number of calls that the instance had made before.
    pub calls: u32,
    /// The rendered inputs.
    pub inputs: Value,
    /// The machines of each role.
    pub roles: Vec<(String, Vec<String>)>,
    /// A keyed hash over everything that the attempt depends on.
    pub fingerprint: String,
    /// The start time, in milliseconds since 1970.
    pub at: u64,
}

/// The end of a step instance.
#[derive(Debug, Clone, PartialEq)]
pub struct InstanceEnd {
    /// The outcome of the instance.
    pub outcome: StepOutcome,
    /// The outputs of the instance.
    pub outputs: Value,
    /// The reason, if the instance didn't succeed.
    pub reason: Option<String>,
    /// The number of the `StepFinished` record.
    pub record: u64,
}

/// The reason why an instance needs a person.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StuckReason {
    /// The number of the call that is stuck, if it is a single call.
    pub call: Option<u32>,
    /// An explanation for the user.
    pub why: String,
    /// The instructions for the user.
    pub manual: Vec<String>,
}
