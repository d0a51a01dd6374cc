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
    use super::*;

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
