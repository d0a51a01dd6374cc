//! Logs in to the discovered hosts, and labels them for what runs there.

use std::collections::BTreeMap;

use futures::future::join_all;
use runbook_language::plan::{Host, Transport};
use runbook_traits::backend::Secrets;

use super::discover::DiscoveredHost;
use crate::dirs;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inventory::Inventory;
use crate::reader::TargetReader;
use crate::survey::Survey;

/// A program that `init` recognises on a host.
#[derive(Debug, PartialEq, Eq)]
pub struct Software {
    /// Its name for people.
    pub name: &'static str,
    /// The word that the survey has for it.
    word: &'static str,
    /// The labels by which the recoveries find its hosts.
    labels: &'static [&'static str],
    /// The recoveries that fit.
    pub recoveries: &'static [&'static str],
}

const SOFTWARE: [Software; 13] = [
    Software {
        name: "Docker",
        word: "docker",
        labels: &["docker"],
        recoveries: &["compose-save", "compose-prove", "compose-host"],
    },
    Software { name: "Podman (unprotected)", word: "conmon", labels: &[], recoveries: &[] },
    Software { name: "rootless Docker (unprotected)", word: "rootlesskit", labels: &[], recoveries: &[] },
    Software {
        name: "MicroK8s",
        word: "microk8s",
        labels: &["microk8s", "nodes", "datastore"],
        recoveries: &["cluster-save", "microk8s-recover", "dr", "new-pc", "rolling-upgrade"],
    },
    Software { name: "a worker of MicroK8s", word: "microk8s-worker", labels: &["microk8s", "nodes"], recoveries: &[] },
    Software {
        name: "k3s",
        word: "k3s",
        labels: &["server", "nodes", "datastore"],
        recoveries: &["cluster-save", "k3s-restore"],
    },
    Software { name: "k3s agent", word: "k3s-agent", labels: &["agent", "nodes"], recoveries: &["k3s-promote"] },
    Software {
        name: "kubeadm",
        word: "kubeadm",
        labels: &["etcd", "nodes", "datastore"],
        recoveries: &["cluster-save", "etcd-restore"],
    },
    Software { name: "a worker of kubeadm", word: "kubeadm-worker", labels: &["nodes"], recoveries: &[] },
    Software {
        name: "talosctl",
        word: "talos",
        labels: &["talos", "nodes", "datastore"],
        recoveries: &["cluster-save", "talos-recover", "talos-ladder"],
    },
    Software {
        name: "UniFi",
        word: "unifi",
        labels: &["controller"],
        recoveries: &["network-controller-backup", "network-controller"],
    },
    Software {
        name: "Proxmox",
        word: "proxmox",
        labels: &["proxmox"],
        recoveries: &["proxmox-guests-restore", "proxmox-guests-snapshot"],
    },
    Software { name: "ZFS", word: "zfs", labels: &["zfs"], recoveries: &["dr-site-refresh"] },
];

/// The findings about one host.
pub struct HostReport {
    /// The name that the user has for it.
    pub name: String,
    /// Its name in the inventory, and true if its own system serves something.
    pub(super) id: String,
    pub(super) serves: bool,
    /// The software that runs there, or the reason why the login failed.
    pub software: Result<Vec<&'static Software>, String>,
}

/// Logs in to all hosts at once, and adds their labels. A host that doesn't answer stays as it is.
pub(super) async fn label_hosts(
    hosts: &mut [DiscoveredHost],
    frontend: &Frontend,
) -> Result<Vec<HostReport>, ControllerError> {
    let declare = |host: &DiscoveredHost| Host {
        name: host.id.clone(),
        addresses: vec![host.address.clone()],
        port: host.port,
        user: host.user.clone(),
        identity_file: host.identity_file.clone(),
        transport: if host.is_local { Transport::Local } else { Transport::Ssh },
        ..Host::default()
    };
    let inventory = Inventory {
        hosts: hosts.iter().map(|host| (host.id.clone(), declare(host))).collect(),
        folder: std::env::current_dir().map_err(ControllerError::internal)?.to_string_lossy().into_owned(),
        home: dirs::home(),
        ..Inventory::default()
    };
    let reader = TargetReader::new(inventory, Secrets(BTreeMap::new()), frontend);
    let surveys = join_all(hosts.iter().map(|host| Survey::of(&reader, &host.id))).await;
    reader.close().await;

    let report = |(host, survey): (&mut DiscoveredHost, Result<Survey, _>)| HostReport {
        name: host.name.clone(),
        id: host.id.clone(),
        serves: !host.is_local
            && survey
                .as_ref()
                .is_ok_and(|it| it.has("systemd", "yes") && (it.has("listens", "yes") || it.has("runs", "docker"))),
        software: survey.map(|survey| label(host, &survey)).map_err(|error| format!("{error}")),
    };
    let reports = hosts.iter_mut().zip(surveys).map(report).collect();
    // One talosctl is enough for a cluster.
    for host in hosts.iter_mut().filter(|host| host.labels.iter().any(|label| label == "talos")).skip(1) {
        host.labels.retain(|label| !["talos", "nodes", "datastore"].contains(&label.as_str()));
    }
    Ok(reports)
}

fn label(host: &mut DiscoveredHost, survey: &Survey) -> Vec<&'static Software> {
    if host.is_become_guessed {
        host.becomes = survey.become_method().map(str::to_owned);
    }
    let all: &'static [Software] = &SOFTWARE;
    let found: Vec<_> = all.iter().filter(|software| survey.has("runs", software.word)).collect();
    for label in found.iter().flat_map(|software| software.labels) {
        if !host.labels.iter().any(|own| own == label) {
            host.labels.push((*label).to_owned());
        }
    }
    // A cluster knows a node by its host name.
    let node = survey.all("name").next().map(str::to_lowercase).filter(|name| *name != host.id);
    if let Some(node) = node.filter(|_| found.iter().any(|it| it.labels.contains(&"nodes") && it.word != "talos")) {
        host.vars.entry("node").or_insert(node.into());
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recoveries::Recovery;

    #[test]
    fn a_host_gets_the_labels_of_what_runs_there() {
        let mut host = DiscoveredHost::typed("root@pve");
        label(&mut host, &Survey::parse("uid=0\nbecome=su\nruns=proxmox\nruns=k3s\nruns=microk8s\n"));
        assert_eq!((host.becomes, host.labels.join(" ")), (None, "microk8s nodes datastore server proxmox".to_owned()));
        let mut host = DiscoveredHost::typed("alpine");
        assert!(label(&mut host, &Survey::parse("uid=1000\nbecome=doas\nbecome=su\n")).is_empty());
        assert_eq!(host.becomes.as_deref(), Some("doas"));
        assert!(SOFTWARE.iter().flat_map(|it| it.recoveries).all(|name| Recovery::find(name).is_ok()));
    }
}
