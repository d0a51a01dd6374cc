//! The outputs of `locate`, arranged so that a runbook can loop over them without computing anything.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::claim::{ORIGIN_TAG, RESTORED_TAG, item_key};
use runbook_sdk::prelude::*;

use crate::servers::Server;
use crate::writers::Workload;

/// A PVC whose folder was found.
pub(crate) struct Found {
    pub(crate) name: String,
    pub(crate) created: String,
    pub(crate) origin: String,
    pub(crate) is_restored: bool,
    pub(crate) node: String,
    pub(crate) machine_id: String,
    pub(crate) path: String,
    pub(crate) through_pod: bool,
    pub(crate) server: Option<Server>,
    pub(crate) workloads: BTreeSet<Workload>,
}

/// What later steps can refer to.
#[derive(Output, Default)]
pub(crate) struct Located {
    /// The PVCs that can be copied from a node's disk. Each has `namespace`, `name`, `created`, `node`, the node's
    /// `machine_id`, `path`, a `key` for `for_each`, and `workloads`: what to scale to 0 for it, each as
    /// KIND/NAMESPACE/NAME. Its `tags` are for `backup/save`, and those of its `series` for `backup/prune`.
    claims: Vec<Claim>,
    /// A sentence for each PVC that has data but can't be copied, with the reason.
    pub(crate) refused: Vec<String>,
    /// A sentence for each PVC that is Pending, is being deleted, or goes with its pod. These are also warnings.
    pub(crate) left_out: Vec<String>,
    /// The entries of `except` that name no PVC of the cluster.
    pub(crate) unmatched: Vec<String>,
    /// The workloads of all `claims`. Each has `kind`, `namespace`, `name`, and a `key` for `for_each`.
    apps: Vec<App>,
    /// The namespaces of `claims`. Each has its `name`, `claims`, `apps`, `workloads`, `nodes`, and the `machine_ids`
    /// of these by name.
    namespaces: Vec<Namespace>,
}

/// A PVC in a folder of a node.
#[derive(Output, Clone)]
struct Claim {
    /// Its namespace.
    namespace: String,
    /// Its name.
    name: String,
    /// Its name, shortened if it's too long for the `key` of `for_each`.
    key: String,
    /// When it was created.
    created: String,
    /// The tags that all snapshots of this PVC have, and those of the PVC that it continues after a restore or migration.
    series: Vec<String>,
    /// The tags of its next snapshot.
    tags: Vec<String>,
    /// The node that has its folder.
    node: String,
    /// The machine ID that the node reports to the cluster.
    machine_id: String,
    /// Its folder.
    path: String,
    /// True if `node` is the `mover`, and `path` the place of a copy that is made through a pod. It then has no `machine_id`.
    through_pod: bool,
    /// The database server that makes that copy while it runs.
    server: Option<Server>,
    /// The workloads that write to it, each as KIND/NAMESPACE/NAME.
    workloads: Vec<String>,
}

/// A workload that writes to a PVC.
#[derive(Output, Clone)]
struct App {
    /// "Deployment", "StatefulSet" or "ReplicaSet".
    kind: String,
    /// Its namespace.
    namespace: String,
    /// Its name.
    name: String,
    /// A `key` for `for_each` that is unique in the cluster.
    key: String,
}

/// The PVCs of a namespace, which are copied together.
#[derive(Output)]
struct Namespace {
    /// Its name.
    name: String,
    /// Its PVCs.
    claims: Vec<Claim>,
    /// The workloads that write to them.
    apps: Vec<App>,
    /// These workloads, each as KIND/NAMESPACE/NAME.
    workloads: Vec<String>,
    /// The nodes that have the folders.
    nodes: Vec<String>,
    /// The machine ID of each of these nodes.
    machine_ids: BTreeMap<String, String>,
}

impl Located {
    /// Adds the PVCs that were found in a namespace. A namespace without any isn't listed.
    pub(crate) fn add_namespace(&mut self, name: &str, found: &[Found]) {
        if found.is_empty() {
            return;
        }
        let workloads: BTreeSet<Workload> = found.iter().flat_map(|claim| claim.workloads.clone()).collect();
        let mut machine_ids = BTreeMap::<String, String>::new();
        for claim in found {
            let id = machine_ids.entry(claim.node.clone()).or_default();
            *id = claim.machine_id.clone().max(std::mem::take(id));
        }
        let namespace = Namespace {
            name: name.to_owned(),
            claims: found.iter().map(|claim| Claim::new(name, claim)).collect(),
            apps: workloads.iter().map(App::new).collect(),
            workloads: references(&workloads),
            nodes: machine_ids.keys().cloned().collect(),
            machine_ids,
        };

        self.claims.extend_from_slice(&namespace.claims);
        self.apps.extend_from_slice(&namespace.apps);
        self.namespaces.push(namespace);
    }
}

impl Claim {
    fn new(namespace: &str, found: &Found) -> Self {
        let series = vec!["runbook".to_owned(), format!("{ORIGIN_TAG}{}", found.origin)];
        Self {
            namespace: namespace.to_owned(),
            name: found.name.clone(),
            key: item_key(&found.name),
            created: found.created.clone(),
            tags: series.iter().cloned().chain(found.is_restored.then(|| RESTORED_TAG.to_owned())).collect(),
            series,
            node: found.node.clone(),
            machine_id: found.machine_id.clone(),
            path: found.path.clone(),
            through_pod: found.through_pod,
            server: found.server.clone(),
            workloads: references(&found.workloads),
        }
    }
}

impl App {
    fn new(workload: &Workload) -> Self {
        let Workload { kind, namespace, name } = workload.clone();
        Self { key: item_key(&format!("{namespace}.{kind}.{name}")), kind, namespace, name }
    }
}

/// Formats workloads as `gitops/pause` takes them.
fn references(workloads: &BTreeSet<Workload>) -> Vec<String> {
    workloads.iter().map(|Workload { kind, namespace, name }| format!("{kind}/{namespace}/{name}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_give_keys_that_fit_and_differ() {
        let long = "x".repeat(64);
        assert_eq!(item_key(&long), long);
        let names = [format!("{long}a"), format!("{long}b"), format!("a{long}"), format!("b{long}")];
        let keys: BTreeSet<String> = names.iter().map(|name| item_key(name)).collect();
        assert!(keys.len() == 4 && keys.iter().all(|key| key.len() == 64), "{keys:?}");
    }
}
