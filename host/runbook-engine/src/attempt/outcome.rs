//! The result of a step instance, and the outcome that each kind of error leads to.

use std::collections::BTreeSet;
use std::sync::Arc;

use runbook_language::plan::OnUnreachable;
use runbook_model::call::CallError;
use runbook_model::event::StepOutcome;
use runbook_traits::plugin::PluginError;
use serde_json::Value;

use super::Task;
use crate::broker::{DeferredChange, StepBroker};

/// The result of a step instance.
pub(crate) struct InstanceResult {
    pub(crate) outcome: StepOutcome,
    pub(crate) outputs: Outputs,
    /// The names of the secret outputs. `outputs` has references in their place.
    pub(crate) secrets: BTreeSet<String>,
    pub(crate) reason: Option<String>,
    /// The changes that wait for the end of the block or run.
    pub(crate) waiting: Vec<WaitingChange>,
    /// True if the result is that of an earlier session, and the instance didn't run again.
    pub(crate) is_reused: bool,
    /// The outcome that later steps see, if it differs: the failure behind `on_failure = "accept"`.
    pub(crate) visible_outcome: Option<StepOutcome>,
}

/// A change that waits for the end of its block or run, with the broker that has its grants and secrets.
pub(crate) struct WaitingChange {
    pub(crate) broker: Arc<StepBroker>,
    pub(crate) change: DeferredChange,
}

/// The outputs of a step instance.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Outputs {
    Known(Value),
    /// A plan can't know them before the step has run.
    Unknown,
    /// The step was skipped, or failed.
    None,
}

impl InstanceResult {
    pub(crate) fn new(outcome: StepOutcome, outputs: Outputs) -> Self {
        let (secrets, waiting) = Default::default();
        Self { outcome, outputs, secrets, reason: None, waiting, is_reused: false, visible_outcome: None }
    }

    pub(crate) fn without_outputs(outcome: StepOutcome, reason: impl Into<String>) -> Self {
        let outputs = if outcome == StepOutcome::MayChange { Outputs::Unknown } else { Outputs::None };
        Self { reason: Some(reason.into()), ..Self::new(outcome, outputs) }
    }

    pub(crate) fn skipped(reason: impl Into<String>) -> Self {
        Self::without_outputs(StepOutcome::Skipped, reason)
    }
}

impl Task<'_> {
    /// Turns a plugin's error into a result. `denied` is an earlier denial, which may be the real cause.
    pub(super) fn failure(&self, error: PluginError, denied: Option<&str>) -> InstanceResult {
        let outcome = match &error {
            _ if self.session.is_cancelled() => StepOutcome::Cancelled,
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
        let reason = match denied.filter(|_| outcome != StepOutcome::Denied) {
            Some(denied) => format!("{error} (a call was denied before: {denied})"),
            None => error.to_string(),
        };
        InstanceResult::without_outputs(outcome, reason)
    }
}

/// Returns the error of a plugin that reports success although one of its changes was denied.
pub(super) fn ignored_denial(denied: &str) -> CallError {
    CallError::Denied(format!("a change was denied, and the plugin went on without it: {denied}"))
}
