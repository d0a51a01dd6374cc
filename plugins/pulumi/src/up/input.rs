//! What stands under `with`.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Input {
    /// Folder with Pulumi.yaml on the host. If the host is this computer, the path can be relative to the runbook.
    #[input(format = "controller-path", min_length = 1)]
    pub(super) project: String,
    /// Name of the stack, such as "prod" or "organization/homeslice/prod". It must exist.
    #[input(pattern = "^[A-Za-z0-9_.][A-Za-z0-9_./-]*$")]
    pub(super) stack: String,
    /// Path of the pulumi program, if it's not in the PATH of the host's sessions, such as
    /// "/home/mp/.pulumi/bin/pulumi".
    #[input(default = "pulumi", pattern = "^[^-].*$")]
    pub(super) program: String,
    /// The stack's configuration file, if it's neither next to Pulumi.yaml nor in its `stackConfigDir`.
    #[input(format = "controller-path", min_length = 1)]
    pub(super) config_file: Option<String>,
    /// URL of the state, such as "file:///srv/pulumi-state". By default, the one that the host's user is logged in to.
    #[input(pattern = "^[a-z0-9+]+://")]
    pub(super) backend_url: Option<String>,
    /// Passphrase for the stack's secrets (PULUMI_CONFIG_PASSPHRASE). Leave it out if it's in `env`, or if the stack
    /// doesn't need one.
    pub(super) passphrase: Option<Text>,
    /// Additional environment variables for pulumi and its program, such as KUBECONFIG or PULUMI_ACCESS_TOKEN.
    #[input(default)]
    pub(super) env: BTreeMap<String, Text>,
    /// Checks what really exists before comparing anything. You need this if the cluster is new and the state is old:
    /// otherwise, lost resources count as existing. It also settles operations that were pending when an update was
    /// killed.
    #[input(default = false)]
    pub(super) refresh: bool,
    /// Only checks that pulumi, the project and the stack are there, and that the stack opens. That needs no cluster, so it can
    /// be the first step of a recovery.
    #[input(default = false)]
    pub(super) check_only: bool,
    /// Only updates the resources with these URNs. By default, all of them.
    #[input(default, min_items = 1)]
    pub(super) targets: Vec<String>,
    /// Number of parallel operations. By default, pulumi decides.
    #[input(minimum = 1)]
    pub(super) parallel: Option<u32>,
    /// Only these resources may change: types, TYPE::NAME or URNs, with `*` for anything, such as
    /// "kubernetes:apps/v1:Deployment" or "*::buttons". Any other change is refused. By default, everything may change.
    #[input(default, min_items = 1)]
    pub(super) expect: Vec<String>,
    /// Operations to refuse. Deleting or replacing resources that hold data is always refused (see `allow_delete`).
    #[input(default, min_items = 1)]
    pub(super) forbid: Vec<Forbid>,
    /// Resources that may be deleted or replaced although they hold data, written as in `expect`: PVCs, volumes,
    /// namespaces, definitions, Helm releases, databases of operators, virtual machines.
    #[input(default, min_items = 1)]
    pub(super) allow_delete: Vec<String>,
    /// Removes a lock of the stack if the process that holds it ran on this host and is dead.
    #[input(default = false)]
    pub(super) cancel_stale_lock: bool,
    /// How long one run of pulumi may take. The step's own `timeout` applies as well.
    #[input(default = "30m")]
    pub(super) timeout: Period,
}

/// Operations that must not happen to resources.
#[derive(Debug, Input)]
pub(super) struct Forbid {
    /// A type, TYPE::NAME or URN, with `*` for anything.
    #[input(min_length = 1)]
    pub(super) resource: String,
    /// The operations to refuse for it.
    #[input(default = ["delete", "replace"], min_items = 1)]
    pub(super) ops: Vec<Op>,
}

/// What pulumi does to a resource.
#[derive(Debug, Clone, Copy, Input)]
pub(super) enum Op {
    Create,
    Update,
    Replace,
    Delete,
    Import,
}

impl Op {
    /// As pulumi calls it.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Replace => "replace",
            Self::Delete => "delete",
            Self::Import => "import",
        }
    }
}

#[cfg(test)]
pub(super) fn input(more: Value) -> Input {
    let mut with = json!({ "project": "/srv/homeslice", "stack": "prod" });
    with.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serde_json::from_value(with).unwrap()
}
