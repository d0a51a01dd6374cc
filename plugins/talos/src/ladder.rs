//! `ladder`: the upgrades that lead from what the nodes have to a newer Talos.
//!
//! Each version's newest patch in turn, control plane first, one node after the other. Kubernetes goes up only as far as the next Talos needs it.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::config::{Outline, running_kubelet};
use crate::installer::{Installation, Installer};
use crate::talosctl::Talosctl;
use crate::versions::{Minor, Version, minor, said, version, way};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Addresses of the control-plane nodes. Don't use the shared address (VIP).
    #[input(min_items = 1)]
    control: Vec<String>,
    /// Addresses of the other nodes.
    #[input(default = [])]
    workers: Vec<String>,
    /// The Talos version to upgrade to, such as "1.9". Its newest release is used.
    #[input(pattern = "^v?[0-9]+\\.[0-9]+(\\.[0-9]+)?$")]
    talos: String,
    /// The Kubernetes version to upgrade to, such as "1.32". By default, Kubernetes is only upgraded if Talos needs it.
    #[input(pattern = "^(v?1\\.[0-9]+)?$")]
    kubernetes: Option<String>,
    /// Installers to use in place of the nodes' own, each as "ADDRESS=IMAGE". The image's tag is replaced.
    #[input(default = [], item_pattern = "^[^\\s=]+=[^\\s=]+$")]
    installers: Vec<String>,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
    /// URL that lists Talos releases. The beginning of a release's name is added to it.
    #[input(default = "https://api.github.com/repos/siderolabs/talos/git/matching-refs/tags/")]
    talos_releases: String,
    /// URL that tells the newest Kubernetes release. A name such as "1.32.txt" is added to it.
    #[input(default = "https://cdn.dl.k8s.io/release/stable-")]
    kubernetes_releases: String,
}

/// One upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Output)]
pub(crate) struct Rung {
    /// Name of the upgrade, such as "10.0.0.11 v1.9.5" or "kubernetes 1.32.3".
    name: String,
    /// Address of the node. For Kubernetes, a node with an API server.
    node: String,
    /// The version to install.
    version: String,
    /// The image to install. Empty for an upgrade of Kubernetes.
    image: String,
    /// Version of talosctl to use, which is the node's own version.
    client: String,
    /// The system extensions that the node must still have afterwards, for `talos/ready`.
    extensions: Vec<String>,
}

impl Rung {
    fn describe(&self) -> String {
        if self.image.is_empty() { self.name.clone() } else { format!("{}: {}", self.node, self.image) }
    }
}

/// The outputs of the step.
#[derive(Debug, PartialEq, Eq, Output)]
pub(crate) struct Ladder {
    /// The upgrades, in order.
    rungs: Vec<Rung>,
    /// The versions of talosctl that they need.
    clients: Vec<String>,
    /// The upgrades with their installers, as a text for people.
    summary: String,
}

/// The facts about a node that decide its upgrades.
#[derive(Debug, Clone)]
struct Node {
    address: String,
    talos: Version,
    kubernetes: Version,
    installation: Installation,
}

impl Node {
    fn ask(talosctl: &Talosctl, address: &str, installer: Option<&str>) -> Result<Self> {
        let talos = talosctl.version(address)?;
        let config = Outline::read(talosctl, "config", address)?;
        let kubernetes = config.kubelet().map_or_else(|| running_kubelet(talosctl, address), Ok)?;
        let installation = match installer {
            Some(image) => Installation::named(image),
            None => Installation::ask(talosctl, address, &config)?,
        };
        Ok(Self { address: address.to_owned(), talos, kubernetes, installation })
    }

    fn installer(&self, release: Version) -> Result<Installer> {
        let address = &self.address;
        self.installation.installer(self.talos, release).map_err(|refusal| {
            Error::conflict(format!(
                "{address} {refusal}. Find its installer at https://factory.talos.dev, and name it: \
                 `--var installers={address}=IMAGE`"
            ))
        })
    }
}

pub(crate) fn converge(wanted: Wanted) -> Result<Ladder> {
    let talosctl = Talosctl::new(wanted.talosconfig.clone())?;
    let machine = &talosctl.machine;
    let addresses = [&wanted.control[..], &wanted.workers].concat();
    let installers: BTreeMap<&str, &str> = wanted.installers.iter().filter_map(|it| it.split_once('=')).collect();
    if let Some(unknown) = installers.keys().find(|named| !addresses.iter().any(|address| address == *named)) {
        invalid!("`installers` names {unknown}, which is neither in `control` nor in `workers`");
    }
    let ask = |address: &String| Node::ask(&talosctl, address, installers.get(address.as_str()).copied());
    let nodes = addresses.iter().map(ask).collect::<Result<Vec<Node>>>()?;
    // The oldest one counts, since nodes may differ for a while.
    let kubernetes = nodes.iter().map(|node| node.kubernetes).min().context("`control` is empty")?;
    let mut releases = BTreeMap::new();
    let newest = |talos: bool, of: Minor| -> Result<Version> {
        if let Some(known) = releases.get(&(talos, of)) {
            return Ok(*known);
        }
        let url = match talos {
            true => format!("{}v{}.{}.", wanted.talos_releases, of.0, of.1),
            false => format!("{}{}.{}.txt", wanted.kubernetes_releases, of.0, of.1),
        };
        let answer = machine.http("GET", &url).look()?.ok()?.text();
        // A list of objects, or one version.
        let found = answer.split(['"', '/', '\n']).filter_map(version).filter(|found| (found.0, found.1) == of).max();
        let Some(found) = found else { fail!("{url} names no release") };
        releases.insert((talos, of), found);
        Ok(found)
    };
    let rungs = climb(&wanted, &nodes, kubernetes, newest)?;
    let mut clients: Vec<String> = Vec::new();
    for rung in &rungs {
        if !clients.contains(&rung.client) {
            clients.push(rung.client.clone());
        }
    }
    let mut lines: Vec<String> = rungs.iter().map(Rung::describe).collect();
    if let Some(first) = addresses.first().filter(|_| !rungs.is_empty()) {
        for other in talosctl.discovered(first)?.iter().filter(|other| !other.is_among(&addresses)) {
            let line = format!(
                "{} ({}) wasn't named, so its Talos isn't upgraded",
                other.hostname,
                other.addresses.join(", ")
            );
            warn!("{line}");
            lines.push(line);
        }
    }
    Ok(Ladder { rungs, clients, summary: lines.join("\n") })
}

fn climb(
    wanted: &Wanted,
    nodes: &[Node],
    mut kubernetes: Version,
    mut newest: impl FnMut(bool, Minor) -> Result<Version>,
) -> Result<Vec<Rung>> {
    let (Some(to), Some(oldest)) = (minor(&wanted.talos), nodes.iter().map(|node| node.talos).min()) else {
        invalid!("`talos` isn't a version: {}", wanted.talos)
    };
    // Each node, with the version that it has after the upgrades so far.
    let mut nodes: Vec<(&Node, Version)> = nodes.iter().map(|node| (node, node.talos)).collect();
    let mut rungs = Vec::new();
    let way = way((oldest.0, oldest.1), to)?;
    for (at, (talos, lowest, highest)) in way.iter().enumerate() {
        let exact = version(&wanted.talos).filter(|_| *talos == to);
        let release = match exact {
            Some(exact) => exact,
            None if nodes.iter().all(|(_, has)| (has.0, has.1) > *talos) => continue,
            None => newest(true, *talos)?,
        };
        for (node, has) in nodes.iter_mut().filter(|(_, has)| *has < release) {
            let Installer { repository, extensions } = node.installer(release)?;
            rungs.push(Rung {
                name: format!("{} {}", node.address, said(release)),
                node: node.address.clone(),
                version: said(release),
                image: format!("{repository}:{}", said(release)),
                client: said(*has),
                extensions,
            });
            *has = release;
        }
        // As far as the next one needs it, and at the end as far as it's wanted.
        let goal = match way.get(at + 1) {
            Some((_, next, _)) => *next,
            None => match wanted.kubernetes.as_deref().filter(|text| !text.is_empty()).and_then(minor) {
                Some((_, goal)) => goal,
                None => *lowest,
            },
        };
        ensure!(
            goal <= *highest,
            "Talos {}.{} runs Kubernetes 1.{lowest} to 1.{highest}, not 1.{goal}",
            talos.0,
            talos.1
        );
        while kubernetes.1 < goal {
            kubernetes = newest(false, (1, kubernetes.1 + 1))?;
            let version = said(kubernetes).replacen('v', "", 1);
            let Some((first, has)) = nodes.first() else { break };
            rungs.push(Rung {
                name: format!("kubernetes {version}"),
                node: first.address.clone(),
                version,
                image: String::new(),
                client: said(*has),
                extensions: Vec::new(),
            });
        }
    }
    if wanted.control.len() == 2 && !rungs.is_empty() {
        conflict!(
            "with two control-plane nodes, etcd stops as soon as one of them restarts: let a third one join, or take one out with \
             `retire`, before you upgrade"
        );
    }
    Ok(rungs)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(control: &[&str], have: &[Version], talos: &str, kubernetes: Option<&str>) -> Result<Vec<String>> {
        let wanted = Wanted {
            control: control.iter().map(|node| (*node).to_owned()).collect(),
            workers: Vec::new(),
            talos: talos.to_owned(),
            kubernetes: kubernetes.map(str::to_owned),
            installers: Vec::new(),
            talosconfig: None,
            talos_releases: String::new(),
            kubernetes_releases: String::new(),
        };
        let node = |(at, talos): (usize, &Version)| Node {
            address: format!("n{}", at + 1),
            talos: *talos,
            kubernetes: (1, 23, 1),
            installation: Installation::default(),
        };
        let nodes: Vec<Node> = have.iter().enumerate().map(node).collect();
        let rungs = climb(&wanted, &nodes, (1, 23, 1), |_, (major, minor)| Ok((major, minor, 9)))?;
        Ok(rungs.into_iter().map(|rung| format!("{} by {}", rung.name, rung.client)).collect())
    }

    #[test]
    fn each_version_in_turn_with_a_kubernetes_that_it_runs() {
        let way = names(&["n1"], &[(0, 14, 0), (0, 14, 9)], "1.3", None).unwrap();
        assert_eq!(
            way,
            [
                "n1 v0.14.9 by v0.14.0",
                "n1 v1.0.9 by v0.14.9",
                "n2 v1.0.9 by v0.14.9",
                "n1 v1.1.9 by v1.0.9",
                "n2 v1.1.9 by v1.0.9",
                "n1 v1.2.9 by v1.1.9",
                "n2 v1.2.9 by v1.1.9",
                "kubernetes 1.24.9 by v1.2.9",
                "n1 v1.3.9 by v1.2.9",
                "n2 v1.3.9 by v1.2.9"
            ]
        );
        assert_eq!(names(&["n1"], &[(1, 1, 9)], "1.1", None).unwrap(), Vec::<String>::new());
        assert_eq!(names(&["n1"], &[(1, 1, 9)], "1.1", Some("1.24")).unwrap(), ["kubernetes 1.24.9 by v1.1.9"]);
        assert!(names(&["n1"], &[(1, 1, 9)], "1.1", Some("1.25")).unwrap_err().message().contains("1.22 to 1.24"));
        assert!(
            names(&["n1", "n2"], &[(1, 1, 9), (1, 1, 9)], "1.2", None).unwrap_err().message().contains("two control")
        );
    }
}
