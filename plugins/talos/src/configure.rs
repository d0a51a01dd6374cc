//! `configure`: gives new machines the configurations of the nodes that they replace.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::talosctl::{INTERVAL, NODES, Talosctl};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Addresses of the nodes. Only those in maintenance mode are changed.
    #[input(item_pattern = "^[^\\s,/]+$")]
    nodes: Vec<String>,
    /// The folder that has a file ADDRESS.yaml for each of them, as `datastore/fetch` leaves it.
    folder: TargetPath,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
    /// How long a node may take to install Talos.
    #[input(default = "20m")]
    timeout: Period,
}

pub(crate) fn converge(Wanted { nodes, folder, talosconfig, timeout }: Wanted) -> Result<()> {
    let (talosctl, mut fresh) = (Talosctl::new(talosconfig)?, Vec::new());
    for node in &nodes {
        if talosctl.ask("is-fresh", node, &[])?.success() {
            let file = format!("{}/{node}.yaml", &*folder);
            ensure!(
                talosctl.machine.cmd(["test", "-s", &file]).reads([format!("path:{file}")]).observe()?.success(),
                "{node} is a new machine, and the backup has no node of that address: give it the address of one"
            );
            fresh.push((node, file));
        }
    }
    for (node, file) in &fresh {
        let apply =
            talosctl.command("configure", node, &[file]).change(format!("install Talos on {node}, as it was saved"));
        let apply = apply.done_when(talosctl.question("is-configured", node, &[])).alters([NODES]);
        apply.undo_by_hand(format!("Talos has overwritten the disk of {node}")).run()?;
    }
    for (node, _) in fresh {
        wait_until(&format!("{node} to start"), timeout, INTERVAL, || {
            Ok(match talosctl.service(node, "kubelet")? {
                Ok(_) => Probe::Ready(()),
                Err(said) => Probe::NotYet(said),
            })
        })?;
    }
    Ok(())
}
