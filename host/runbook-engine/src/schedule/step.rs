//! Runs one step for each item of its `for_each`: on its hosts, or as the level of an included runbook or of a block.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use runbook_language::plan::{StepOnFailure, Uses};
use runbook_model::event::{RunOutcome, StepOutcome};
use serde_json::{Map, Value};

use super::{LevelEnd, Scheduler};
use crate::attempt::Outputs;
use crate::journal::JournalError;
use crate::scope::{Item, Level, NotRun};
use crate::step::{StepRef, Tally};

impl<'run> Scheduler<'run> {
    /// Runs all instances of a step.
    pub(super) async fn run_step(&'run self, at: StepRef<'_, 'run>) -> Result<Tally, JournalError> {
        at.level.define_lets(at.step);
        let unselected = (!self.runner.is_selected(at)).then(|| "it was not selected".to_owned());
        let items = match unselected.or_else(|| self.skipped_for_rescue(at)) {
            Some(reason) => Err(NotRun::Skipped(reason)),
            None => at.level.items(at.step).map_err(|reason| at.condition_or(reason)),
        };

        match items {
            Ok(items) if items.is_empty() => {
                // A requirement may be there to rule out just this.
                let reason = NotRun::Skipped("its `for_each` has no element".to_owned());
                self.runner.finish_not_run(at, at.unmet_or(reason)).await
            }
            Ok(items) => self.run_items(at, &items).await,
            Err(reason) => self.runner.finish_not_run(at, reason).await,
        }
    }

    /// Runs the items in order, as many at once as the step allows. After a failure, running ones finish.
    async fn run_items(&'run self, at: StepRef<'_, 'run>, items: &[Option<Item>]) -> Result<Tally, JournalError> {
        let at_once = at.step.parallel.filter(|_| !self.is_plan()).map_or(1, |count| count as usize);
        let stops_at_failure = matches!(at.step.on_failure, StepOnFailure::Stop | StepOnFailure::Drop);
        let mut queued = items.iter().map(Option::as_ref);
        let mut running = FuturesUnordered::new();
        let (mut tally, mut is_stopped) = (Tally::EMPTY, false);

        loop {
            while running.len() < at_once && !is_stopped {
                let Some(item) = queued.next() else { break };
                running.push(self.run_item(StepRef { item, ..at }));
            }
            let Some(ended) = running.next().await else { break };
            let ended = ended?;
            tally.add(ended);
            let stops = ended.has_stopping_failure && stops_at_failure || ended.worst == StepOutcome::Cancelled;
            is_stopped |= stops && !self.is_plan();
        }

        if queued.len() == 0 {
            self.runner.clear_due_notes(at).await?;
        } else if matches!(at.step.uses, Uses::Include { inline: true, .. }) {
            for item in queued {
                let reason = NotRun::Skipped("another item did not succeed".to_owned());
                self.runner.finish_not_run(StepRef { item, ..at }, reason).await?;
            }
        }
        if at_once > 1 {
            at.level.sort_results(&at.step.id, items);
        }
        Ok(tally)
    }

    async fn run_item(&'run self, at: StepRef<'_, 'run>) -> Result<Tally, JournalError> {
        let StepRef { level, step, item, .. } = at;
        if let Some(reason) = level.drop_reason(step, None, item) {
            self.runner.finish_not_run(at, NotRun::Skipped(reason)).await?;
            return Ok(Tally::dropped(StepOutcome::Skipped));
        }
        let Uses::Include { file, runbook, inline } = &step.uses else { return self.runner.run_on_hosts(at).await };

        let may_run = level.check_common_conditions(step, item).and_then(|()| level.check_conditions(step, None, item));
        let inner = may_run.and_then(|()| match level.check_requirements(step, None, item) {
            Ok(()) | Err(NotRun::Unknown(_)) if *inline => Ok(level.enter_item(step, runbook, item)),
            Ok(()) | Err(NotRun::Unknown(_)) => level.include(step, file, runbook, item),
            Err(reason) => Err(reason),
        });
        match inner {
            Ok(inner) => self.run_included(at, &inner).await,
            Err(reason) => self.runner.finish_not_run(at, reason).await,
        }
    }

    async fn run_included(&self, at: StepRef<'_, '_>, inner: &Level<'_>) -> Result<Tally, JournalError> {
        let StepRef { level, step, item, .. } = at;
        let end = self.run_level(inner).await?;
        let least = if end == LevelEnd::Succeeded { StepOutcome::Skipped } else { StepOutcome::Failed };
        let outcome = inner.worst_outcome().max(least);
        level.store_result(&at.instance(None), outcome, Outputs::Known(Value::Object(Map::new())), Default::default());

        let must_stop = matches!(self.services.progress.outcome(), RunOutcome::Stuck | RunOutcome::Cancelled);
        Ok(match end {
            LevelEnd::WithDrops => {
                if let Some(item) = item.and_then(|item| level.loop_item(step, &item.name)) {
                    level.dropped().take_over(inner.dropped(), &item);
                }
                let mut tally = Tally::of(StepOutcome::Skipped);
                tally.add(Tally::dropped(outcome));
                tally
            }
            LevelEnd::Failed if step.on_failure == StepOnFailure::Drop && !must_stop => {
                if level.drop_failed(step, None, item) { Tally::dropped(outcome) } else { Tally::of(outcome) }
            }
            LevelEnd::Succeeded | LevelEnd::Failed => Tally::of(outcome),
        })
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
