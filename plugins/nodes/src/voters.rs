//! Finds the voters of a cluster's datastore. dqlite and kubeadm's etcd are asked themselves, since they also count
//! members whose node was deleted.

use runbook_sdk::prelude::*;

use crate::survey::{Host, Node, look};

const DQLITE: &str = include_str!("../../microk8s/scripts/dqlite.sh");
const ETCDCTL: &str = include_str!("../../etcd/scripts/etcdctl.sh");

/// dqlite's number for the role of a voter.
const DQLITE_VOTER: u8 = 0;

/// A member of the datastore that has a vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Voter {
    /// The name of its node, or its address if it has none.
    pub(crate) name: String,
    pub(crate) is_healthy: bool,
}

/// A member, as its datastore lists it.
pub(crate) struct Member {
    /// Its IP address or host name.
    pub(crate) address: String,
    pub(crate) votes: bool,
    pub(crate) answers: bool,
}

pub(crate) fn read(machines: &[Machine], nodes: &[Node]) -> Result<Vec<Voter>> {
    let find = |is_wanted: fn(&Host) -> bool| {
        nodes.iter().find_map(|node| {
            let host = node.host.as_ref().filter(|host| is_wanted(host))?;
            Some((node, machines.iter().find(|machine| machine.name() == host.name)?))
        })
    };
    if let Some((node, machine)) = find(|host| host.runs("microk8s")) {
        let Some(members) = dqlite_members(machine, node)? else { return Ok(Vec::new()) };
        return of_members(&members, nodes, |node| node.is_server);
    }
    if let Some((_, machine)) = find(|host| host.runs("kubeadm") && host.has_etcd) {
        let has_etcd = |node: &Node| node.host.as_ref().is_some_and(|host| host.has_etcd);
        return of_members(&etcd_members(machine)?, nodes, has_etcd);
    }
    Ok(of_labels(nodes))
}

/// Names the voters after their nodes. Fails unless each host that should have a member can be told from the others.
pub(crate) fn of_members(members: &[Member], nodes: &[Node], has_member: impl Fn(&Node) -> bool) -> Result<Vec<Voter>> {
    for node in nodes.iter().filter(|node| node.host.is_some() && has_member(node)) {
        let is_listed = members.iter().any(|member| node.is_at(&member.address));
        ensure!(is_listed, "the datastore has no member at an address of {}", node.name);
    }
    let voter = |member: &Member| {
        let node = nodes.iter().find(|node| node.is_at(&member.address));
        let name = node.map_or(&member.address, |node| &node.name).clone();
        Voter { name, is_healthy: member.answers && node.is_none_or(Node::is_healthy) }
    };
    Ok(members.iter().filter(|member| member.votes).map(voter).collect())
}

/// k3s labels the members of etcd, and removes a member with its node. Without that label, k3s and kubeadm keep their
/// data elsewhere. Of other distributions, each server is assumed to vote.
pub(crate) fn of_labels(nodes: &[Node]) -> Vec<Voter> {
    let is_known = nodes.iter().flat_map(|node| &node.host).any(|host| host.runs("k3s") || host.runs("kubeadm"));
    let by_label = is_known || nodes.iter().any(|node| node.has_etcd_label);
    let voters = nodes.iter().filter(|node| if by_label { node.has_etcd_label } else { node.is_server });
    voters.map(|node| Voter { name: node.name.clone(), is_healthy: node.is_healthy() }).collect()
}

/// Splits "https://192.0.2.1:2380" or "[2001:db8::1]:19001" into the address and the port.
fn split(endpoint: &str) -> Result<(&str, u16)> {
    let parts = endpoint.rsplit("//").next().and_then(|rest| rest.rsplit_once(':'));
    let parts = parts.and_then(|(address, port)| Some((address.trim_matches(['[', ']']), port.parse().ok()?)));
    parts.context(format!("the datastore lists the member {endpoint:?}, which has no port"))
}

/// Returns `None` if MicroK8s has another datastore.
fn dqlite_members(machine: &Machine, own: &Node) -> Result<Option<Vec<Member>>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Listed {
        address: String,
        role: u8,
    }

    let listed: Option<Vec<Listed>> = look(machine, DQLITE, &["members"]).observe()?.ok()?.json()?;
    let member = |listed: &Listed| {
        let (address, port) = split(&listed.address)?;
        let answers = machine.tcp(address, port, Period::seconds(3))?;
        // A node that nobody has joined listens on localhost.
        let address = if address == "127.0.0.1" { &own.name } else { address };
        Ok(Member { address: address.to_owned(), votes: listed.role == DQLITE_VOTER, answers })
    };
    listed.map(|listed| listed.iter().map(member).collect()).transpose()
}

fn etcd_members(machine: &Machine) -> Result<Vec<Member>> {
    let etcdctl = |words: &[&str]| look(machine, ETCDCTL, &["run", ""]).args(words.iter().copied()).observe();
    let list: Value = etcdctl(&["member", "list", "-w", "json"])?.ok()?.json()?;
    // Members that don't answer are left out, with exit code 1.
    let states: Vec<Value> = etcdctl(&["endpoint", "status", "--cluster", "-w", "json"])?.ok_if(&[0, 1])?.json()?;
    let member = |listed: &Value| {
        let (address, _) = split(listed["peerURLs"][0].as_str().unwrap_or_default())?;
        let mut states = states.iter().map(|state| &state["Status"]);
        let state = states.find(|state| state["header"]["member_id"] == listed["ID"]);
        let answers = state.is_some_and(|state| state["leader"].as_u64().is_some_and(|leader| leader != 0));
        Ok(Member { address: address.to_owned(), votes: listed["isLearner"] != true, answers })
    };
    list["members"].as_array().context("etcdctl has printed no list of members")?.iter().map(member).collect()
}
