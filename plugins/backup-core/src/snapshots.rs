//! The snapshots of a repository, in the order in which they were made.
//!
//! A clock can be wrong, so each night has a number. `restic copy` and `restic tag` change ids, so nights refer to each
//! other by the id that a snapshot had at first.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::claim::SUSPECT_TAG;
use crate::proof::{self, Marker};
use crate::retention::CLOCK_SKEW;
use crate::time;

/// The start of the tag with a snapshot's number among those of its name.
pub const NUMBER_TAG: &str = "night=";

/// The start of a tag that names an earlier night, which retention has to keep.
pub const KEEP_TAG: &str = "keep=";

/// The start of a tag that names another snapshot with data of this night. An empty one stands for itself.
pub const NEEDS_TAG: &str = "needs=";

/// The start of the tag with a night's `FILES:BYTES:ROWS`, without those of suspect items.
pub const TOTALS_TAG: &str = "totals=";

/// The start of a tag `STACK=IMAGE`, for an image that the night before didn't have.
pub const UPDATE_TAG: &str = "update=";

/// The tag of a backup in which files are missing.
pub const INCOMPLETE_TAG: &str = "incomplete";

/// The tag of a backup that is only finished once another snapshot has the changes that were made during its copy.
pub const CATCHES_UP_TAG: &str = "catches-up";

/// The start of the tag of that snapshot. The backup's id follows.
pub const CHANGES_TAG: &str = "changes-during=";

/// The tag of that snapshot if there were no changes.
pub const QUIET_TAG: &str = "quiet";

/// Returns the host name of those snapshots, for the backups of `name`.
pub fn changes_host(name: &str) -> String {
    format!("{name}._moment")
}

/// A snapshot, as `restic snapshots --json` lists it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Snapshot {
    /// Its id in this repository.
    pub id: String,
    /// Its first id, if it has been copied or changed.
    pub original: Option<String>,
    /// The snapshot with which restic compared its files.
    pub parent: Option<String>,
    /// Its time by the saved host's clock.
    pub time: String,
    /// The name of the backup.
    #[serde(rename = "hostname")]
    pub host: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// The saved paths, as far as they were listed.
    pub paths: Vec<String>,
}

impl Snapshot {
    /// Returns a snapshot without paths.
    pub fn of(id: &str, time: &str, host: &str, tags: &[&str]) -> Self {
        let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
        Self { id: id.to_owned(), time: time.to_owned(), host: host.to_owned(), tags, ..Self::default() }
    }

    /// Returns the id by which other nights refer to it.
    pub fn lasting_id(&self) -> &str {
        self.original.as_deref().unwrap_or(&self.id)
    }

    /// True if its present or its first id begins like this.
    pub fn is(&self, id: &str) -> bool {
        self.id.starts_with(id) || self.lasting_id().starts_with(id)
    }

    /// True if it has this tag.
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|it| it == tag)
    }

    /// True if it's suspect or incomplete.
    pub fn may_lack_data(&self) -> bool {
        self.has_tag(SUSPECT_TAG) || self.has_tag(INCOMPLETE_TAG)
    }

    /// Returns the rest of each tag that starts with `prefix`.
    pub fn values<'s>(&'s self, prefix: &'s str) -> impl Iterator<Item = &'s str> {
        self.tags.iter().filter_map(move |tag| tag.strip_prefix(prefix))
    }

    /// Returns the short ids of the other snapshots with its data, if its tags list them.
    pub fn needs(&self) -> Option<BTreeSet<String>> {
        self.values(NEEDS_TAG).next()?;
        Some(self.values(NEEDS_TAG).filter(|id| !id.is_empty()).map(str::to_owned).collect())
    }

    /// Returns the number in the tag that starts with `prefix`, or 0.
    pub fn number(&self, prefix: &str) -> u64 {
        self.values(prefix).find_map(|value| value.parse().ok()).unwrap_or_default()
    }

    /// Returns its time in seconds since 1970.
    pub fn seconds(&self) -> i64 {
        time::parse(&self.time).unwrap_or_default()
    }

    /// Returns its age in seconds.
    pub fn age(&self) -> i64 {
        time::now().saturating_sub(self.seconds())
    }

    /// Returns its time as the saved host had it: "2026-12-18 03:44".
    pub fn minute(&self) -> String {
        self.time.get(..16).unwrap_or(&self.time).replace('T', " ")
    }

    /// Returns its time and age: "2026-12-18 03:44, 2 days old".
    pub fn said(&self) -> String {
        match self.age() {
            age if age < -CLOCK_SKEW => format!("{}, by a wrong clock", self.minute()),
            age => format!("{}, {} old", self.minute(), time::age(age)),
        }
    }
}

/// Snapshots, the oldest first.
#[derive(Debug, Clone, Default)]
pub struct Snapshots(pub Vec<Snapshot>);

impl Snapshots {
    /// Parses the lines of `look_snapshots`.
    pub fn parse(lines: &[String], now: i64) -> Result<Self> {
        let (mut all, mut members) = (Vec::new(), Vec::new());
        for line in lines {
            members.push(if line.starts_with("\"/") { format!("\"paths\":[{line}]") } else { line.clone() });
            if line.starts_with("\"id\"") {
                let snapshot: Value = serde_json::from_str(&format!("{{{}}}", members.join(",")))?;
                all.push(serde_json::from_value(snapshot)?);
                members.clear();
            }
        }
        let mut all = Self::ordered(all, now);
        for at in 0..all.0.len() {
            if all.was_cut_off(&all.0[at]) {
                all.0[at].tags.push(INCOMPLETE_TAG.to_owned());
            }
        }
        Ok(all)
    }

    /// Returns the snapshot with the changes that were made during a backup.
    pub fn changes_during(&self, night: &Snapshot) -> Option<&Snapshot> {
        self.0.iter().rfind(|it| it.values(CHANGES_TAG).any(|id| night.is(id)))
    }

    /// True if a backup has ended before it had caught up on them.
    pub fn was_cut_off(&self, night: &Snapshot) -> bool {
        night.has_tag(CATCHES_UP_TAG) && self.changes_during(night).is_none()
    }

    /// True if all snapshots that belong to a night are there.
    pub fn has_all_of(&self, night: &Snapshot) -> bool {
        !self.was_cut_off(night) && self.lost_parts(night).is_empty()
    }

    /// Returns the short ids of the snapshots that a night needs, and that are gone.
    pub fn lost_parts(&self, night: &Snapshot) -> Vec<String> {
        night.needs().into_iter().flatten().filter(|id| self.find(id).is_none()).collect()
    }

    /// Orders the snapshots of each name by their numbers. One without a number follows the night before its time.
    fn ordered(mut all: Vec<Snapshot>, now: i64) -> Self {
        // Several may be made within one second.
        all.sort_by(|a, b| (a.seconds(), &a.time).cmp(&(b.seconds(), &b.time)));
        let mut by_name: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        all.iter().enumerate().for_each(|(at, it)| by_name.entry(&it.host).or_default().push(at));
        let is_future = |snapshot: &Snapshot| snapshot.seconds() > now + CLOCK_SKEW;
        let mut ordered = all.clone();
        for slots in by_name.values() {
            // A night that is dated before one with a lower number tells nothing about the time.
            let mut numbers = BTreeSet::from_iter(
                slots.iter().map(|at| &all[*at]).filter(|it| !is_future(it)).map(|it| it.number(NUMBER_TAG)),
            );
            numbers.remove(&0);
            let (mut last, mut parents) = (0, BTreeSet::new());
            let mut ranked = Vec::from_iter(slots.iter().map(|at| {
                let (snapshot, number) = (&all[*at], all[*at].number(NUMBER_TAG));
                let is_misdated = parents.contains(&snapshot.id) || last > 0 && is_future(snapshot);
                parents.extend(&snapshot.parent);
                if numbers.remove(&number) && numbers.first().is_none_or(|lowest| *lowest > number) {
                    last = number;
                }
                (if number > 0 { Some(number) } else { (!is_misdated).then_some(last) }, *at)
            }));
            ranked.sort_unstable();
            slots.iter().zip(ranked).for_each(|(slot, (_, at))| ordered[*slot] = all[at].clone());
        }
        Self(ordered)
    }

    /// Finds the snapshot that another one refers to.
    pub fn find(&self, id: &str) -> Option<&Snapshot> {
        self.0.iter().find(|it| it.id.starts_with(id)).or_else(|| self.0.iter().rfind(|it| it.is(id)))
    }

    /// Returns the tag that puts a new snapshot of this name after all others.
    pub fn next_tag(&self, name: &str) -> String {
        let last = self.0.iter().filter(|it| it.host == name).map(|it| it.number(NUMBER_TAG)).max();
        format!("{NUMBER_TAG}{}", last.unwrap_or_default().saturating_add(1))
    }

    /// Returns the records of a backup's test restores, with the ids that its nights have in this repository.
    pub fn markers(&self, name: &str) -> Vec<Marker> {
        let host = proof::host(name);
        let own = self.0.iter().filter(|it| it.host == host);
        let mut markers = Vec::from_iter(own.filter_map(|it| Marker::read(&it.id, &it.time, &it.tags)));
        for Marker { proof, .. } in &mut markers {
            if let Some(night) = self.find(&proof.of) {
                proof.of.clone_from(&night.id);
            }
        }
        markers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Orders nights that are written as "ID YEAR TAG", in 2027.
    fn order(nights: &[&str]) -> String {
        let night = |text: &&str| {
            let words = Vec::from_iter(text.split(' '));
            let night = Snapshot::of(words[0], &format!("{}-01-01T03:00:00Z", words[1]), "nas", &words[2..]);
            let parent = night.values("after=").next().map(str::to_owned);
            Snapshot { parent, ..night }
        };
        Snapshots::ordered(nights.iter().map(night).collect(), 1_800_000_000).0.into_iter().map(|it| it.id).collect()
    }

    #[test]
    fn a_wrong_clock_changes_no_order() {
        assert_eq!(order(&["a 2024", "b 2036 night=1", "c 2025 night=2", "d 2026 night=3"]), "abcd");
        assert_eq!(order(&["a 2023", "b 2024 night=1", "c 1970 night=2"]), "abc");
        assert_eq!(order(&["a 2036", "b 2025 night=1"]), "ab");
        assert_eq!(order(&["a 2036", "b 2025 after=a"]), "ab");
    }

    #[test]
    fn the_nights_of_a_job_with_an_older_runbook_still_count() {
        assert_eq!(order(&["a 2022", "b 2023 night=1", "c 2024", "d 2025 night=2", "e 2026"]), "abcde");
    }
}
