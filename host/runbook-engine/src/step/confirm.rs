//! Asks the user before a step with `confirm` runs.

use runbook_language::plan::Confirm;
use runbook_model::event::{Event, StepOutcome};
use serde_json::Value;

use super::due::DueState;
use super::hosts::Placement;
use super::{StepRef, StepRunner, UsedAction};
use crate::attempt::InstanceResult;
use crate::journal::JournalError;

impl<'run> StepRunner<'run> {
    /// Asks the user if the step has a `confirm` and would change something. Returns a result if it must not run.
    pub(super) async fn confirm(
        &self,
        at: StepRef<'_, 'run>,
        used: UsedAction<'run>,
        placements: &[Placement],
    ) -> Result<Option<InstanceResult>, JournalError> {
        let Some(confirm) = at.step.confirm.as_ref().filter(|_| !self.is_plan()) else { return Ok(None) };
        if let Some(choose) = &confirm.choose {
            return self.choose(at, confirm, choose).await;
        }
        let (session, step) = (self.services.session, at.instance(None).step);
        if session.past().confirmed.contains(&step) {
            return Ok(None);
        }
        if !self.would_change(at, used, placements).await {
            // The hosts can change before the step reads them again, and then it must not go ahead unasked.
            at.level.leave_unconfirmed(at.step, at.item);
            return Ok(None);
        }

        let (text, typed) = match at.level.confirm_texts(confirm, at.item) {
            Ok(texts) => texts,
            Err(reason) => return Ok(Some(self.not_run(at, reason))),
        };
        let answer = self.services.gate.confirm(&step, &text, typed.as_deref()).await;
        // The user may have changed something while the question was open.
        session.prefetch().drop_all();

        self.record(Event::Confirmed { step, by: answer.by, approved: answer.approved, chosen: None }).await?;
        Ok((!answer.approved).then(|| InstanceResult::without_outputs(StepOutcome::Cancelled, "it was not confirmed")))
    }

    /// True unless a dry run of every instance finds nothing to do.
    async fn would_change(&self, at: StepRef<'_, 'run>, used: UsedAction<'run>, placements: &[Placement]) -> bool {
        let mut would_change = false;
        for on in placements {
            if let Ok(task) = self.prepare(at, used, on.clone())
                && matches!(self.due_state(at, &task).await, Ok(DueState::Always | DueState::Due(_)))
            {
                would_change |= !matches!(task.dry_run().await.outcome, StepOutcome::Unchanged | StepOutcome::Skipped);
            }
        }
        would_change
    }

    /// Lets the user pick from a list. The pick of an earlier session stays if it's still on the list.
    async fn choose(
        &self,
        at: StepRef<'_, '_>,
        confirm: &Confirm,
        choose: &Value,
    ) -> Result<Option<InstanceResult>, JournalError> {
        let StepRef { level, item, .. } = at;
        if level.check_common_conditions(at.step, item).is_err() {
            return Ok(None);
        }
        let question =
            level.choices(choose, item).and_then(|choices| Ok((choices, level.confirm_texts(confirm, item)?)));
        let (choices, (text, _)) = match question {
            Ok(question) => question,
            Err(reason) => return Ok(Some(self.not_run(at, reason))),
        };

        let (session, instance) = (self.services.session, at.instance(None));
        let step = instance.to_string();
        let earlier = session.past().chosen.get(&step);
        if let Some(earlier) = earlier.filter(|earlier| choices.iter().any(|choice| choice.value == **earlier)) {
            level.store_picked(instance, earlier.clone());
            return Ok(None);
        }

        let picked = self.services.gate.choose(&step, &text, &choices).await;
        session.prefetch().drop_all();
        let (approved, chosen) = (picked.value.is_some(), picked.value.clone());
        self.record(Event::Confirmed { step, by: picked.by, approved, chosen }).await?;

        let Some(value) = picked.value else {
            return Ok(Some(InstanceResult::without_outputs(StepOutcome::Cancelled, "nothing was chosen")));
        };
        level.store_picked(instance, value);
        Ok(None)
    }
}
