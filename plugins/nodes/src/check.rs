//! `check`: refuses unless the cluster can do without each of some nodes, one at a time. It changes nothing.

use runbook_sdk::prelude::*;

use crate::patience::patiently;
use crate::survey::{Node, Survey};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The hosts that will go down, one at a time. By default, all hosts of the step.
    without: Option<Vec<String>>,
    /// Accepts that the cluster is down with its only API server, or its only voter.
    #[input(default = false)]
    allow_outage: bool,
    /// How long to wait for nodes that are on their way back.
    #[input(default = "1m")]
    timeout: Period,
}

/// The outputs of the step.
#[derive(Debug, Output)]
pub(crate) struct Checked {
    /// The nodes that will go down, those of the control plane first.
    pub(crate) nodes: Vec<CheckedNode>,
    /// A host with a healthy API server that stays, or empty if there is none.
    pub(crate) observer: String,
    /// The state of the quorum, and any outage to expect.
    pub(crate) summary: String,
}

/// A node that the cluster can do without.
#[derive(Debug, Output)]
pub(crate) struct CheckedNode {
    /// Its name in the inventory.
    pub(crate) host: String,
    /// Its name in Kubernetes.
    pub(crate) name: String,
    /// The IP address that the cluster uses.
    pub(crate) address: String,
}

pub(crate) fn converge(Wanted { without, allow_outage, timeout }: Wanted) -> Result<Checked> {
    let without = without.unwrap_or_else(|| Machine::targets("nodes").iter().map(Machine::name).collect());
    let checked = patiently("the nodes to be healthy", timeout, || check(&Survey::read()?, &without, allow_outage))?;
    info!("{}", checked.summary);
    Ok(checked)
}

pub(crate) fn check(survey: &Survey, without: &[String], allow_outage: bool) -> Result<Checked> {
    let mut nodes = without.iter().map(|host| Ok((host, survey.node_of(host)?))).collect::<Result<Vec<_>>>()?;
    // A kubelet must not be newer than the API servers.
    nodes.sort_by_key(|(_, node)| !node.is_server);
    let mut summary = vec![format!("{}.", describe_quorum(survey))];
    for (_, node) in &nodes {
        let is_only_voter = matches!(&survey.voters[..], [voter] if voter.name == node.name);
        let is_only_server = node.is_server && survey.nodes.iter().filter(|node| node.is_server).count() == 1;
        if !is_only_voter {
            require_majority_without(survey, node)?;
        }
        if is_only_voter || is_only_server {
            let (name, what) = (&node.name, if is_only_server { "API server" } else { "voter" });
            if !allow_outage {
                conflict!("without {name}, no {what} would be left: let more machines join the control plane first");
            }
            summary.push(format!("{name} has the only {what}, so the cluster's API is down while it restarts."));
        } else if node.is_server {
            let has_other = survey.nodes.iter().any(|it| it.is_server && it.is_healthy() && it.name != node.name);
            ensure!(has_other, "without {}, no healthy API server would be left: bring the others back", node.name);
        }
    }
    for (_, node) in &nodes {
        ensure!(node.is_healthy(), "{}: repair it first, or leave it out", describe_trouble(node));
    }
    let servers = survey.nodes.iter().filter(|node| node.is_server && node.is_healthy());
    let observer = servers.flat_map(|node| &node.host).map(|host| &host.name).find(|host| !without.contains(host));
    let checked = |(host, node): &(&String, &Node)| CheckedNode {
        host: (*host).clone(),
        name: node.name.clone(),
        address: node.addresses.first().cloned().unwrap_or_default(),
    };
    Ok(Checked {
        nodes: nodes.iter().map(checked).collect(),
        observer: observer.cloned().unwrap_or_default(),
        summary: summary.join(" "),
    })
}

fn require_majority_without(survey: &Survey, node: &Node) -> Result<()> {
    let needed = needed(survey);
    let others = || survey.voters.iter().filter(|voter| voter.name != node.name);
    if survey.voters.is_empty() || others().filter(|voter| voter.is_healthy).count() >= needed {
        return Ok(());
    }
    let refusal = format!("{}. Without {}, too few would be left", describe_quorum(survey), node.name);
    if others().count() < needed {
        conflict!("{refusal}: add a third voter. With kubeadm, the recovery etcd-third-member does that");
    }
    let down: Vec<&str> = others().filter(|voter| !voter.is_healthy).map(|voter| voter.name.as_str()).collect();
    fail!("{refusal}: bring back or replace {}", down.join(", "))
}

fn needed(survey: &Survey) -> usize {
    survey.voters.len() / 2 + 1
}

fn describe_quorum(survey: &Survey) -> String {
    let healthy = survey.voters.iter().filter(|voter| voter.is_healthy).count();
    match survey.voters.len() {
        0 => "No node votes in the datastore".to_owned(),
        all => format!("The datastore has {healthy} of {all} voters healthy, and needs {}", needed(survey)),
    }
}

/// Says why a node isn't healthy.
pub(crate) fn describe_trouble(node: &Node) -> String {
    if node.is_ready {
        format!("the API server of {} isn't ready", node.name)
    } else {
        format!("{} isn't ready", node.name)
    }
}
