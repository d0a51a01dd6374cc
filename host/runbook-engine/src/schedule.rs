//! Decides which step runs next, and when to stop.
//!
//! One loop runs each level: the main runbook, or an included one. It starts a step when all its predecessors have
//! ended, and starts no more after a failure. In a plan, steps run one at a time in the order of the file, since each
//! sees what the earlier ones have planned.

mod cleanup;
mod order;
mod step;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use runbook_language::plan::{OnFailure, StepOnFailure, Uses};
use runbook_model::event::{Instance, StepOutcome};

use crate::attempt::InstanceResult;
use crate::clock;
use crate::journal::JournalError;
use crate::scope::Level;
use crate::step::{Prefetcher, Services, StepRef, StepRunner, Tally, WaitingChanges};
use crate::sync::lock;
use order::{StepOrder, StepState};

const CANCELLED: &str = "the run was cancelled";

/// Runs the levels of one session.
pub(crate) struct Scheduler<'run> {
    services: Services<'run>,
    runner: StepRunner<'run>,
}

/// A piece of work in the loop of a level, by its index.
#[derive(Clone, Copy)]
enum Job {
    Step(usize),
    BlockEnd(usize),
}

/// The way in which a level has ended, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LevelEnd {
    Succeeded,
    /// Some hosts or items were dropped, and the others have succeeded.
    WithDrops,
    Failed,
}

impl<'run> Scheduler<'run> {
    pub(crate) fn new(services: Services<'run>) -> Self {
        Self { services, runner: StepRunner::new(services) }
    }

    fn is_plan(&self) -> bool {
        self.services.overlay.is_some()
    }

    /// Runs the steps of a level, then the changes that were deferred to its end.
    pub(crate) fn run_level(&'run self, level: &'run Level<'run>) -> BoxFuture<'run, Result<LevelEnd, JournalError>> {
        Box::pin(async move {
            let waiting = WaitingChanges::default();
            let end = self.run_steps(level, &waiting).await?;
            let of_level = |instance: &Instance| instance.step.starts_with(level.prefix());

            let undoes_run = level.runbook.on_failure == OnFailure::UndoRun && !self.is_plan();
            if end != LevelEnd::Succeeded && undoes_run && !self.services.session.is_cancelled() {
                // The undo makes the deferred changes, from the journal.
                self.undo(level, &of_level).await?;
                return Ok(LevelEnd::Failed);
            }

            let waiting = std::mem::take(&mut *lock(&waiting));
            let held = self.services.blocks.steps();
            let is_free = |instance: &Instance| of_level(instance) && !held.iter().any(|step| instance.is_of(step));
            Ok(if self.run_deferred(waiting, &is_free).await? { end } else { LevelEnd::Failed })
        })
    }

    async fn run_steps(
        &'run self,
        level: &'run Level<'run>,
        waiting: &WaitingChanges,
    ) -> Result<LevelEnd, JournalError> {
        let (session, steps) = (self.services.session, &level.runbook.steps);
        let at_once = if self.is_plan() { 1 } else { steps.len() };
        let mut order = StepOrder::new(level.runbook);
        let prefetcher = Prefetcher::default();
        let mut early_calls = FuturesUnordered::new();
        let mut running: FuturesUnordered<BoxFuture<'_, Result<(Job, Tally), JournalError>>> = FuturesUnordered::new();
        let step_at =
            |index| StepRef { level, index, step: &steps[index], item: None, waiting, prefetcher: &prefetcher };
        // The reason why no more steps start.
        let mut stopped: Option<String> = None;
        let mut end = LevelEnd::Succeeded;

        loop {
            if stopped.is_none() && session.is_cancelled() {
                stopped = Some(CANCELLED.to_owned());
            }
            if stopped.is_none() {
                for index in order.ready(at_once.saturating_sub(running.len())) {
                    order.set(index, StepState::Running);
                    let at = step_at(index);
                    running.push(Box::pin(async move { Ok((Job::Step(index), self.run_step(at).await?)) }));
                }
            }
            for (index, has_failed) in order.blocks_to_end(stopped.is_some() && running.is_empty()) {
                let ending = self.end_block(level, &level.runbook.blocks[index], has_failed, waiting);
                running.push(Box::pin(async move { Ok((Job::BlockEnd(index), Tally::of(ending.await?))) }));
            }

            let next = tokio::select! {
                biased;
                next = running.next() => next,
                () = prefetcher.run(&mut early_calls) => None,
            };
            let Some(ended) = next else { break };
            let (job, tally) = ended?;
            let outcome = tally.worst;

            let (id, continues) = match job {
                Job::Step(index) => {
                    let step = &steps[index];
                    // A plan continues after a failure, to show all that it can find.
                    let continues =
                        step.on_failure == StepOnFailure::Continue || tally.has_only_dropped() || self.is_plan();
                    order.step_ended(index, !outcome.is_ok() && !continues);
                    if let Some(block) = step.block.as_ref().filter(|_| !continues && level.is_rescued(step, outcome)) {
                        level.fail_block(block);
                        continue;
                    }
                    (&step.id, continues)
                }
                Job::BlockEnd(index) => {
                    let block = &level.runbook.blocks[index];
                    let unstarted = order.block_ended(index);
                    // The `rescue` steps wait for all steps of the block, so those that never started must end now.
                    for index in unstarted.into_iter().filter(|_| level.has_block_failed(&block.id) && outcome.is_ok())
                    {
                        order.set(index, StepState::Ended);
                        let reason = format!("an earlier step of {} did not succeed", block.id);
                        self.finish_unstarted(step_at(index), StepOutcome::Skipped, reason).await?;
                    }
                    (&block.id, false)
                }
            };

            if !outcome.is_ok() {
                end = end.max(if tally.has_only_dropped() { LevelEnd::WithDrops } else { LevelEnd::Failed });
                if let Job::Step(index) = job {
                    self.undo_failed_step(step_at(index), tally).await?;
                }
                if outcome == StepOutcome::Cancelled {
                    stopped.get_or_insert_with(|| CANCELLED.to_owned());
                } else if !continues {
                    stopped.get_or_insert_with(|| format!("{id} did not succeed"));
                }
            }
        }

        for index in (0..steps.len()).filter(|index| order.get(*index) == StepState::Waiting) {
            let reason = stopped.clone().unwrap_or_else(|| format!("step {index} was never reached"));
            let outcome = if session.is_cancelled() { StepOutcome::Cancelled } else { StepOutcome::Skipped };
            self.finish_unstarted(step_at(index), outcome, reason).await?;
        }
        Ok(end)
    }

    /// Applies the runbook's `on_failure = "undo-step"`. A step in a block is left to that block's `on_failure`.
    async fn undo_failed_step(&self, at: StepRef<'_, '_>, tally: Tally) -> Result<(), JournalError> {
        let is_wanted = at.level.runbook.on_failure == OnFailure::UndoStep && !self.is_plan();
        let is_left_to_block = at.step.block.is_some() || matches!(at.step.uses, Uses::Include { inline: true, .. });
        if is_wanted && !is_left_to_block && tally.worst != StepOutcome::Cancelled {
            let path = at.level.path(&at.step.id);
            let of_step = |instance: &Instance| instance.is_of(&path);
            // The hosts and items that go on need the step's changes.
            let is_over = |instance: &Instance| !tally.has_only_dropped() || at.level.is_dropped_for(instance, of_step);
            self.undo(at.level, &|instance| of_step(instance) && is_over(instance)).await?;
        }
        Ok(())
    }

    /// Records the outcome of a step that doesn't start.
    async fn finish_unstarted(
        &self,
        at: StepRef<'_, '_>,
        outcome: StepOutcome,
        reason: impl Into<String>,
    ) -> Result<(), JournalError> {
        // A `rescue` step may use the vars of a step that never started.
        at.level.define_lets(at.step);
        self.runner.finish(at, None, InstanceResult::without_outputs(outcome, reason), clock::now()).await.map(drop)
    }
}
