//! The manifest of a plugin: its actions, their inputs and outputs, and the powers that they ask for.
//!
//! Authors write it as `plugin.toml`. The build stores it as JSON in the component's custom section [`SECTION`], where
//! the host reads it without running the plugin.

pub mod check;
pub mod condition;
pub mod description;
pub mod duration;
pub mod files;
pub mod programs;
mod quantity;
mod schema;
pub mod scripts;
pub mod size;
pub mod template;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use description::{BackupPlace, ByHand, FormerName, ImageInput, ImageSource, ReceiptPattern};
pub use quantity::QuantityError;
pub use schema::Schema;

/// The name of the custom section that holds the manifest.
pub const SECTION: &str = "runbook:manifest";

/// A plugin's manifest.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The name of the plugin, which is the first half of a step's `uses`.
    pub name: String,
    /// The semantic version of the plugin.
    pub version: String,
    /// A description of one line.
    pub summary: String,
    /// The actions that the plugin offers.
    #[serde(rename = "action")]
    pub actions: Vec<Action>,
    /// The names that actions had in earlier versions. Runbooks can still use them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former_names: BTreeMap<String, FormerName>,
    /// Only in a component: the scripts for which asks have `${script:INDEX}`. Reading it fills them in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scripts: Vec<String>,
}

impl Manifest {
    /// Finds an action by name.
    pub fn action(&self, name: &str) -> Option<&Action> {
        self.actions.iter().find(|a| a.name == name)
    }
}

/// One thing that a plugin can do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Action {
    /// The name of the action, which is the second half of a step's `uses`.
    pub name: String,
    /// A description of one line.
    pub summary: String,
    /// The roles of the machines that the action works on. Empty if it needs no machine.
    #[serde(default, rename = "role", skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<Role>,
    /// Says if a step must, may or must not name a cluster.
    #[serde(default)]
    pub cluster: Need,
    /// The JSON Schema of a step's `with`. The formats `controller-path` and `target-path` mark paths, and `x-secret`
    /// marks values that may be secret. [`description`] has more keywords.
    #[serde(default = "empty_inputs")]
    pub inputs: Schema,
    /// The JSON Schema of the outputs.
    #[serde(default = "empty_object_schema")]
    pub outputs: Value,
    /// The powers that the action asks for.
    #[serde(default, rename = "ask", skip_serializing_if = "Vec::is_empty")]
    pub asks: Vec<Ask>,
    /// True if the action checks post-conditions. The SDK sets it to false if there is no function for them, and the
    /// host then doesn't call one.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub verifies: bool,
    /// True if the action's effect must be temporary. Its step must be in a block, at whose end the action's deferred
    /// changes restore the earlier state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_block: bool,
    /// If set, a step needs a typed confirmation unless it gives the input of this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub typed_unless: Option<String>,
    /// The input values with which the action only reads. A plan then knows that the step changes nothing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub looks_if: BTreeMap<String, Value>,
    /// The receipts that the action issues. `None` if the manifest doesn't say, as in plugins that are older than this
    /// key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issues_receipts: Option<Vec<ReceiptPattern>>,
    /// The receipts of the backups that the action reads. It also runs without them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wants_receipts: Vec<ReceiptPattern>,
    /// The instructions for doing a step without runbook. On a printed sheet, they replace the commands of its plan.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub by_hand: Vec<ByHand>,
    /// The boolean input that `ready` and `print` switch on. The action then changes nothing, and returns the outputs
    /// [`description::CHECKS`] and [`description::BY_HAND`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub describes: Option<String>,
    /// The place of the backup that the action writes or reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_at: Option<BackupPlace>,
    /// The role of the machine that the action saves or rebuilds. A recovery must work without that machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protects: Option<String>,
    /// True if the action may refuse as long as nothing is broken. `ready` then doesn't count its failure as a fault.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_disaster: bool,
    /// The programs that the action needs on its hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<programs::Program>,
    /// The packages that the action installs on its hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub installs: Vec<programs::Installs>,
    /// True if the action can finish whatever a power cut has left of its commands. After a reboot, an interrupted step
    /// then starts again, and nobody is asked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restarts_after_reboot: bool,
    /// The action that new runbooks use in its place. This one keeps working, but `runbook explain` doesn't list it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<String>,
    /// A description of the action's undo, for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub undo: String,
    /// An example step that can be pasted into a runbook.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub example: String,
    /// The resource limits that differ from the defaults.
    #[serde(default, skip_serializing_if = "WantedLimits::is_empty")]
    pub limits: WantedLimits,
}

/// The resource limits that an action wants for one invocation, above or below the defaults.
///
/// The host has ceilings, and refuses a plugin that wants more before the run starts. Sizes are written like "512MiB",
/// and times like "3h".
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WantedLimits {
    /// The total size of all linear memories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<String>,
    /// The total number of entries in all tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table_entries: Option<u64>,
    /// The number of calls to the host, including log messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calls: Option<u64>,
    /// The total size of log messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    /// The total size of the data sent in all calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<String>,
    /// The size of one call's request or answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub one_call: Option<String>,
    /// The size of the outputs as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outputs: Option<String>,
    /// The time limit, including waits for calls. It applies if the step has no `timeout`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
}

impl WantedLimits {
    /// True if no limit is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the limits that are sizes, unparsed and with their names.
    pub fn sizes(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let sizes = [
            ("memory", &self.memory),
            ("log", &self.log),
            ("sent", &self.sent),
            ("one_call", &self.one_call),
            ("outputs", &self.outputs),
        ];
        sizes.into_iter().filter_map(|(name, size)| Some((name, size.as_deref()?)))
    }

    /// Returns the limits that are counts, with their names.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = [("table_entries", self.table_entries), ("calls", self.calls)];
        counts.into_iter().filter_map(|(name, count)| Some((name, count?)))
    }
}

fn yes() -> bool {
    true
}

fn is_yes(verifies: &bool) -> bool {
    *verifies
}

fn empty_inputs() -> Schema {
    Schema::from(empty_object_schema())
}

fn empty_object_schema() -> Value {
    serde_json::json!({ "type": "object", "properties": {}, "additionalProperties": false })
}

/// A role that a step assigns machines to, such as the source or destination of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Role {
    /// The key in `on = { ROLE = ... }`. A bare `on` fills the only role.
    pub name: String,
    /// The number of machines that the role takes.
    #[serde(default)]
    pub arity: Arity,
    /// A description of one line.
    #[serde(default)]
    pub summary: String,
    /// True if a step may leave the role out.
    #[serde(default)]
    pub optional: bool,
}

/// The number of machines that a role takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Arity {
    /// Any number of machines, with one instance of the step for each.
    #[default]
    Each,
    /// Exactly one machine.
    One,
    /// Any number of machines, all handled by one instance of the step.
    All,
}

/// Says if a step has to give something, such as a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Need {
    /// The step must not give it.
    #[default]
    None,
    /// The step may give it.
    Optional,
    /// The step must give it.
    Required,
}

/// One power that an action asks for, with the reason that is shown to the owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ask {
    /// The kind of call.
    pub call: Power,
    /// The things that the call may touch. It is left out only for calls without an object, such as `ssh.reboot`.
    #[serde(default, skip_serializing_if = "Pattern::is_empty")]
    pub on: Pattern,
    /// True if the call may use the rights of `become`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// If set, the call may be irreversible. The string describes the consequence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub irreversible: Option<String>,
    /// The receipt without which such a call is denied. It is meant for irreversible calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs_receipt: Option<AskReceipt>,
    /// The reason why the action needs this power.
    pub reason: String,
}

/// A receipt that must exist before a call may be made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AskReceipt {
    /// The kind of receipt, such as "backup".
    pub kind: String,
    /// The subject of the receipt, such as "pvc/${input.namespace}". `None` accepts any subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The maximum age, such as "24h". `None` accepts any age.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age: Option<String>,
    /// True if the backup or other item must not be on one of the step's machines.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub off_host: bool,
}

/// The kinds of call that an action can ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Power {
    /// Run read-only commands on a machine.
    #[serde(rename = "ssh.observe")]
    SshObserve,
    /// Run commands that change a machine.
    #[serde(rename = "ssh.change")]
    SshChange,
    /// Reboot a machine.
    #[serde(rename = "ssh.reboot")]
    SshReboot,
    /// Make read-only HTTP requests, TCP connections and DNS queries from a machine.
    #[serde(rename = "ssh.net")]
    SshNet,
    /// Make HTTP requests that change something.
    #[serde(rename = "ssh.http-change")]
    SshHttpChange,
    /// Read files on a machine.
    #[serde(rename = "files.read")]
    FilesRead,
    /// Write and read files on a machine.
    #[serde(rename = "files.write")]
    FilesWrite,
    /// Read files on the controller.
    #[serde(rename = "controller.read")]
    ControllerRead,
    /// Write and read files on the controller.
    #[serde(rename = "controller.write")]
    ControllerWrite,
    /// Get, list and wait for Kubernetes objects.
    #[serde(rename = "kube.read")]
    KubeRead,
    /// Read the logs of pods.
    #[serde(rename = "kube.logs")]
    KubeLogs,
    /// Create or update objects by server-side apply.
    #[serde(rename = "kube.apply")]
    KubeApply,
    /// Patch objects.
    #[serde(rename = "kube.patch")]
    KubePatch,
    /// Delete objects.
    #[serde(rename = "kube.delete")]
    KubeDelete,
    /// Set the number of replicas of objects.
    #[serde(rename = "kube.scale")]
    KubeScale,
    /// Evict pods.
    #[serde(rename = "kube.evict")]
    KubeEvict,
    /// Run read-only programs in pods, and copy files out of them.
    #[serde(rename = "kube.exec-observe")]
    KubeExecObserve,
    /// Run programs that change something in pods, and copy files into them.
    #[serde(rename = "kube.exec-change")]
    KubeExecChange,
}

/// The things that a call may touch. `${input.NAME}` is replaced by the step's input of that name, as a literal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pattern {
    /// The program and its arguments. Each element is one of these:
    ///
    /// - a literal;
    /// - `${input.NAME}`: one argument;
    /// - `${input.NAME...}`: each element of a list input;
    /// - `PREFIX*`: an argument with this prefix;
    /// - `*`: one argument that doesn't begin with `-`;
    /// - `**`, only as the last element: any further arguments.
    ///
    /// An element of several lines is a script, in which only `${input.NAME}` has a meaning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub argv: Option<Vec<String>>,
    /// The environment variables that the command may get: names, which may end in `*`, or `${input.NAME...}` for the
    /// keys of a table input. `None` allows no variables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub env: Option<Vec<String>>,
    /// An absolute path, which may begin with `${input.NAME}`. If it ends in `/**`, it includes everything below it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The kind of object: `KIND`, `KIND.GROUP`, or `*` for any kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The namespace. `None` allows any, and `""` only kinds that aren't namespaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The name of the object, which may end in `*`. `None` allows any name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// A `HOST:PORT` or URL, which may end in `*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// True if an element of `argv` is a script without references to inputs.
pub fn is_script(element: &str) -> bool {
    element.contains('\n') && !element.contains("${input.")
}

impl Pattern {
    /// True if no field of the pattern is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
