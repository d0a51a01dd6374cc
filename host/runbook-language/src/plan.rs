//! The validated runbook: what [`crate::parse::load`] makes of a file that has no mistake.
//!
//! Every name in it is resolved (hosts of a label, predecessors of a step, actions of plugins); what is left open are the
//! templates (`{{ ... }}`) in [`Step::with`] and its neighbours, which [`crate::expr`] renders when their time has come.

mod input;
mod inventory;
mod step;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub use input::{InputDef, InputFrom, InputType};
pub use inventory::{Become, BecomeMethod, Cluster, Host, Kubeconfig, Transport};
pub use step::{Confirm, On, OnUnreachable, Retry, RoleOn, Step, StepOnFailure, UndoMode, Uses};

/// A runbook, checked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Runbook {
    /// Version of the language: 1.
    pub schema: u32,
    /// Its name.
    pub name: String,
    /// What it is for.
    pub description: Option<String>,
    /// The file as it was named to [`crate::parse::load`]. Paths on the controller are relative to its folder.
    pub file: String,
    /// SHA-256 of the file's text, lower-case hex.
    pub sha256: String,
    /// What the owner wants of a run.
    pub targets: Targets,
    /// What becomes of the run when a step fails.
    pub on_failure: OnFailure,
    /// The inputs, in the order of the file.
    pub inputs: Vec<InputDef>,
    /// Names with values; the values may hold templates over inputs and over vars above them.
    pub vars: Map<String, Value>,
    /// Plugins that are not part of the program: name to path of the component, relative to the runbook's folder.
    pub plugins: BTreeMap<String, String>,
    /// Packs, whose plugins can be used: name to where it comes from.
    #[serde(default)]
    pub packs: BTreeMap<String, String>,
    /// Plugins of packs that have another name in the runbook: by pack, their own names and those.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub renamed: BTreeMap<String, BTreeMap<String, String>>,
    /// The hosts, those of the inventory and of an including runbook among them.
    pub hosts: Vec<Host>,
    /// The clusters, those of the inventory and of an including runbook among them.
    pub clusters: Vec<Cluster>,
    /// The steps, in the order of the file, those of blocks among them; never empty.
    pub steps: Vec<Step>,
    /// The blocks.
    #[serde(default)]
    pub blocks: Vec<Block>,
    /// Which hosts decide together, so that only so many of them may be away.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quorums: Vec<Quorum>,
    /// What a rehearsal does otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearse: Option<Rehearse>,
}

impl Runbook {
    /// The step with this id.
    pub fn step(&self, id: &str) -> Option<&Step> {
        self.steps.iter().find(|s| s.id == id)
    }

    /// The block with this id.
    pub fn block(&self, id: &str) -> Option<&Block> {
        self.blocks.iter().find(|block| block.id == id)
    }

    /// Whether steps come after a block where that did not end well.
    pub fn is_rescued(&self, block: &str) -> bool {
        self.steps.iter().any(|step| step.rescues.as_deref() == Some(block))
    }

    /// The host with this name.
    pub fn host(&self, name: &str) -> Option<&Host> {
        self.hosts.iter().find(|h| h.name == name)
    }

    /// The cluster with this name.
    pub fn cluster(&self, name: &str) -> Option<&Cluster> {
        self.clusters.iter().find(|c| c.name == name)
    }

    /// The input with this name.
    pub fn input(&self, name: &str) -> Option<&InputDef> {
        self.inputs.iter().find(|i| i.name == name)
    }

    /// Names of the hosts with a label, in the order of the inventory.
    pub fn labelled(&self, label: &str) -> Vec<String> {
        self.hosts.iter().filter(|h| h.labels.iter().any(|l| l == label)).map(|h| h.name.clone()).collect()
    }

    /// The step that an instance is of, after the steps that include it, the outermost first: `outer[item]/inner`. None where there is no
    /// such step.
    pub fn trail(&self, instance: &str) -> Option<Vec<&Step>> {
        let (first, rest) = instance.split_once('/').map_or((instance, None), |(first, rest)| (first, Some(rest)));
        let step = self.step(first.split('[').next().unwrap_or(first))?;
        match (&step.uses, rest) {
            (Uses::Action { .. }, None) => Some(vec![step]),
            (Uses::Include { runbook, .. }, Some(rest)) => Some([vec![step], runbook.trail(rest)?].concat()),
            (Uses::Action { .. }, Some(_)) | (Uses::Include { .. }, None) => None,
        }
    }

    /// This runbook and all that it includes, at any depth.
    pub fn with_includes(&self) -> Vec<&Self> {
        let mut all = vec![self];
        for step in &self.steps {
            if let Uses::Include { runbook, .. } = &step.uses {
                all.extend(runbook.with_includes());
            }
        }
        all
    }

    /// The steps that the step at `index` waits for: those that it `needs`; without `needs` all steps above it. So a step that
    /// does not ask for concurrency never runs beside another one, not even beside one further up that lets others pass.
    pub fn predecessors(&self, index: usize) -> Vec<usize> {
        let Some(step) = self.steps.get(index) else { return Vec::new() };
        match &step.needs {
            None => (0..index).collect(),
            Some(needs) => (0..index).filter(|&i| needs.contains(&self.steps[i].id)).collect(),
        }
    }

    /// [`Runbook::predecessors`] of all steps at once, in time and memory that grow with the length of the file alone.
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

/// What a step waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Waits {
    /// All steps above it.
    AllAbove,
    /// These steps, by their places.
    For(Vec<usize>),
}

/// What the owner wants of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Targets {
    /// Recovery time objective: how long a run may take, in milliseconds.
    pub rto_ms: Option<u64>,
}

/// What becomes of a run when a step fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnFailure {
    /// It ends; what was done stays.
    #[default]
    Stop,
    /// The failed step is undone.
    UndoStep,
    /// All steps are undone.
    UndoRun,
}

/// Steps that belong together: what their changes defer to the end of the block is carried out when all of them have ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// Its id.
    pub id: String,
    /// The place of its first step.
    pub first: usize,
    /// The place behind its last step.
    pub end: usize,
    /// Expression: its steps run only where this holds.
    pub when: Option<String>,
    /// Expression: its steps run only where this does not hold.
    pub unless: Option<String>,
    /// What becomes of it when a step of it fails.
    pub on_failure: BlockOnFailure,
    /// Why it is there, for a person.
    pub why: Option<String>,
}

/// What becomes of a block when a step of it fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlockOnFailure {
    /// Its changes are taken back, its deferred changes carried out on the way.
    #[default]
    Undo,
    /// Its deferred changes are carried out; what was done stays.
    Release,
    /// Everything stays as it is, until a person has looked.
    Hold,
}

/// Hosts that decide together: more than half of them must be healthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    /// Its name.
    pub name: String,
    /// Its members.
    pub hosts: Vec<String>,
    /// A command that only looks, and ends with exit code 0 on a member that takes part.
    pub healthy: Vec<String>,
    /// What a change of it takes a member away, as facets: "service:etcd". A reboot does so always, and a command that does not say what it
    /// alters.
    pub alters: Vec<String>,
    /// Where a member keeps its data.
    pub data: Option<String>,
    /// How long the others may take to be healthy again, in milliseconds.
    pub within_ms: Option<u64>,
}

/// What a rehearsal does otherwise than the recovery.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Rehearse {
    /// Other values for inputs, so that nothing outside notices.
    pub inputs: Map<String, Value>,
    /// Steps that are left out.
    pub skip: Vec<String>,
    /// Paths that are copied from the real hosts.
    pub copy: Vec<String>,
    /// Debian packages that the machines have from the start.
    pub packages: Vec<String>,
    /// They reach the internet, but no private address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub internet: bool,
    /// They may run containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub containers: bool,
}
