//! The facts about a machine that is, or will be, a node.

use runbook_sdk::prelude::*;

use crate::join::own_namespaces;
use crate::node::installed_channel;
use crate::nodes::{Node, Status, name_of, nodes, status};

/// A machine of the inventory.
#[derive(Debug, Clone, Default)]
pub(super) struct Candidate {
    /// Its name in the inventory.
    pub(super) host: String,
    /// Its host name, as it's written there.
    pub(super) hostname: String,
    pub(super) addresses: Vec<String>,
    /// The channel and state of its MicroK8s, if it has one.
    pub(super) snap: Option<(String, Status)>,
    /// The nodes that its API server knows, if that runs.
    pub(super) nodes: Vec<Node>,
    /// The namespaces in which the owner has pods, if it's a cluster of one.
    pub(super) namespaces: Vec<String>,
}

impl Candidate {
    pub(super) fn read(machine: &Machine) -> Result<Self> {
        let mut it = Self {
            host: machine.name(),
            hostname: machine.facts()?.hostname,
            addresses: addresses(machine)?,
            ..Self::default()
        };
        let Some(channel) = installed_channel(machine)? else { return Ok(it) };
        let state = status(machine)?;
        if state == Status::Running {
            it.nodes = nodes(machine)?;
            let name = name_of(machine)?;
            ensure!(
                it.nodes.iter().any(|node| node.name == name),
                "{} doesn't know itself as the node {name}: its host name has changed, or its node was deleted",
                it.host
            );
            if it.nodes.len() == 1 {
                it.namespaces = own_namespaces(machine)?;
            }
        }
        Ok(Self { snap: Some((channel, state)), ..it })
    }

    /// Returns the name that Kubernetes gives it.
    pub(super) fn node_name(&self) -> String {
        self.hostname.to_lowercase()
    }

    pub(super) fn state(&self) -> Option<&Status> {
        self.snap.as_ref().map(|(_, state)| state)
    }
}

/// Returns the IP addresses of a machine.
pub(super) fn addresses(machine: &Machine) -> Result<Vec<String>> {
    let listed = machine.cmd(["ip", "-o", "addr"]).reads(["network"]).observe()?.ok()?.lines();
    let address = |line: &String| Some(line.split_whitespace().nth(3)?.split('/').next()?.to_owned());
    Ok(listed.iter().filter_map(address).filter(|ip| !ip.starts_with("127.") && ip != "::1").collect())
}
