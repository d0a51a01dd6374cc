//! The nodes of the cluster, and whether Rook would use them.

use runbook_sdk::prelude::*;

use crate::ceph::{CONTROL_PLANE, items, name_of, text};
use crate::host::HostFacts;

#[derive(Debug)]
pub(crate) struct Nodes(Vec<Value>);

impl Nodes {
    pub(crate) fn read(cluster: &Cluster) -> Result<Self> {
        cluster.list(&Selector::new("Node")).map(Self)
    }

    fn find(&self, name: &str) -> Result<&Value> {
        let names: Vec<&str> = self.0.iter().map(name_of).collect();
        self.0.iter().find(|node| name_of(node) == name).context(format!(
            "the cluster has no node {name}. Name the machines in hosts.toml as the cluster does: {}",
            names.join(", ")
        ))
    }

    /// Refuses a host that isn't the node of its name: the disk of one machine would be checked, and that of another one used.
    pub(crate) fn require_same_machine(&self, host: &HostFacts) -> Result<()> {
        let (name, node) = (&host.name, self.find(&host.name)?);
        // Clones of a virtual machine often share their machine ID.
        for (field, key) in [("machineID", "machine-id"), ("bootID", "boot-id")] {
            let id_of = |node: &Value| text(&node["status"]["nodeInfo"][field]).to_owned();
            let id = id_of(node);
            if !id.is_empty() && self.0.iter().filter(|other| id_of(other) == id).count() == 1 {
                ensure!(id == host.get(key), "{name} in hosts.toml isn't the machine that the cluster calls {name}");
                return Ok(());
            }
        }
        fail!("the node {name} reports no ID of its own, so it can't be told whether it's {name} of hosts.toml")
    }

    /// Refuses a node whose disks Rook would skip without an error.
    pub(crate) fn require_usable(&self, name: &str, ceph: Option<&Value>) -> Result<()> {
        match obstacle(self.find(name)?, ceph, "osd") {
            Some(obstacle) => fail!("Rook would skip the disks of {name}, since the node {obstacle}"),
            None => Ok(()),
        }
    }

    /// Returns the number of monitors. Each needs a node of its own.
    pub(crate) fn monitors(&self, ceph: Option<&Value>) -> u64 {
        if self.0.iter().filter(|node| obstacle(node, ceph, "mon").is_none()).count() >= 3 { 3 } else { 1 }
    }

    pub(crate) fn kubelet_folder(&self) -> &'static str {
        let mut labels = self.0.iter().filter_map(|node| node["metadata"]["labels"].as_object()).flatten();
        if labels.any(|(label, _)| label.starts_with("node.kubernetes.io/microk8s-")) {
            "/var/snap/microk8s/common/var/lib/kubelet"
        } else {
            "/var/lib/kubelet"
        }
    }
}

/// Returns why a node can't run a daemon, as `ValidNode` in Rook's pkg/operator/k8sutil/node.go decides it.
fn obstacle(node: &Value, ceph: Option<&Value>, daemon: &str) -> Option<String> {
    let is_tolerated = |key: &str| match ceph {
        None => key == CONTROL_PLANE,
        Some(ceph) => ["all", daemon].into_iter().any(|place| {
            items(&ceph["spec"]["placement"][place]["tolerations"]).any(|one| [key, ""].contains(&text(&one["key"])))
        }),
    };
    if !items(&node["status"]["conditions"]).any(|one| one["type"] == "Ready" && one["status"] == "True") {
        return Some("isn't ready".to_owned());
    }
    if node["spec"]["unschedulable"] == true {
        return Some("is cordoned".to_owned());
    }
    let mut taints = items(&node["spec"]["taints"]).map(|taint| text(&taint["key"]));
    taints.find(|key| !is_tolerated(key)).map(|key| format!("has the taint {key}"))
}
