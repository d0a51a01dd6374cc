//! A summary of the calls of one attempt, from which the step's outcome is decided.

use runbook_model::call::{Answer, Call, CallError, Request, Response, Target};
use runbook_model::words;

use super::deferred::DeferredChange;

/// The summary of an attempt's calls.
#[derive(Debug, Clone, Default)]
pub(crate) struct AttemptResult {
    /// The number of changes that were made, not counting those in `repeated`.
    pub(crate) changed: usize,
    /// The number of changes that were made and run every time, such as commands without a guard.
    pub(crate) repeated: usize,
    /// The changes that were planned.
    pub(crate) planned: Vec<PlannedChange>,
    /// True once a plan had to answer "unknown". The plugin's later calls may differ in the real run.
    pub(crate) is_uncertain: bool,
    /// The reason for the first "unknown" answer.
    pub(crate) first_unknown: Option<String>,
    /// The reason why the target of a planned change couldn't be read.
    pub(crate) unreadable_target: Option<String>,
    /// True if the plugin asked for a change that wasn't needed.
    pub(crate) has_needless_change: bool,
    /// In a plan: a receipt that is missing, but that an earlier step may still issue.
    pub(crate) missing_receipt: Option<String>,
    /// True if a call was refused for a reason that no earlier step of the plan removes.
    pub(crate) was_refused: bool,
    /// True if a command has run or a read has failed. A plan can't tell what such an answer depends on.
    pub(crate) has_opaque_answer: bool,
    /// The reason for the first denied call.
    pub(crate) denied: Option<String>,
    /// The first denied change. The step fails even if the plugin ignores the denial.
    pub(crate) denied_change: Option<String>,
    /// True if the answer to a change was lost.
    pub(crate) has_lost_answer: bool,
    /// The call whose outcome was unclear, and which is made again whatever its guard says.
    pub(crate) repeated_call: Option<u32>,
    /// The reason why the user has to step in.
    pub(crate) stuck: Option<String>,
    /// The changes that wait for the end of the step or block.
    pub(super) deferred: Vec<DeferredChange>,
}

/// A change that a plan found.
#[derive(Debug, Clone)]
pub(crate) struct PlannedChange {
    pub(crate) summary: String,
    /// True if the change runs every time.
    pub(crate) repeats: bool,
    /// True if the change runs a process, whose output a plan can't know.
    pub(crate) is_process: bool,
    /// True if the real run may not need the change, or may not ask for it.
    pub(crate) is_uncertain: bool,
}

impl AttemptResult {
    /// True if anything was changed or planned.
    pub(super) fn has_changes(&self) -> bool {
        self.changed + self.repeated + self.planned.len() > 0
    }

    /// Notes an answer that is unknown, or that earlier steps of a plan may still change.
    pub(super) fn count_read(&mut self, target: &Target, response: &Response) {
        self.is_uncertain |= matches!(response, Err(CallError::Unknown(_)));
        self.has_opaque_answer |= match response {
            Ok(Answer::Outputs(_)) | Err(_) => true,
            // An earlier step may create the file on a host that is this computer, which a plan doesn't know.
            Ok(Answer::Stat(None)) => *target == Target::Controller,
            Ok(_) => false,
        };
    }

    pub(super) fn count_denial(&mut self, request: &Request, reason: &str) {
        self.denied.get_or_insert_with(|| reason.to_owned());
        if let Call::Change(_) = request.call {
            self.denied_change.get_or_insert_with(|| format!("{}: {reason}", words::request(request)));
        }
    }

    /// Adds the result of the broker that made the deferred changes.
    pub(super) fn add_cleanup(&mut self, cleanup: Self) {
        self.changed += cleanup.changed;
        self.repeated += cleanup.repeated;
        self.planned.extend(cleanup.planned);
        self.is_uncertain |= cleanup.is_uncertain;
        self.was_refused |= cleanup.was_refused;
        self.has_needless_change |= cleanup.has_needless_change;
        self.has_lost_answer |= cleanup.has_lost_answer;
        self.missing_receipt = self.missing_receipt.take().or(cleanup.missing_receipt);
        self.unreadable_target = self.unreadable_target.take().or(cleanup.unreadable_target);
        self.stuck = self.stuck.take().or(cleanup.stuck);
    }
}
