//! The second copy's own memory of what has arrived when.
//!
//! A saved host can write any snapshot with any time into the first repository. So the copy doesn't count nights. It
//! counts its own pulls, and for each one that it keeps, it keeps all that the first repository had then.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::retention::{Moment, Policy};
use runbook_backup_core::snapshots::{CHANGES_TAG, NUMBER_TAG, Snapshot, Snapshots};
use runbook_backup_core::time;

use crate::store::{COPY, backups, contents, lost_parts, record, short_id};

/// The starts of the record's tags: `pull=NUMBER:TIME` and `seen=ID:FIRST:LAST`.
const PULL: &str = "pull=";
const SEEN: &str = "seen=";

#[derive(Default)]
pub(crate) struct Arrivals {
    /// The time of each pull, by its number.
    pulls: BTreeMap<u64, i64>,
    /// The first and the last pull at which the first repository had each snapshot.
    seen: BTreeMap<String, (u64, u64)>,
}

impl Arrivals {
    pub(crate) fn of(copy: &Snapshots) -> Self {
        let pair = |text: &str| text.split_once(':').and_then(|(a, b)| a.parse().ok().zip(b.parse::<u64>().ok()));
        let values = |start| record(copy, COPY).into_iter().flat_map(move |it| it.values(start));
        let seen = values(SEEN).filter_map(|it| it.split_once(':'));
        Self {
            pulls: values(PULL).filter_map(pair).map(|(number, time)| (number, time.cast_signed())).collect(),
            seen: seen.filter_map(|(id, pulls)| Some((id.to_owned(), pair(pulls)?))).collect(),
        }
    }

    fn last_pull(&self) -> (u64, i64) {
        self.pulls.last_key_value().map(|(number, time)| (*number, *time)).unwrap_or_default()
    }

    /// True if the first repository had a snapshot at the last pull.
    pub(crate) fn is_current(&self, snapshot: &Snapshot) -> bool {
        self.seen.get(short_id(snapshot)).is_some_and(|(_, last)| *last == self.last_pull().0)
    }

    /// Returns the short ids of the snapshots of the last pull that the copy no longer has.
    pub(crate) fn vanished(&self, copy: &Snapshots) -> BTreeSet<String> {
        let present = BTreeSet::from_iter(contents(copy).map(short_id));
        let current = self.seen.iter().filter(|(_, (_, last))| *last == self.last_pull().0).map(|(id, _)| id);
        current.filter(|id| !present.contains(id.as_str())).cloned().collect()
    }

    /// Returns the tags of the record after a pull. What the first repository lacks through damage counts as still
    /// there: the parts of its nights, and all of the last pull if it `has_unreadable` snapshots.
    pub(crate) fn after_pull(
        mut self,
        first: &Snapshots,
        has_unreadable: bool,
        copy: &Snapshots,
        now: i64,
    ) -> Vec<String> {
        let parts = lost_parts(first);
        let is_owed = |it: &&Snapshot| has_unreadable && self.is_current(it) || parts.iter().any(|id| it.is(id));
        let current = Vec::from_iter(contents(first).chain(contents(copy).filter(is_owed)));
        let (number, present) = (self.last_pull().0 + 1, BTreeSet::from_iter(contents(copy).map(short_id)));
        self.pulls.insert(number, now);
        current.iter().for_each(|it| self.seen.entry(short_id(it).to_owned()).or_insert((number, 0)).1 = number);
        self.seen.retain(|id, _| present.contains(id.as_str()));
        let oldest = self.seen.values().map(|(first, _)| *first).min().unwrap_or(number);
        let pulls = self.pulls.range(oldest..).map(|(number, time)| format!("{PULL}{number}:{time}"));
        pulls.chain(self.seen.iter().map(|(id, (first, last))| format!("{SEEN}{id}:{first}:{last}"))).collect()
    }

    /// Returns the snapshots that no kept pull has seen. One that no pull has brought always stays.
    pub(crate) fn expired<'s>(&self, copy: &'s Snapshots, policy: &Policy, now: i64) -> Vec<&'s Snapshot> {
        let pulls =
            self.pulls.iter().map(|(number, at)| Snapshot::of(&number.to_string(), &time::format(*at), "", &[]));
        let pulls = Vec::from_iter(pulls);
        let old = policy.removable(&Vec::from_iter(&pulls), &[], &[], Moment { now, expects_backup: false });
        let kept = Vec::from_iter(self.pulls.keys().filter(|number| !old.contains(number.to_string().as_str())));
        let is_spent = |(first, last): &(u64, u64)| !kept.iter().any(|pull| (first..=last).contains(pull));
        contents(copy).filter(|it| !self.is_current(it) && self.seen.get(short_id(it)).is_some_and(is_spent)).collect()
    }

    /// Returns the nights that the first repository has lost without getting later ones, and the lost changes of nights
    /// that it still has. Retention does neither.
    pub(crate) fn lost<'s>(&self, first: &Snapshots, copy: &'s Snapshots) -> Vec<&'s Snapshot> {
        let last =
            BTreeMap::from_iter(backups(first).filter(|it| is_night(it)).map(|it| (&it.host, it.number(NUMBER_TAG))));
        // After a rollback, new nights get the numbers of the lost ones.
        let new = BTreeSet::from_iter(missing(first, copy).into_iter().map(|it| (&it.host, it.number(NUMBER_TAG))));
        let is_replaced = |it: &Snapshot| {
            self.is_current(it)
                && new.contains(&(&it.host, it.number(NUMBER_TAG)))
                && !first.0.iter().any(|own| own.is(it.lasting_id()) || own.time == it.time)
        };
        let is_lost = |it: &&Snapshot| {
            is_replaced(it) || last.get(&it.host).map_or(self.is_current(it), |last| *last < it.number(NUMBER_TAG))
        };
        let changes = backups(first).filter(|it| first.was_cut_off(it)).filter_map(|it| copy.changes_during(it));
        backups(copy)
            .filter(|it| is_night(it))
            .filter(is_lost)
            .chain(changes.filter(|it| self.is_current(it)))
            .collect()
    }

    /// True if a restore of a night that the copy has could take this new snapshot for it, or for a part of it.
    pub(crate) fn is_impostor(&self, new: &Snapshot, copy: &Snapshots) -> bool {
        let is_late = new.seconds() < self.last_pull().1 - 3 * 86400;
        contents(copy).any(|old| {
            let is_on_time = self.seen.get(short_id(old)).and_then(|(first, _)| self.pulls.get(first));
            let is_on_time = is_on_time.is_some_and(|at| old.seconds().abs_diff(*at) < 3 * 86400);
            old.is(short_id(new))
                || new.values(CHANGES_TAG).any(|id| old.is(id) && !copy.was_cut_off(old))
                || is_late && is_on_time && old.host == new.host && old.time.get(..10) == new.time.get(..10)
        })
    }
}

pub(crate) fn is_night(snapshot: &Snapshot) -> bool {
    snapshot.number(NUMBER_TAG) > 0
}

/// Returns the snapshots of one copy that the other lacks.
pub(crate) fn missing<'s>(from: &'s Snapshots, to: &Snapshots) -> Vec<&'s Snapshot> {
    let known = BTreeSet::from_iter(contents(to).map(Snapshot::lasting_id));
    contents(from).filter(|it| !known.contains(it.lasting_id())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86400;

    fn night(number: i64, day: i64) -> Snapshot {
        Snapshot::of(&format!("{number:08}"), &time::format(day * DAY), "nas", &[&format!("night={number}")])
    }

    /// Pulls and prunes on a day, and returns the numbers of the copy's nights.
    fn pull(copy: &mut Snapshots, first: Vec<Snapshot>, day: i64) -> Vec<u64> {
        let first = Snapshots(first);
        copy.0.extend(missing(&first, copy).into_iter().cloned());
        let tags = Arrivals::of(copy).after_pull(&first, false, copy, day * DAY);
        copy.0.retain(|it| it.host != COPY);
        copy.0.push(Snapshot { tags, host: COPY.to_owned(), ..Snapshot::default() });
        let before = copy.clone();
        let expired = Arrivals::of(&before).expired(&before, &"3 daily, 2 monthly".parse().unwrap(), day * DAY);
        copy.0.retain(|it| !expired.contains(&it));
        backups(copy).map(|it| it.number(NUMBER_TAG)).collect()
    }

    #[test]
    fn forged_nights_push_out_no_real_one() {
        let mut copy = Snapshots::default();
        let kept = (1..=400).map(|day| pull(&mut copy, vec![night(day, day)], day)).last();
        assert_eq!(kept.unwrap(), [395, 398, 399, 400]);
        assert!(record(&copy, COPY).unwrap().tags.len() < 20);
        let forged = Vec::from_iter((1..900).map(|day| night(1000 + day, day)));
        assert_eq!(pull(&mut copy, forged, 401)[..4], [395, 399, 400, 1001]);
    }

    #[test]
    fn a_history_that_goes_back_or_is_rewritten_is_noticed() {
        let mut copy = Snapshots::default();
        pull(&mut copy, vec![night(1, 10)], 10);
        pull(&mut copy, vec![night(1, 10), night(2, 20)], 20);
        let arrivals = Arrivals::of(&copy);
        let lost = |first| arrivals.lost(&Snapshots(first), &copy).len();
        assert_eq!([vec![], vec![night(1, 21)], vec![night(3, 21)]].map(lost), [2, 1, 0]);

        let twin = Snapshot { original: Some("00000001ff".to_owned()), ..night(3, 21) };
        let changes = Snapshot { tags: vec![CHANGES_TAG.to_owned()], ..night(3, 21) };
        let new = [night(3, 20), night(3, 0), night(3, 10), twin, changes];
        assert_eq!(new.map(|it| arrivals.is_impostor(&it, &copy)), [false, false, true, true, true]);
    }
}
