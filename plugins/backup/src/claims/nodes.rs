//! Matches the step's hosts with the cluster's nodes by their machine IDs, and finds the folders of volumes on them.

use runbook_sdk::placement::{self, NoNode};
use runbook_sdk::prelude::*;

use super::record::{items, text};
use crate::{repository, store};

/// The nodes of a cluster, and the hosts that answer, each with its machine ID.
pub(super) struct Nodes {
    pub(super) all: Vec<Value>,
    hosts: Vec<(Machine, String)>,
}

/// A folder on a host.
pub(super) struct Folder<'a> {
    pub(super) machine: &'a Machine,
    pub(super) path: String,
}

impl Nodes {
    pub(super) fn read(cluster: &Cluster) -> Result<Self> {
        let all = cluster.list(&Selector::new("Node"))?;
        let (mut hosts, mut failure) = (Vec::new(), Error::invalid("the step has no host"));
        for machine in Machine::targets("nodes") {
            match store::look(&machine, &["machine-id"]).observe() {
                Ok(id) => hosts.push((machine, id.text().trim().to_owned())),
                Err(error) if error.kind() == Kind::Unreachable => failure = error,
                Err(error) => return Err(error),
            }
        }
        if hosts.is_empty() { Err(failure) } else { Ok(Self { all, hosts }) }
    }

    /// Returns the host that reads the repository.
    pub(super) fn reader(&self) -> &Machine {
        &self.hosts[0].0
    }

    fn host_of(&self, node: &Value) -> Option<&Machine> {
        let id_of = |node| text(node, "/status/nodeInfo/machineID");
        // Cloned machines share their ID, and then the names have to agree, too.
        let is_unique = self.all.iter().filter(|other| id_of(other) == id_of(node)).count() == 1;
        let same =
            Vec::from_iter(self.hosts.iter().filter(|(_, id)| !id.is_empty() && id == id_of(node)).map(|it| &it.0));
        let named = same.iter().find(|machine| machine.name() == placement::name(node));
        named.or(same.first().filter(|_| is_unique && same.len() == 1)).copied()
    }

    pub(super) fn is_ready(&self, name: &str) -> bool {
        let conditions =
            self.all.iter().filter(|it| placement::name(it) == name).flat_map(|it| items(it, "/status/conditions"));
        conditions.into_iter().any(|it| it["type"] == "Ready" && it["status"] == "True")
    }

    /// Returns the nodes that can take a volume: the one that had it, or else all that are ready and among the hosts.
    pub(super) fn for_volume(&self, former: &str) -> Result<Vec<&Value>> {
        let is_usable = |node: &&Value| {
            self.is_ready(placement::name(node))
                && node["spec"]["unschedulable"] != true
                && (self.host_of(node).is_some() || placement::is_talos(node))
        };
        let usable: Vec<&Value> = self.all.iter().filter(is_usable).collect();
        ensure!(!usable.is_empty(), "has no place: none of the hosts has the machine ID of a node that is ready");
        Ok(usable.iter().find(|node| placement::name(node) == former).map_or_else(|| usable.clone(), |node| vec![node]))
    }

    /// True for a volume with files that are in no folder of a host.
    pub(super) fn needs_pod(&self, volume: &Value) -> bool {
        let is_without_host = |node| self.is_ready(placement::name(node)) && self.host_of(node).is_none();
        let is_elsewhere = placement::folder(volume).is_none()
            || self.all.iter().any(placement::is_talos)
            || placement::find(volume, &self.all, &[]).is_ok_and(is_without_host);
        is_elsewhere && volume["spec"]["volumeMode"] != "Block"
    }

    /// Returns the folder of a volume. `running` are the nodes of its pods. An error continues the PVC's name.
    pub(super) fn folder(&self, volume: &Value, running: &[String]) -> Result<Folder<'_>> {
        let Some(path) = placement::folder(volume).filter(|_| volume["spec"]["volumeMode"] != "Block") else {
            let kind = if volume["spec"]["nfs"].is_object() { "nfs" } else { "other storage" };
            fail!(
                "is on {}, not in a folder of a node: set `mover`",
                volume["spec"]["csi"]["driver"].as_str().unwrap_or(kind)
            );
        };
        let node = match placement::find(volume, &self.all, &[running]) {
            Ok(node) => node,
            Err(NoNode::NoneFits) => {
                fail!("is on a node that the cluster no longer has: delete the PVC, and it's made anew")
            }
            Err(NoNode::NoHint | NoNode::Several(_)) => fail!("is in {path}, and nothing says on which node"),
        };
        let Some(machine) = self.host_of(node) else {
            fail!("is on {}, and no host that answers has that node's machine ID", placement::name(node));
        };
        Ok(Folder { machine, path: path.trim_end_matches('/').to_owned() })
    }
}

impl Folder<'_> {
    /// Follows a symbolic link, as the kubelet does. restic would save only the link.
    pub(super) fn resolved(self) -> Result<Self> {
        let output = store::look(self.machine, &["resolve", self.path.trim_end_matches('/')]).observe()?;
        let path = output.text();
        ensure!(output.success() && path.starts_with('/'), "is in {}, a link that leads nowhere", self.path);
        Ok(Self { path, ..self })
    }

    pub(super) fn exists(&self) -> Result<bool> {
        Ok(store::look(self.machine, &["exists", &self.path]).observe()?.ok_if(&[0, 1])?.success())
    }

    pub(super) fn has_data(&self) -> Result<bool> {
        let entries = store::look(self.machine, &["entries", &self.path]).observe()?;
        repository::check(&entries, "can't be read")?;
        Ok(entries.json::<u64>()? > 0)
    }
}
