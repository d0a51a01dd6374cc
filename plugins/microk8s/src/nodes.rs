//! Asks `microk8s` for the state of a machine, and for the nodes of its cluster.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

pub(crate) const MICROK8S: &str = "/snap/bin/microk8s";
/// The service that these actions change, as a quorum names it.
pub(crate) const SERVICE: &str = "service:microk8s";

/// The command with rights of root, which it needs even for a look.
pub(crate) fn microk8s<'a>(machine: &'a Machine, words: impl IntoIterator<Item = impl Into<String>>) -> Cmd<'a> {
    machine.cmd([MICROK8S]).args(words).privileged().reads([SERVICE, "snap"])
}

/// A script of this plugin, by its name, with what it takes.
pub(crate) fn script<'a>(machine: &'a Machine, (name, text): Script, words: &[&str]) -> Cmd<'a> {
    machine.cmd(["sh", "-c", text, name]).args(words.iter().copied()).privileged().reads([SERVICE, "snap"])
}

/// Its name, and its text.
pub(crate) type Script = (&'static str, &'static str);

/// Succeeds if a machine is in the same cluster as a node.
pub(crate) const JOINED: Script = ("joined", include_str!("../scripts/joined.sh"));

/// The state of MicroK8s on a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Status {
    /// It runs, and has the API server of the cluster.
    Running,
    /// It runs as a worker: the API server is elsewhere.
    Worker,
    /// Somebody stopped it.
    Stopped,
    /// Not yet, or not any more: in its own words.
    Down(String),
}

/// Runs `microk8s status` and parses the first line of its output. The exit code is of no use: it is 0 for a stopped
/// node, too.
pub(crate) fn status(machine: &Machine) -> Result<Status> {
    let output = microk8s(machine, ["status", "--format", "short"]).observe()?;
    let said = if output.text().is_empty() { output.stderr_text() } else { output.text() };
    let said = said.lines().next().unwrap_or_default().to_owned();
    Ok(match said.as_str() {
        _ if output.code() == Some(127) => Status::Down(NOT_INSTALLED.to_owned()),
        "microk8s is running" => Status::Running,
        _ if said.contains("acting as a node in a cluster") => Status::Worker,
        _ if said.contains("try microk8s start") => Status::Stopped,
        _ => Status::Down(said),
    })
}

/// The reason why a machine without the snap is down.
pub(crate) const NOT_INSTALLED: &str = "MicroK8s isn't installed";

/// A node, as the API server knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) is_ready: bool,
    /// It has an API server and a part in the datastore.
    pub(crate) is_control_plane: bool,
    /// "v1.31.7"
    pub(crate) version: String,
}

impl Node {
    fn read(object: &Value) -> Self {
        let entry = |list: &str, kind: &str, field: &str| {
            let entries = object["status"][list].as_array();
            let entry = entries.and_then(|entries| entries.iter().find(|entry| entry["type"] == kind));
            entry.and_then(|entry| entry[field].as_str()).unwrap_or_default().to_owned()
        };
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let labels = object["metadata"]["labels"].as_object();
        Self {
            name: text(&object["metadata"]["name"]),
            address: entry("addresses", "InternalIP", "address"),
            is_ready: entry("conditions", "Ready", "status") == "True",
            is_control_plane: labels.is_some_and(|all| all.contains_key("node.kubernetes.io/microk8s-controlplane")),
            version: text(&object["status"]["nodeInfo"]["kubeletVersion"]),
        }
    }
}

/// The nodes of the cluster that a machine with an API server is in.
pub(crate) fn nodes(machine: &Machine) -> Result<Vec<Node>> {
    let output = microk8s(machine, ["kubectl", "get", "nodes", "--output", "json"]).observe()?.ok()?;
    // A worker prints a notice instead, also with exit code 0.
    if !output.text().starts_with('{') {
        fail!("{} has no API server to ask: {}", machine.name(), output.text());
    }
    let list: Value = output.json()?;
    Ok(list["items"].as_array().into_iter().flatten().map(Node::read).collect())
}

/// How Kubernetes calls a machine.
pub(crate) fn name_of(machine: &Machine) -> Result<String> {
    Ok(machine.facts()?.hostname.to_lowercase())
}

/// Control-plane nodes that are not ready, except for one.
pub(crate) fn missing<'a>(nodes: &'a [Node], except: &str) -> Vec<&'a str> {
    let missing = nodes.iter().filter(|node| node.is_control_plane && !node.is_ready && node.name != except);
    missing.map(|node| node.name.as_str()).collect()
}

/// Nobody joins or leaves a cluster that is not whole: its datastore would have to agree without enough of its members.
pub(crate) fn require_whole(nodes: &[Node], except: &str, what: &str) -> Result<()> {
    let missing = missing(nodes, except);
    if !missing.is_empty() {
        fail!(
            "{} of the cluster's control plane {} not ready, so {what} now would endanger its data. Bring {} back, or remove what is gone \
             with `microk8s/remove`",
            missing.join(", "),
            if missing.len() == 1 { "is" } else { "are" },
            if missing.len() == 1 { "it" } else { "them" },
        );
    }
    Ok(())
}

/// Waits until the cluster has a node, and it is ready. The first join restarts the member's datastore, so its API
/// server may fail for a while.
pub(crate) fn wait_ready(member: &Machine, name: &str) -> Result<()> {
    wait_until(&format!("{name} to be ready"), Period::minutes(15), Period::seconds(5), || {
        let nodes = match nodes(member) {
            Err(error) if error.kind() == Kind::Failed => return Ok(Probe::NotYet(error.message().to_owned())),
            nodes => nodes?,
        };
        Ok(match nodes.iter().find(|node| node.name == name) {
            Some(node) if node.is_ready => Probe::Ready(()),
            Some(_) => Probe::NotYet("it is in the cluster".to_owned()),
            None => Probe::NotYet("the cluster does not know it yet".to_owned()),
        })
    })
}

/// 1.31 as (1, 31), from "v1.31.7" or "1.31/stable".
pub(crate) fn minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.trim_start_matches('v').split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake;

    use super::*;

    #[test]
    fn a_failing_api_server_is_waited_for() {
        let member =
            fake::Machine::new("n1").fails([MICROK8S, "kubectl", "get", "nodes", "--output", "json"], 1, "refused");
        let wait = |_: Value| wait_ready(&Machine::target("host")?, "n2");
        let error = fake::World::new().machine(member).apply(wait, json!({})).outputs.unwrap_err();
        assert!(error.kind() == Kind::TimedOut && error.message().contains("refused"), "{error:?}");
    }

    #[test]
    fn nodes_are_read() {
        let object = json!({
            "metadata": { "name": "n1", "labels": { "node.kubernetes.io/microk8s-controlplane": "microk8s-controlplane" } },
            "status": {
                "addresses": [{ "type": "Hostname", "address": "n1" }, { "type": "InternalIP", "address": "192.0.2.1" }],
                "conditions": [{ "type": "MemoryPressure", "status": "False" }, { "type": "Ready", "status": "Unknown" }],
                "nodeInfo": { "kubeletVersion": "v1.31.7" }
            }
        });
        let node = Node::read(&object);
        assert_eq!((node.address.as_str(), node.is_ready, node.is_control_plane), ("192.0.2.1", false, true));
        assert_eq!(missing(std::slice::from_ref(&node), ""), ["n1"]);
        assert!(require_whole(&[node], "n1", "joining").is_ok());
        assert_eq!(minor("v1.31.7"), Some((1, 31)));
        assert_eq!(minor("1.32-strict/stable"), Some((1, 32)));
        assert_eq!(minor("latest/stable"), None);
    }
}
