//! Checks that each storage can take the volumes that a restore makes on it.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::api::{Node, Storage, get, is_on, text};
use crate::config::{Volume, format_size};
use crate::guest::GuestKind;

const ADVICE: &str = "name another storage, with `--var storage=...`";

/// A volume of the backup, and the storage that it goes to.
pub(crate) type Placed<'a> = (&'a Volume, &'a str);

/// Refuses storages that can't take their volumes. Returns a sentence for each storage on which they may not fit.
///
/// No backup says how full each volume is. So a thin storage is only refused if the archive alone is too large.
pub(crate) fn check(
    machine: &Machine,
    node: &Node,
    kind: GuestKind,
    placed: &[Placed<'_>],
    least_bytes: u64,
) -> Result<Vec<String>> {
    let mut by_storage: BTreeMap<&str, Vec<&Volume>> = BTreeMap::new();
    for (volume, storage) in placed {
        by_storage.entry(storage).or_default().push(volume);
    }
    let (mut doubts, mut tight, mut capacity) = (Vec::new(), Vec::new(), 0u64);
    for (name, volumes) in by_storage {
        let keys = volumes.iter().map(|volume| volume.key.as_str()).collect::<Vec<_>>().join(", ");
        let storage = usable(node, name, kind, &keys)?;
        let free = format!("{name} has {} free", format_size(storage.avail));
        let all = volumes.iter().filter_map(|volume| volume.bytes).fold(0, u64::saturating_add);
        if all > storage.avail && reserves_whole_volumes(machine, storage, kind)? {
            fail!("there is no room for {keys}: {free}, and must reserve {}. Make room, or {ADVICE}", format_size(all));
        }
        let sizes = volumes.iter().filter(|volume| volume.is_in_backup()).map(|volume| volume.bytes);
        let most = sizes.map(|bytes| bytes.filter(|bytes| *bytes > 0).unwrap_or(u64::MAX)).fold(0, u64::saturating_add);
        capacity = capacity.saturating_add(most.min(storage.avail));
        if most > storage.avail {
            let limit = if most == u64::MAX { "more".to_owned() } else { format!("up to {}", format_size(most)) };
            doubts.push(format!("{free}, and {keys} may need {limit}. If it fills up, all guests on it stop"));
            tight.push(format!("{free} for {keys}"));
        }
    }
    if !tight.is_empty() && capacity < least_bytes {
        let (size, tight) = (format_size(least_bytes), tight.join(", and "));
        fail!("there is no room for the backup's {size}: {tight}. Make room, or {ADVICE}");
    }
    Ok(doubts)
}

fn usable<'n>(node: &'n Node, name: &str, kind: GuestKind, keys: &str) -> Result<&'n Storage> {
    let (content, what) = match kind {
        GuestKind::Qemu => ("images", "disks of virtual machines"),
        GuestKind::Lxc => ("rootdir", "volumes of containers"),
    };
    match node.storage(name) {
        None => fail!("{} has no storage {name} for {keys}: add it, or {ADVICE}", node.name),
        Some(storage) if !storage.active => {
            fail!("the storage {name} for {keys} doesn't answer: repair it, or {ADVICE}")
        }
        Some(storage) if !storage.holds(content) => fail!("the storage {name} for {keys} takes no {what}: {ADVICE}"),
        Some(storage) => Ok(storage),
    }
}

/// True if a new volume takes its full size at once: on plain LVM, and as a ZFS volume without thin provisioning.
fn reserves_whole_volumes(machine: &Machine, storage: &Storage, kind: GuestKind) -> Result<bool> {
    if storage.kind == "zfspool" && kind == GuestKind::Qemu {
        let settings: Value = get(machine, &format!("/storage/{}", storage.name), &[])?;
        return Ok(!is_on(&text(&settings["sparse"])));
    }
    Ok(storage.kind == "lvm")
}
