//! Tells a rollback from a loss. A restore notes on the host what it has replaced. If that then looks lost, it's compared
//! with the night that it came from.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use runbook_sdk::prelude::*;

use crate::jobs::{DATABASES, Job, Site};
use crate::ledger::{Answers, Item, Ledger};
use crate::loss::Verdict;
use crate::measure::{Amount, Measure, Source};
use crate::paths::is_in;
use crate::snapshots::{Snapshot, Snapshots};

/// Returns the jobs that note a rollback, and its undo. A place is the name of an item or a group, or a path in an item.
pub fn note(night: &str, places: &[String]) -> [Job; 2] {
    [night, "undone"].map(|word| Job::of("note_rollback", [word]).args(places))
}

struct Note<'a> {
    time: i64,
    night: &'a Snapshot,
    place: &'a str,
}

impl<'a> Note<'a> {
    /// Returns the last note of each place, the oldest first, unless it's undone.
    fn read(lines: &'a [String], all: &'a Snapshots) -> Vec<Self> {
        let mut notes: Vec<Self> = Vec::new();
        for line in lines {
            let [time, night, place] = Vec::from_iter(line.splitn(3, ' '))[..] else { continue };
            notes.retain(|it| it.place != place);
            notes.extend(time.parse().ok().zip(all.find(night)).map(|(time, night)| Self { time, night, place }));
        }
        notes
    }

    /// Returns the path in an item that has gone back. It's empty for the whole item.
    fn part_of(&self, item: &Item) -> Option<&'a str> {
        match &item.source {
            _ if item.name == self.place => Some(""),
            Source::Files(path, _) if is_in(self.place, path) => self.place.strip_prefix(path.trim_end_matches('/')),
            Source::Gone(_) if item.groups.contains(self.place) || is_in(&item.name, self.place) => Some(""),
            _ => None,
        }
    }
}

impl Measure {
    /// Expects a part as it was `earlier`, and the rest as before.
    fn take_part(&mut self, part: &str, earlier: &Self) {
        if part.is_empty() {
            *self = Self { origin: self.origin.clone(), ..earlier.clone() };
            return;
        }
        self.sample.retain(|it| !is_in(&it.name, part));
        self.sample.extend(earlier.sample.iter().filter(|it| is_in(&it.name, part)).cloned());
        self.databases.retain(|name, _| !is_in(name, part));
        self.databases.extend(earlier.databases.clone().into_iter().filter(|(name, _)| is_in(name, part)));
        let least = |a: Amount, b: Amount| Amount { files: a.files.min(b.files), bytes: a.bytes.min(b.bytes) };
        (self.all, self.lasting) = (least(self.all, earlier.all), least(self.lasting, earlier.lasting));
        self.compacted = self.compacted.min(earlier.compacted);
    }
}

impl Ledger {
    /// Like [`Self::add_night`], without the alarms that a rollback explains. The copy before that is kept. `read` returns
    /// the ledger of an earlier night.
    pub fn add_night_after_rollbacks(
        &mut self,
        site: &Site<'_>,
        items: &[Item],
        answers: &Answers,
        all: &Snapshots,
        read: impl Fn(&Snapshot) -> Result<Self>,
    ) -> Result<()> {
        let mut again = self.clone();
        self.add_night(site, items, answers)?;
        if self.suspects().next().is_none() {
            return Ok(());
        }
        // Without its note or its night, a rollback raises the alarm.
        let lines = site.look(DATABASES, &[Job::new("look_rollbacks")])?.pop().map(|it| it.lines).unwrap_or_default();
        let (notes, mut ledgers) = (Note::read(&lines, all), BTreeMap::new());
        let (mut left, mut has_any) = (items.to_vec(), false);
        for (name, _, good) in self.suspects() {
            let (Some(item), Some(record), Some(good)) =
                (items.iter().find(|it| it.name == *name), again.items.get_mut(name), all.find(good))
            else {
                continue;
            };
            let (mut expected, is_gone) = (None, matches!(item.source, Source::Gone(_)));
            for note in notes.iter().filter(|it| it.time > good.seconds() && it.night.id != good.id) {
                let Some(part) = note.part_of(item) else { continue };
                let earlier = match ledgers.entry(&note.night.id) {
                    Entry::Occupied(it) => it.into_mut(),
                    Entry::Vacant(it) => match read(note.night) {
                        Err(error) if error.kind() == Kind::Failed => continue,
                        ledger => it.insert(ledger?),
                    },
                };
                match earlier.items.get(name) {
                    Some(it) if it.good.is_none() && !is_gone => {
                        expected.get_or_insert_with(|| record.clone()).measure.take_part(part, &it.measure);
                    }
                    // The update had added it.
                    None if is_gone && !earlier.items.is_empty() => left.retain(|it| it.name != *name),
                    _ => {}
                }
            }
            match expected.map(|it| it.compare(site, item)) {
                Some(Err(error)) if error.kind() != Kind::Failed => return Err(error),
                None | Some(Err(_) | Ok((Verdict::Suspect(_), _))) => {}
                Some(Ok((_, seen))) => {
                    record.go_back_to(seen.measure);
                    has_any = true;
                }
            }
        }
        if has_any || left.len() < items.len() {
            again.add_night(site, &left, answers)?;
            *self = again;
        }
        Ok(())
    }
}
