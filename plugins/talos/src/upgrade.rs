//! `upgrade` and `upgrade-kubernetes`: one upgrade of a node's Talos, or of the cluster's Kubernetes.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::config::running_kubelet;
use crate::talosctl::{INTERVAL, NODES, Progress, Talosctl, await_effect};
use crate::versions::{Version, said, version};

/// The first Talos that keeps a node's data without being asked to.
const PRESERVES: Version = (1, 8, 0);

/// The first Talos whose talosctl drains a node itself. For that, it asks its endpoint for a kubeconfig.
const DRAINS: Version = (1, 13, 0);

/// The `with` of `upgrade`.
#[derive(Input)]
pub(crate) struct TalosUpgrade {
    /// Address of the node.
    #[input(pattern = "^[^\\s,]+$")]
    node: String,
    /// The version that the node has afterwards, such as "v1.9.5". A node that has this one or a newer one stays as it is.
    #[input(pattern = "^v?[0-9]+\\.[0-9]+\\.[0-9]+$")]
    version: String,
    /// The installer of that version.
    #[input(min_length = 1)]
    image: String,
    /// Address of a control-plane node, through which a worker is reached. Since Talos 1.13, a worker needs one.
    #[input(pattern = "^[^\\s,]+$")]
    through: Option<String>,
    /// The program to use. It should have the node's present version.
    #[input(default = "talosctl")]
    talosctl: String,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
    /// How long the node may take to come back.
    #[input(default = "30m")]
    timeout: Period,
}

pub(crate) fn talos(upgrade: TalosUpgrade) -> Result<()> {
    let (talosctl, node) = (Talosctl::at(upgrade.talosctl, upgrade.talosconfig)?, upgrade.node.as_str());
    let wanted = version(&upgrade.version).context("`version` isn't a version")?;
    let present = talosctl.version(node)?;
    if present >= wanted {
        return Ok(());
    }
    let (old, new) = (said(present), said(wanted));
    let through = upgrade.through.filter(|_| present >= DRAINS).map(|address| format!("--through={address}"));
    let mut args = Vec::from_iter(through.as_deref().into_iter().chain(["--image", &upgrade.image]));
    if present < PRESERVES {
        args.push("--preserve");
    }
    let change = talosctl.command("upgrade", node, &args).change(format!("upgrade {node} with {}", upgrade.image));
    let change = change.done_when(talosctl.question("has-version", node, &[&new])).alters([NODES]);
    let outcome =
        change.undo_by_hand(format!("`talosctl --nodes {node} rollback` starts {old} again")).run_unjudged()?;
    await_effect(&format!("{node} to run {new}"), outcome, upgrade.timeout, || {
        Ok(match talosctl.tag(node)? {
            Ok(tag) if tag == new => Progress::Done,
            Ok(tag) => Progress::Unchanged(format!("{node} has {tag}, not {new}")),
            Err(error) => Progress::Underway(error),
        })
    })
}

/// The `with` of `upgrade-kubernetes`.
#[derive(Input)]
pub(crate) struct KubernetesUpgrade {
    /// Addresses of all nodes, beginning with one of the control plane.
    #[input(min_items = 1, item_pattern = "^[^\\s,]+$")]
    nodes: Vec<String>,
    /// The version that all nodes have afterwards, such as "1.32.3". If none has an older one, nothing is done.
    #[input(pattern = "^[0-9]+\\.[0-9]+\\.[0-9]+$")]
    version: String,
    /// The program to use. It should have the nodes' version.
    #[input(default = "talosctl")]
    talosctl: String,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
}

pub(crate) fn kubernetes(upgrade: KubernetesUpgrade) -> Result<()> {
    let (talosctl, to) = (Talosctl::at(upgrade.talosctl, upgrade.talosconfig)?, upgrade.version.as_str());
    let wanted = version(to).context("`version` isn't a version")?;
    let nodes: Vec<&str> = upgrade.nodes.iter().map(String::as_str).collect();
    let outdated = || -> Result<Option<String>> {
        for node in &nodes {
            let present = running_kubelet(&talosctl, node)?;
            if present < wanted {
                return Ok(Some(format!("{node} has {}", said(present))));
            }
        }
        Ok(None)
    };
    if outdated()?.is_none() {
        return Ok(());
    }
    let first = nodes.first().context("`nodes` is empty")?;
    let is_done = talosctl.question("has-kubelets", first, &[&[to], &nodes[..]].concat());
    let change = talosctl.command("upgrade-kubernetes", first, &[to]).follow();
    let change = change.change(format!("upgrade Kubernetes to {to}")).done_when(is_done).alters([NODES]);
    change.undo_by_hand("Kubernetes can't be downgraded, except by a recovery from an earlier snapshot").run()?;
    wait_until(&format!("all nodes to have Kubernetes {to}"), Period::minutes(2), INTERVAL, || {
        Ok(outdated()?.map_or(Probe::Ready(()), Probe::NotYet))
    })
}
