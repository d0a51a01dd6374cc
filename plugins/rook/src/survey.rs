//! Decides for each chosen disk whether Ceph has it, may get it, or may get it after a wipe.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::capacity::in_gib;
use crate::ceph::Ceph;
use crate::disk::Disk;

/// The ids of the chosen disks, by the names of their hosts.
pub(crate) type DiskIds = BTreeMap<String, Vec<String>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskState {
    /// An OSD of this Ceph has it.
    Used,
    /// The CephCluster names it, but it has no OSD yet.
    Awaited,
    Empty,
    ToWipe,
}

#[derive(Debug)]
pub(crate) struct ChosenDisk<'a> {
    pub(crate) machine: &'a Machine,
    pub(crate) host: String,
    pub(crate) disk: Disk,
    pub(crate) state: DiskState,
}

impl<'a> ChosenDisk<'a> {
    /// Refuses a disk that is in use, or that has data and isn't to be wiped.
    pub(crate) fn judge(machine: &'a Machine, id: &str, ceph: &Ceph, is_to_wipe: bool) -> Result<Self> {
        let host = machine.name();
        if id.strip_prefix("/dev/disk/by-id/").is_none_or(|name| name.is_empty() || name.contains(['/', ' '])) {
            invalid!("{host}: {id} can be another disk after the next start: use its name in /dev/disk/by-id");
        }
        let disk = Disk::read(machine, id)?;
        let (osd, is_named) = (ceph.osd_on(&disk), ceph.entry_of(&host, &disk).is_some());
        let contents = disk.describe_contents();
        if is_to_wipe && (osd.is_some() || is_named) {
            conflict!("{host}: {id} isn't wiped, since Ceph has it already. Run this without `wipe`");
        }
        let state = if osd.is_some() && !disk.has_partitions() {
            DiskState::Used
        } else if is_named && disk.has_only_ceph() {
            // Rook may be preparing it, and would skip it if it were claimed for a look.
            DiskState::Awaited
        } else if is_named {
            conflict!(
                "{host}: the CephCluster names {id}, but it has {contents}. Choose another disk, or take it out of the \
                 CephCluster and wipe it"
            );
        } else if let Some(obstacle) = disk.obstacle(machine)? {
            conflict!("{host}: {id} can't be used: {obstacle}");
        } else if disk.is_empty() {
            DiskState::Empty
        } else if is_to_wipe {
            DiskState::ToWipe
        } else {
            conflict!("{host}: {id} can't be used: it has {contents}. If that can go, add --var wipe={host}:{id}");
        };
        Ok(Self { machine, host, disk, state })
    }

    pub(crate) fn describe(&self) -> String {
        let fate = match self.state {
            DiskState::Used => "is a part of Ceph already".to_owned(),
            DiskState::Awaited => "was given to Ceph, but doesn't run yet".to_owned(),
            DiskState::Empty if self.disk.is_blank() => "is empty, and Ceph overwrites it".to_owned(),
            DiskState::Empty => "has no file system, but isn't blank. Ceph overwrites whatever is on it".to_owned(),
            DiskState::ToWipe => format!("is wiped, which destroys {}", self.disk.describe_contents()),
        };
        format!("{}: {} ({}) {fate}", self.host, self.disk.id, in_gib(self.disk.size()))
    }
}

/// Judges the disks of all machines. `wipe` is the host and the id of the one that may have data.
pub(crate) fn survey<'a>(
    machines: &'a [Machine],
    ids: &DiskIds,
    ceph: &Ceph,
    wipe: Option<(&str, &str)>,
) -> Result<Vec<ChosenDisk<'a>>> {
    if let Some(host) = ids.keys().find(|host| !machines.iter().any(|machine| machine.name() == **host)) {
        invalid!("`disks` has {host}, which isn't one of the step's hosts");
    }
    let mut chosen: Vec<ChosenDisk<'a>> = Vec::new();
    for machine in machines {
        let host = machine.name();
        let Some(own) = ids.get(&host).filter(|own| !own.is_empty()) else { invalid!("`disks` has none for {host}") };
        for id in own {
            let one = ChosenDisk::judge(machine, id, ceph, wipe == Some((host.as_str(), id.as_str())))?;
            if let Some(other) = chosen.iter().find(|other| other.host == host && other.disk.overlaps(&one.disk)) {
                invalid!("{host}: {} and {id} are the same disk, or one is a part of the other", other.disk.id);
            }
            chosen.push(one);
        }
    }
    if let Some(osd) = ceph.osds.iter().find(|osd| !chosen.iter().any(|one| one.disk.has_osd(&osd.uuid))) {
        conflict!(
            "Ceph has {} on {}, whose disk isn't in hosts.toml. Add it there; if it's dead, remove it from Ceph first",
            osd.name,
            osd.node
        );
    }
    Ok(chosen)
}

/// Refuses too few machines.
pub(crate) fn require_machines(copies: u64, machines: usize) -> Result<()> {
    ensure!(
        copies <= machines as u64,
        "{copies} copies need disks in {copies} machines, and hosts.toml has {machines} for Ceph"
    );
    Ok(())
}
