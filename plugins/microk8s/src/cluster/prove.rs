//! `prove-cluster`: waits until all machines are ready nodes, and the datastore can lose any one of them.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use super::facts::addresses;
use crate::members::{DqliteMember, members};
use crate::nodes::{Node, name_of, nodes};

/// dqlite gives votes to three members, or to only one if it has fewer.
const VOTERS: usize = 3;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// How long the nodes may take to be ready, and dqlite to hand out its votes.
    #[input(default = "10m")]
    timeout: Period,
}

/// The node name and the IP addresses of a machine.
pub(super) type Expected = (String, Vec<String>);

pub(crate) fn converge(Wanted { timeout }: Wanted) -> Result<()> {
    let member = Machine::target("member")?;
    let expected = |machine: &Machine| Ok((name_of(machine)?, addresses(machine)?));
    let expected = Machine::targets("nodes").iter().map(expected).collect::<Result<Vec<Expected>>>()?;
    let servers = wait_until("the cluster to be complete", timeout, Period::seconds(5), || {
        match nodes(&member).and_then(|nodes| count_servers(&expected, &nodes, &members(&member)?)) {
            Err(error) if error.kind() == Kind::Failed => Ok(Probe::NotYet(error.message().to_owned())),
            counted => counted.map(Probe::Ready),
        }
    })?;
    if servers < VOTERS {
        warn!(
            "the cluster doesn't survive a dead node yet: its control plane has {servers} of the {VOTERS} nodes needed"
        );
    }
    Ok(())
}

/// Returns the size of the control plane. Fails with the first thing that a complete cluster lacks.
pub(super) fn count_servers(expected: &[Expected], nodes: &[Node], members: &[DqliteMember]) -> Result<usize> {
    if let Some((name, _)) = expected.iter().find(|(name, _)| !nodes.iter().any(|node| node.name == *name)) {
        fail!("the cluster has no node {name}");
    }
    let machine_of = |node: &Node| expected.iter().find(|(name, _)| *name == node.name);
    if let Some(node) =
        nodes.iter().find(|node| !node.is_ready && (node.is_control_plane || machine_of(node).is_some()))
    {
        fail!("{} isn't ready", node.name);
    }
    if let Some(member) = members.iter().find(|member| !member.is_online) {
        fail!("the member of dqlite at {} doesn't answer", member.ip);
    }
    // Nodes from old versions of MicroK8s lack the label of the control plane.
    let servers = nodes.iter().filter(|node| node.is_control_plane).count().max(members.len());
    let is_member = |addresses: &[String]| members.iter().any(|member| addresses.contains(&member.ip));
    for node in nodes.iter().filter(|node| node.is_control_plane && servers > 1 && !members.is_empty()) {
        let is_listed = machine_of(node).is_none_or(|(_, addresses)| is_member(addresses));
        ensure!(is_listed, "{} is in the control plane, but isn't a member of dqlite", node.name);
    }
    let voters = members.iter().filter(|member| member.is_voter).count();
    ensure!(servers < VOTERS || voters >= VOTERS, "dqlite has {voters} of the {VOTERS} voters that it needs");
    Ok(servers)
}
