//! The validated runbook, which [`crate::parse::load`] returns for a file without errors.
//!
//! All names in it are resolved: labels to hosts, `needs` to steps, and `uses` to actions. Only the templates (`{{ ...
//! }}`) in fields such as [`Step::with`] remain, and [`crate::expr`] renders them during the run.

mod input;
mod inventory;
mod repository;
mod step;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub use input::{InputDef, InputFrom, InputType};
pub use inventory::{Become, BecomeMethod, Cluster, Host, Kubeconfig, Transport};
pub use repository::{Repository, is_repository_input};
pub use step::{Confirm, On, OnUnreachable, Require, Retry, RoleOn, Step, StepOnFailure, UndoMode, Uses, no_action};

/// A validated runbook.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Runbook {
    /// The version of the language, which is 1.
    pub schema: u32,
    /// The name of the runbook.
    pub name: String,
    /// The purpose of the runbook.
    pub description: Option<String>,
    /// The path that was given to [`crate::parse::load`]. Paths on the controller are relative to its folder.
    pub file: String,
    /// The SHA-256 of the file, in lower-case hex.
    pub sha256: String,
    /// The recovery objectives.
    pub targets: Targets,
    /// The reaction to a failed step.
    pub on_failure: OnFailure,
    /// True if an interrupted run needn't be resumed, since the next one does all of its work anew.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub job: bool,
    /// The inputs, in file order.
    pub inputs: Vec<InputDef>,
    /// Named values. Their templates may use the inputs and earlier vars.
    pub vars: Map<String, Value>,
    /// The names that its expressions take from the including runbook, as "inputs.NAME" or "vars.NAME".
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub inherited: BTreeSet<String>,
    /// True if an input of a step was read from another file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reads_files: bool,
    /// The plugins that aren't built in: the path of each component, relative to the runbook's folder, by name.
    pub plugins: BTreeMap<String, String>,
    /// The source of each pack, by name.
    #[serde(default)]
    pub packs: BTreeMap<String, String>,
    /// The renamed plugins of each pack, as a map from the plugin's own name to its name in the runbook.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub renamed: BTreeMap<String, BTreeMap<String, String>>,
    /// The hosts, including those of the inventory and of an including runbook.
    pub hosts: Vec<Host>,
    /// The clusters, including those of the inventory and of an including runbook.
    pub clusters: Vec<Cluster>,
    /// The steps in file order, including those of blocks. There is at least one.
    pub steps: Vec<Step>,
    /// The blocks.
    #[serde(default)]
    pub blocks: Vec<Block>,
    /// The quorums, which limit how many hosts may be down at once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quorums: Vec<Quorum>,
    /// The settings for rehearsals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearse: Option<Rehearse>,
    /// The repositories of the inventory. Only the outermost runbook has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repositories: Vec<Repository>,
}

impl Runbook {
    /// Finds a step by its id.
    pub fn step(&self, id: &str) -> Option<&Step> {
        self.steps.iter().find(|s| s.id == id)
    }

    /// Finds a block by its id.
    pub fn block(&self, id: &str) -> Option<&Block> {
        self.blocks.iter().find(|block| block.id == id)
    }

    /// True if the block has `rescue` steps.
    pub fn is_rescued(&self, block: &str) -> bool {
        self.steps.iter().any(|step| step.rescues.as_deref() == Some(block))
    }

    /// Finds a host by its name.
    pub fn host(&self, name: &str) -> Option<&Host> {
        self.hosts.iter().find(|h| h.name == name)
    }

    /// Finds a cluster by its name.
    pub fn cluster(&self, name: &str) -> Option<&Cluster> {
        self.clusters.iter().find(|c| c.name == name)
    }

    /// Finds an input by its name.
    pub fn input(&self, name: &str) -> Option<&InputDef> {
        self.inputs.iter().find(|i| i.name == name)
    }

    /// Returns the names of the hosts that have a label, in inventory order.
    pub fn labelled(&self, label: &str) -> Vec<String> {
        self.hosts.iter().filter(|h| h.labels.iter().any(|l| l == label)).map(|h| h.name.clone()).collect()
    }

    /// Resolves a path such as `outer[item]/inner` to its steps: the including steps from the outermost one on, then
    /// the action's step. Returns `None` if there is no such step.
    pub fn trail(&self, instance: &str) -> Option<Vec<&Step>> {
        let (first, rest) = instance.split_once('/').map_or((instance, None), |(first, rest)| (first, Some(rest)));
        let step = self.step(first.split('[').next().unwrap_or(first))?;
        match (&step.uses, rest) {
            (Uses::Action { .. } | Uses::None, None) => Some(vec![step]),
            (Uses::Include { runbook, .. }, Some(rest)) => Some([vec![step], runbook.trail(rest)?].concat()),
            (Uses::Action { .. } | Uses::None, Some(_)) | (Uses::Include { .. }, None) => None,
        }
    }

    /// Returns this runbook and all that it includes, at any depth.
    pub fn with_includes(&self) -> Vec<&Self> {
        let mut all = vec![self];
        for step in &self.steps {
            if let Uses::Include { runbook, .. } = &step.uses {
                all.extend(runbook.with_includes());
            }
        }
        all
    }

    /// Returns the indices of the steps that the step at `index` waits for: its `needs`, or else all steps above it.
    ///
    /// So a step without `needs` never overlaps with an earlier step, even if that one has `needs` of its own.
    pub fn predecessors(&self, index: usize) -> Vec<usize> {
        let Some(step) = self.steps.get(index) else { return Vec::new() };
        match &step.needs {
            None => (0..index).collect(),
            Some(needs) => (0..index).filter(|&i| needs.contains(&self.steps[i].id)).collect(),
        }
    }

    /// Returns the [`Runbook::predecessors`] of all steps, in time and memory that are linear in the size of the file.
    pub fn waits(&self) -> Vec<Waits> {
        let mut above = BTreeMap::new();
        let mut waits = Vec::with_capacity(self.steps.len());
        for (index, step) in self.steps.iter().enumerate() {
            waits.push(match &step.needs {
                None => Waits::AllAbove,
                Some(needs) => Waits::For(needs.iter().filter_map(|id| above.get(id.as_str()).copied()).collect()),
            });
            above.insert(step.id.as_str(), index);
        }
        waits
    }
}

/// The steps that a step waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Waits {
    /// All steps above it.
    AllAbove,
    /// The steps with these indices.
    For(Vec<usize>),
}

/// The recovery objectives of a runbook.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Targets {
    /// The recovery time objective: the longest time that a run should take, in milliseconds.
    pub rto_ms: Option<u64>,
}

/// The reaction of a run to a failed step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnFailure {
    /// The run ends and keeps its changes.
    #[default]
    Stop,
    /// The failed step is undone.
    UndoStep,
    /// All steps are undone.
    UndoRun,
}

/// A group of steps. Changes that they defer to the end of the block are applied after all of them have ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The id of the block.
    pub id: String,
    /// The index of its first step.
    pub first: usize,
    /// The index after its last step.
    pub end: usize,
    /// An expression that must be true for its steps to run.
    pub when: Option<String>,
    /// An expression that must be false for its steps to run.
    pub unless: Option<String>,
    /// The reaction to a failed step in the block.
    pub on_failure: BlockOnFailure,
    /// The reason for the block, for people.
    pub why: Option<String>,
}

/// The reaction of a block to a failed step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlockOnFailure {
    /// The block's changes are undone, and its deferred changes are applied during the undo.
    #[default]
    Undo,
    /// The deferred changes are applied, and the other changes are kept.
    Release,
    /// Nothing is undone or applied until a person has intervened.
    Hold,
}

/// A group of hosts of which more than half must be healthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    /// The name of the quorum.
    pub name: String,
    /// The names of the members.
    pub hosts: Vec<String>,
    /// A read-only command that exits with 0 on a healthy member.
    pub healthy: Vec<String>,
    /// The resources (facets) whose change takes a member down, such as "service:etcd". A reboot always takes a member
    /// down, and so does a command that doesn't declare what it alters.
    pub alters: Vec<String>,
    /// The path at which a member keeps its data.
    pub data: Option<String>,
    /// The longest time to wait for the other members to be healthy again, in milliseconds.
    pub within_ms: Option<u64>,
}

/// The differences between a rehearsal and a real run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Rehearse {
    /// Other values for inputs, so that the rehearsal doesn't affect real systems.
    pub inputs: Map<String, Value>,
    /// The ids of steps to skip.
    pub skip: Vec<String>,
    /// Paths that are copied from the real hosts.
    pub copy: Vec<String>,
    /// Debian packages that the machines have from the start.
    pub packages: Vec<String>,
    /// True if the machines can reach the internet. They never reach private addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub internet: bool,
    /// True if the machines may run containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub containers: bool,
    /// True if Docker on the machines can pull images from public registries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub images: bool,
    /// The input that names a restic repository, which the machines can read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The secrets that keep their real values, so that the backup opens.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub real_secrets: Vec<String>,
    /// The reason why the runbook can't be rehearsed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why_not: Option<String>,
}

/// True if a string matches `[a-z][a-z0-9_]*`, the form of the names of steps, inputs, vars, hosts and clusters.
pub fn is_id(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_lowercase())
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
}
