//! `take-over`: lets the pods of a dead server start on the machine that has taken its place.

use runbook_sdk::prelude::*;

use crate::prove::{CLUSTER, OBJECTS, is_name};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The node name of the dead server.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    old: String,
    /// A taint to remove from this machine, such as "dedicated" or "dedicated=remote:NoSchedule".
    #[input(default = "")]
    taint: String,
}

/// The things that keep pods from starting on this machine.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Hindrances<'a> {
    pub(crate) own_node: &'a str,
    pub(crate) has_old_node: bool,
    /// The keys of this node's taints, without those that Kubernetes itself sets and removes.
    pub(crate) taints: Vec<&'a str>,
}

impl<'a> Hindrances<'a> {
    /// Parses this node's name, and then a line for each node with the keys of its taints.
    pub(crate) fn parse(text: &'a str, old: &str) -> Result<Self> {
        let mut lines = text.lines();
        let own_node = lines.next().filter(|name| is_name(name)).context("the server doesn't tell its name")?;
        if own_node == old {
            invalid!("old: {old} is the name of this machine, not that of the dead server");
        }
        let taints_of = |name: &str| {
            lines.clone().map(str::split_whitespace).find_map(|mut words| (words.next()? == name).then_some(words))
        };
        let taints = taints_of(own_node).context(format!("the cluster has no node {own_node}"))?;
        let taints = taints.filter(|key| is_name(key) && !key.starts_with("node.kubernetes.io/")).collect();
        Ok(Self { own_node, has_old_node: taints_of(old).is_some(), taints })
    }
}

pub(crate) fn converge(Wanted { old, taint }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let old = old.to_lowercase();
    let nodes = machine.cmd(["sh", "-c", CLUSTER, "nodes"]).privileged().observe()?.ok()?.text();
    let Hindrances { own_node, has_old_node, taints } = Hindrances::parse(&nodes, &old)?;
    let kubectl = |verb: &str| machine.cmd(["sh", "-e", "-c", CLUSTER, verb]).privileged();
    if has_old_node {
        kubectl("remove").arg(&old).change(format!("remove the node {old}")).harmless().alters([OBJECTS]).run()?;
    }
    let unwanted = taint.split(['=', ':']).next().unwrap_or_default();
    if taints.contains(&unwanted) {
        let untaint = kubectl("untaint").args([own_node, unwanted]);
        untaint.change(format!("remove the taint {unwanted} from {own_node}")).harmless().alters([OBJECTS]).run()?;
    }
    for key in taints.iter().filter(|key| **key != unwanted) {
        warn!(
            "{own_node} has the taint {key}, which may keep applications away: `kubectl taint node {own_node} {key}-`"
        );
    }
    Ok(())
}
