//! Notices that a site no longer has the data of a service.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use super::ALL;
use super::basis::Basis;
use super::layout::{Layout, Side};
use super::state::State;
use crate::dataset::{existing, find};
use crate::time;

const ANY_FILE: &str = include_str!("../../scripts/any-file.sh");

/// The states in which a pool gives no data.
const DEAD: [&str; 3] = ["FAULTED", "SUSPENDED", "UNAVAIL"];

/// The size in bytes below which a dataset is mostly ZFS' own records.
const SMALL: u64 = 1 << 20;

/// Says which of production's pools is gone. It only asks `zpool`, since `zfs` can hang on a suspended pool.
pub(super) fn of_pool(production: &Machine, layout: Layout<'_>) -> Result<Option<String>> {
    let list = production.cmd(["zpool", "list", "-H", "-o", "name,health"]).privileged().reads(ALL);
    let (list, host) = (list.timeout(Period::minutes(1)).observe()?.ok()?.text(), production.name());
    let health = BTreeMap::from_iter(list.lines().filter_map(|line| line.split_once('\t')));
    let mut pools = layout.names(Side::Source).into_iter().filter_map(|name| name.split('/').next());
    Ok(pools.find_map(|pool| match health.get(pool) {
        None => Some(format!("{host} has no pool {pool}. If `sudo zpool import` lists it there, import it instead")),
        Some(state) => DEAD.contains(state).then(|| format!("The pool {pool} on {host} is {state}")),
    }))
}

/// Says which of production's datasets is missing, or isn't the one that the standby has copied.
pub(super) fn of_datasets(
    production: &Machine,
    standby: &Machine,
    layout: Layout<'_>,
    state: &State,
) -> Result<Option<String>> {
    for entry in layout.0 {
        let Some(copy) = find(standby, &entry.copy)?.filter(|copy| !copy.snapshots.is_empty()) else { continue };
        let (name, host) = (&entry.source, production.name());
        let Some(source) = find(production, name)? else { return Ok(Some(format!("{host} has no dataset {name}"))) };
        let known = copy.snapshots.iter().chain(state.live(&entry.live).into_iter().flat_map(|it| &it.snapshots));
        let Some(common) = known.filter_map(|snapshot| source.by_guid(&snapshot.guid)).max_by_key(|it| it.created)
        else {
            return Ok(Some(format!(
                "{name} on {host} has no snapshot in common with its copy, as if it was made anew"
            )));
        };
        if let Some(loss) = of_files(production, name, &common.name)? {
            return Ok(Some(loss));
        }
    }
    Ok(None)
}

/// Refuses to copy a dataset that has lost nearly all of its data since it was last copied.
pub(super) fn refuse_emptied_source(production: &Machine, standby: &Machine, layout: Layout<'_>) -> Result<()> {
    for entry in layout.0 {
        let Some((source, copy)) = find(production, &entry.source)?.zip(find(standby, &entry.copy)?) else { continue };
        let Some(common) = copy.snapshots.iter().rev().find_map(|it| source.by_guid(&it.guid)) else { continue };
        if let Some(loss) = of_files(production, &entry.source, &common.name)? {
            conflict!(
                "{loss}, so the standby keeps its copy. To serve that, run dr-site-activate.toml without `planned`. If the \
                 change is right, run dr-site-refresh.toml once with `--var accept=true`, after `runbook update`"
            );
        }
    }
    Ok(())
}

/// Says so if a dataset and its children have less than a tenth of what they had in a snapshot, or no file any more.
pub(super) fn of_files(machine: &Machine, dataset: &str, snapshot: &str) -> Result<Option<String>> {
    let listed = list_sizes(machine, dataset)?;
    let rows = || listed.lines().filter_map(|line| line.split_once('\t'));
    let all = Vec::from_iter(rows().filter(|(name, _)| !name.contains('@')).map(|(name, _)| name.to_owned()));
    let bytes = rows().filter(|(name, _)| !name.contains('@')).filter_map(|(_, bytes)| bytes.parse().ok());
    let now = bytes.fold(0, u64::saturating_add);
    let then = *sizes(&listed, &all).get(snapshot).context(format!("zfs gives no size of {dataset}@{snapshot}"))?;
    if then < SMALL && were_emptied(machine, &all, snapshot, now < then)? {
        return Ok(Some(format!("{dataset} on {} has lost all of its files since it was copied", machine.name())));
    }
    Ok(has_collapsed(then, now).then(|| {
        format!(
            "{dataset} on {} has only {}, and had {} when it was copied",
            machine.name(),
            time::size(now),
            time::size(then)
        )
    }))
}

/// True if these datasets had a file in a snapshot, and have none now. If the snapshot is hidden, their size decides.
fn were_emptied(machine: &Machine, datasets: &[String], snapshot: &str, has_shrunk: bool) -> Result<bool> {
    let mut had_files = false;
    for name in datasets {
        let look = machine.cmd(["sh", "-c", ANY_FILE, "any-file", name, snapshot]).privileged().reads(ALL);
        had_files |= match look.observe()?.ok()?.text().trim() {
            "then" => true,
            "hidden" => has_shrunk,
            "never" => false,
            "unmounted" if existing(machine, name)?.mountpoint == "none" => false,
            "now" | "unmounted" => return Ok(false),
            other => fail!("it's unknown whether {name} has files: the host says {other:?}"),
        };
    }
    Ok(had_files)
}

fn has_collapsed(then: u64, now: u64) -> bool {
    then >= SMALL && then / 10 > now
}

fn list_sizes(machine: &Machine, dataset: &str) -> Result<String> {
    let get = machine.cmd(["zfs", "get", "-Hp", "-r", "-o", "name,value", "referenced", dataset]);
    Ok(get.privileged().reads(ALL).observe()?.ok()?.text())
}

/// Refuses a refresh that has brought less than a tenth of what an earlier one did.
pub(super) fn refuse_emptied_copy(standby: &Machine, layout: Layout<'_>, basis: &Basis<'_>) -> Result<()> {
    for entry in layout.0 {
        let Some((Side::Copy, taken)) = basis.snapshot_for(&entry.live) else { continue };
        let listed = list_sizes(standby, &entry.copy)?;
        let members = basis.members.iter().filter(|member| member.entry.live == entry.live);
        let sizes = sizes(&listed, &Vec::from_iter(members.map(|member| member.at(Side::Copy))));
        let now = *sizes.get(taken).context(format!("zfs gives no size of {}@{taken}", entry.copy))?;
        let copy = existing(standby, &entry.copy)?;
        let earlier = copy.snapshots.iter().take_while(|snapshot| snapshot.name != taken);
        let mut earlier = earlier.filter_map(|it| Some((it, *sizes.get(it.name.as_str())?))).collect::<Vec<_>>();
        earlier.retain(|(_, size)| has_collapsed(*size, now));
        if let Some((full, size)) = earlier.last() {
            conflict!(
                "the last refresh has brought only {} of {}, and that of {} had {}. To start with those data, add \
                 `--var snapshot={}`. If the last one is right, add `--var snapshot={taken}`",
                time::size(now),
                entry.source,
                time::utc(full.created),
                time::size(*size),
                full.name
            );
        }
    }
    Ok(())
}

/// Adds up the bytes that these datasets have in each snapshot.
fn sizes<'t>(listed: &'t str, datasets: &[String]) -> BTreeMap<&'t str, u64> {
    let mut sizes = BTreeMap::new();
    for (name, bytes) in listed.lines().filter_map(|line| line.split_once('\t')) {
        let snapshot = name.split_once('@').filter(|(dataset, _)| datasets.iter().any(|it| it == dataset));
        if let Some(((_, snapshot), bytes)) = snapshot.zip(bytes.parse().ok()) {
            let sum: &mut u64 = sizes.entry(snapshot).or_default();
            *sum = sum.saturating_add(bytes);
        }
    }
    sizes
}
