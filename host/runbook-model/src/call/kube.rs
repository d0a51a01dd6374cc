//! Calls to a Kubernetes cluster.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{CallError, SourceRef};
use crate::bytes::Bytes;

/// A read in a cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "look", rename_all = "snake_case")]
pub enum KubeRead {
    /// Reads the UID of the kube-system namespace, which identifies the cluster.
    Uid,
    /// Reads the default namespace for objects of a kind. The answer is empty if the kind isn't namespaced.
    Namespace {
        /// The kind of the objects.
        kind: ResourceKind,
    },
    /// Checks that the API server would accept a server-side apply.
    Check {
        /// The manifest with the wanted fields.
        manifest: Value,
        /// True to check an apply that takes over fields from other managers.
        force: bool,
    },
    /// Tests the creation of an object with a dry run, even in a plan.
    CheckCreate {
        /// The object to create. References to secrets aren't filled in.
        manifest: Value,
    },
    /// Tests the deletion of an object with a dry run, even in a plan.
    CheckDelete {
        /// The object to delete.
        object: ObjectRef,
    },
    /// Reads one object.
    Get {
        /// The object to read.
        object: ObjectRef,
    },
    /// Lists objects of one kind.
    List {
        /// The kind, namespace and selectors of the objects.
        selector: Selector,
    },
    /// Reads the end of a container's log.
    Logs {
        /// The pod that has the container.
        pod: ObjectRef,
        /// The name of the container. `None` means the pod's only container.
        container: Option<String>,
        /// The number of lines to read.
        lines: u32,
    },
    /// Waits until a condition holds. A plan checks it once and doesn't wait.
    Wait {
        /// The object to watch.
        object: ObjectRef,
        /// The condition to wait for.
        condition: Condition,
        /// The longest wait, in milliseconds.
        timeout_ms: u32,
    },
    /// Waits until no object matches a selector.
    WaitNone {
        /// The objects that must disappear.
        selector: Selector,
        /// The longest wait, in milliseconds.
        timeout_ms: u32,
    },
    /// Runs a read-only program in a pod.
    Exec {
        /// The pod to run it in.
        pod: ObjectRef,
        /// The name of the container. `None` means the pod's only container.
        container: Option<String>,
        /// The program and its arguments.
        argv: Vec<String>,
    },
    /// Copies a file from a pod to the run's artifacts.
    CopyOut {
        /// The pod that has the file.
        pod: ObjectRef,
        /// The name of the container. `None` means the pod's only container.
        container: Option<String>,
        /// The path of the file in the container.
        path: String,
    },
}

/// A write in a cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "act", rename_all = "snake_case")]
pub enum KubeWrite {
    /// Applies a manifest server-side. A new object gets the manifest's `metadata.managedFields` as its managers.
    Apply {
        /// The manifest with the wanted fields.
        manifest: Value,
        /// True to take over fields from other managers.
        force: bool,
    },
    /// Patches an object. Fields keep their managers, unless the patch names others in `metadata.managedFields`.
    Patch {
        /// The object to patch.
        object: ObjectRef,
        /// The format of the patch.
        patch_type: PatchType,
        /// The patch document.
        patch: Value,
        /// The subresource to patch, such as "status". `None` means the object itself.
        subresource: Option<String>,
    },
    /// Deletes an object.
    Delete {
        /// The object to delete.
        object: ObjectRef,
        /// The grace period, propagation policy and UID precondition.
        options: DeleteOptions,
    },
    /// Sets the number of replicas.
    Scale {
        /// The object to scale.
        object: ObjectRef,
        /// The wanted number of replicas.
        replicas: u32,
    },
    /// Evicts a pod.
    Evict {
        /// The pod to evict.
        pod: ObjectRef,
        /// The longest wait for disruption budgets, in milliseconds.
        timeout_ms: u32,
    },
    /// Runs a program in a pod.
    Exec {
        /// The pod to run it in.
        pod: ObjectRef,
        /// The name of the container. `None` means the pod's only container.
        container: Option<String>,
        /// The program and its arguments.
        argv: Vec<String>,
        /// The standard input of the program.
        stdin: Bytes,
        /// A read-only program, with arguments, that runs in the same container. Exit code 0 means that the change is
        /// already made.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        done_when: Option<Vec<String>>,
        /// The way to undo the program.
        undo: PodUndo,
    },
    /// Copies a file into a pod.
    CopyIn {
        /// The pod that receives the file.
        pod: ObjectRef,
        /// The name of the container. `None` means the pod's only container.
        container: Option<String>,
        /// The file to copy.
        source: SourceRef,
        /// The destination path in the container.
        path: String,
    },
    /// Restores a file in a pod. Plugins can't ask for this: it undoes a [`KubeWrite::CopyIn`].
    PutBack {
        /// The pod that has the file.
        pod: ObjectRef,
        /// The name of the container. `None` means the pod's only container.
        container: Option<String>,
        /// The path of the file in the container.
        path: String,
        /// The earlier content. `None` if the file didn't exist.
        before: Option<Bytes>,
        /// The SHA-256 of the content that the run left, in lower-case hex. Any other content is a conflict.
        left: String,
    },
}

/// The way to undo a program that ran in a pod.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PodUndo {
    /// This program and its arguments undo it, in the same container.
    Inverse(Vec<String>),
    /// No undo is needed: leaving the change does no harm, and neither does repeating it.
    Harmless,
    /// The change can't be undone. The string describes the consequence.
    Irreversible(String),
    /// Only a person can undo the change, with these instructions. An undo stops here as stuck.
    ByHand(String),
}

/// A kind of Kubernetes object.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResourceKind {
    /// The API group, or empty for the core group.
    #[serde(default)]
    pub group: String,
    /// The API version, or empty for the newest that the cluster serves.
    #[serde(default)]
    pub version: String,
    /// The name of the kind, such as "Deployment".
    pub kind: String,
}

/// A reference to one Kubernetes object.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectRef {
    /// The kind of the object.
    pub kind: ResourceKind,
    /// The namespace. `None` for kinds that aren't namespaced.
    pub namespace: Option<String>,
    /// The name of the object.
    pub name: String,
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{} {namespace}/{}", self.kind.kind, self.name),
            None => write!(f, "{} {}", self.kind.kind, self.name),
        }
    }
}

impl ObjectRef {
    /// Reads the kind, namespace and name from an object or manifest.
    ///
    /// # Errors
    ///
    /// The object has no `apiVersion`, `kind` or `metadata.name`.
    pub fn of(object: &Value) -> Result<Self, MissingField> {
        let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
        let api = text("/apiVersion").ok_or(MissingField("apiVersion"))?;
        let (group, version) = api.rsplit_once('/').unwrap_or(("", api));
        Ok(Self {
            kind: ResourceKind {
                group: group.to_owned(),
                version: version.to_owned(),
                kind: text("/kind").ok_or(MissingField("kind"))?.to_owned(),
            },
            namespace: text("/metadata/namespace").map(str::to_owned),
            name: text("/metadata/name").ok_or(MissingField("metadata.name"))?.to_owned(),
        })
    }
}

/// The error for a manifest that lacks a field which identifies its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the manifest has no {0}")]
pub struct MissingField(&'static str);

impl From<MissingField> for CallError {
    fn from(error: MissingField) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// A selection of objects of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selector {
    /// The kind of the objects.
    pub kind: ResourceKind,
    /// The namespace of the objects. `None` means all namespaces.
    pub namespace: Option<String>,
    /// A label selector.
    pub labels: Option<String>,
    /// A field selector.
    pub fields: Option<String>,
}

/// The format of a patch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PatchType {
    /// A JSON merge patch (RFC 7386).
    Merge,
    /// A Kubernetes strategic merge patch.
    Strategic,
    /// A JSON patch (RFC 6902).
    JsonPatch,
}

/// The policy for the dependents of a deleted object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Propagation {
    /// The dependents are deleted afterwards.
    #[default]
    Background,
    /// The dependents are deleted first.
    Foreground,
    /// The dependents stay.
    Orphan,
}

/// The options of a deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteOptions {
    /// The seconds that the object's processes get to shut down.
    pub grace_seconds: Option<u32>,
    /// The policy for the object's dependents.
    pub propagation: Propagation,
    /// If set, the object is only deleted if it has this UID.
    pub uid: Option<String>,
}

/// A condition of an object that a plugin can wait for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// The object exists.
    Exists,
    /// The object doesn't exist.
    Absent,
    /// The entry of `.status.conditions` with this type (first) has this status (second).
    Status(String, String),
    /// The field at this JSON pointer has this value.
    Equals(String, Value),
    /// All replicas of the current generation are updated and available.
    RolledOut,
}

/// The exit code and output of a process in a pod.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PodOutput {
    /// The exit code of the process.
    pub exit_code: i32,
    /// Standard output.
    pub stdout: Bytes,
    /// Standard error.
    pub stderr: Bytes,
}
