//! Which step is next, and when to stop.
//!
//! One loop owns a level (the runbook, or an included one). It starts a step when all of its predecessors have ended, and
//! stops starting when one failed. In a plan, steps go one after the other in the order of the file, since each sees what
//! those before it planned.

use std::sync::Mutex;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use runbook_language::plan::{OnFailure, StepOnFailure};
use runbook_model::event::{Instance, StepOutcome};

use crate::attempt::Finished;
use crate::clock;
use crate::deferred::Later;
use crate::journal::JournalError;
use crate::places::{Place, Places};
use crate::prefetch::Prefetchers;
use crate::run::{Engine, Progress, SharedOverlay};
use crate::scope::Level;
use crate::shared::lock;
use crate::step::Spot;

/// Who had a turn in the loop of a level.
#[derive(Clone, Copy)]
enum Turn {
    Step(usize),
    Block(usize),
}

impl Engine {
    /// Runs the steps of a level, and what was deferred to its end. Gives whether all went well.
    pub(crate) fn level<'a>(
        &'a self,
        level: &'a Level<'a>,
        overlay: Option<&'a SharedOverlay>,
        progress: &'a Progress,
        outermost: bool,
    ) -> BoxFuture<'a, Result<bool, JournalError>> {
        Box::pin(async move {
            let later = Mutex::new(Vec::new());
            let result = self.steps(level, overlay, progress, &later).await?;
            let undo = level.runbook.on_failure == OnFailure::UndoRun && overlay.is_none();
            if !result && undo && !self.shared.cancel.is_cancelled() {
                // What was deferred is carried out on the way.
                lock(&later).clear();
                let prefix = level.prefix.clone();
                return self
                    .unwind(level, &|instance| instance.step.starts_with(&prefix), progress)
                    .await
                    .map(|_| false);
            }
            let of_level = |instance: &Instance| outermost || instance.step.starts_with(&level.prefix);
            let kept = self.carry_out_later(later, &of_level, true, progress).await?;
            Ok(result && kept)
        })
    }

    async fn steps<'run>(
        &'run self,
        level: &'run Level<'run>,
        overlay: Option<&'run SharedOverlay>,
        progress: &'run Progress,
        later: &Later,
    ) -> Result<bool, JournalError> {
        let steps = &level.runbook.steps;
        let waits = level.runbook.waits();
        let at_once = if overlay.is_some() { 1 } else { steps.len() };
        let mut places = Places::new(level.runbook);
        let prefetchers = Prefetchers::default();
        let mut looking = FuturesUnordered::new();
        let mut running: FuturesUnordered<BoxFuture<'_, Result<(Turn, StepOutcome), JournalError>>> =
            FuturesUnordered::new();
        let spot = |index| Spot {
            level,
            index,
            step: &steps[index],
            item: None,
            overlay,
            progress,
            later,
            prefetchers: &prefetchers,
        };
        let mut stopped: Option<String> = None;
        let mut well = true;
        loop {
            if stopped.is_none() && self.shared.cancel.is_cancelled() {
                stopped = Some("the run was cancelled".to_owned());
            }
            if stopped.is_none() {
                for index in places.ready(&waits, at_once.saturating_sub(running.len())) {
                    places.set(index, Place::Running);
                    let spot = spot(index);
                    running.push(Box::pin(async move { Ok((Turn::Step(index), self.step(spot).await?)) }));
                }
            }
            for (number, failed) in places.blocks_at_their_end(stopped.is_some() && running.is_empty()) {
                let block = &level.runbook.blocks[number];
                running.push(Box::pin(async move {
                    let outcome = self.block_end(level, block, failed, overlay, progress, later).await?;
                    Ok((Turn::Block(number), outcome))
                }));
            }
            let next = tokio::select! {
                biased;
                next = running.next() => next,
                () = prefetchers.run(&mut looking) => None,
            };
            let Some(ended) = next else { break };
            let (turn, outcome) = ended?;
            let (id, goes_on) = match turn {
                Turn::Step(index) => {
                    let goes_on = steps[index].on_failure == StepOnFailure::Continue || overlay.is_some();
                    places.ended(index, !outcome.is_ok() && !goes_on);
                    if let (Some(block), false, true) =
                        (&steps[index].block, goes_on, level.is_rescued(&steps[index], outcome))
                    {
                        level.block_failed(block);
                        continue;
                    }
                    (&steps[index].id, goes_on)
                }
                Turn::Block(number) => {
                    places.block_ended(number);
                    let block = &level.runbook.blocks[number];
                    let never_began = (block.first..block.end).filter(|index| places.get(*index) == Place::Waiting);
                    for index in never_began.collect::<Vec<_>>() {
                        if level.has_failed(&block.id) && outcome.is_ok() {
                            // Its `rescue` waits for all of them.
                            places.set(index, Place::Ended);
                            let reason = format!("an earlier step of {} did not end well", block.id);
                            self.had_no_turn(spot(index), StepOutcome::Skipped, reason).await?;
                        }
                    }
                    (&block.id, false)
                }
            };
            if !outcome.is_ok() {
                well = false;
                if let (Turn::Step(index), OnFailure::UndoStep, None) = (turn, level.runbook.on_failure, overlay)
                    && steps[index].block.is_none()
                    && outcome != StepOutcome::Cancelled
                {
                    let path = level.path(&steps[index].id);
                    self.unwind(level, &|instance| instance.is_of(&path), progress).await?;
                }
                // A plan shows all that it can find.
                if !goes_on || outcome == StepOutcome::Cancelled {
                    stopped.get_or_insert_with(|| match outcome {
                        StepOutcome::Cancelled => "the run was cancelled".to_owned(),
                        _ => format!("{id} did not end well"),
                    });
                }
            }
        }
        for (index, step) in steps.iter().enumerate().filter(|(index, _)| places.get(*index) == Place::Waiting) {
            let reason = stopped.clone().unwrap_or_else(|| format!("step {index} was never reached"));
            let outcome = if self.shared.cancel.is_cancelled() { StepOutcome::Cancelled } else { StepOutcome::Skipped };
            debug_assert!(std::ptr::eq(step, spot(index).step));
            self.had_no_turn(spot(index), outcome, reason).await?;
        }
        Ok(well)
    }

    /// Records how a step ends whose turn does not come.
    async fn had_no_turn(
        &self,
        spot: Spot<'_, '_>,
        outcome: StepOutcome,
        reason: String,
    ) -> Result<StepOutcome, JournalError> {
        self.ended(spot, None, Finished::without_outputs(outcome, reason), clock::now()).await
    }
}
