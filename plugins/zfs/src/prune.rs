//! `prune`: destroys old snapshots. The newest stays, and so do those that are held or cloned.

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use crate::dataset::{Dataset, Snapshot, existing, facets};
use crate::time::{self, Span};

/// The `with` of the step.
#[derive(Input)]
#[input(any_of("last", "hourly", "daily", "weekly", "monthly", "yearly"))]
pub(crate) struct Wanted {
    /// The dataset.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.: /-]*$")]
    dataset: String,
    /// Only snapshots whose names begin with this, such as "autosnap_". All others stay.
    #[input(default = "")]
    prefix: String,
    /// Does the same for each dataset below it.
    #[input(default = false)]
    recursive: bool,
    /// How many of the newest snapshots to keep, whatever their age.
    #[input(minimum = 1)]
    last: Option<usize>,
    /// Keeps the newest snapshot of each hour, for this many hours that have one.
    #[input(minimum = 1)]
    hourly: Option<usize>,
    /// Keeps the newest snapshot of each day, for this many days that have one.
    #[input(minimum = 1)]
    daily: Option<usize>,
    /// Keeps the newest snapshot of each week, for this many weeks that have one.
    #[input(minimum = 1)]
    weekly: Option<usize>,
    /// Keeps the newest snapshot of each month, for this many months that have one.
    #[input(minimum = 1)]
    monthly: Option<usize>,
    /// Keeps the newest snapshot of each year, for this many years that have one.
    #[input(minimum = 1)]
    yearly: Option<usize>,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Pruned {
    /// Old snapshots that were destroyed. Those of datasets below have their full names.
    destroyed: Vec<String>,
    /// Old snapshots that stay, because they're held or cloned.
    needed: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Pruned> {
    let machine = Machine::target("host")?;
    let name = &wanted.dataset;
    let dataset = existing(&machine, name)?;
    let pool = name.split('/').next().unwrap_or(name);
    let origins = machine.cmd(["zfs", "list", "-H", "-r", "-o", "origin", "-t", "filesystem,volume", pool]);
    let origins: BTreeSet<String> = origins.privileged().reads(["zfs"]).observe()?.ok()?.lines().into_iter().collect();
    let mut pruned = Pruned { destroyed: Vec::new(), needed: Vec::new() };
    prune(&machine, &wanted, &dataset, &origins, &mut pruned)?;
    Ok(pruned)
}

fn prune(
    machine: &Machine,
    wanted: &Wanted,
    dataset: &Dataset,
    origins: &BTreeSet<String>,
    pruned: &mut Pruned,
) -> Result<()> {
    let name = &dataset.name;
    for old in too_old(wanted, &dataset.snapshots) {
        let snapshot = format!("{name}@{}", old.name);
        let shown = if *name == wanted.dataset { old.name.clone() } else { snapshot.clone() };
        let why = match (old.holds, origins.contains(&snapshot)) {
            (0, false) => None,
            (0, true) => Some("a clone needs it"),
            _ => Some("it's held"),
        };
        if let Some(why) = why {
            info!("{snapshot} stays although it's old: {why}");
            pruned.needed.push(shown);
            continue;
        }
        let gone = machine.cmd(["sh", "-c", GONE, "gone", &snapshot]).privileged().reads(facets(name));
        let destroy = machine.cmd(["zfs", "destroy", &snapshot]).privileged();
        let destroy = destroy.change(format!("destroy {snapshot} of {}", time::utc(old.created))).done_when(gone);
        destroy.irreversible("Data that only this snapshot had are lost.").alters(facets(name)).run()?;
        pruned.destroyed.push(shown);
    }
    for below in dataset.below.iter().filter(|_| wanted.recursive) {
        prune(machine, wanted, &existing(machine, below)?, origins, pruned)?;
    }
    Ok(())
}

/// Checks that a snapshot is gone. Any other error of `zfs` fails the check.
const GONE: &str = include_str!("../scripts/gone.sh");

/// Returns the snapshots that no rule keeps, the oldest first. The newest is kept: the next copy begins with it.
fn too_old<'a>(wanted: &Wanted, snapshots: &'a [Snapshot]) -> Vec<&'a Snapshot> {
    let ours: Vec<&Snapshot> = snapshots.iter().rev().filter(|one| one.name.starts_with(&wanted.prefix)).collect();
    let mut kept: BTreeSet<&str> = snapshots.last().map(|newest| newest.name.as_str()).into_iter().collect();
    kept.extend(ours.iter().take(wanted.last.unwrap_or_default()).map(|one| one.name.as_str()));
    for (span, count) in [
        (Span::Hour, wanted.hourly),
        (Span::Day, wanted.daily),
        (Span::Week, wanted.weekly),
        (Span::Month, wanted.monthly),
        (Span::Year, wanted.yearly),
    ] {
        let mut seen = BTreeSet::new();
        let newest_of_each = ours.iter().filter(|one| seen.insert(span.of(one.created)));
        kept.extend(newest_of_each.take(count.unwrap_or_default()).map(|one| one.name.as_str()));
    }
    ours.into_iter().rev().filter(|one| !kept.contains(one.name.as_str())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dataset::tests::dataset;

    fn left(with: Value, snapshots: &[(&str, u64)]) -> Vec<String> {
        let mut with = with;
        with["dataset"] = json!("a");
        let wanted: Wanted = serde_json::from_value(with).unwrap();
        let dataset = dataset("a", snapshots);
        let old = too_old(&wanted, &dataset.snapshots);
        dataset.snapshots.iter().filter(|one| !old.contains(one)).map(|one| one.name.clone()).collect()
    }

    #[test]
    fn each_rule_keeps_the_newest_of_its_time() {
        let day = 86_400;
        let all = [("a", day), ("b", 2 * day), ("c", 2 * day + 3600), ("d", 3 * day), ("e", 3 * day + 60)];
        assert_eq!(left(json!({ "last": 1 }), &all), ["e"]);
        assert_eq!(left(json!({ "daily": 2 }), &all), ["c", "e"]);
        assert_eq!(left(json!({ "daily": 9 }), &all), ["a", "c", "e"]);
        assert_eq!(left(json!({ "hourly": 2, "last": 2 }), &all), ["c", "d", "e"]);
    }

    #[test]
    fn what_others_made_stays() {
        let all = [("auto_1", 1), ("mine", 2), ("auto_2", 3), ("auto_3", 4), ("last", 5)];
        assert_eq!(left(json!({ "last": 1, "prefix": "auto_" }), &all), ["mine", "auto_3", "last"]);
        assert_eq!(left(json!({ "last": 1, "prefix": "none" }), &all).len(), 5);
    }
}
