//! Finds out what a step would do without changing anything: for a plan, and before the user is asked to confirm.

use std::sync::Arc;

use runbook_model::call::{CallError, Target};
use runbook_model::event::StepOutcome;
use runbook_model::grant::can_change;
use runbook_model::manifest::{Action, Power};
use runbook_model::overlay::Overlay;
use runbook_traits::plugin::PluginError;
use serde_json::Value;

use super::outcome::ignored_denial;
use super::{InstanceResult, Outputs, Task};
use crate::broker::AttemptResult;
use crate::caller::{Mode, SharedOverlay};
use crate::clock;
use crate::prefetch::{CallTiming, Turn};
use crate::sync::lock;

/// True if an action asks for a permission to write, and the inputs don't limit it to reading.
pub(crate) fn may_change(action: &Action, inputs: &Value) -> bool {
    let only_reads = |power| {
        matches!(
            power,
            Power::SshObserve
                | Power::SshNet
                | Power::FilesRead
                | Power::ControllerRead
                | Power::KubeRead
                | Power::KubeLogs
                | Power::KubeExecObserve
        )
    };
    let is_limited = action.looks_if.iter().any(|(input, value)| inputs.get(input) == Some(value));
    !is_limited && !action.asks.iter().all(|ask| only_reads(ask.call))
}

/// An earlier step whose changes to one of this step's targets are only planned.
struct PendingStep {
    step: String,
    /// True if a target is a cluster or is yet to be created. A plan knows little about those.
    is_vague: bool,
    /// True if the earlier steps may change the answer of a command.
    may_fix_commands: bool,
}

impl PendingStep {
    fn of(overlay: &Overlay, targets: &[Target]) -> Option<Self> {
        let is_vague = |target: &Target| {
            overlay.creator(target).is_some() || (matches!(target, Target::Cluster(_)) && !overlay.is_untouched(target))
        };
        Some(Self {
            step: targets.iter().find_map(|target| overlay.pending(target))?.to_owned(),
            is_vague: targets.iter().any(is_vague),
            may_fix_commands: targets.iter().any(|target| overlay.may_fix_commands(target)),
        })
    }

    /// True if the earlier steps may remove an error. They can't if the step got no answer that they affect.
    fn may_remove(&self, error: &CallError, calls: &AttemptResult) -> bool {
        match error {
            _ if calls.was_refused => false,
            CallError::Denied(_) => false,
            CallError::Invalid(_) => calls.is_uncertain,
            _ => calls.is_uncertain || self.is_vague || (calls.has_opaque_answer && self.may_fix_commands),
        }
    }
}

/// The result of a call of the plugin that changes nothing.
struct Prediction {
    result: InstanceResult,
    /// False if the plugin stopped at an unknown answer, so that the real run may make further changes.
    is_complete: bool,
}

impl Task<'_> {
    /// Plans the step's changes into the overlay.
    pub(crate) async fn plan(&self, overlay: &SharedOverlay, turn: Arc<Turn>) -> InstanceResult {
        let pending = PendingStep::of(&lock(overlay), &self.targets());
        let needs = self.needs(&lock(overlay));
        let prediction = self.predict(CallTiming::AtTurn(turn), Mode::Plan(Arc::clone(overlay)), pending).await;
        if !prediction.is_complete {
            // The step may change anything on its targets, so later steps can't rely on what they read there.
            let targets = if may_change(self.action, &self.inputs) { self.targets() } else { Vec::new() };
            lock(overlay).mark_incomplete(targets, &self.instance.step);
        }
        for package in self.action.installed_packages(&self.inputs) {
            lock(overlay).install(self.targets(), package);
        }
        Box::pin(self.with_programs_checked(needs, prediction.result)).await
    }

    /// Finds out whether the step would change something now. Nothing is recorded.
    pub(crate) async fn dry_run(&self) -> InstanceResult {
        self.predict(CallTiming::default(), Mode::check(), None).await.result
    }

    async fn predict(&self, timing: CallTiming, mode: Mode, pending: Option<PendingStep>) -> Prediction {
        let deadline = clock::now() + self.timeout();
        let broker = self.broker(timing, mode, deadline);
        let converged = match self.converge(&broker, deadline).await {
            Ok(outputs) => broker.finish_step().await.1.map(|()| outputs).map_err(PluginError::Call),
            Err(error) => Err(error),
        };
        let calls = broker.result();
        let converged = match &calls.denied_change {
            Some(denied) => converged.and_then(|_| Err(ignored_denial(denied).into())),
            None => converged,
        };

        match (converged, pending) {
            (Ok(outputs), _) => self.prediction_with(outputs, calls),
            (Err(PluginError::Call(CallError::Unknown(reason))), _) => {
                let outcome = outcome_of_changes(&calls);
                let reason = Some(calls.missing_receipt.unwrap_or(reason));
                let result = InstanceResult { reason, ..InstanceResult::new(outcome, Outputs::Unknown) };
                Prediction { result, is_complete: false }
            }
            // The step may well succeed once the earlier steps have prepared its target.
            (Err(PluginError::Call(error)), Some(pending)) if pending.may_remove(&error, &calls) => {
                let reason = format!("cannot be checked before {} ({error})", pending.step);
                Prediction {
                    result: InstanceResult::without_outputs(StepOutcome::MayChange, reason),
                    is_complete: false,
                }
            }
            (Err(error), _) => Prediction { result: self.failure(error, calls.denied.as_deref()), is_complete: true },
        }
    }

    /// Returns the prediction for a plugin that ran to its end.
    fn prediction_with(&self, outputs: Value, calls: AttemptResult) -> Prediction {
        let makes_secret = self.secret_outputs().iter().any(|name| outputs.get(name).is_some_and(|it| !it.is_null()));
        let are_known = !makes_secret && !calls.is_uncertain && !calls.planned.iter().any(|it| it.is_process);
        let outputs = if are_known { Outputs::Known(outputs) } else { Outputs::Unknown };

        // An action that can change something shows by its planned changes whether the user will be asked.
        let only_asks_user = self.action.typed_unless.as_ref().is_some_and(|input| self.inputs[input].is_null())
            && !can_change(self.action);
        // The plugin got an unknown answer and planned nothing. With the real answer, it may change something.
        let is_guess = calls.planned.is_empty()
            && calls.is_uncertain
            && !calls.has_needless_change
            && may_change(self.action, &self.inputs);
        let outcome = match calls.planned.is_empty() {
            true if only_asks_user || is_guess => StepOutcome::MayChange,
            true => StepOutcome::Unchanged,
            false => outcome_of_changes(&calls),
        };

        let unreadable = calls.unreadable_target.map(|why| format!("unless it is so already: {why}"));
        let reason = calls.missing_receipt.or(unreadable).filter(|_| outcome == StepOutcome::MayChange);
        let reason = reason.or(calls.first_unknown.filter(|_| is_guess));
        let reason = reason.or_else(|| only_asks_user.then(|| "only a person can tell, and is asked".to_owned()));
        Prediction {
            result: InstanceResult { reason, ..InstanceResult::new(outcome, outputs) },
            is_complete: !is_guess,
        }
    }
}

/// Returns "changed" if any planned change is certain, and "may change" otherwise.
fn outcome_of_changes(calls: &AttemptResult) -> StepOutcome {
    if calls.planned.iter().any(|it| !it.is_uncertain) { StepOutcome::Changed } else { StepOutcome::MayChange }
}
