//! Records the result of a step instance, and passes it on to later steps.

use std::time::Instant;

use runbook_language::plan::{Step, StepOnFailure, Uses};
use runbook_language::secret_outputs;
use runbook_model::call::Target;
use runbook_model::event::{Event, StepOutcome};
use serde_json::Value;

use super::hosts::Placement;
use super::tally::{Tally, can_drop};
use super::{StepRef, StepRunner};
use crate::attempt::{InstanceResult, Outputs, may_change};
use crate::clock;
use crate::journal::JournalError;
use crate::scope::NotRun;
use crate::sync::lock;

impl StepRunner<'_> {
    /// Applies `on_failure = "accept"`: a failure counts as "unchanged", unless the step has changed something.
    pub(super) async fn accept_failure(
        &self,
        at: StepRef<'_, '_>,
        result: InstanceResult,
    ) -> Result<InstanceResult, JournalError> {
        let word = match result.outcome {
            _ if at.step.on_failure != StepOnFailure::Accept => return Ok(result),
            StepOutcome::Failed => "failed",
            StepOutcome::Unreachable => "unreachable",
            _ => return Ok(result),
        };
        if !self.is_plan() {
            let (history, path) = (self.services.session.history().await?, at.level.path(&at.step.id));
            if history.in_effect(false).any(|entry| entry.instance.step == path) {
                return Ok(result);
            }
        }

        let reason = Some(format!("the answer is `{word}`: {}", result.reason.unwrap_or_default()));
        Ok(InstanceResult { outcome: StepOutcome::Unchanged, visible_outcome: Some(result.outcome), reason, ..result })
    }

    /// Counts and records the result of an instance, and stores it for the expressions of later steps.
    pub(crate) async fn finish(
        &self,
        at: StepRef<'_, '_>,
        host: Option<&str>,
        result: InstanceResult,
        started: Instant,
    ) -> Result<StepOutcome, JournalError> {
        let (instance, outcome, progress) = (at.instance(host), result.outcome, self.services.progress);
        let outputs = at.level.add_picked(at.step, at.item, result.outputs);
        let visible_outcome = result.visible_outcome.unwrap_or(outcome);
        if result.is_reused {
            // `Task::reuse_result` has recorded this event.
            progress.count(&Event::Kept { instance: instance.clone(), outcome });
            at.level.store_result(&instance, visible_outcome, outputs, result.secrets);
            return Ok(outcome);
        }

        let event = Event::StepFinished {
            instance: instance.clone(),
            outcome,
            outputs: match &outputs {
                Outputs::Known(outputs) => outputs.clone(),
                Outputs::Unknown | Outputs::None => Value::Null,
            },
            reason: result.reason,
            elapsed_ms: clock::millis_since(started),
        };
        progress.count(&event);
        if !outcome.is_ok() && (self.is_plan() || !at.level.is_rescued(at.step, outcome)) {
            progress.fail(outcome);
        }

        let mut secrets = result.secrets;
        if self.is_plan() && at.step.uses != Uses::None {
            let machines = host.map_or_else(|| at.step.all_hosts(), |host| vec![host.to_owned()]);
            self.plan_follow_ups(&instance, &machines, outcome);
            // The manifest names the secret outputs, so later steps know them even though the step hasn't run.
            if let Uses::Action { plugin, action } = &at.step.uses {
                let action = self.services.actions.action(plugin, action);
                secrets = action.map(|(it, _)| secret_outputs::names(&it.outputs, &at.step.with)).unwrap_or_default();
            }
        }
        at.level.store_result(&instance, visible_outcome, outputs, secrets);

        self.record(event).await?;
        Ok(outcome)
    }

    /// Finishes an instance, and drops its host or item if it has failed and the step says so.
    pub(super) async fn finish_and_tally(
        &self,
        at: StepRef<'_, '_>,
        on: Option<&Placement>,
        result: InstanceResult,
        started: Instant,
    ) -> Result<Tally, JournalError> {
        let host = on.and_then(Placement::scope_host);
        let was_dropped = result.outcome.is_ok() && on.is_some_and(|on| on.dropped_result(at).is_some());
        let outcome = self.finish(at, on.and_then(|on| on.host.as_deref()), result, started).await?;

        let drops = at.step.on_failure == StepOnFailure::Drop && can_drop(outcome);
        let is_dropped = was_dropped || drops && at.level.drop_failed(at.step, host, at.item);
        Ok(if is_dropped { Tally::dropped(outcome) } else { Tally::of(outcome) })
    }

    /// Finishes a step or item that has no instances, because it is skipped or can't be evaluated.
    pub(crate) async fn finish_not_run(&self, at: StepRef<'_, '_>, reason: NotRun) -> Result<Tally, JournalError> {
        self.finish_and_tally(at, None, self.not_run(at, reason), clock::now()).await
    }

    /// Returns the result of an instance whose plugin isn't called.
    pub(crate) fn not_run(&self, at: StepRef<'_, '_>, reason: NotRun) -> InstanceResult {
        match reason {
            NotRun::Skipped(reason) => InstanceResult::skipped(reason),
            NotRun::Unknown(reason) => {
                self.plan_unknown_changes(at);
                InstanceResult::without_outputs(StepOutcome::MayChange, reason)
            }
            NotRun::Unmet(reason) | NotRun::Invalid(reason) => {
                InstanceResult::without_outputs(StepOutcome::Failed, reason)
            }
        }
    }

    /// Tells the overlay that a step which can't be planned may change anything on its targets.
    fn plan_unknown_changes(&self, at: StepRef<'_, '_>) {
        let Some(overlay) = self.services.overlay else { return };
        let may_change = match &at.step.uses {
            Uses::Action { plugin, action } => {
                self.services.actions.action(plugin, action).is_none_or(|(action, _)| may_change(action, &at.step.with))
            }
            Uses::Include { .. } => true,
            Uses::None => return,
        };

        let targets = if may_change { targets_within(at.step) } else { Vec::new() };
        lock(overlay).mark_incomplete(targets, &at.level.path(&at.step.id));
    }
}

/// Returns the machines and clusters of a step, and of all steps that it includes.
fn targets_within(step: &Step) -> Vec<Target> {
    let machines = step.hosts().into_iter().map(Target::Machine);
    let mut targets: Vec<Target> = machines.chain(step.cluster.iter().cloned().map(Target::Cluster)).collect();
    if let Uses::Include { runbook, .. } = &step.uses {
        targets.extend(runbook.steps.iter().flat_map(targets_within));
    }
    targets
}
