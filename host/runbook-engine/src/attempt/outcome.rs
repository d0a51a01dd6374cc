//! How an instance of a step ended: its outcome, what later steps may know of it, and which outcome an error is.

use std::collections::BTreeSet;
use std::sync::Arc;

use runbook_language::plan::OnUnreachable;
use runbook_model::call::CallError;
use runbook_model::event::StepOutcome;
use runbook_traits::plugin::PluginError;
use serde_json::Value;

use crate::attempt::Task;
use crate::broker::StepBroker;
use crate::deferred::Deferred;

/// How an instance ended.
pub(crate) struct Finished {
    pub(crate) outcome: StepOutcome,
    pub(crate) outputs: Outputs,
    /// Names of the outputs that are secret: references stand there.
    pub(crate) secrets: BTreeSet<String>,
    pub(crate) reason: Option<String>,
    /// What waits for the end of the block or run.
    pub(crate) later: Vec<(Arc<StepBroker>, Deferred)>,
    /// It ended so in an earlier session.
    pub(crate) kept: bool,
    /// How it ended for later steps that ask, where its failure is an answer.
    pub(crate) answer: Option<StepOutcome>,
}

/// What later steps may know of an instance.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Outputs {
    /// These.
    Known(Value),
    /// Not before it ran.
    Unknown,
    /// It was skipped, or failed.
    None,
}

impl Finished {
    pub(crate) fn without_outputs(outcome: StepOutcome, reason: impl Into<String>) -> Self {
        let outputs = if outcome == StepOutcome::MayChange { Outputs::Unknown } else { Outputs::None };
        Self { reason: Some(reason.into()), ..Self::of(outcome, outputs) }
    }

    pub(crate) fn of(outcome: StepOutcome, outputs: Outputs) -> Self {
        Self { outcome, outputs, secrets: BTreeSet::new(), reason: None, later: Vec::new(), kept: false, answer: None }
    }
}

impl Task<'_> {
    pub(super) fn failed(&self, error: PluginError, denied: &Option<String>) -> Finished {
        let outcome = match &error {
            _ if self.shared.cancel.is_cancelled() => StepOutcome::Cancelled,
            PluginError::Call(CallError::Denied(_)) => StepOutcome::Denied,
            PluginError::Call(CallError::Unreachable(_)) if self.step.on_unreachable == OnUnreachable::Skip => {
                StepOutcome::Skipped
            }
            PluginError::Call(CallError::Unreachable(_)) => StepOutcome::Unreachable,
            PluginError::Call(_)
            | PluginError::Crashed { .. }
            | PluginError::Limit { .. }
            | PluginError::Unfit { .. }
            | PluginError::BadAnswer { .. } => StepOutcome::Failed,
        };
        let mut reason = error.to_string();
        if let (Some(denied), false) = (denied, outcome == StepOutcome::Denied) {
            reason = format!("{reason} (a call was denied before: {denied})");
        }
        Finished::without_outputs(outcome, reason)
    }
}

/// A plugin that ends well although a change of it was denied has not done what it says.
pub(super) fn went_on_without(denied: &str) -> CallError {
    CallError::Denied(format!("a change was denied, and the plugin went on without it: {denied}"))
}
