//! A validated step: its action, hosts, conditions and permissions.

use std::collections::HashSet;
use std::sync::LazyLock;

use runbook_model::grant::{Allow, NeedsReceipt};
use runbook_model::manifest::{Action, Arity};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Runbook;

/// A step of a runbook.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// The id of the step, unique in its runbook.
    pub id: String,
    /// The action to run, or the runbook to include.
    pub uses: Uses,
    /// The hosts for each role of the action. The list is empty for an include, and for an action without roles.
    pub on: Vec<RoleOn>,
    /// The name of the cluster.
    pub cluster: Option<String>,
    /// The inputs of the action or the included runbook: an object that may contain templates.
    pub with: Value,
    /// The steps to wait for. `None` means all steps above; see [`Runbook::predecessors`].
    pub needs: Option<Vec<String>>,
    /// Runs the step on a host only if one of these steps has changed something there since the step last ran.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after_change_of: Vec<String>,
    /// An expression that must be true for the step to run.
    pub when: Option<String>,
    /// An expression that must be false for the step to run.
    pub unless: Option<String>,
    /// The vars that the step defines when it begins, in order (templates).
    #[serde(default, rename = "let", skip_serializing_if = "Map::is_empty")]
    pub lets: Map<String, Value>,
    /// The conditions without which the step fails.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub require: Vec<Require>,
    /// The ids of the steps whose `require` depends on the result of this step.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub required_by: Vec<String>,
    /// The items for which the step runs, in order: a list or table with templates, or a template that evaluates to
    /// one. The items of a table are `{"key": .., "value": ..}`.
    pub for_each: Option<Value>,
    /// An expression that names each item of `for_each`. By default, the name is the item's index, starting at 0.
    pub key: Option<String>,
    /// The largest number of items that run at the same time. `None` means one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    /// The largest number of hosts on which the step runs at the same time. `None` means no limit.
    pub serial: Option<u32>,
    /// The retries after a failure.
    pub retry: Option<Retry>,
    /// The time limit for one attempt, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// The reaction to a host that doesn't answer.
    pub on_unreachable: OnUnreachable,
    /// The reaction to a failure on a host.
    pub on_failure: StepOnFailure,
    /// The question that a person must answer before the step changes anything.
    pub confirm: Option<Confirm>,
    /// The id of the block whose `do` contains the step.
    #[serde(default)]
    pub block: Option<String>,
    /// The id of the block whose `rescue` contains the step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rescues: Option<String>,
    /// Tags by which the step can be selected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// The user to run as on the hosts. By default, this is the login user, or root through `become`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_user: Option<String>,
    /// A receipt without which the step changes nothing.
    #[serde(default)]
    pub needs_receipt: Option<NeedsReceipt>,
    /// The name of a lost quorum that this step helps to restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_lost: Option<String>,
    /// Decides whether an undo includes this step.
    pub undo: UndoMode,
    /// The reason for the step, for people.
    pub why: Option<String>,
    /// Instructions for doing the step by hand.
    pub manual: Option<String>,
    /// The calls that the runbook allows the step to make.
    pub allow: Allow,
    /// True if the step's outputs may decide what later steps change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub trusted: bool,
    /// The line on which the step begins, starting at 1.
    pub line: u32,
}

impl Step {
    /// Returns the hosts of a role.
    pub fn role(&self, role: &str) -> Option<&On> {
        self.on.iter().find(|r| r.role == role).map(|r| &r.on)
    }

    /// Returns the role for which the step runs once per host.
    pub fn fan_out(&self) -> Option<&RoleOn> {
        self.on.iter().find(|r| r.arity == Arity::Each)
    }

    /// Returns the role that provides `host` in expressions: the [`Step::fan_out`] role, or else the only role that
    /// takes exactly one host.
    pub fn host_role(&self) -> Option<&RoleOn> {
        self.fan_out().or_else(|| {
            let mut ones = self.on.iter().filter(|r| r.arity == Arity::One);
            ones.next().filter(|_| ones.next().is_none())
        })
    }

    /// Returns the names of all hosts that the step may use, without duplicates.
    pub fn hosts(&self) -> Vec<String> {
        let mut seen = HashSet::new();
        self.on.iter().flat_map(|r| r.on.candidates()).filter(|name| seen.insert(*name)).cloned().collect()
    }

    /// Returns [`Step::hosts`] together with the hosts of all included steps.
    pub fn all_hosts(&self) -> Vec<String> {
        let mut seen = HashSet::new();
        let mut hosts = [self.hosts(), self.uses.hosts_within()].concat();
        hosts.retain(|name| seen.insert(name.clone()));
        hosts
    }
}

/// The action that a step runs, or the runbook that it includes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Uses {
    /// An action of a plugin. Loading has checked that both exist.
    Action {
        /// The name of the plugin.
        plugin: String,
        /// The name of the action.
        action: String,
    },
    /// Another runbook.
    Include {
        /// The path as written, relative to the including runbook's folder.
        file: String,
        /// The loaded runbook. Its hosts and clusters include those of the including runbook.
        runbook: Box<Runbook>,
        /// True if this is a block with `for_each` in the same file. It sees the names of the including runbook.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        inline: bool,
    },
    /// Nothing: the step only has `let` or `require`.
    #[default]
    None,
}

/// Returns the stand-in for the action of a step that has none. It may have hosts, and asks for no power.
///
/// # Panics
///
/// Never: the manifest is a constant.
pub fn no_action() -> &'static Action {
    static ACTION: LazyLock<Action> = LazyLock::new(|| {
        let manifest = json!({ "name": "require", "summary": "", "role": [{ "name": "host", "optional": true }] });
        serde_json::from_value(manifest).expect("a valid action")
    });
    &ACTION
}

/// A condition without which a step fails.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Require {
    /// The expression that must be true.
    pub that: String,
    /// The message if it is false, a template.
    #[serde(rename = "else")]
    pub otherwise: String,
}

impl Uses {
    /// Returns the names of all hosts that the steps of an included runbook may use.
    fn hosts_within(&self) -> Vec<String> {
        match self {
            Self::Action { .. } | Self::None => Vec::new(),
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
            Self::Include { inline: true, .. } => f.write_str("block"),
            Self::Include { file, .. } => f.write_str(file),
            Self::None => f.write_str("no action"),
        }
    }
}

/// The hosts that a step assigns to one role of its action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleOn {
    /// The role's name in the manifest.
    pub role: String,
    /// The number of hosts that the role takes, according to the manifest.
    pub arity: Arity,
    /// The hosts.
    pub on: On,
}

/// A selection of hosts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum On {
    /// A fixed list of hosts. It isn't empty and has no duplicates.
    Static(Vec<String>),
    /// The hosts that an expression names, as a string or a list of strings.
    Expression {
        /// A template that is one whole expression.
        expr: String,
        /// The hosts of `among`. The expression may only name these.
        among: Vec<String>,
    },
}

impl On {
    /// Returns all hosts that may be selected.
    pub fn candidates(&self) -> &[String] {
        match self {
            Self::Static(hosts) | Self::Expression { among: hosts, .. } => hosts,
        }
    }
}

/// The retry policy of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// The total number of attempts, at least 1.
    pub attempts: u32,
    /// The delay before the second attempt, in milliseconds.
    pub backoff_ms: u64,
}

/// The reaction of a step to a host that doesn't answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnUnreachable {
    /// The step fails on that host.
    #[default]
    Stop,
    /// The step is skipped on that host.
    Skip,
    /// The step waits for the host until its timeout.
    Wait,
}

/// The reaction of a run to a step that fails on a host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepOnFailure {
    /// The step finishes on hosts where it has started, starts on no others, and the run stops.
    #[default]
    Stop,
    /// The remaining hosts and all later steps still run.
    Continue,
    /// The failed host or item gets no further steps. The others continue, if there are any.
    Drop,
    /// The failure is a result that later steps can test for. The run can still succeed.
    Accept,
}

/// Decides whether an undo includes a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UndoMode {
    /// An undo reverts the step's changes.
    #[default]
    Auto,
    /// An undo leaves the step's changes in place.
    None,
}

/// A question that a person must answer before a step changes anything.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Confirm {
    /// The question, a template.
    pub text: String,
    /// The text that the person must type, a template. Without it, the answer is yes or no.
    pub typed: Option<String>,
    /// The options from which the person picks one: a list or table with templates, or a template that evaluates to
    /// one. Without it, the question asks for consent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub choose: Option<Value>,
}
