//! `prove`: checks that a machine is a ready node, reaches its cluster at the shared address, and can take that over.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::network::Setup;
use crate::nodes::{Node, look, nodes};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The IPv4 address that the control plane shares.
    #[input(pattern = "^[0-9.]+$")]
    address: String,
    /// How long to wait.
    #[input(default = "10m")]
    timeout: Period,
}

pub(crate) fn converge(Wanted { address, timeout }: Wanted) -> Result<()> {
    let (machine, member) = (Machine::target("host")?, Machine::target("member")?);
    let name = machine.facts()?.hostname.to_lowercase();
    wait_until(&format!("{name} to work in the cluster"), timeout, Period::seconds(2), || {
        let answer = look(&machine, "reached", &[&address]).reads(["service:keepalived"]).observe()?;
        if answer.text() != "ok" {
            let said = if answer.success() { answer.text() } else { answer.stderr_text() };
            return Ok(Probe::NotYet(format!("no ready API server of its cluster answers at {address}: {said}")));
        }
        let nodes = match nodes(&member) {
            Err(error) if error.kind() == Kind::Failed => return Ok(Probe::NotYet(error.message().to_owned())),
            nodes => nodes?,
        };
        // The shared address shows only that one API server works.
        if nodes.iter().any(|node| node.name == name && node.is_control_plane)
            && look(&machine, "reached", &["127.0.0.1"]).observe()?.text() != "ok"
        {
            return Ok(Probe::NotYet("its own API server isn't ready, so it can't take the address over".to_owned()));
        }
        Ok(trouble(&name, &nodes, &Setup::of(&machine, &address)?).map_or(Probe::Ready(()), Probe::NotYet))
    })
}

fn trouble(name: &str, nodes: &[Node], setup: &Setup) -> Option<String> {
    if setup.shares && !setup.keepalived_runs {
        return Some("keepalived doesn't run, so it can't take the address over".to_owned());
    }
    match nodes.iter().find(|node| node.name == name) {
        Some(node) => node.trouble.as_ref().map(|trouble| format!("it isn't ready: {trouble}")),
        None => Some("the cluster has no such node".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{Machine, World};

    use super::*;

    #[test]
    fn a_node_of_the_control_plane_needs_an_api_server_of_its_own() {
        let prove = |own_answer: &str| {
            let node = json!({
                "metadata": { "name": "n1", "labels": { "node-role.kubernetes.io/control-plane": "" } },
                "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
            });
            let [hostname, os_id, os_version, arch, boot_id] = ["n1", "debian", "12", "x86_64", "1"].map(str::to_owned);
            let host = Machine::new("n1")
                .facts(runbook_sdk::Facts { hostname, os_id, os_version, arch, boot_id })
                .answers(["sh", "-c", "*", "reached", "192.0.2.9"], "ok")
                .answers(["sh", "-c", "*", "reached", "127.0.0.1"], own_answer)
                .answers(["sh", "-c", "*", "facts", "*"], "");
            let member = Machine::new("n2").answers(["sh", "-c", "*", "nodes"], json!({ "items": [node] }).to_string());
            let mut world = World::new().machine(host.role("host")).machine(member.role("member"));
            world.apply(converge, json!({ "address": "192.0.2.9", "timeout": "1s" })).outputs
        };
        prove("ok").unwrap();
        assert!(prove("[-]etcd failed").unwrap_err().message().contains("its own API server isn't ready"));
    }

    #[test]
    fn a_node_must_be_listed_and_ready() {
        let node = |name: &str, trouble: Option<&str>| Node {
            name: name.to_owned(),
            trouble: trouble.map(str::to_owned),
            is_alive: true,
            is_control_plane: true,
            version: String::new(),
        };
        let nodes = [node("a", None), node("b", Some("no network"))];
        let troubles = ["a", "b", "c"].map(|name| trouble(name, &nodes, &Setup::default()).unwrap_or_default());
        assert_eq!(troubles, ["", "it isn't ready: no network", "the cluster has no such node"]);
    }
}
