//! `inspect`: refuses whatever would stop the set-up halfway, and says what will be done. It changes nothing.

use runbook_sdk::prelude::*;

use crate::capacity::{in_gib, usable};
use crate::ceph::{Ceph, ROOK};
use crate::disk::Disk;
use crate::host::{HostFacts, require_same_time};
use crate::node::Nodes;
use crate::pool;
use crate::share::Share;
use crate::survey::{ChosenDisk, DiskIds, DiskState, require_machines, survey};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The disks of each host, such as { node1 = ["/dev/disk/by-id/..."] }. If a host has none, the step lists its empty ones, and fails.
    disks: DiskIds,
    /// The number of machines that keep all data. If the pool has more, that stays.
    #[input(default = 2, minimum = 2, maximum = 10)]
    copies: u64,
    /// One of the disks that may have data, as HOST:/dev/disk/by-id/...
    #[input(default)]
    wipe: String,
    /// The version of Rook's chart that would be installed.
    #[input(default)]
    rook: String,
    /// As in `rook/share`, or empty.
    #[input(default)]
    share: String,
    /// As in `rook/share`.
    #[input(default)]
    claim: String,
    /// As in `rook/share`.
    #[input(default)]
    size: String,
    /// As in `rook/share`.
    #[input(default)]
    volume: String,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Inspection {
    /// A text for people, with the fate of each disk and the room that Ceph will have.
    summary: String,
    /// The signatures on the disk that is to be wiped, for `rook/wipe`.
    signatures: Vec<String>,
    /// True if Rook is missing, or if its installation in this version may not have finished.
    needs_rook: bool,
    /// The kubelet's folder, for `csi.kubeletDirPath` of Rook's chart.
    kubelet_folder: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Inspection> {
    let (machines, cluster) = (Machine::targets("nodes"), Cluster::target()?);
    // The first call also sets the run's clock, with which those of the hosts are compared.
    let nodes = Nodes::read(&cluster)?;
    let hosts = machines.iter().map(HostFacts::read).collect::<Result<Vec<_>>>()?;
    require_choice(&machines, &hosts, &wanted.disks)?;
    let wipe = parse_wipe(&wanted)?;

    let ceph = Ceph::read(&cluster)?;
    let copies = ceph.copies(wanted.copies);
    require_machines(copies, machines.len())?;
    pool::check(&cluster, &ceph)?;
    let share = Some(Share::parse(&wanted.share, &wanted.claim, &wanted.size, &wanted.volume));
    let share = share.filter(|_| !wanted.share.is_empty()).transpose()?;
    share.iter().try_for_each(|share| share.check(&cluster).map(drop))?;
    for host in &hosts {
        nodes.require_same_machine(host)?;
        host.require_rbd()?;
        if ceph.cluster.is_none() {
            host.require_no_earlier_ceph()?;
        }
    }
    require_same_time(&hosts)?;
    let disks = survey(&machines, &wanted.disks, &ceph, wipe)?;
    let new: Vec<&ChosenDisk<'_>> = disks.iter().filter(|one| one.state != DiskState::Used).collect();
    new.iter().try_for_each(|one| nodes.require_usable(&one.host, ceph.cluster.as_ref()))?;

    let size_on = |host: &HostFacts| {
        disks.iter().filter(|one| one.host == host.name).map(|one| one.disk.size()).fold(0, u64::saturating_add)
    };
    let room = usable(&hosts.iter().map(size_on).collect::<Vec<_>>(), copies);
    let mut lines: Vec<String> = disks.iter().map(ChosenDisk::describe).collect();
    lines.push(format!("Ceph keeps all data on {copies} machines, so it has room for at most {}", in_gib(room)));
    if ceph.cluster.is_none() && nodes.monitors(None) == 1 {
        lines.push("With fewer than three nodes, Ceph has one monitor, and stops while its node is down".to_owned());
    }
    let is_too_large = share.is_some_and(|share| share.bytes > room);
    if is_too_large {
        lines.push(format!("The PVC is larger, with {}. Ceph stops all writes when it's full", wanted.size));
    }
    let level = if new.is_empty() && !is_too_large { run::Level::Info } else { run::Level::Warn };
    lines.iter().for_each(|line| run::log(level, line));

    let to_wipe = disks.iter().filter(|one| one.state == DiskState::ToWipe);
    Ok(Inspection {
        summary: lines.join("\n"),
        signatures: to_wipe.flat_map(|one| one.disk.signatures()).map(str::to_owned).collect(),
        needs_rook: needs_rook(&cluster, &ceph, &wanted.rook)?,
        kubelet_folder: nodes.kubelet_folder().to_owned(),
    })
}

/// Refuses to guess which disks Ceph gets, and lists those that it could.
fn require_choice(machines: &[Machine], hosts: &[HostFacts], disks: &DiskIds) -> Result<()> {
    let mut lines = Vec::new();
    for (machine, host) in machines.iter().zip(hosts) {
        if disks.get(&host.name).is_some_and(|ids| !ids.is_empty()) {
            continue;
        }
        let before = lines.len();
        for (device, id) in host.disk_ids() {
            let is_spare = |disk: &Disk| Ok::<_, Error>(disk.is_empty() && disk.obstacle(machine)?.is_none());
            match Disk::read(machine, id).and_then(|disk| Ok(is_spare(&disk)?.then(|| disk.size()))) {
                Ok(Some(size)) => lines.push(format!("{}: {id} ({}, {device})", host.name, in_gib(size))),
                // An empty card reader can't be checked, and is no choice.
                Err(error) if error.kind() != Kind::Failed => return Err(error),
                _ => {}
            }
        }
        if lines.len() == before {
            lines.push(format!("{}: none", host.name));
        }
    }
    ensure!(
        lines.is_empty(),
        "hosts.toml doesn't say which disks Ceph gets. These are empty:\n{}\nChoose the ones for Ceph, and add them to \
         their machines in hosts.toml: vars = {{ disks = [\"/dev/disk/by-id/...\"] }}",
        lines.join("\n")
    );
    Ok(())
}

fn parse_wipe(wanted: &Wanted) -> Result<Option<(&str, &str)>> {
    let is_chosen =
        |(host, id): &(&str, &str)| wanted.disks.get(*host).is_some_and(|ids| ids.iter().any(|one| one == id));
    let wipe = wanted.wipe.split_once(':').filter(is_chosen);
    if wipe.is_none() && !wanted.wipe.is_empty() {
        invalid!("{} isn't wiped: write MACHINE:DISK, as hosts.toml has both", wanted.wipe);
    }
    Ok(wipe)
}

/// A Rook that runs Ceph is left as it is, and so is one of another version.
fn needs_rook(cluster: &Cluster, ceph: &Ceph, version: &str) -> Result<bool> {
    let operator: Option<Value> = cluster.get(&ObjectRef::new("Deployment", "rook-ceph-operator").namespace(ROOK))?;
    let chart = format!("rook-ceph-{version}");
    Ok(operator.is_none_or(|one| ceph.cluster.is_none() && one["metadata"]["labels"]["helm.sh/chart"] == chart))
}
