//! The end of a block or level: makes the changes that were deferred to it, undoes it, or holds it for the user.

use runbook_language::plan::{Block, BlockOnFailure};
use runbook_model::call::{CallError, Level as LogLevel, Timing};
use runbook_model::event::{BlockEnd, Event, Instance, StepOutcome};
use runbook_model::history::{History, StackEntry};

use super::Scheduler;
use crate::attempt::WaitingChange;
use crate::blocks::step_paths;
use crate::caller::CallCounter;
use crate::journal::JournalError;
use crate::scope::Level;
use crate::step::WaitingChanges;
use crate::sync::lock;
use crate::undo::{self, InstanceFilter, UndoScope, UndoSummary};
use crate::unfinished;

impl Scheduler<'_> {
    /// Ends a block whose steps have all ended or won't start. Returns "skipped" unless the end itself goes wrong.
    pub(super) async fn end_block(
        &self,
        level: &Level<'_>,
        block: &Block,
        has_failed: bool,
        waiting: &WaitingChanges,
    ) -> Result<StepOutcome, JournalError> {
        let steps = step_paths(level.runbook, block, level.prefix());
        let of_block = |instance: &Instance| steps.iter().any(|step| instance.is_of(step));
        let mut waiting: Vec<_> = lock(waiting).extract_if(.., |it| of_block(it.broker.instance())).collect();
        let path = level.block_path(block);
        if self.is_plan() || !self.services.blocks.is_open(&path) {
            self.run_deferred(waiting, &|_| false).await?;
            return Ok(StepOutcome::Skipped);
        }

        // The block has failed for the hosts and items that it dropped, even if it succeeds for the others.
        if !has_failed && block.on_failure == BlockOnFailure::Undo && !level.dropped().is_empty() {
            let is_dropped = |instance: &Instance| of_block(instance) && level.is_dropped_for(instance, of_block);
            waiting.retain(|it| !is_dropped(it.broker.instance()));
            if self.undo(level, &is_dropped).await?.stuck.is_some() {
                self.run_deferred(waiting, &|_| false).await?;
                return Ok(StepOutcome::Stuck);
            }
        }

        let how = match (has_failed, block.on_failure) {
            (true, BlockOnFailure::Undo) => {
                if self.undo(level, &of_block).await?.stuck.is_some() {
                    return Ok(StepOutcome::Stuck);
                }
                BlockEnd::Undone
            }
            (true, BlockOnFailure::Hold) => return self.hold_block(path).await,
            (true, BlockOnFailure::Release) | (false, _) => {
                if !self.run_deferred(waiting, &of_block).await? {
                    return Ok(StepOutcome::Failed);
                }
                if has_failed { BlockEnd::Released } else { BlockEnd::Well }
            }
        };

        self.services.blocks.close(&path);
        self.services.session.journal().append(Event::Exited { block: path, how }, false).await?;
        Ok(StepOutcome::Skipped)
    }

    /// Leaves a failed block open, and tells the user how to go on.
    async fn hold_block(&self, path: String) -> Result<StepOutcome, JournalError> {
        let run = self.services.session.run();
        let why = "a step of the block did not succeed, and it says `on_failure = \"hold\"`".to_owned();
        let manual = vec![
            format!("look at it; then `runbook resume {run}` goes on with the block"),
            format!("`runbook undo {run} --step {path}` undoes the block"),
            format!("`runbook resolve {run} {path} --release` carries out what the block deferred to its end"),
        ];

        let instance = Instance { step: path, host: None, item: None };
        self.services.session.journal().append(Event::Stuck { instance, call: None, why, manual }, true).await?;
        self.services.progress.fail(StepOutcome::Stuck);
        Ok(StepOutcome::Stuck)
    }

    /// Makes the deferred changes of a held block, and closes it. The changes of its steps stay.
    pub(crate) async fn release_block(&self, path: &str) -> Result<(), JournalError> {
        let steps = self.services.blocks.close(path);
        if self.run_deferred(Vec::new(), &|instance| steps.iter().any(|step| instance.is_of(step))).await? {
            let event = Event::Exited { block: path.to_owned(), how: BlockEnd::Released };
            self.services.session.journal().append(event, false).await?;
        }
        Ok(())
    }

    /// Undoes the selected instances of a level after a failure.
    pub(super) async fn undo(
        &self,
        level: &Level<'_>,
        includes: InstanceFilter<'_>,
    ) -> Result<UndoSummary, JournalError> {
        let spares = |instance: &Instance| {
            let step = instance.step.trim_prefix(level.prefix()).to_owned();
            undo::is_spared(level.runbook, &Instance { step, ..instance.clone() })
        };
        let scope = UndoScope { includes, spares: &spares, force: false, redo: false };

        let result = undo::undo(self.services.session, scope).await?;
        if result.stuck.is_some() {
            self.services.progress.fail(StepOutcome::Stuck);
        }
        Ok(result)
    }

    /// Makes this session's waiting changes, newest first, and then those of the selected instances that earlier
    /// sessions left. Returns true if all succeeded.
    pub(super) async fn run_deferred(
        &self,
        waiting: Vec<WaitingChange>,
        of_earlier_sessions: InstanceFilter<'_>,
    ) -> Result<bool, JournalError> {
        let session = self.services.session;
        let handled: Vec<_> = waiting.iter().map(|it| (it.broker.instance().clone(), it.change.call)).collect();
        let mut has_succeeded = true;
        for WaitingChange { broker, change } in waiting.into_iter().rev() {
            let summary = change.change.effect.summary.clone();
            let result = broker.for_cleanup().run_deferred(change).await;
            has_succeeded &= self.report_deferred(broker.instance(), &summary, result).await?;
        }
        if session.past().pending_deferred().next().is_none() {
            return Ok(has_succeeded);
        }

        let history = session.history().await?;
        let is_left = |entry: &&StackEntry| {
            of_earlier_sessions(&entry.instance)
                && session.past().state.is_deferred(&entry.id())
                && !handled.contains(&entry.id())
                && !waits_for_stuck_step(&history, entry)
        };
        for entry in history.pending_deferred().filter(is_left).collect::<Vec<_>>() {
            let counter = CallCounter::after(history.instance(&entry.instance), session.now_ms());
            let summary = entry.change().map(|change| change.effect.summary.as_str()).unwrap_or_default();
            let result = unfinished::run_deferred(session, &history, entry, &counter).await;
            has_succeeded &= self.report_deferred(&entry.instance, summary, result).await?;
        }
        Ok(has_succeeded)
    }

    /// Fails the run and warns the user if a deferred change has failed. Returns true if it has succeeded.
    async fn report_deferred(
        &self,
        instance: &Instance,
        summary: &str,
        result: Result<(), CallError>,
    ) -> Result<bool, JournalError> {
        let Err(error) = result else { return Ok(true) };
        self.services.progress.fail(StepOutcome::Failed);

        let message = format!("deferred to the end, and failed: {summary}: {error}");
        let event = Event::Log { instance: instance.clone(), level: LogLevel::Warn, message };
        self.services.session.journal().append(event, false).await?;
        Ok(false)
    }
}

/// True if a change waits for the end of a step that hasn't reached it, because another of its changes is unresolved.
fn waits_for_stuck_step(history: &History, entry: &StackEntry) -> bool {
    let is_for_block = entry.change().is_some_and(|change| change.effect.timing == Timing::BlockEnd);
    let is_unresolved =
        |call: &(Instance, u32)| history.state.is_unclear(call) && call.0 == entry.instance && *call != entry.id();
    !is_for_block && history.state.in_doubt().any(is_unresolved)
}
