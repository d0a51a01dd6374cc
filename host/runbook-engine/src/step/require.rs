//! Checks the `require` of a step instance, and runs the steps that only have `let` or `require`.

use runbook_model::event::{Instance, StepOutcome};
use runbook_model::history::InstanceHistory;
use serde_json::{Map, Value};

use super::hosts::Placement;
use super::{StepRef, StepRunner};
use crate::attempt::{InstanceResult, Outputs, Task, may_change};
use crate::scope::NotRun;

impl StepRunner<'_> {
    /// Checks that an instance with an action may start. A plan assumes so if it can't know.
    pub(super) fn check_requirements(&self, at: StepRef<'_, '_>, on: &Placement) -> Result<(), NotRun> {
        if at.step.require.is_empty() {
            return Ok(());
        }
        // Once an instance has started, its own changes may have made the requirement false.
        let past = self.services.session.past().instance(&at.instance(on.host.as_deref()));
        if past.is_some_and(|past| past.started.is_some()) {
            return Ok(());
        }
        match at.level.check_requirements(at.step, on.scope_host(), at.item) {
            Err(NotRun::Unknown(_)) => Ok(()),
            checked => checked,
        }
    }

    /// True if a step that only reads must run again, because a `require` that depends on it failed in an earlier
    /// session. The user has probably repaired the cause since, which the recorded result doesn't show.
    pub(super) fn has_outdated_result(&self, at: StepRef<'_, '_>, task: &Task<'_>) -> bool {
        if at.step.required_by.is_empty() || may_change(task.action, &task.inputs) {
            return false;
        }
        let paths: Vec<String> = at.step.required_by.iter().map(|id| at.level.path(id)).collect();
        let is_here = |other: &Instance| {
            other.host.as_ref().zip(task.instance.host.as_ref()).is_none_or(|(other, own)| other == own)
        };

        let mut instances = self.services.session.past().instances.iter();
        instances.any(|(other, past)| was_refused(past) && is_here(other) && paths.iter().any(|it| other.is_of(it)))
    }
}

/// True if an instance failed before its plugin was called.
fn was_refused(past: &InstanceHistory) -> bool {
    past.started.is_none() && past.ended.as_ref().is_some_and(|ended| ended.outcome == StepOutcome::Failed)
}

/// Runs one instance of a step that has no action.
pub(super) fn run_without_action(at: StepRef<'_, '_>, on: &Placement) -> Result<InstanceResult, NotRun> {
    let StepRef { level, step, item, .. } = at;
    level.check_conditions(step, on.scope_host(), item)?;
    level.check_requirements(step, on.scope_host(), item)?;
    level.check_lets(step)?;
    Ok(InstanceResult::new(StepOutcome::Unchanged, Outputs::Known(Value::Object(Map::new()))))
}
