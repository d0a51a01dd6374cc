//! The recorded calls of one attempt, which a resume replays.

use std::collections::BTreeMap;

use crate::call::{CallError, Request, Response};

/// The calls of one attempt, by number.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CallLog(pub BTreeMap<u32, Box<RecordedCall>>);

impl CallLog {
    /// Returns the number of the last call, or 0 if there is none.
    pub fn last(&self) -> u32 {
        self.0.keys().next_back().copied().unwrap_or_default()
    }

    /// True if the log has a change whose answer was lost.
    pub fn is_in_doubt(&self) -> bool {
        self.0.values().any(|recorded| recorded.result == CallResult::InDoubt)
    }
}

/// A call and its result.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedCall {
    /// The call and its target.
    pub request: Request,
    /// The time of the answer, in milliseconds since 1970.
    pub at: u64,
    /// The result of the call.
    pub result: CallResult,
}

/// The recorded result of a call.
#[derive(Debug, Clone, PartialEq)]
pub enum CallResult {
    /// A read was answered.
    Read {
        /// The answer, with secrets redacted.
        response: Response,
        /// The encrypted answer, if `response` hides some of its values.
        kept: Option<String>,
    },
    /// The call was denied, with the reason that the plugin was given.
    Denied(String),
    /// A change wasn't needed, because the target was already in the wanted state.
    Unchanged,
    /// A change was deferred.
    Deferred,
    /// A change was sent and got this answer.
    Changed(Response),
    /// A change was sent, and its answer was lost.
    InDoubt,
}

/// Returns the error with which a recorded denial is replayed.
pub fn denied(message: &str) -> CallError {
    CallError::Denied(message.to_owned())
}
