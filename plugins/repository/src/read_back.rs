//! The test restores of a second copy whose login no saved host has.
//!
//! Its keeper takes their turn. It may lack Docker and the room, so it reads each file of the last night, and keeps none.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::jobs::Job;
use runbook_backup_core::repository::restic_error;
use runbook_backup_core::snapshots::{NUMBER_TAG, Snapshot, Snapshots};
use runbook_sdk::prelude::*;

use crate::store::{CHECK, COPY, Store, backups, record};

/// The start of a tag `tested=NAME:NUMBER` of a check's record. The number is that of the first repository's test restore.
pub(crate) const TESTED: &str = "tested=";

fn tested(all: &Snapshots) -> BTreeMap<&str, u64> {
    let pairs = record(all, CHECK).into_iter().flat_map(|it| it.values(TESTED)).filter_map(|it| it.rsplit_once(':'));
    pairs.filter_map(|(name, number)| Some((name, number.parse().ok()?))).collect()
}

/// Returns the last night of each name whose turn it is, with the number of its last test restore.
fn due(all: &Snapshots) -> Vec<(&Snapshot, u64)> {
    let (names, tested) = (BTreeSet::from_iter(backups(all).map(|it| &it.host)), tested(all));
    let turn = |name: &String| {
        let mut markers = all.markers(name);
        markers.retain(|it| it.proof.is_whole || it.proof.has_failed);
        let number = all.find(&markers.last()?.id)?.number(NUMBER_TAG);
        let has_own_turns = markers.iter().rev().take(2).any(|it| it.proof.is_of_copy);
        let is_recent =
            tested.get(name.as_str()).is_some_and(|last| number.checked_sub(*last).is_some_and(|it| it < 2));
        let night = backups(all).filter(|it| it.host == *name).last()?;
        (!has_own_turns && !is_recent).then_some((night, number))
    };
    names.into_iter().filter(|_| record(all, COPY).is_some()).filter_map(turn).collect()
}

/// Reads the nights that are due, if the copy `is_sound` so far. Returns the tags for the check's record, and the
/// failures. A night that has failed keeps its turn.
pub(crate) fn run(store: &Store<'_>, all: &Snapshots, is_sound: bool) -> Result<(Vec<String>, Vec<String>)> {
    let (cold, mut tested, mut failures) = (Store(store.0.clone().without_cache()), tested(all), Vec::new());
    for (night, number) in due(all).into_iter().filter(|_| is_sound) {
        let needed = night.needs().unwrap_or_default();
        let parts = needed.iter().filter_map(|id| all.find(id)).chain(all.changes_during(night)).chain([night]);
        let job = parts.fold(Job::default(), |job, part| job.then("read_through").args([&part.id, "/"]));
        let what = format!("{} of {}", night.host, night.minute());
        match cold.attempt(&format!("read each file of {what} back from the second copy"), job)? {
            Some(ended) if ended.code == 0 => _ = tested.insert(&night.host, number),
            Some(ended) => failures.push(format!("{what} doesn't come back: {}", restic_error(&ended))),
            None => {}
        }
    }
    Ok((tested.iter().map(|(name, number)| format!("{TESTED}{name}:{number}")).collect(), failures))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the numbers that are due in a copy with these test restores, and this tag of its last check.
    fn numbers(tests: &[&str], last: &str) -> Vec<u64> {
        let snapshot = |id: &str, host, tags: &[&str]| Snapshot::of(id, "2027-01-01T03:00:00Z", host, tags);
        let mut all = vec![snapshot("a", "nas", &["night=1"]), snapshot("b", COPY, &[]), snapshot("c", CHECK, &[last])];
        all.extend(tests.iter().zip(1..).map(|(tag, number)| {
            let tags = ["runbook-proof", "of=a", "whole", tag, &format!("night={number}")];
            snapshot(&number.to_string(), "nas.proof", &tags)
        }));
        due(&Snapshots(all)).into_iter().map(|(_, number)| number).collect()
    }

    #[test]
    fn the_keeper_takes_every_second_turn_unless_the_saved_host_does() {
        assert_eq!(numbers(&[], ""), [0; 0]);
        assert_eq!(numbers(&[""], ""), [1]);
        assert_eq!(numbers(&["", ""], "tested=nas:1"), [0; 0]);
        assert_eq!(numbers(&["", "", ""], "tested=nas:1"), [3]);
        assert_eq!(numbers(&["", "copy", ""], "tested=nas:1"), [0; 0]);
        assert_eq!(numbers(&[""], "tested=nas:9"), [1]);
    }
}
