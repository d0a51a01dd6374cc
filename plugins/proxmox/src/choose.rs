//! `choose`: decides how a guest is restored, and refuses what would stop halfway. It changes nothing.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::api::{HOST, ListedGuest, Node, get, text};
use crate::backups::{Backup, Backups};
use crate::config::{Config, GIB, Volume, tags};
use crate::guest::{Guest, GuestKind};
use crate::lacking::Lacking;
use crate::plan::{Plan, REPLACED};
use crate::room::{self, Placed};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Number of the guest.
    guest: u32,
    /// Restores the backup even if the guest exists: beside it, under the next free number.
    #[input(default = false)]
    replace: bool,
    /// The backup, named as in `pvesm list`. By default, the newest that isn't known to be damaged.
    #[input(default)]
    backup: String,
    /// The storage for all volumes. By default, each returns to its own.
    #[input(default)]
    storage: String,
}

/// The outputs of the step.
#[derive(Debug, Output)]
pub(crate) struct Choice {
    /// True if there is something to restore.
    restores: bool,
    /// True if a person should agree first: a guest is replaced, or there is a warning.
    asks: bool,
    /// Says what will be done, and what will be missing.
    summary: String,
    /// The decision, for the other actions. It's left out if the guest exists and stays.
    plan: Option<Plan>,
}

impl Choice {
    fn nothing(summary: String, plan: Option<Plan>) -> Self {
        warn!("{summary}");
        Self { restores: false, asks: false, summary, plan }
    }
}

pub(crate) fn converge(wanted: Wanted) -> Result<Choice> {
    let machine = Machine::target("host")?;
    let node = Node::read(&machine)?;
    let number = wanted.guest;
    let listed = node.guests.iter().find(|guest| guest.vmid == number);
    if let Some(listed) = listed {
        require_known_state(&node, listed)?;
        if !wanted.replace {
            let is_here = listed.node == node.name;
            let status = if is_here { listed.guest().status(&machine)? } else { listed.status.clone() };
            if status == "stopped" && is_here {
                require_started(&machine, listed.guest())?;
            }
            let state = format!("{number} exists on {} ({status}), so nothing is restored", listed.node);
            return Ok(Choice::nothing(format!("{state}. If it's broken, add `--var replace=true`"), None));
        }
    }
    node.require_quorum()?;
    let backups = Backups::read(&machine, &node, number)?;
    let backup = backups.pick(&wanted.backup)?;
    let copy = running_copy(&machine, &node, number, backup)?;
    let earlier = listed.filter(|listed| Some(listed.guest()) != copy);
    let present = earlier.map(|earlier| replaceable(&machine, &node, earlier)).transpose()?;
    let saved = backup.config(&machine)?;
    let volumes = saved.volumes();
    let lacking = Lacking::find(&volumes, &present.as_ref().map(Config::volumes).unwrap_or_default());
    let guest = match copy {
        Some(copy) => copy,
        None => Guest { number: if listed.is_some() { next_number(&machine)? } else { number }, kind: backup.kind() },
    };
    let mut plan = Plan {
        backup: backup.volid.clone(),
        guest,
        earlier: earlier.map(ListedGuest::guest),
        tag: restore_tag(number, backup),
        tags: saved.tags().filter(|tag| *tag != REPLACED && !is_restore_tag(tag)).map(str::to_owned).collect(),
        options: Vec::new(),
        storages: BTreeMap::new(),
        host_mounts: host_mounts(&machine, &volumes)?,
        ejected: None,
        lacking: lacking.keys(),
        onboot: saved.is_on("onboot"),
        is_template: saved.is_on("template"),
    };
    let mut warnings = lacking.sentences();
    if copy.is_some() {
        warnings.iter().for_each(|warning| warn!("{warning}"));
        let summary =
            format!("{} already runs from {}. To restore it again, stop it first", guest.number, backup.volid);
        return Ok(Choice::nothing(summary, Some(plan)));
    }

    let placed = place(&volumes, backup, &wanted.storage)?;
    plan.options = options(&placed, guest.kind, &wanted.storage)?;
    plan.storages = placed.iter().map(|(volume, storage)| (volume.key.clone(), (*storage).to_owned())).collect();
    warnings.extend(room::check(&machine, &node, guest.kind, &placed, backup.least_bytes())?);
    for (drive, image) in saved.images() {
        if !has_image(&machine, &node, image)? {
            warn!("{} doesn't have {image}, so the drive {drive} is emptied", node.name);
            plan.ejected.get_or_insert_default().push(drive.to_owned());
        }
    }
    for bridge in saved.bridges() {
        if !exists(&machine, &format!("/sys/class/net/{bridge}"))? {
            warnings.push(format!("{} has no bridge {bridge}, so the guest won't start: create it first", node.name));
        }
    }
    if saved.tags().any(|tag| tag == REPLACED) {
        warnings.push(format!("The backup is of {number} after it was replaced, so it may be of the broken guest"));
    }
    if wanted.backup.is_empty() {
        warnings.extend(backups.newer_than(backup.ctime));
    }
    warnings.iter().for_each(|warning| warn!("{warning}"));

    let mut lines = vec![format!("{} is restored as {}, with {}", backup.volid, guest.number, plan.places())];
    if let (Some(earlier), Some(present)) = (plan.earlier, &present) {
        let (label, status) = (present.label(number), earlier.status(&machine)?.to_uppercase());
        lines.push(format!("It replaces {label}, which is {status}. That guest is stopped then, and keeps its data"));
        lines.push(format!("Anything that {number} has written since the backup isn't in it"));
    }
    let asks = listed.is_some() || !warnings.is_empty();
    lines.extend(warnings);
    Ok(Choice { restores: true, asks, summary: lines.join(".\n") + ".", plan: Some(plan) })
}

fn exists(machine: &Machine, path: &str) -> Result<bool> {
    Ok(machine.cmd(["test", "-e", path]).privileged().reads([HOST]).observe()?.success())
}

/// True if the machine has an ISO image. A backup only has its name, and a guest doesn't start without it.
fn has_image(machine: &Machine, node: &Node, image: &str) -> Result<bool> {
    let storage = image.split_once(':').and_then(|(storage, _)| node.storage(storage));
    let Some(storage) = storage.filter(|it| it.active && it.holds("iso")) else { return Ok(false) };
    let path = format!("/nodes/localhost/storage/{}/content", storage.name);
    Ok(get::<Vec<Value>>(machine, &path, &["--content", "iso"])?.iter().any(|it| it["volid"] == image))
}

fn restore_tag(number: u32, backup: &Backup) -> String {
    format!("restored-{number}-{}", backup.ctime)
}

fn is_restore_tag(tag: &str) -> bool {
    let numbers = tag.strip_prefix("restored-").and_then(|rest| rest.split_once('-'));
    numbers.is_some_and(|(guest, time)| guest.parse::<u32>().is_ok() && time.parse::<u64>().is_ok())
}

/// Refuses a guest that is listed, but may not be there: its node is dead, or it's only half restored.
fn require_known_state(node: &Node, listed: &ListedGuest) -> Result<()> {
    let (number, home) = (listed.vmid, &listed.node);
    if *home != node.name && !node.online.contains(home) {
        conflict!(
            "{number} is on {home}, which is offline. If it's gone for good, take it out of the cluster first, with \
             `pvecm delnode {home}` and `rm -r /etc/pve/nodes/{home}`"
        );
    }
    if listed.lock.as_deref() == Some("create") {
        let tool = listed.guest().tool();
        conflict!(
            "{number} is locked (create). If no task is restoring it any more, remove what is left, with \
             `{tool} unlock {number}` and `{tool} destroy {number}`"
        );
    }
    Ok(())
}

/// Refuses a stopped guest that a restore has made, since that restore may not have finished.
fn require_started(machine: &Machine, guest: Guest) -> Result<()> {
    let (config, number) = (guest.config(machine)?, guest.number);
    let is_retired = config.is_on("template") || config.tags().any(|tag| tag == REPLACED);
    if !is_retired && config.tags().any(is_restore_tag) {
        conflict!(
            "{number} was restored earlier, but is stopped. If that run has failed, `runbook resume` finishes it. \
             Otherwise, start it with `{} start {number}`, or add `--var replace=true`",
            guest.tool()
        );
    }
    Ok(())
}

/// Returns the guest that already runs from this backup. Refuses if another copy runs or starts at boot.
fn running_copy(machine: &Machine, node: &Node, number: u32, backup: &Backup) -> Result<Option<Guest>> {
    let prefix = format!("restored-{number}-");
    let mut found = None;
    for listed in &node.guests {
        let Some(tag) = tags(&listed.tags).find(|tag| tag.starts_with(&prefix)) else { continue };
        let is_here = listed.node == node.name;
        let status = if is_here { listed.guest().status(machine)? } else { listed.status.clone() };
        if is_here && status == "running" && tags(&listed.tags).any(|tag| tag == restore_tag(number, backup)) {
            found = Some(listed.guest());
        } else if listed.vmid != number {
            let (copy, tool) = (listed.vmid, listed.guest().tool());
            if status != "stopped" || (is_here && listed.guest().config(machine)?.is_on("onboot")) {
                conflict!(
                    "{copy} on {} was restored from a backup of {number}, so both would have the same address. Run \
                     `{tool} shutdown {copy}` and `{tool} set {copy} --onboot 0` first. If it has another address by now, \
                     remove its tag {tag}",
                    listed.node
                );
            }
        }
    }
    Ok(found)
}

/// Returns the configuration of the guest that is replaced, unless something else works on it or would start it again.
fn replaceable(machine: &Machine, node: &Node, listed: &ListedGuest) -> Result<Config> {
    let number = listed.vmid;
    if listed.node != node.name {
        conflict!("{number} is on {}: name that machine, with `--var node=...`", listed.node);
    }
    if let Some(lock) = &listed.lock {
        conflict!("{number} is locked ({lock}): wait until that is over");
    }
    if listed.hastate.is_some() {
        conflict!(
            "{number} is managed by HA, which would start it again: take it out first, with `ha-manager remove {number}`"
        );
    }
    listed.guest().config(machine)
}

fn next_number(machine: &Machine) -> Result<u32> {
    let said = text(&get(machine, "/cluster/nextid", &[])?);
    said.parse().ok().context(format!("Proxmox names {said} as the next free number"))
}

/// Returns the volumes that a restore makes, each with its storage.
fn place<'a>(volumes: &'a [Volume], backup: &Backup, storage: &'a str) -> Result<Vec<Placed<'a>>> {
    let has_root = volumes.iter().any(|volume| volume.key == "rootfs");
    ensure!(has_root || backup.kind() == GuestKind::Qemu, "the configuration in {} has no rootfs", backup.volid);
    let is_made =
        |volume: &&Volume| if volume.is_mount_point() { volume.storage().is_some() } else { volume.is_in_backup() };
    let mut placed = Vec::new();
    for volume in volumes.iter().filter(is_made) {
        match Some(storage).filter(|storage| !storage.is_empty()).or_else(|| volume.storage()) {
            Some(storage) => placed.push((volume, storage)),
            None => fail!("{} was on no storage: name one, with `--var storage=...`", volume.label()),
        }
    }
    ensure!(
        !placed.is_empty(),
        "{} has the data of no disk: name another backup, with `--var backup=...`",
        backup.volid
    );
    Ok(placed)
}

/// Returns the options that put each volume on its storage. Without them, `pct` makes all volumes on a single one.
fn options(placed: &[Placed<'_>], kind: GuestKind, storage: &str) -> Result<Vec<String>> {
    if kind == GuestKind::Qemu {
        return Ok(if storage.is_empty() { Vec::new() } else { vec!["--storage".to_owned(), storage.to_owned()] });
    }
    let mut options = Vec::new();
    for (volume, storage) in placed {
        let Some(bytes) = volume.bytes else {
            fail!("the backup has no size for {}: restore it by hand, with `pct restore`", volume.label());
        };
        options.push(format!("--{}", volume.key));
        options.push(volume.setting(&format!("{storage}:{}", bytes as f64 / GIB as f64)));
    }
    Ok(options)
}

/// Returns the mount points that come from the host. A container doesn't start without them.
fn host_mounts(machine: &Machine, volumes: &[Volume]) -> Result<BTreeMap<String, String>> {
    let mut mounts = BTreeMap::new();
    for volume in volumes.iter().filter(|volume| volume.is_mount_point() && volume.storage().is_none()) {
        ensure!(volume.source.starts_with('/'), "{} in the backup is neither a volume nor a path", volume.key);
        ensure!(
            exists(machine, &volume.source)?,
            "{} is in no backup, and {} doesn't have it: bring it back first",
            volume.label(),
            machine.name()
        );
        mounts.insert(volume.key.clone(), volume.setting(&volume.source));
    }
    Ok(mounts)
}
