//! The parts of events that describe a run: its command, its plugins, and the outcomes of the run and its blocks.

use serde::{Deserialize, Serialize};

/// The command that a session carries out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verb {
    /// Finds the changes without making them.
    Plan,
    /// Makes the changes.
    Exec,
    /// Continues where an earlier session of the run ended.
    Resume,
    /// Undoes changes.
    Undo,
    /// Reverts an undo.
    Redo,
    /// Records that a person has done a step by hand.
    Done,
}

/// The exact build of a plugin that a session uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginPin {
    /// The name of the plugin.
    pub name: String,
    /// The version of the plugin.
    pub version: String,
    /// The SHA-256 of the WebAssembly component, in lower-case hex.
    pub sha256: String,
}

/// The way in which a block ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlockEnd {
    /// All of its steps succeeded.
    Well,
    /// A step didn't succeed, and the block was undone.
    Undone,
    /// A step didn't succeed, and the changes that were deferred to the end of the block were carried out.
    Released,
}

/// The outcome of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunOutcome {
    /// All steps succeeded.
    Succeeded,
    /// A step failed.
    Failed,
    /// The run can't continue without a person.
    Stuck,
    /// The run was cancelled.
    Cancelled,
}

/// The counts of steps by outcome, as the last line of a run shows them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The total number of steps.
    pub steps: usize,
    /// The steps that changed something, or in a plan would.
    pub changed: usize,
    /// In a plan: the steps that can't be evaluated yet.
    #[serde(default)]
    pub may_change: usize,
    /// The steps that had nothing to do.
    pub unchanged: usize,
    /// The steps that didn't run.
    pub skipped: usize,
    /// The steps that failed, or were denied, unreachable, stuck or cancelled.
    pub failed: usize,
}
