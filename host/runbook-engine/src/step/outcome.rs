//! What a step came to: whether a failure is an answer, what the journal says of it, and what later steps are told.

use std::time::Instant;

use runbook_language::plan::{StepOnFailure, Uses};
use runbook_language::secret_outputs;
use runbook_model::call::Target;
use runbook_model::event::{Event, StepOutcome};
use serde_json::Value;

use crate::attempt::{Finished, Outputs, may_change};
use crate::journal::JournalError;
use crate::run::{Engine, millis};
use crate::scope::Trouble;
use crate::shared::lock;
use crate::step::Spot;

impl Engine {
    /// Where a step says so, its failure is an answer, unless it has changed something.
    pub(super) async fn answered(&self, spot: Spot<'_, '_>, finished: Finished) -> Result<Finished, JournalError> {
        let outcome = finished.outcome;
        if spot.step.on_failure != StepOnFailure::Accept
            || !matches!(outcome, StepOutcome::Failed | StepOutcome::Unreachable)
        {
            return Ok(finished);
        }
        if spot.overlay.is_none() {
            let history = self.shared.history().await?;
            let path = spot.level.path(&spot.step.id);
            if history.in_effect(false).any(|entry| entry.instance.step == path) {
                return Ok(finished);
            }
        }
        let word = if outcome == StepOutcome::Failed { "failed" } else { "unreachable" };
        let reason = finished.reason.unwrap_or_default();
        let reason = Some(format!("the answer is `{word}`: {reason}"));
        Ok(Finished { outcome: StepOutcome::Unchanged, answer: Some(outcome), reason, ..finished })
    }

    /// Records how an instance ended. What it keeps of an earlier session is recorded already.
    pub(crate) async fn ended(
        &self,
        spot: Spot<'_, '_>,
        host: Option<&str>,
        finished: Finished,
        started: Instant,
    ) -> Result<StepOutcome, JournalError> {
        let (instance, outcome) = (spot.instance(host), finished.outcome);
        let outputs = spot.level.with_choice(&spot.instance(None), spot.step, finished.outputs);
        let seen = finished.answer.unwrap_or(outcome);
        if finished.kept {
            lock(&spot.progress.counter).read(&Event::Kept { instance: instance.clone(), outcome });
            spot.level.remember(&instance, seen, outputs, finished.secrets);
            return Ok(outcome);
        }
        let event = Event::StepFinished {
            instance: instance.clone(),
            outcome,
            outputs: match &outputs {
                Outputs::Known(outputs) => outputs.clone(),
                Outputs::Unknown | Outputs::None => Value::Null,
            },
            reason: finished.reason,
            elapsed_ms: millis(started),
        };
        lock(&spot.progress.counter).read(&event);
        if !outcome.is_ok() && (spot.overlay.is_some() || !spot.level.is_rescued(spot.step, outcome)) {
            spot.progress.worse(outcome);
        }
        if spot.overlay.is_some() {
            let on = host.map_or_else(|| spot.step.all_hosts(), |host| vec![host.to_owned()]);
            self.shared.dues.plan(&instance, &on, outcome);
        }
        let secrets = match (&spot.step.uses, spot.overlay) {
            // Also of what has not run, so that later steps know what they will be given.
            (Uses::Action { plugin, action }, Some(_)) => self
                .actions
                .action(plugin, action)
                .map(|(action, _)| secret_outputs::names(&action.outputs, &spot.step.with))
                .unwrap_or_default(),
            _ => finished.secrets,
        };
        spot.level.remember(&instance, seen, outputs, secrets);
        self.shared.journal.append(event, false).await?;
        Ok(outcome)
    }
}

/// Says why a step was due.
pub(super) fn since(why: String, finished: Finished) -> Finished {
    let reasons: Vec<String> =
        [Some(why), finished.reason].into_iter().flatten().filter(|why| !why.is_empty()).collect();
    Finished { reason: (!reasons.is_empty()).then(|| reasons.join("; ")), ..finished }
}

impl Engine {
    /// How a step ends that is not called.
    pub(super) fn in_trouble(&self, trouble: Trouble, spot: Spot<'_, '_>) -> Finished {
        match trouble {
            Trouble::Skip(reason) => Finished::without_outputs(StepOutcome::Skipped, reason),
            Trouble::Unknown(reason) => {
                if let Some(overlay) = spot.overlay {
                    let machines = spot.step.hosts().into_iter().map(Target::Machine);
                    let path = spot.level.path(&spot.step.id);
                    let clusters = spot.step.cluster.iter().cloned().map(Target::Cluster);
                    let may_change = match &spot.step.uses {
                        Uses::Action { plugin, action } => {
                            let action = self.actions.action(plugin, action);
                            action.is_none_or(|(action, _)| may_change(action, &spot.step.with))
                        }
                        Uses::Include { .. } => true,
                    };
                    lock(overlay).give_up(machines.chain(clusters).filter(|_| may_change), &path);
                }
                Finished::without_outputs(StepOutcome::MayChange, reason)
            }
            Trouble::Wrong(reason) => Finished::without_outputs(StepOutcome::Failed, reason),
        }
    }
}
