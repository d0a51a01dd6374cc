//! The changes from which datasets are replaced. None of them destroys anything.

use runbook_sdk::prelude::*;

use super::ALL;
use super::pools::Pools;
use super::settings::Settings;
use crate::place;

const ASIDE: &str = include_str!("../../scripts/aside.sh");
const HAVE: &str = include_str!("../../scripts/have.sh");
const MOUNT: &str = include_str!("../../scripts/mount.sh");
const MOVED: &str = include_str!("../../scripts/moved.sh");
const RESTORE: &str = include_str!("../../scripts/restore.sh");
const REVIVE: &str = include_str!("../../scripts/revive.sh");
const SET: &str = include_str!("../../scripts/set.sh");
const UNMOUNT: &str = include_str!("../../scripts/unmount.sh");

fn script<'a>(machine: &'a Machine, text: &str, name: &str, args: &[&str]) -> Cmd<'a> {
    machine.cmd(["sh", "-e", "-c", text, name]).args(args.iter().copied()).privileged().reads(ALL)
}

/// Returns a command that succeeds if a property has this value on all of these datasets.
fn have<'a>(machine: &'a Machine, property: &str, value: &str, names: &[&str]) -> Cmd<'a> {
    script(machine, HAVE, "have", &[&[property, value], names].concat())
}

fn values<'a>(machine: &'a Machine, property: &str, names: &[&str]) -> Cmd<'a> {
    machine.cmd(["zfs", "get", "-H", "-o", "value", property]).args(names.iter().copied()).privileged().reads(ALL)
}

/// Sets or removes a user property of several datasets.
pub(super) fn switch(
    machine: &Machine,
    names: &[&str],
    property: &str,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<()> {
    let command = |value: Option<&str>| {
        let words = value
            .map_or(["inherit".to_owned(), property.to_owned()], |it| ["set".to_owned(), format!("{property}={it}")]);
        machine.cmd(["zfs"]).args(words).args(names.iter().copied()).privileged()
    };
    let verb = if to.is_some() { "set" } else { "remove" };
    let change = command(to).change(format!("{verb} {property} on {}", names.join(", ")));
    let change = change.done_when(have(machine, property, to.unwrap_or("-"), names));
    change.undo(command(from)).checked_by(values(machine, property, names)).alters(ALL).run()?;
    Ok(())
}

/// Gives a dataset settings, if there are any.
pub(super) fn set(machine: &Machine, name: &str, settings: &Settings) -> Result<()> {
    if !settings.is_empty() {
        let set =
            script(machine, SET, "set", &[name]).args(settings.iter().map(|(key, value)| format!("{key}={value}")));
        let keys: Vec<&str> = settings.keys().map(String::as_str).collect();
        set.change(format!("set {} on {name}", keys.join(", "))).harmless().alters(ALL).run()?;
    }
    Ok(())
}

/// Unmounts these datasets and those below them, the innermost folder first. Legacy mountpoints are left.
pub(super) fn unmount(machine: &Machine, pools: &Pools, roots: &[&str]) -> Result<()> {
    let mut mounted = pools.within(roots);
    mounted.retain(|(_, node)| node.is_mounted() && node.get("mountpoint") != "legacy");
    mounted.sort_by_key(|(_, node)| node.get("mountpoint"));
    let outer_first: Vec<&str> = mounted.iter().map(|(name, _)| *name).collect();
    let inner_first: Vec<&str> = outer_first.iter().copied().rev().collect();
    if !mounted.is_empty() {
        let change =
            script(machine, UNMOUNT, "unmount", &inner_first).change(format!("unmount {}", outer_first.join(", ")));
        let change = change.done_when(have(machine, "mounted", "no", &outer_first));
        let undo = script(machine, MOUNT, "mount", &outer_first);
        change.undo(undo).checked_by(values(machine, "mounted", &outer_first)).alters(ALL).run()?;
    }
    Ok(())
}

pub(super) fn mount(machine: &Machine, name: &str) -> Result<()> {
    let change = script(machine, MOUNT, "mount", &[name]).change(format!("mount {name}"));
    change.done_when(have(machine, "mounted", "yes", &[name])).harmless().alters(ALL).run()?;
    Ok(())
}

/// Moves an unmounted dataset aside, with those below it. Returns its new name, which ends with `word`.
pub(super) fn move_aside(machine: &Machine, pools: &Pools, root: &str, word: &str) -> Result<String> {
    let Some(aside) = place::aside(machine, root, word, true)? else { fail!("{root} has no name to be moved to") };
    for (name, node) in pools.within(&[root]) {
        if node.is_mounted() && node.get("mountpoint") == "legacy" {
            place::unmounted(machine, name)?;
        }
    }
    let change = script(machine, ASIDE, "aside", &[root, &aside]).change(format!("move {root} aside, to {aside}"));
    let undo = script(machine, RESTORE, "restore", &[root, &aside, &format!("{root}{}{word}", place::AFTER)]);
    // A dataset keeps its GUID when it's renamed.
    let change = change.done_when(script(machine, MOVED, "moved", &[&aside])).undo(undo);
    change.checked_by(values(machine, "guid", &[root])).alters(ALL).run()?;
    Ok(aside)
}

fn options(settings: &Settings) -> impl Iterator<Item = String> {
    settings.iter().flat_map(|(key, value)| ["-o".to_owned(), format!("{key}={value}")])
}

/// Clones a snapshot. The undo of [`move_aside`] takes the clone away.
pub(super) fn clone(machine: &Machine, snapshot: &str, name: &str, settings: &Settings) -> Result<()> {
    let clone = machine.cmd(["zfs", "clone"]).args(options(settings)).args([snapshot, name]).privileged();
    let change =
        clone.change(format!("clone {snapshot} to {name}")).done_when(have(machine, "origin", snapshot, &[name]));
    change.harmless().alters(ALL).run()?;
    Ok(())
}

/// Brings back a dataset that was moved aside, as it was at one of its snapshots. The older snapshots come with it.
pub(super) fn revive(machine: &Machine, aside: &str, snapshot: &str, name: &str, settings: &Settings) -> Result<()> {
    let revive = script(machine, REVIVE, "revive", &[&format!("{aside}@{snapshot}"), name]).args(options(settings));
    let done = have(machine, "origin", &format!("{name}@{snapshot}"), &[aside]);
    revive.change(format!("bring back {name} as it was at {snapshot}")).done_when(done).harmless().alters(ALL).run()?;
    Ok(())
}
