//! The state of a cluster: its nodes, the hosts behind them, and the voters of its datastore.

use runbook_sdk::prelude::*;

use crate::voters::{self, Voter};

const LOOK: &str = include_str!("../scripts/look.sh");

const CONTROL_PLANE_LABELS: [&str; 3] = [
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
    "node.kubernetes.io/microk8s-controlplane",
];
const ETCD_LABEL: &str = "node-role.kubernetes.io/etcd";

/// Returns the command that runs a script which looks at the cluster.
pub(crate) fn look<'a>(machine: &'a Machine, script: &str, words: &[&str]) -> Cmd<'a> {
    let reads = ["service:kubelet", "service:k3s", "service:microk8s", "snap"];
    machine.cmd(["sh", "-c", script]).args(words.iter().copied()).privileged().reads(reads)
}

/// A host of the step, by its own account.
#[derive(Debug, Clone, Default)]
pub(crate) struct Host {
    /// Its name in the inventory.
    pub(crate) name: String,
    pub(crate) hostname: String,
    pub(crate) boot_id: String,
    pub(crate) addresses: Vec<String>,
    /// True if it has kubeadm's manifest of etcd.
    pub(crate) has_etcd: bool,
    /// The distribution whose API server is ready on it: "microk8s", "k3s", "kubeadm" or "other".
    pub(crate) serves: Option<String>,
}

impl Host {
    fn read(machine: &Machine) -> Result<Self> {
        let mut host = Self { name: machine.name(), ..Self::default() };
        for line in look(machine, LOOK, &["state"]).observe()?.ok()?.lines() {
            match line.split_once(' ').unwrap_or((&line, "")) {
                ("hostname", name) => host.hostname = name.to_lowercase(),
                ("boot", id) => id.clone_into(&mut host.boot_id),
                ("address", address) => host.addresses.push(address.to_owned()),
                ("etcd", _) => host.has_etcd = true,
                ("serves", distribution) => host.serves = Some(distribution.to_owned()),
                _ => {}
            }
        }
        Ok(host)
    }

    pub(crate) fn runs(&self, distribution: &str) -> bool {
        self.serves.as_deref() == Some(distribution)
    }
}

/// A node, as the API server knows it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// Its internal IP addresses.
    pub(crate) addresses: Vec<String>,
    pub(crate) is_ready: bool,
    /// True if it's meant to run an API server.
    pub(crate) is_server: bool,
    /// True if it has the label with which k3s marks the members of etcd.
    pub(crate) has_etcd_label: bool,
    /// The boot of the machine in which its kubelet has last reported.
    pub(crate) boot_id: String,
    /// The version of its kubelet, such as "v1.34.2".
    pub(crate) version: String,
    /// Its machine, if that's a host of the step.
    pub(crate) host: Option<Host>,
}

impl Node {
    pub(crate) fn read(object: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let status = &object["status"];
        let entries = |list: &str, kind: &'static str| {
            status[list].as_array().into_iter().flatten().filter(move |entry| entry["type"] == kind)
        };
        let has_label = |label: &str| object["metadata"]["labels"].get(label).is_some();
        Self {
            name: text(&object["metadata"]["name"]),
            addresses: entries("addresses", "InternalIP").map(|entry| text(&entry["address"])).collect(),
            is_ready: entries("conditions", "Ready").any(|entry| entry["status"] == "True"),
            is_server: CONTROL_PLANE_LABELS.into_iter().any(has_label),
            has_etcd_label: has_label(ETCD_LABEL),
            boot_id: text(&status["nodeInfo"]["bootID"]),
            version: text(&status["nodeInfo"]["kubeletVersion"]),
            host: None,
        }
    }

    /// True if it's ready, and so is its API server, if it has one. Only a host can be asked for the latter.
    pub(crate) fn is_healthy(&self) -> bool {
        self.is_ready && (!self.is_server || self.host.as_ref().is_none_or(|host| host.serves.is_some()))
    }

    /// True if this is its name, or one of its addresses.
    pub(crate) fn is_at(&self, address: &str) -> bool {
        let of_host = self.host.iter().flat_map(|host| host.addresses.iter().chain([&host.hostname]));
        self.name == address || self.addresses.iter().chain(of_host).any(|own| own == address)
    }
}

/// The nodes of a cluster, and the voters of its datastore.
#[derive(Debug, Clone, Default)]
pub(crate) struct Survey {
    pub(crate) nodes: Vec<Node>,
    /// It's empty if the datastore has no quorum on the nodes, as with SQLite or an external database.
    pub(crate) voters: Vec<Voter>,
}

impl Survey {
    /// Asks the hosts of the role `nodes`. The nodes come from the step's cluster, or else from one of the hosts.
    pub(crate) fn read() -> Result<Self> {
        let machines = Machine::targets("nodes");
        let hosts = machines.iter().map(Host::read).collect::<Result<Vec<Host>>>()?;
        let objects = match Cluster::optional() {
            Some(cluster) => cluster.list(&Selector::new("Node"))?,
            None => list_nodes(&machines, &hosts)?,
        };
        let nodes = assign(objects.iter().map(Node::read).collect(), hosts)?;
        let voters = voters::read(&machines, &nodes)?;
        Ok(Self { nodes, voters })
    }

    /// Returns the node of a host.
    pub(crate) fn node_of(&self, name: &str) -> Result<&Node> {
        let found = self.nodes.iter().find(|node| node.host.as_ref().is_some_and(|host| host.name == name));
        found.ok_or_else(|| {
            let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
            Error::invalid(format!("{name} isn't the host of any of the cluster's nodes: {}", names.join(", ")))
        })
    }
}

fn list_nodes(machines: &[Machine], hosts: &[Host]) -> Result<Vec<Value>> {
    let with_login = |(machine, host): (_, &'_ Host)| Some((machine, host.serves.clone().filter(|it| it != "other")?));
    let (machine, distribution) = machines.iter().zip(hosts).find_map(with_login).context("no API server is ready")?;
    let list: Value = look(machine, LOOK, &["nodes", &distribution]).observe()?.ok()?.json()?;
    list["items"].as_array().cloned().context("kubectl has printed no list of nodes")
}

/// Gives each node its host: by the host name, or else by an address, or else by the name in the inventory.
pub(crate) fn assign(mut nodes: Vec<Node>, hosts: Vec<Host>) -> Result<Vec<Node>> {
    for host in hosts {
        let by_address = |node: &Node| node.addresses.iter().any(|address| host.addresses.contains(address));
        let at = nodes.iter().position(|node| node.name == host.hostname);
        let at = at.or_else(|| nodes.iter().position(by_address));
        let Some(at) = at.or_else(|| nodes.iter().position(|node| node.name == host.name)) else { continue };
        let node = &mut nodes[at];
        if let Some(other) = &node.host {
            invalid!("{} and {} both seem to be the node {}", other.name, host.name, node.name);
        }
        // Nodes from old versions of MicroK8s lack the label, and its workers never answer.
        node.is_server |= host.runs("microk8s");
        node.host = Some(host);
    }
    Ok(nodes)
}
