//! A step: what it does, on which machines, under which conditions, and what the owner lets it do.

use std::collections::HashSet;

use runbook_model::grant::{Allow, NeedsReceipt};
use runbook_model::manifest::Arity;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Runbook;

/// One step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// Its id, unique in its runbook.
    pub id: String,
    /// What it does.
    pub uses: Uses,
    /// The machines, by role of the action; empty where the action needs none, and for an include.
    pub on: Vec<RoleOn>,
    /// Name of the cluster.
    pub cluster: Option<String>,
    /// The action's inputs, or those of the included runbook: an object, with templates.
    pub with: Value,
    /// The steps that it waits for; none: all steps above it. See [`Runbook::predecessors`].
    pub needs: Option<Vec<String>>,
    /// It is carried out only where one of these steps changed something on its host since it was carried out last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after_change_of: Vec<String>,
    /// Expression: it runs only where this holds.
    pub when: Option<String>,
    /// Expression: it runs only where this does not hold.
    pub unless: Option<String>,
    /// Runs once for each element, in order: a list with templates, or a template that gives a list or a table. The
    /// elements of a table are `{"key": .., "value": ..}`.
    pub for_each: Option<Value>,
    /// Expression that names the instances of `for_each`; their position from 0 where left out.
    pub key: Option<String>,
    /// How many hosts at once; none: no limit.
    pub serial: Option<u32>,
    /// What to do when it fails.
    pub retry: Option<Retry>,
    /// How long one attempt may take, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// What to do when a host does not answer.
    pub on_unreachable: OnUnreachable,
    /// What becomes of the run when it fails on a host.
    pub on_failure: StepOnFailure,
    /// What a person must agree to before it changes something.
    pub confirm: Option<Confirm>,
    /// The block that it stands in.
    #[serde(default)]
    pub block: Option<String>,
    /// The block that it comes after where that did not end well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rescues: Option<String>,
    /// Words by which it can be selected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// The user that acts on its machines; none: the one that logs in, or root by `become`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_user: Option<String>,
    /// The receipt without which it changes nothing.
    #[serde(default)]
    pub needs_receipt: Option<NeedsReceipt>,
    /// The quorum that is lost, and that it helps to bring back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_lost: Option<String>,
    /// Whether it takes part in undo.
    pub undo: UndoMode,
    /// Why it is there, for a person.
    pub why: Option<String>,
    /// What to do by hand instead.
    pub manual: Option<String>,
    /// What the owner lets it do.
    pub allow: Allow,
    /// Line of the file where it begins, from 1.
    pub line: u32,
}

impl Step {
    /// The machines of this role.
    pub fn role(&self, role: &str) -> Option<&On> {
        self.on.iter().find(|r| r.role == role).map(|r| &r.on)
    }

    /// The role that it fans out over: one instance for each of these hosts.
    pub fn fan_out(&self) -> Option<&RoleOn> {
        self.on.iter().find(|r| r.arity == Arity::Each)
    }

    /// The role whose machine is `host` in its expressions: the one that it fans out over, else the only one that takes
    /// exactly one machine.
    pub fn host_role(&self) -> Option<&RoleOn> {
        self.fan_out().or_else(|| {
            let mut ones = self.on.iter().filter(|r| r.arity == Arity::One);
            ones.next().filter(|_| ones.next().is_none())
        })
    }

    /// Names of all hosts that it may touch, each once.
    pub fn hosts(&self) -> Vec<String> {
        let mut seen = HashSet::new();
        self.on.iter().flat_map(|r| r.on.candidates()).filter(|name| seen.insert(*name)).cloned().collect()
    }

    /// The same with those of the steps that it includes.
    pub fn all_hosts(&self) -> Vec<String> {
        let mut seen = HashSet::new();
        let mut hosts = [self.hosts(), self.uses.hosts_within()].concat();
        hosts.retain(|name| seen.insert(name.clone()));
        hosts
    }
}

/// What a step does.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Uses {
    /// An action of a plugin. Both exist.
    Action {
        /// First half of `uses`.
        plugin: String,
        /// Second half of `uses`.
        action: String,
    },
    /// Another runbook.
    Include {
        /// The file, relative to the including runbook's folder, as it is written.
        file: String,
        /// The runbook in it; its hosts and clusters contain those of the including one.
        runbook: Box<Runbook>,
    },
}

impl Uses {
    /// Names of all hosts that the steps of an included runbook may touch.
    fn hosts_within(&self) -> Vec<String> {
        match self {
            Self::Action { .. } => Vec::new(),
            Self::Include { runbook, .. } => {
                runbook.steps.iter().flat_map(|step| [step.hosts(), step.uses.hosts_within()].concat()).collect()
            }
        }
    }
}

impl std::fmt::Display for Uses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Action { plugin, action } => write!(f, "{plugin}/{action}"),
            Self::Include { file, .. } => f.write_str(file),
        }
    }
}

/// The machines that a step gives to one role of its action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleOn {
    /// The role's name in the manifest.
    pub role: String,
    /// How many machines it takes, as the manifest says.
    pub arity: Arity,
    /// The machines.
    pub on: On,
}

/// Some machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum On {
    /// These hosts, each once; never empty.
    Static(Vec<String>),
    /// Those that an expression gives, by their names: a string or a list of strings.
    Expression {
        /// A template that is one whole expression.
        expr: String,
        /// The hosts of the label in `among`: what the expression gives must be one of them.
        among: Vec<String>,
    },
}

impl On {
    /// The hosts that it may come to.
    pub fn candidates(&self) -> &[String] {
        match self {
            Self::Static(hosts) | Self::Expression { among: hosts, .. } => hosts,
        }
    }
}

/// Attempts after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// Attempts in all, at least 1.
    pub attempts: u32,
    /// Wait before the second attempt, in milliseconds.
    pub backoff_ms: u64,
}

/// What to do when a host does not answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnUnreachable {
    /// The step fails there.
    #[default]
    Stop,
    /// The step is skipped there.
    Skip,
    /// Wait for it, until the step's timeout.
    Wait,
}

/// What becomes of the run when a step fails on a host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepOnFailure {
    /// Hosts that are at work finish this step, no new one starts, the run stops.
    #[default]
    Stop,
    /// All hosts and all later steps are tried.
    Continue,
    /// That it fails is an answer, which later steps can ask for. The run can succeed all the same.
    Accept,
}

/// Whether a step takes part in undo.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UndoMode {
    /// It is undone where an undo comes to it.
    #[default]
    Auto,
    /// It is left as it is.
    None,
}

/// What a person must agree to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Confirm {
    /// The question, a template.
    pub text: String,
    /// What must be typed, a template; none: yes or no.
    pub typed: Option<String>,
    /// What a person picks one of: a list or a table with templates, or a template that gives one. None: it is a question for a yes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub choose: Option<Value>,
}
