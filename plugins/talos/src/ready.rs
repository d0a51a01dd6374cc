//! `ready`: waits for nodes to be ready, and checks that they have their system extensions.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::installer::Extensions;
use crate::talosctl::{INTERVAL, Talosctl};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Addresses of the nodes.
    #[input(min_items = 1, item_pattern = "^[^\\s,]+$")]
    nodes: Vec<String>,
    /// The extensions that each must have, by their names or as "schematic ID".
    #[input(default = [])]
    extensions: Vec<String>,
    /// The program to use.
    #[input(default = "talosctl")]
    talosctl: String,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
    /// How long to wait for a node.
    #[input(default = "10m")]
    timeout: Period,
}

#[derive(Deserialize)]
struct MachineStatus {
    stage: String,
    status: Readiness,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Readiness {
    ready: bool,
    unmet_conditions: Option<Vec<Condition>>,
}

#[derive(Deserialize)]
struct Condition {
    name: String,
    reason: String,
}

impl MachineStatus {
    fn probe(self) -> Probe<()> {
        if self.status.ready && self.stage == "running" {
            return Probe::Ready(());
        }
        let conditions = self.status.unmet_conditions.unwrap_or_default();
        let unmet: Vec<String> = conditions.iter().map(|it| format!("{}: {}", it.name, it.reason)).collect();
        Probe::NotYet(format!("it's {}, and not ready. {}", self.stage, unmet.join("; ")))
    }
}

pub(crate) fn converge(Wanted { nodes, extensions, talosctl, talosconfig, timeout }: Wanted) -> Result<()> {
    let talosctl = Talosctl::at(talosctl, talosconfig)?;
    for node in &nodes {
        wait_until(&format!("{node} to be ready"), timeout, INTERVAL, || probe(&talosctl, node))?;
        if extensions.is_empty() {
            continue;
        }
        let running = Extensions::ask(&talosctl, node)?;
        let missing: Vec<&str> = extensions.iter().filter(|it| !running.contains(it)).map(String::as_str).collect();
        ensure!(
            missing.is_empty(),
            "{node} lacks extensions: {}. After an upgrade, `talosctl rollback` starts its earlier system",
            missing.join(", ")
        );
    }
    Ok(())
}

fn probe(talosctl: &Talosctl, node: &str) -> Result<Probe<()>> {
    let status = match talosctl.get::<MachineStatus>(node, "machinestatus") {
        Err(error) if error.kind() == Kind::Failed => return Ok(Probe::NotYet(error.message().to_owned())),
        other => other?.pop(),
    };
    if let Some(status) = status {
        return Ok(status.spec.probe());
    }
    // Before 1.2, Talos has no status of the whole machine.
    Ok(match talosctl.service(node, "kubelet")? {
        Ok(kubelet) if kubelet.state == "Running" && kubelet.is_healthy => Probe::Ready(()),
        Ok(kubelet) => Probe::NotYet(format!("its kubelet isn't healthy: {}", kubelet.describe())),
        Err(error) => Probe::NotYet(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_ready_once_it_runs_without_unmet_conditions() {
        let probe = |stage, status| {
            serde_json::from_value::<MachineStatus>(json!({ "stage": stage, "status": status })).unwrap().probe()
        };
        assert_eq!(probe("running", json!({ "ready": true, "unmetConditions": [] })), Probe::Ready(()));
        assert_ne!(probe("upgrading", json!({ "ready": true })), Probe::Ready(()));
        let unmet = json!({ "ready": false, "unmetConditions": [{ "name": "nodeReady", "reason": "no CNI" }] });
        assert_eq!(probe("running", unmet), Probe::NotYet("it's running, and not ready. nodeReady: no CNI".to_owned()));
    }
}
