//! Blocks of steps: entered by the first step that does something, left when all have ended or will not begin any more.

use std::sync::Mutex;

use runbook_language::plan::{Block, BlockOnFailure, Runbook, Uses};
use runbook_model::event::{BlockEnd, Event, Instance, StepOutcome};
use runbook_model::history::InstanceHistory;

use crate::deferred::Later;
use crate::journal::JournalError;
use crate::run::{Engine, Progress, SharedOverlay};
use crate::scope::Level;
use crate::shared::lock;
use crate::step::Spot;

impl Engine {
    /// The first step of a block that does something enters it.
    pub(crate) async fn enter(&self, spot: Spot<'_, '_>) -> Result<(), JournalError> {
        let Some(block) = &spot.step.block else { return Ok(()) };
        let level = spot.level;
        let path = level.path(block);
        if lock(&self.entered).contains_key(&path) {
            return Ok(());
        }
        let members = level.runbook.block(block).map(|block| members_of(level.runbook, block, &level.prefix));
        lock(&self.entered).insert(path.clone(), members.unwrap_or_default());
        self.shared.journal.append(Event::Entered { block: path }, false).await.map(drop)
    }

    /// Why a step does not run for what became of a block: of the one that it rescues, or of its own in an earlier session.
    pub(crate) fn off_by_block(&self, spot: Spot<'_, '_>) -> Option<String> {
        let Spot { level, step, .. } = spot;
        if let Some(block) = &step.rescues {
            let why = if spot.overlay.is_some() { "only if it fails" } else { "it did not fail" };
            return (!level.has_failed(block)).then(|| format!("rescues {block}: {why}"));
        }
        let block = step.block.as_ref()?;
        let rescue = level.runbook.steps.iter().filter(|other| other.rescues.as_ref() == Some(block));
        let paths: Vec<String> = rescue.map(|step| level.path(&step.id)).collect();
        let has_begun = |(instance, past): (&Instance, &InstanceHistory)| {
            past.started.is_some() && paths.iter().any(|path| instance.is_of(path))
        };
        let is_over = !paths.is_empty() && self.shared.past.past.iter().any(has_begun);
        is_over.then(|| {
            level.block_failed(block);
            format!("{block} failed in an earlier session, and is being rescued")
        })
    }

    /// Whether a state that this instance left for the time of its block is not there any more, though the steps of the block did not all
    /// end well: then it is made anew.
    pub(crate) fn was_released(&self, spot: Spot<'_, '_>, instance: &Instance) -> bool {
        let (runbook, past) = (spot.level.runbook, &self.shared.past);
        let block = spot.step.block.as_ref().and_then(|block| runbook.block(block));
        block.is_some_and(|block| {
            let members = members_of(runbook, block, &spot.level.prefix);
            past.was_put_back(instance) && !members.iter().all(|step| past.ended_well(step))
        })
    }

    /// What is left to do for a block when all of its steps have ended, or will not begin any more.
    pub(super) async fn block_end(
        &self,
        level: &Level<'_>,
        block: &Block,
        failed: bool,
        overlay: Option<&SharedOverlay>,
        progress: &Progress,
        later: &Later,
    ) -> Result<StepOutcome, JournalError> {
        let inner = members_of(level.runbook, block, &level.prefix);
        let of_block = |instance: &Instance| inner.iter().any(|step| instance.is_of(step));
        let mine = {
            let mut later = lock(later);
            let (mine, others) = later.drain(..).partition(|(broker, _)| of_block(broker.instance()));
            *later = others;
            mine
        };
        let path = level.path(&block.id);
        if overlay.is_some() || !lock(&self.entered).contains_key(&path) {
            self.carry_out_later(Mutex::new(mine), &|_| false, false, progress).await?;
            return Ok(StepOutcome::Skipped);
        }
        let how = match (failed, block.on_failure) {
            (true, BlockOnFailure::Undo) => {
                if self.unwind(level, &of_block, progress).await?.stuck.is_some() {
                    return Ok(StepOutcome::Stuck);
                }
                BlockEnd::Undone
            }
            (true, BlockOnFailure::Hold) => {
                let instance = Instance { step: path.clone(), host: None, item: None };
                let run = &self.shared.run;
                let why = "a step of the block did not end well, and it says `on_failure = \"hold\"`".to_owned();
                let manual = vec![
                    format!("look at it; then `runbook resume {run}` goes on with the block"),
                    format!("`runbook undo {run} --step {path}` takes the block back"),
                    format!("`runbook resolve {run} {path} --release` carries out what the block deferred to its end"),
                ];
                self.shared.journal.append(Event::Stuck { instance, call: None, why, manual }, true).await?;
                progress.worse(StepOutcome::Stuck);
                return Ok(StepOutcome::Stuck);
            }
            (true, BlockOnFailure::Release) | (false, _) => {
                if !self.carry_out_later(Mutex::new(mine), &of_block, false, progress).await? {
                    return Ok(StepOutcome::Failed);
                }
                if failed { BlockEnd::Released } else { BlockEnd::Well }
            }
        };
        lock(&self.entered).remove(&path);
        self.shared.journal.append(Event::Exited { block: path, how }, false).await?;
        Ok(StepOutcome::Skipped)
    }
}

/// Paths of the steps of a block.
fn members_of(runbook: &Runbook, block: &Block, prefix: &str) -> Vec<String> {
    runbook.steps[block.first..block.end].iter().map(|step| format!("{prefix}{}", step.id)).collect()
}

/// The same for a block that is named by its path.
pub(super) fn members(runbook: &Runbook, path: &str) -> Vec<String> {
    let (mut runbook, mut prefix, mut rest) = (runbook, String::new(), path);
    while let Some((outer, inner)) = rest.split_once('/') {
        match runbook.step(outer.split('[').next().unwrap_or(outer)).map(|step| &step.uses) {
            Some(Uses::Include { runbook: included, .. }) => runbook = included,
            // It is not there any more.
            _ => return Vec::new(),
        }
        prefix += outer;
        prefix.push('/');
        rest = inner;
    }
    runbook.block(rest).map(|block| members_of(runbook, block, &prefix)).unwrap_or_default()
}
