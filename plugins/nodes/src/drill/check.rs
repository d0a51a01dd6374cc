//! `drill-check`: refuses a drill that couldn't be carried out or measured. It changes nothing.

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use super::{Drill, WATCH};

const FACTS: &str = include_str!("../../scripts/drill-facts.sh");

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Prepared {
    /// The network interfaces to cut: those with a default route, and the one with the node's address.
    interfaces: Vec<String>,
}

/// The lines of `drill-facts.sh`.
struct DrillFacts(Vec<String>);

impl DrillFacts {
    /// Reads the facts of a machine, which must have some programs.
    fn read(machine: &Machine, address: &str, programs: &[&str]) -> Result<Self> {
        let look = machine.cmd(["sh", "-c", FACTS, "facts", address]).privileged().reads(["package", "network"]);
        let facts = Self(look.observe()?.ok()?.lines());
        if let Some(missing) = programs.iter().find(|program| !facts.all("program").contains(**program)) {
            fail!("the drill needs the program `{missing}` on {}", machine.name());
        }
        Ok(facts)
    }

    fn all(&self, key: &str) -> BTreeSet<&str> {
        self.0.iter().filter_map(|line| line.strip_prefix(key)?.strip_prefix(' ')).collect()
    }
}

pub(crate) fn converge(drill: Drill) -> Result<Prepared> {
    let (observer, node) = (Machine::target("observer")?, Machine::target("node")?);
    let input = drill.input()?;
    DrillFacts::read(&observer, &drill.address, &["systemd-run", "bash", "timeout", "curl"])?;
    let facts = DrillFacts::read(&node, &drill.address, &["systemd-run", "tc"])?;
    let interfaces = facts.all("interface");
    ensure!(!interfaces.is_empty(), "{} has no default route, and no interface with {}", node.name(), drill.address);
    for interface in interfaces.intersection(&facts.all("shaped")) {
        warn!("a drill removes the traffic shaping of {interface} on {}, until that is set up again", node.name());
    }
    let check = observer.cmd(["sh", "-c", WATCH, "watch", "check"]).stdin(input).privileged().reads(["elsewhere"]);
    let silent = check.observe()?.ok()?.lines();
    ensure!(silent.is_empty(), "even before the drill, {} gets no answer from {}", observer.name(), silent.join(", "));
    Ok(Prepared { interfaces: interfaces.into_iter().map(str::to_owned).collect() })
}
