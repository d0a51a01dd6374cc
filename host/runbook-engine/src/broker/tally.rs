//! What an attempt came to, as far as its calls tell.

use std::sync::atomic::Ordering;

use runbook_model::call::{Answer, Call, CallError, Change, Request, Response, Target};
use runbook_model::state::may_have_changed;
use runbook_model::words;

use crate::broker::StepBroker;
use crate::deferred::Deferred;
use crate::shared::lock;

/// What an attempt came to, as far as calls tell.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    /// Changes that were carried out, those that repeat by nature left out.
    pub changed: usize,
    /// Changes that were carried out and repeat by nature.
    pub repeated: usize,
    /// Changes that were planned.
    pub planned: Vec<Planned>,
    /// An answer was unknown: what was asked for since may not be, then.
    pub perhaps: bool,
    /// Why the first of such answers was unknown.
    pub unknown: Option<String>,
    /// Why the target of a planned change could not be looked at.
    pub unseen: Option<String>,
    /// A change was asked for, and it is so already.
    pub settled: bool,
    /// In a plan: the receipt that is not there, which an earlier step may still issue.
    pub lacks: Option<String>,
    /// A change was refused for what is there, which is no matter of time.
    pub refused: bool,
    /// A command has run, or a read has failed. A plan can't tell what such an answer depends on.
    pub has_opaque_answer: bool,
    /// A call that was not granted.
    pub denied: Option<String>,
    /// A change that was not granted: a plugin cannot go on as if it had been made.
    pub denied_change: Option<String>,
    /// The answer to a change was lost.
    pub lost: bool,
    /// A person is needed; why.
    pub stuck: Option<String>,
    pub(crate) deferred: Vec<Deferred>,
}

/// A change that a plan found.
#[derive(Debug, Clone)]
pub struct Planned {
    /// What it would do.
    pub summary: String,
    /// It repeats by nature.
    pub repeats: bool,
    /// It is a process, whose output cannot be known.
    pub process: bool,
    /// It may turn out to be so already, or not to be asked for.
    pub perhaps: bool,
}

impl StepBroker {
    /// What the attempt came to so far.
    pub fn tally(&self) -> Tally {
        lock(&self.tally).clone()
    }

    /// Counts what a change came to.
    pub(crate) fn count(&self, change: &Change, response: &Response) {
        if may_have_changed(response) {
            self.pulse.acts.store(true, Ordering::Relaxed);
            let mut tally = lock(&self.tally);
            *(if change.effect.repeats { &mut tally.repeated } else { &mut tally.changed }) += 1;
        }
    }

    /// Notes an answer that is unknown, or that earlier steps may still change.
    pub(super) fn count_answer(&self, target: &Target, response: &Response) {
        let mut tally = lock(&self.tally);
        tally.perhaps |= matches!(response, Err(CallError::Unknown(_)));
        tally.has_opaque_answer |= match response {
            Ok(Answer::Outputs(_)) => true,
            // A plan doesn't know that a host is this computer.
            Ok(Answer::Stat(None)) => *target == Target::Controller,
            Ok(_) => false,
            Err(_) => true,
        };
    }

    pub(super) fn was_denied(&self, request: &Request, why: &str) {
        let mut tally = lock(&self.tally);
        tally.denied.get_or_insert_with(|| why.to_owned());
        if let Call::Change(_) = request.call {
            tally.denied_change.get_or_insert_with(|| format!("{}: {why}", words::request(request)));
        }
    }

    /// Whether something was changed, or planned.
    pub(crate) fn has_changed(&self) -> bool {
        let tally = lock(&self.tally);
        tally.changed + tally.repeated + tally.planned.len() > 0
    }
}
