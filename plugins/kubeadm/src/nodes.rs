//! Reads the nodes of a cluster and the health of its etcd, and waits for them.

use std::fmt;

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

/// The script that only looks.
pub(crate) const LOOK: &str = include_str!("../scripts/look.sh");
/// The script that makes the changes.
pub(crate) const CHANGE: &str = include_str!("../scripts/change.sh");
/// The script of the plugin `etcd`, which finds certificates, and etcdctl in the container.
pub(crate) const ETCDCTL: &str = include_str!("../scripts/etcdctl.sh");

/// The facets that the actions of this plugin change, as a quorum names them.
pub(crate) const ALTERS: [&str; 5] =
    ["path:/etc/kubernetes", "path:/var/lib/etcd", "path:/etc/cni/net.d", "service:kubelet", "etcd"];

pub(crate) fn look<'a>(machine: &'a Machine, verb: &str, words: &[&str]) -> Cmd<'a> {
    let cmd = machine.cmd(["sh", "-c", LOOK, verb]).args(words.iter().copied());
    cmd.privileged().reads(["path:/etc/kubernetes", "service:kubelet"])
}

pub(crate) fn change<'a>(machine: &'a Machine, verb: &str, words: &[&str]) -> Cmd<'a> {
    machine.cmd(["sh", "-e", "-c", CHANGE, verb]).args(words.iter().copied()).privileged()
}

/// Runs etcdctl on a member, which asks its own etcd.
pub(crate) fn etcdctl<'a>(member: &'a Machine, verb: &str, words: &[&str]) -> Cmd<'a> {
    let cmd = member.cmd(["sh", "-c", ETCDCTL, verb, ""]).args(words.iter().copied());
    cmd.privileged().reads(["etcd", "service:etcd"])
}

/// A node, as the API server knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// The reason why it isn't ready, or `None` if it is.
    pub(crate) trouble: Option<String>,
    /// True if its kubelet still reports, so that it may become ready by itself.
    pub(crate) is_alive: bool,
    /// True if it has an API server and a member of etcd.
    pub(crate) is_control_plane: bool,
    /// The version of its kubelet, such as "v1.34.2".
    pub(crate) version: String,
}

impl Node {
    fn read(object: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let conditions = object["status"]["conditions"].as_array();
        let ready = conditions.and_then(|all| all.iter().find(|condition| condition["type"] == "Ready"));
        let trouble = match ready {
            Some(ready) if ready["status"] == "True" => None,
            Some(ready) => Some(text(&ready["message"])),
            None => Some("it has not reported yet".to_owned()),
        };
        let labels = object["metadata"]["labels"].as_object();
        Self {
            name: text(&object["metadata"]["name"]),
            trouble,
            is_alive: ready.is_some_and(|ready| ready["status"] != "Unknown"),
            is_control_plane: labels.is_some_and(|all| all.contains_key("node-role.kubernetes.io/control-plane")),
            version: text(&object["status"]["nodeInfo"]["kubeletVersion"]),
        }
    }
}

/// The nodes of the cluster that a machine with an API server is in.
pub(crate) fn nodes(member: &Machine) -> Result<Vec<Node>> {
    let list: Value = look(member, "nodes", &[]).observe()?.ok()?.json()?;
    Ok(list["items"].as_array().into_iter().flatten().map(Node::read).collect())
}

/// Asks for the nodes until it is enough. An API server doesn't answer while etcd, which has just got another member, begins to agree.
fn wait_for_nodes(
    member: &Machine,
    what: &str,
    limit: Period,
    mut is_enough: impl FnMut(&[Node]) -> Result<Probe<()>>,
) -> Result<Vec<Node>> {
    let mut seen = Vec::new();
    wait_until(what, limit, Period::seconds(5), || {
        seen = match nodes(member) {
            Ok(nodes) => nodes,
            Err(error) if error.kind() == Kind::Failed => return Ok(Probe::NotYet(error.message().to_owned())),
            Err(error) => return Err(error),
        };
        is_enough(&seen)
    })?;
    Ok(seen)
}

/// The nodes, as soon as the control plane is ready or one of its machines is down. A machine that has just begun the cluster, got its network or
/// booted is neither for a while.
pub(crate) fn settled(member: &Machine) -> Result<Vec<Node>> {
    wait_for_nodes(member, "the control plane to be ready", Period::minutes(10), |nodes| {
        let mut sick = nodes.iter().filter(|node| node.is_control_plane && node.trouble.is_some());
        Ok(match sick.next() {
            Some(Node { name, trouble: Some(trouble), is_alive: true, .. }) if sick.all(|node| node.is_alive) => {
                Probe::NotYet(format!("{name}: {trouble}"))
            }
            _ => Probe::Ready(()),
        })
    })
}

/// Nobody joins while a member of the control plane is down: one more vote makes it harder to agree, not easier.
pub(crate) fn require_whole(member: &Machine, nodes: &[Node]) -> Result<()> {
    let away: Vec<&str> = nodes
        .iter()
        .filter(|node| node.is_control_plane && node.trouble.is_some())
        .map(|node| node.name.as_str())
        .collect();
    ensure!(
        away.is_empty(),
        "{} of the control plane {} not ready, so joining now would endanger the cluster's data. Bring it back, or remove what is gone: its vote \
         with `etcd/member`, then `kubectl delete node`",
        away.join(", "),
        if away.len() == 1 { "is" } else { "are" }
    );
    if let Some(trouble) = votes_missing(member)? {
        fail!(
            "{trouble}. Joining now would endanger the cluster's data: bring it back first, or remove it with `etcd/member`"
        );
    }
    Ok(())
}

/// Asks a member for the health of all members of etcd. Returns `None` if all are healthy.
pub(crate) fn votes_missing(member: &Machine) -> Result<Option<EtcdTrouble>> {
    let output = etcdctl(member, "run", &["endpoint", "health", "--cluster"]).observe()?;
    // etcd 3.4 prints the result on its standard error.
    let lines = [output.lines(), output.stderr_text().lines().map(str::to_owned).collect()].concat();
    Ok(if output.success() { None } else { Some(EtcdTrouble::parse(&lines)) })
}

/// The reason why a health check of etcd has failed.
#[derive(Debug)]
pub(crate) enum EtcdTrouble {
    /// etcdctl has named no member. The string is its last line.
    NoAnswer(String),
    /// `healthy` members have answered, and those with the client URLs in `down` haven't.
    MembersDown { healthy: usize, down: Vec<String> },
}

impl EtcdTrouble {
    /// Parses the lines `URL is healthy: ...` and `URL is unhealthy: ...` of `etcdctl endpoint health`.
    fn parse(lines: &[String]) -> Self {
        let healthy = lines.iter().filter(|line| line.contains(" is healthy")).count();
        let unhealthy = lines.iter().filter(|line| line.contains(" is unhealthy"));
        let down: Vec<String> = unhealthy.filter_map(|line| line.split(' ').next()).map(str::to_owned).collect();
        if healthy == 0 && down.is_empty() {
            return Self::NoAnswer(lines.last().cloned().unwrap_or_default());
        }
        Self::MembersDown { healthy, down }
    }

    /// True if the member with this client URL is the only one that is down.
    pub(crate) fn is_only(&self, url: &str) -> bool {
        matches!(self, Self::MembersDown { down, .. } if *down == [url])
    }
}

impl fmt::Display for EtcdTrouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAnswer(last_line) => write!(f, "etcd doesn't answer: {last_line}"),
            Self::MembersDown { healthy, down } => {
                let all = healthy + down.len();
                let (needed, down) = (all / 2 + 1, down.join(", "));
                write!(f, "{healthy} of {all} members of etcd are healthy, and {needed} are needed; {down} is down")
            }
        }
    }
}

/// Waits until the cluster has a node, it is ready, and all votes are there.
pub(crate) fn wait_ready(member: &Machine, name: &str) -> Result<()> {
    wait_for_nodes(member, &format!("{name} to be ready"), Period::minutes(15), |nodes| {
        Ok(match nodes.iter().find(|node| node.name == name) {
            Some(Node { trouble: None, .. }) => match votes_missing(member)? {
                None => Probe::Ready(()),
                Some(trouble) => Probe::NotYet(trouble.to_string()),
            },
            Some(Node { trouble: Some(trouble), .. }) => Probe::NotYet(trouble.clone()),
            None => Probe::NotYet("the cluster does not know it yet".to_owned()),
        })
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_and_votes_are_read() {
        let object = json!({
            "metadata": { "name": "n1", "labels": { "node-role.kubernetes.io/control-plane": "" } },
            "status": {
                "conditions": [{ "type": "Ready", "status": "False", "message": "cni plugin not initialized" }],
                "nodeInfo": { "kubeletVersion": "v1.34.2" }
            }
        });
        let node = Node::read(&object);
        assert_eq!((node.trouble.as_deref(), node.is_control_plane), (Some("cni plugin not initialized"), true));
        assert!(node.is_alive, "its network may be on its way");
        let away = json!({ "status": { "conditions": [{ "type": "Ready", "status": "Unknown" }] } });
        assert!(!Node::read(&away).is_alive);
        let said = [
            "https://192.0.2.1:2379 is healthy: successfully committed proposal: took = 2.1ms",
            "https://192.0.2.2:2379 is unhealthy: failed to commit proposal: context deadline exceeded",
            "Error: unhealthy cluster",
        ];
        let said = said.map(str::to_owned);
        let wanted = "1 of 2 members of etcd are healthy, and 2 are needed; https://192.0.2.2:2379 is down";
        let trouble = EtcdTrouble::parse(&said);
        assert_eq!(trouble.to_string(), wanted);
        assert!(trouble.is_only("https://192.0.2.2:2379") && !trouble.is_only("https://192.0.2.1:2379"));
        assert_eq!(EtcdTrouble::parse(&said[2..]).to_string(), "etcd doesn't answer: Error: unhealthy cluster");
    }
}
