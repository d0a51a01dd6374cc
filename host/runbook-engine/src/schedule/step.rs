//! Runs one step for each item of its `for_each`: as an action, or as the level of an included runbook.

use runbook_language::plan::{Runbook, StepOnFailure, Uses};
use runbook_model::event::StepOutcome;
use serde_json::{Map, Value};

use super::Scheduler;
use crate::attempt::Outputs;
use crate::clock;
use crate::journal::JournalError;
use crate::scope::NotRun;
use crate::step::StepRef;

impl<'run> Scheduler<'run> {
    /// Runs a step, and returns the worst outcome of its instances.
    pub(super) async fn run_step(&'run self, at: StepRef<'_, 'run>) -> Result<StepOutcome, JournalError> {
        let unselected = (!self.runner.is_selected(at)).then(|| "it was not selected".to_owned());
        if let Some(reason) = unselected.or_else(|| self.skipped_for_rescue(at)) {
            return self.finish_unstarted(at, StepOutcome::Skipped, reason).await;
        }
        let items = match at.level.items(at.step) {
            Ok(items) => items,
            Err(reason) => return self.finish_not_run(at, at.condition_or(reason)).await,
        };
        if items.is_empty() {
            return self.finish_unstarted(at, StepOutcome::Skipped, "its `for_each` has no element").await;
        }

        let mut worst = StepOutcome::Skipped;
        for (index, item) in items.iter().enumerate() {
            let at = StepRef { item: item.as_ref(), ..at };
            let outcome = match &at.step.uses {
                Uses::Action { plugin, action } => self.runner.run_action(at, plugin, action).await?,
                Uses::Include { file, runbook } => self.run_include(at, file, runbook).await?,
            };
            worst = worst.max(outcome);
            if index + 1 == items.len() {
                self.runner.clear_due_notes(at).await?;
            }

            let continues = at.step.on_failure != StepOnFailure::Stop && outcome != StepOutcome::Cancelled;
            if !outcome.is_ok() && !continues && !self.is_plan() {
                break;
            }
        }
        Ok(worst)
    }

    async fn run_include(
        &self,
        at: StepRef<'_, '_>,
        file: &str,
        runbook: &Runbook,
    ) -> Result<StepOutcome, JournalError> {
        let StepRef { level, step, item, .. } = at;
        let runs = level.check_common_conditions(step, item).and_then(|()| level.check_conditions(step, None, item));
        let inner = match runs.and_then(|()| level.include(step, file, runbook, item)) {
            Ok(inner) => inner,
            Err(reason) => return self.finish_not_run(at, reason).await,
        };

        let has_succeeded = self.run_level(&inner).await?;
        let outcome =
            if has_succeeded { inner.worst_outcome() } else { inner.worst_outcome().max(StepOutcome::Failed) };
        level.store_result(&at.instance(None), outcome, Outputs::Known(Value::Object(Map::new())), Default::default());
        Ok(outcome)
    }

    async fn finish_not_run(&self, at: StepRef<'_, '_>, reason: NotRun) -> Result<StepOutcome, JournalError> {
        self.runner.finish(at, None, self.runner.not_run(at, reason), clock::now()).await
    }

    /// Returns the reason to skip a `rescue` step whose block hasn't failed, or a step of a block whose rescue has
    /// begun in an earlier session.
    fn skipped_for_rescue(&self, at: StepRef<'_, '_>) -> Option<String> {
        let StepRef { level, step, .. } = at;
        if let Some(block) = &step.rescues {
            let why = if self.is_plan() { "only if it fails" } else { "it did not fail" };
            return (!level.has_block_failed(block)).then(|| format!("rescues {block}: {why}"));
        }

        let block = step.block.as_ref()?;
        let rescue = level.runbook.steps.iter().filter(|other| other.rescues.as_ref() == Some(block));
        let paths: Vec<String> = rescue.map(|step| level.path(&step.id)).collect();
        let mut started = self.services.session.past().instances.iter().filter(|(_, past)| past.started.is_some());
        let has_begun = !paths.is_empty() && started.any(|(instance, _)| paths.iter().any(|path| instance.is_of(path)));

        has_begun.then(|| {
            level.fail_block(block);
            format!("{block} failed in an earlier session, and is being rescued")
        })
    }
}
