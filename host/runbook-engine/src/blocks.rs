//! Tracks the open blocks. A block opens when its first step starts work, and closes when its end has been handled.

use std::collections::BTreeMap;
use std::sync::Mutex;

use runbook_language::plan::{Block, Runbook, Uses};
use runbook_model::history::History;

use crate::sync::lock;

/// The paths of the open blocks, each with the paths of its steps.
pub(crate) struct OpenBlocks(Mutex<BTreeMap<String, Vec<String>>>);

impl OpenBlocks {
    /// Starts with the blocks that earlier sessions left open.
    pub(crate) fn of(runbook: &Runbook, past: &History) -> Self {
        let open = past.state.blocks().map(|block| (block.to_owned(), step_paths_at(runbook, block)));
        Self(Mutex::new(open.collect()))
    }

    pub(crate) fn is_open(&self, path: &str) -> bool {
        lock(&self.0).contains_key(path)
    }

    pub(crate) fn open(&self, path: String, steps: Vec<String>) {
        lock(&self.0).insert(path, steps);
    }

    /// Closes a block and returns the paths of its steps.
    pub(crate) fn close(&self, path: &str) -> Vec<String> {
        lock(&self.0).remove(path).unwrap_or_default()
    }

    /// Returns the paths of the steps of all open blocks.
    pub(crate) fn steps(&self) -> Vec<String> {
        lock(&self.0).values().flatten().cloned().collect()
    }
}

/// Returns the paths of a block's steps. `prefix` is the path of the step that includes the runbook.
pub(crate) fn step_paths(runbook: &Runbook, block: &Block, prefix: &str) -> Vec<String> {
    runbook.steps[block.first..block.end].iter().map(|step| format!("{prefix}{}", step.id)).collect()
}

/// Returns the paths of the steps of the block at `path`, or none if the runbook no longer has that block.
pub(crate) fn step_paths_at(runbook: &Runbook, path: &str) -> Vec<String> {
    let (mut runbook, mut prefix, mut rest) = (runbook, String::new(), path);
    while let Some((outer, inner)) = rest.split_once('/') {
        match runbook.step(outer.split('[').next().unwrap_or(outer)).map(|step| &step.uses) {
            Some(Uses::Include { runbook: included, .. }) => runbook = included,
            _ => return Vec::new(),
        }
        prefix += outer;
        prefix.push('/');
        rest = inner;
    }

    let Some((id, _item)) = rest.split_once('[') else {
        return runbook.block(rest).map(|block| step_paths(runbook, block, &prefix)).unwrap_or_default();
    };
    let Some(Uses::Include { runbook, inline: true, .. }) = runbook.step(id).map(|step| &step.uses) else {
        return Vec::new();
    };
    prefix = format!("{prefix}{rest}/");
    runbook.block(id).map(|block| step_paths(runbook, block, &prefix)).unwrap_or_default()
}
