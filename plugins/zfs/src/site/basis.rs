//! Finds the newest data of production that the standby has.

use runbook_sdk::prelude::*;

use super::home::SNAPSHOT_PREFIX;
use super::layout::{Entry, Layout, Member, Side, sort};
use super::pools::Pools;
use super::state::State;
use crate::dataset::{Dataset, Snapshot, TAG, find_all, is_held};
use crate::time;

/// The value of the input `snapshot` that takes each dataset's newest one.
const NEWEST: &str = "newest";

/// The snapshots that the live datasets begin with.
pub(super) struct Basis<'a> {
    /// The members that have such a snapshot, each after the one above it.
    pub(super) members: Vec<Member<'a>>,
    /// The dataset with each member's snapshot, and its name: the copy, or after a failback the live dataset itself.
    snapshots: Vec<(Side, String, Snapshot)>,
    /// Sentences on the age of the data.
    pub(super) ages: Vec<String>,
    /// Sentences on what is left out.
    pub(super) omissions: Vec<String>,
}

impl<'a> Basis<'a> {
    /// Finds them. `chosen` is the name that a person has chosen, or empty.
    pub(super) fn find(
        standby: &Machine,
        layout: Layout<'a>,
        pools: &Pools,
        state: &State,
        chosen: &str,
    ) -> Result<Self> {
        let copies: Vec<Dataset> =
            find_all(standby, &pools.in_use(&layout.roots(Side::Copy)))?.into_iter().flatten().collect();
        let mut basis = Self { members: Vec::new(), snapshots: Vec::new(), ages: Vec::new(), omissions: Vec::new() };
        for entry in layout.0 {
            let Some(copy) = copies.iter().find(|copy| copy.name == entry.copy) else {
                conflict!(
                    "there is no {} on {}: dr-site-refresh.toml hasn't copied {} yet",
                    entry.copy,
                    pools.host,
                    entry.source
                );
            };
            let copied = match chosen {
                "" => last_refresh(standby, copy)?,
                name => copy.snapshot(Some(name).filter(|name| *name != NEWEST), &pools.host)?,
            };
            let returned =
                state.live(&entry.live).filter(|_| chosen.is_empty()).and_then(|live| returned(live, copy, copied));
            let (side, datasets, snapshot) =
                returned.map_or((Side::Copy, &copies, copied), |it| (Side::Live, &state.lives, it));
            basis.ages.push(format!(
                "{} on {} has production's data of {}, {} old (snapshot {}).",
                entry.at(side),
                pools.host,
                time::utc(snapshot.created),
                time::ago(snapshot.created),
                snapshot.name
            ));
            if let Some(newest) = copy.snapshots.last().filter(|newest| *newest != copied) {
                basis.omissions.push(format!(
                    "The newer snapshot {}@{} isn't used, since no whole refresh has brought it. If it came from production, add \
                     `--var snapshot={NEWEST}`.",
                    copy.name, newest.name
                ));
            }
            basis.add(layout, entry, side, datasets, (chosen != NEWEST).then_some(snapshot.name.as_str()));
        }
        sort(&mut basis.members, Side::Live)?;
        Ok(basis)
    }

    /// Adds those datasets of an entry that have a snapshot of this name, or any.
    fn add(&mut self, layout: Layout<'a>, entry: &Entry, side: Side, datasets: &[Dataset], name: Option<&str>) {
        for dataset in datasets {
            let member = layout.members(side, [dataset.name.as_str()]).pop();
            let Some(member) = member.filter(|member| member.entry.live == entry.live) else { continue };
            if let Ok(snapshot) = dataset.snapshot(name, "") {
                self.snapshots.push((side, member.at(Side::Live), snapshot.clone()));
                self.members.push(member);
            } else {
                self.omissions.push(format!("{} is left out, since it lacks that snapshot.", dataset.name));
            }
        }
    }

    /// Returns the side that has the snapshot for a live dataset, and the snapshot's name.
    pub(super) fn snapshot_for(&self, live: &str) -> Option<(Side, &str)> {
        let found = self.snapshots.iter().find(|(_, name, _)| name == live);
        found.map(|(side, _, snapshot)| (*side, snapshot.name.as_str()))
    }
}

/// Returns the snapshot of the last whole refresh, which holds it. Others may have been taken at the standby.
fn last_refresh<'d>(standby: &Machine, copy: &'d Dataset) -> Result<&'d Snapshot> {
    for snapshot in copy.snapshots.iter().rev().filter(|snapshot| snapshot.holds > 0) {
        if is_held(standby, TAG, &format!("{}@{}", copy.name, snapshot.name))? {
            return Ok(snapshot);
        }
    }
    let newest = copy.snapshot(None, &standby.name())?;
    conflict!(
        "no whole refresh has reached {} on {}. Its newest snapshot is {} of {}. If that came from production, add \
         `--var snapshot={NEWEST}`",
        copy.name,
        standby.name(),
        newest.name,
        time::utc(newest.created)
    )
}

/// Returns the snapshot that a failback has given to production, if no refresh has followed. It's newer than the copy.
fn returned<'d>(live: &'d Dataset, copy: &Dataset, copied: &Snapshot) -> Option<&'d Snapshot> {
    let origin = live.origin.as_deref()?.strip_prefix(&copy.name)?.strip_prefix('@')?;
    let mut since_refresh = copy.snapshots.iter().skip_while(|snapshot| *snapshot != copied);
    since_refresh.find(|snapshot| snapshot.name == origin)?;
    live.snapshots.iter().rfind(|snapshot| [SNAPSHOT_PREFIX, "home-"].iter().any(|it| snapshot.name.starts_with(it)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dataset::tests::dataset;

    #[test]
    fn after_a_failback_the_live_dataset_is_newer_until_the_next_refresh() {
        let copy = dataset("b/c", &[("dr-1", 1), ("dr-2", 5)]);
        let live = |snapshots: &[(&str, u64)]| Dataset { origin: Some("b/c@dr-1".into()), ..dataset("b/l", snapshots) };
        let name =
            |live: &Dataset, copied: usize| returned(live, &copy, &copy.snapshots[copied]).map(|it| it.name.clone());
        let home = live(&[("dr-home-a", 2), ("dr-home-b", 3), ("autosnap", 4)]);
        assert_eq!((name(&home, 0).as_deref(), name(&home, 1)), (Some("dr-home-b"), None));
        assert_eq!(name(&live(&[("home-a", 2)]), 0).as_deref(), Some("home-a"));
        assert_eq!(name(&live(&[("autosnap", 2)]), 0), None);
    }
}
