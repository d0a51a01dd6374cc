//! When a person is asked before a step, and what their answer means for it.

use runbook_language::plan::Confirm;
use runbook_model::event::{Event, StepOutcome};
use serde_json::Value;

use crate::attempt::Finished;
use crate::due::Duty;
use crate::journal::JournalError;
use crate::run::Engine;
use crate::step::hosts::Member;
use crate::step::{Spot, Used, at_all};

impl Engine {
    /// Asks the person, where the step wants that and would change something. Gives how the step ended, if it is not to run.
    pub(super) async fn ask<'run>(
        &'run self,
        spot: Spot<'_, 'run>,
        used: Used<'run>,
        members: &[Member],
    ) -> Result<Option<Finished>, JournalError> {
        let (Some(confirm), None) = (&spot.step.confirm, spot.overlay) else { return Ok(None) };
        if let Some(choose) = &confirm.choose {
            return self.choose(spot, confirm, choose).await;
        }
        if self.shared.past.confirmed.contains(&spot.instance(None).step) {
            return Ok(None);
        }
        let mut due = false;
        for (host, roles) in members {
            if let Ok(task) = self.task(spot, used, host.as_deref(), roles.clone())
                && matches!(self.duty(spot, &task).await, Ok(Duty::Always | Duty::Due(_)))
            {
                due |= !matches!(task.is_due().await.outcome, StepOutcome::Unchanged | StepOutcome::Skipped);
            }
        }
        if !due {
            // The hosts can change before the step looks again.
            spot.level.leave_unconfirmed(spot.step, spot.item);
            return Ok(None);
        }
        let (text, typed) = match spot.level.confirm_texts(confirm, spot.item) {
            Ok(texts) => texts,
            Err(trouble) => return Ok(Some(self.in_trouble(trouble, spot))),
        };
        let step = spot.instance(None).step;
        let verdict = self.gate.confirm(&step, &text, typed.as_deref()).await;
        // A person took their time, and may have done something in it.
        self.shared.prefetch.drop_all();
        let event = Event::Confirmed { step, by: verdict.by, approved: verdict.approved, chosen: None };
        self.shared.journal.append(event, false).await?;
        let refused = Finished::without_outputs(StepOutcome::Cancelled, "it was not confirmed");
        Ok((!verdict.approved).then_some(refused))
    }

    /// Lets the person pick one of several. What was picked in an earlier session holds as long as it can be picked.
    async fn choose(
        &self,
        spot: Spot<'_, '_>,
        confirm: &Confirm,
        choose: &Value,
    ) -> Result<Option<Finished>, JournalError> {
        if at_all(spot).is_err() {
            return Ok(None);
        }
        let asked = spot.level.choices(choose, spot.item).and_then(|found| {
            let (text, _) = spot.level.confirm_texts(confirm, spot.item)?;
            Ok((found, text))
        });
        let ((choices, computed), text) = match asked {
            Ok(asked) => asked,
            Err(trouble) => return Ok(Some(self.in_trouble(trouble, spot))),
        };
        let step = spot.instance(None).to_string();
        let known = self.shared.past.chosen.get(&step);
        if let Some(known) = known.filter(|known| choices.iter().any(|choice| choice.value == **known)) {
            spot.level.picked(&step, known.clone(), computed);
            return Ok(None);
        }
        let picked = self.gate.choose(&step, &text, &choices).await;
        self.shared.prefetch.drop_all();
        let (by, chosen) = (picked.by, picked.value);
        let event = Event::Confirmed { step: step.clone(), by, approved: chosen.is_some(), chosen: chosen.clone() };
        self.shared.journal.append(event, false).await?;
        let Some(chosen) = chosen else {
            return Ok(Some(Finished::without_outputs(StepOutcome::Cancelled, "nothing was chosen")));
        };
        spot.level.picked(&step, chosen, computed);
        Ok(None)
    }
}
