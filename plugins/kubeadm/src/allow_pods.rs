//! `allow-pods`: lets a machine of the control plane run pods, if the cluster has no workers.

use runbook_sdk::prelude::*;

use crate::nodes::{change, look, nodes};

/// The taints with which kubeadm keeps pods away. It has set the second one up to 1.24.
const TAINTS: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
const FACET: &str = "kubernetes:taints";

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {}

pub(crate) fn converge(_: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    if nodes(&machine)?.iter().any(|node| !node.is_control_plane) {
        return Ok(());
    }
    let name = machine.facts()?.hostname.to_lowercase();
    let state = |taint: &str| look(&machine, "taint", &[&name, taint]).reads([FACET]);
    for (taint, output) in TAINTS.into_iter().zip(machine.observe_all(TAINTS.map(state))?) {
        if !output.ok()?.text().is_empty() {
            let untaint = change(&machine, "untaint", &[&name, taint]).change(format!("remove the taint {taint}"));
            untaint.undo(change(&machine, "taint", &[&name, taint])).checked_by(state(taint)).alters([FACET]).run()?;
        }
    }
    Ok(())
}
