//! `survey`: decides what makes a group of machines one cluster, and refuses what would stop halfway. It changes
//! nothing.

use std::cmp::Reverse;
use std::net::IpAddr;

use runbook_sdk::prelude::*;

use super::facts::Candidate;
use crate::members::{DqliteMember, members};
use crate::node::require_next_version;
use crate::nodes::{Node, Status};

/// The `with` of the step.
#[derive(Default, Input)]
pub(crate) struct Wanted {
    /// The snap channel that all nodes get, such as "1.32/stable".
    #[input(pattern = "^[0-9]+\\.[0-9]+(-[a-z]+)?/[a-z][A-Za-z0-9._/-]*$")]
    pub(super) channel: String,
    /// The hosts that join as workers.
    #[input(default)]
    pub(super) workers: Vec<String>,
    /// The name of a dead node that is to be removed.
    #[input(default)]
    pub(super) dead: String,
    /// The IP address of that node.
    #[input(default)]
    pub(super) dead_address: String,
}

/// The outputs of the step.
#[derive(Debug, Output)]
pub(crate) struct Survey {
    /// The host that the others join. It has the cluster, or will found it.
    pub(super) member: String,
    /// True if Kubernetes or dqlite still lists the dead node.
    pub(super) has_dead_node: bool,
    /// A line for each change, with what it stops or deletes. It's empty if the cluster is complete.
    pub(super) summary: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Survey> {
    let machines = Machine::targets("nodes");
    let candidates = machines.iter().map(Candidate::read).collect::<Result<Vec<_>>>()?;
    let member = choose_member(&candidates, &wanted.workers)?;
    let asked = machines.iter().find(|machine| machine.name() == member.host).context("the member is no host")?;
    let members = if member.nodes.is_empty() { Vec::new() } else { members(asked)? };
    let cluster = Existing { member, members: &members };
    let survey = cluster.survey(&candidates, &wanted)?;
    for (machine, _) in machines.iter().zip(&candidates).filter(|(_, one)| !cluster.has(one)) {
        machine.agrees_on_time_with(asked)?;
    }
    if !wanted.dead.is_empty() && !survey.has_dead_node {
        warn!("nothing is removed: the cluster has no node {}, and no member at {}", wanted.dead, wanted.dead_address);
    }
    survey.summary.lines().for_each(|line| info!("{line}"));
    Ok(survey)
}

/// Chooses the machine with the largest cluster, then the one with pods, then one that runs, and last by order.
pub(super) fn choose_member<'a>(candidates: &'a [Candidate], workers: &[String]) -> Result<&'a Candidate> {
    let may_lead = |one: &&Candidate| one.nodes.len() > 1 || !workers.contains(&one.host);
    let rank = |one: &&Candidate| Reverse((one.nodes.len(), !one.namespaces.is_empty()));
    match candidates.iter().filter(may_lead).min_by_key(rank) {
        Some(member) => Ok(member),
        None => invalid!("all machines are workers: a cluster needs one with a control plane"),
    }
}

/// The cluster as its member knows it. It has no nodes before MicroK8s is installed there.
pub(super) struct Existing<'a> {
    pub(super) member: &'a Candidate,
    pub(super) members: &'a [DqliteMember],
}

impl Existing<'_> {
    fn node(&self, name: &str) -> Option<&Node> {
        self.member.nodes.iter().find(|node| node.name == name)
    }

    /// True if a machine is a node of this cluster, and not just one with the name of a node.
    fn has(&self, one: &Candidate) -> bool {
        match (one.state(), self.node(&one.node_name())) {
            (Some(Status::Running), Some(_)) => one.nodes.iter().any(|node| node.name == self.member.node_name()),
            (Some(_), Some(node)) => one.addresses.contains(&node.address),
            _ => false,
        }
    }

    pub(super) fn survey(&self, candidates: &[Candidate], wanted: &Wanted) -> Result<Survey> {
        require_unique_names(candidates)?;
        let has_dead_node = self.find_dead_node(wanted)?;
        let (mut lines, mut joins, mut upgrades) = (Vec::new(), false, false);
        if has_dead_node {
            lines.push(format!("{} ({}) is removed for good.", wanted.dead, wanted.dead_address));
        }
        for one in candidates {
            let (host, to, is_in) = (&one.host, &wanted.channel, self.has(one));
            let is_worker = wanted.workers.contains(host);
            if !is_in {
                self.require_free_to_join(one, wanted)?;
            }
            match &one.snap {
                None => lines.push(format!("{host} gets MicroK8s {to}.")),
                Some((from, _)) if from != to => {
                    require_next_version(from, to).context(host)?;
                    upgrades |= is_in;
                    lines.push(format!("{host} is upgraded from {from} to {to}: it restarts, and can't go back."));
                }
                Some(_) => {}
            }
            if one.state() == Some(&Status::Stopped) {
                lines.push(format!("{host} starts MicroK8s."));
            }
            if is_in && is_worker != (one.state() == Some(&Status::Worker)) {
                warn!(
                    "{host} keeps its role, which differs from the wanted one: to change it, let the node leave first"
                );
            }
            if !is_in && *host != self.member.host {
                joins = true;
                let role = if is_worker { " as a worker" } else { "" };
                let loss = if one.snap.is_some() { " Its own cluster is deleted." } else { "" };
                lines.push(format!("{host} joins {}{role}.{loss}", self.member.host));
            }
        }
        // Stopped nodes are started before anybody joins, but after a removal, and between the upgrades.
        let is_started = |one: &&Candidate| one.state() == Some(&Status::Stopped) && !has_dead_node && !upgrades;
        let started: Vec<&Candidate> = candidates.iter().filter(is_started).collect();
        self.require_nodes_ready(&wanted.dead, &started)?;
        if joins || upgrades || !has_dead_node {
            self.require_members_online(&wanted.dead_address, &started)?;
        }
        Ok(Survey { member: self.member.host.clone(), has_dead_node, summary: lines.join("\n") })
    }

    /// Checks that the dead node's name and address belong together. Returns false if nothing is left to remove.
    fn find_dead_node(&self, Wanted { dead, dead_address, .. }: &Wanted) -> Result<bool> {
        if dead.is_empty() {
            if !dead_address.is_empty() {
                invalid!("`dead_address` needs `dead`, the name that the node had");
            }
            return Ok(false);
        }
        let node = self.node(dead);
        let member = self.members.iter().find(|member| member.ip == *dead_address);
        if node.is_some_and(|node| node.is_ready) {
            conflict!("{dead} is alive: its node is ready. If it has just died, wait a minute");
        }
        if let Some(other) = self.member.nodes.iter().find(|node| node.address == *dead_address && node.name != *dead) {
            invalid!("dead_address: {dead_address} is the address of {}, not of {dead}", other.name);
        }
        if let Some(node) = node.filter(|node| node.address != *dead_address && member.is_none()) {
            invalid!("dead_address: {dead} had the address {}, not {dead_address:?}", node.address);
        }
        if dead_address.parse::<IpAddr>().is_err() {
            invalid!("dead_address: {dead_address:?} isn't an IP address");
        }
        if member.is_some_and(|member| member.is_online) {
            conflict!("{dead} is alive: its datastore answers at {dead_address}. Switch it off first");
        }
        Ok(node.is_some() || member.is_some())
    }

    /// Refuses a machine that would lose data by joining, or that the cluster wouldn't accept.
    fn require_free_to_join(&self, one: &Candidate, wanted: &Wanted) -> Result<()> {
        let (host, name) = (&one.host, one.node_name());
        match one.state() {
            Some(Status::Stopped) => {
                conflict!("MicroK8s is stopped on {host}, so its cluster is unknown: run `microk8s start` there")
            }
            Some(Status::Down(said)) => conflict!(
                "MicroK8s is installed on {host}, but its cluster doesn't answer: {said} If it doesn't come up, use \
                 the recovery microk8s-recover"
            ),
            Some(Status::Worker) => conflict!(
                "{host} is a worker of a cluster that none of these machines runs: add a node of its control plane, \
                 or run `microk8s leave` there"
            ),
            _ if one.nodes.len() > 1 => conflict!("{host} and {} are in different clusters", self.member.host),
            _ => {}
        }
        if !one.namespaces.is_empty() {
            conflict!(
                "{host} has a cluster of its own with pods in {}, and joining deletes it. Move or remove them first",
                one.namespaces.join(", ")
            );
        }
        if *host != self.member.host && one.hostname != name {
            invalid!("the host name of {host} has capital letters, with which it can't join: give it another one");
        }
        let dead = self.node(&wanted.dead).map(|node| &node.address);
        let listed = self.members.iter().map(|member| &member.ip).chain(dead).find(|ip| one.addresses.contains(ip));
        if let Some(ip) = listed {
            conflict!(
                "{host} has the address {ip}, at which the cluster still lists a dead node. Switch {host} off, leave \
                 it out, and remove that node with `dead` and `dead_address`. Then let {host} join"
            );
        }
        if self.node(&name).is_some() && name != wanted.dead {
            conflict!(
                "the cluster has a node {name} already, and it's another machine than {host}. If that one is gone, \
                 name it with `dead` and `dead_address`; if not, give this one another host name"
            );
        }
        Ok(())
    }

    fn require_nodes_ready(&self, dead: &str, started: &[&Candidate]) -> Result<()> {
        let is_expected = |node: &Node| node.name == dead || started.iter().any(|one| one.node_name() == node.name);
        let mut down = self.member.nodes.iter().filter(|node| node.is_control_plane && !node.is_ready);
        if let Some(Node { name, address, .. }) = down.find(|node| !is_expected(node)) {
            fail!(
                "{name} of the cluster's control plane is not ready, so a change now would endanger the data. Bring it \
                 back, or remove it with dead={name} and dead_address={address}"
            );
        }
        Ok(())
    }

    fn require_members_online(&self, dead_address: &str, started: &[&Candidate]) -> Result<()> {
        let is_expected = |ip: &String| ip == dead_address || started.iter().any(|one| one.addresses.contains(ip));
        if let Some(DqliteMember { ip, .. }) = self.members.iter().find(|one| !one.is_online && !is_expected(&one.ip)) {
            fail!(
                "dqlite has a member at {ip} that doesn't answer; deleting a node in Kubernetes doesn't remove it. \
                 Bring it back, or remove it with its name in `dead`, and dead_address={ip}"
            );
        }
        Ok(())
    }
}

fn require_unique_names(candidates: &[Candidate]) -> Result<()> {
    for (at, one) in candidates.iter().enumerate() {
        if let Some(other) = candidates[..at].iter().find(|other| other.node_name() == one.node_name()) {
            invalid!("{} and {} have the same host name, {}: give one another", other.host, one.host, one.hostname);
        }
    }
    Ok(())
}
