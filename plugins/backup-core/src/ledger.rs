//! Remembers the last good copy of each item. Each night stores the whole ledger, and the next one continues it.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::claim::SUSPECT_TAG;
use crate::jobs::{Job, Site};
use crate::loss::{self, Verdict};
use crate::measure::{self, Amount, Measure, Origin, Seen, Source};
use crate::snapshots::{KEEP_TAG, NUMBER_TAG, Snapshot, Snapshots, TOTALS_TAG};
use crate::time::is_dated;

/// The user's answers about items. An answer names an item, or one of its groups.
#[derive(Default, Input)]
pub struct Answers {
    /// Stacks, paths, volumes or databases that are right as they are tonight. Their earlier copies may then expire. Give this for one run only.
    #[input(default = [])]
    pub accept: Vec<String>,
    /// Those whose contents come and go, such as a queue. The repository remembers this, until a name is given with `!` in front.
    #[input(default = [])]
    pub volatile: Vec<String>,
}

/// A folder, a volume or a database of tonight's backup.
#[derive(Debug, Clone)]
pub struct Item {
    /// Its name for people, which stays the same on another machine.
    pub name: String,
    /// The stacks or applications that it belongs to.
    pub groups: BTreeSet<String>,
    /// The way to measure it.
    pub source: Source,
    /// True if its name or its kind says that its contents come and go.
    pub is_transient: bool,
    /// What only the plugin knows of its origin: `is_volume`, `restored`, and perhaps `machine`.
    pub origin: Origin,
}

impl Item {
    /// Adds what the plugin knows to a measured origin.
    fn complete(&self, origin: &mut Origin) {
        (origin.is_volume, origin.restored) =
            (self.origin.is_volume && !self.is_transient, self.origin.restored.clone());
        if !self.origin.machine.is_empty() {
            origin.machine.clone_from(&self.origin.machine);
        }
    }
}

/// The number of rewrites from which they are an application's habit.
const HABIT: u8 = 2;

/// The memory of one item.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The groups of the item.
    pub groups: BTreeSet<String>,
    /// The measure of the last good copy.
    pub measure: Measure,
    /// The night with that copy, unless it's the ledger's own.
    pub good: Option<String>,
    /// The reason why the ledger's own night isn't trusted.
    pub suspect: Option<String>,
    /// The weight of that night's suspect copy.
    pub suspect_weight: u64,
    /// The fullest and the latest suspect copy since the good one, each with its night and weight.
    pub suspect_copies: Vec<(String, u64)>,
    /// The nights with earlier suspect copies. They may have data that were added after the good one.
    pub passed_over: Vec<String>,
    /// True if the user has said that its contents come and go.
    pub is_volatile: bool,
    /// True if its name or its kind says so.
    pub is_transient: bool,
    /// The nights before a doubtful change, each with the item's weight then: the largest, and the latest.
    pub kept: Vec<(String, u64)>,
    /// The night with the most files or rows, and their number, while the item has fewer.
    pub peak: Option<(String, u64)>,
    /// True if the good copy came with a doubtful change.
    pub is_doubtful: bool,
    /// True if the good copy is older than the ledger.
    pub is_unmeasured: bool,
    /// The number of good nights on which most of its files were new.
    pub rewrites: u8,
}

impl Record {
    /// Returns the record of a folder in an older backup, of which it's only known that it had files.
    pub fn unmeasured(groups: BTreeSet<String>, origin: Origin) -> Self {
        let measure = Measure { origin, all: Amount { files: 1, bytes: 0 }, ..Measure::default() };
        Self { groups, measure, is_unmeasured: true, ..Self::default() }
    }

    /// True if one of the user's words means this item.
    pub fn is_named(&self, name: &str, words: &[String]) -> bool {
        let mut words = words.iter().map(|word| word.trim().trim_end_matches('/'));
        words.any(|word| word == name || name.strip_prefix("the volume ") == Some(word) || self.groups.contains(word))
    }

    /// Returns the measure that a copy has to meet. There is none for files that come and go.
    pub fn expected(&self) -> Option<&Measure> {
        (!self.is_volatile && !self.is_transient).then_some(&self.measure)
    }

    /// True if its application often makes its files anew, as Redis does.
    pub fn is_often_rewritten(&self) -> bool {
        self.rewrites >= HABIT
    }

    /// Measures the item, and compares it with the good copy.
    pub fn compare(&self, site: &Site<'_>, item: &Item) -> Result<(Verdict, Seen)> {
        let seen = measure::measure(site, &[(&item.source, &self.measure.sample)])?.pop();
        let mut seen = seen.context("an answer is missing")??;
        item.complete(&mut seen.measure.origin);
        Ok((self.verdict(item, &seen), seen))
    }

    fn verdict(&self, item: &Item, seen: &Seen) -> Verdict {
        let contents = match &item.source {
            Source::Gone(why) if self.measure.has_data() => Verdict::Suspect(why.clone()),
            // Its only files may be those that don't count, such as a database.
            _ if self.is_unmeasured
                && (seen.measure.has_data() || seen.measure.without.iter().any(|it| it.starts_with('/'))) =>
            {
                Verdict::Ordinary
            }
            _ if self.is_unmeasured => Verdict::Suspect("is empty, and had files: is its disk mounted?".to_owned()),
            _ => match loss::of_contents(&self.measure, seen) {
                Verdict::Remade => loss::of_remade(&self.measure, seen, self.is_often_rewritten()),
                verdict => verdict,
            },
        };
        let worst = match (self.is_volatile, item.is_transient) {
            (true, _) => Verdict::Ordinary,
            (_, true) => Verdict::Doubtful,
            _ => contents.clone(),
        };
        match loss::of_origin(&self.measure, seen) {
            Verdict::Suspect(why) => Verdict::Suspect(why),
            origin => origin.max(contents.min(worst)),
        }
    }

    /// Takes over the memory of a `later` night, for an item that has gone back to this copy.
    pub fn go_back_from(&mut self, mut later: Self, night: &Snapshot) {
        later.good = Some(night.lasting_id().to_owned());
        later.is_doubtful = false;
        later.keep_peak(&self.measure);
        later.keep_good_copy(&self.measure);
        (self.kept, self.peak, self.is_volatile) = (later.kept, later.peak, later.is_volatile);
        self.passed_over = later.passed_over;
    }

    /// Expects the item as a rollback has left it, and keeps the good copy.
    pub(crate) fn go_back_to(&mut self, mut tonight: Measure) {
        self.is_doubtful = false;
        self.keep_peak(&tonight);
        self.keep_good_copy(&tonight);
        tonight.origin.follow(&self.measure.origin);
        self.measure = tonight;
    }

    /// Takes over the suspect copies of a `later` night, for a record that was read from the good one.
    pub fn continue_from(&mut self, later: Option<Self>, night: &Snapshot) {
        let Self { suspect_copies, suspect_weight, .. } = later.unwrap_or_default();
        // A night without a weight was empty, or wasn't measured. Only the last of those stays.
        self.suspect_copies = suspect_copies.into_iter().filter(|(_, weight)| *weight > 0).collect();
        self.suspect_copies.push((night.lasting_id().to_owned(), suspect_weight));
    }

    /// Keeps the suspect copies of an item that is good again.
    fn pass_over(&mut self) {
        let nights = Vec::from_iter(self.suspect_copies.drain(..).map(|(night, _)| night));
        self.passed_over.retain(|night| !nights.contains(night));
        self.passed_over.extend(nights);
        self.passed_over.retain(|_| !self.is_volatile);
    }

    /// Notes tonight's suspect copy. Of the earlier ones, only a fuller one stays.
    fn note_suspect(&mut self, tonight: &Measure) {
        if tonight.has_data() {
            self.suspect_weight = tonight.weight().max(1);
            let fullest = self.suspect_copies.drain(..).max_by_key(|(_, weight)| *weight);
            self.suspect_copies.extend(fullest.filter(|(_, weight)| *weight > self.suspect_weight));
        }
    }

    /// Returns the nights that retention has to keep for it.
    fn nights(&self) -> impl Iterator<Item = &String> {
        let weighed = self.kept.iter().chain(&self.peak).chain(&self.suspect_copies);
        weighed.map(|(night, _)| night).chain(&self.passed_over).chain(&self.good)
    }

    /// Keeps the night before a decline, of which each step may be too small for a doubt.
    fn keep_peak(&mut self, tonight: &Measure) {
        let count = self.measure.count();
        let has_declined = tonight.count() < count - count / 100 && self.expected().is_some();
        let before = self.good.clone().filter(|_| has_declined).map(|night| (night, count));
        self.peak = self.peak.take().filter(|(_, most)| tonight.count() < *most).or(before);
    }

    /// Keeps the good copy, which is about to be replaced. A second doubtful night doesn't push the first one's out.
    fn keep_good_copy(&mut self, tonight: &Measure) {
        let mut others = self.kept.iter().map(|(_, weight)| *weight).chain([tonight.weight()]);
        let is_peak = others.all(|weight| weight < self.measure.weight());
        let Some(night) = self.good.clone().filter(|_| !self.is_doubtful || is_peak) else { return };
        let largest = self.kept.drain(..).max_by_key(|(_, weight)| *weight);
        self.kept.extend(largest.filter(|(_, weight)| *weight >= self.measure.weight()));
        self.kept.push((night, self.measure.weight()));
    }
}

/// The memory of a backup. It's stored as JSON, so a field may be added, but never renamed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// The records, by the names of their items. One stays when its item is no longer saved.
    pub items: BTreeMap<String, Record>,
    /// Nights that are kept, because their successor couldn't be compared with them.
    pub kept: BTreeSet<String>,
    /// True if there are earlier nights, and none could be read tonight.
    #[serde(skip)]
    pub is_uncompared: bool,
}

impl Ledger {
    /// Prepares the ledger of `night` for a later one. It forgets the copies that somebody has removed.
    pub fn inherited(mut self, night: &Snapshot, all: &Snapshots) -> Self {
        self.items.retain(|_, record| {
            let weight = std::mem::take(&mut record.suspect_weight);
            record.suspect_copies.extend((weight > 0).then(|| (night.lasting_id().to_owned(), weight)));
            record.suspect_copies.retain(|(id, _)| all.find(id).is_some());
            record.passed_over.retain(|id| all.find(id).is_some());
            record.peak.take_if(|(id, _)| all.find(id).is_none());
            record.kept.retain(|(id, _)| all.find(id).is_some());
            all.find(record.good.get_or_insert_with(|| night.lasting_id().to_owned())).is_some()
        });
        self.kept.retain(|id| all.find(id).is_some());
        self
    }

    /// Returns the ledger that tonight continues. `nights` has the oldest first.
    pub fn continued(nights: &[&Snapshot], all: &Snapshots, read: impl Fn(&Snapshot) -> Result<Self>) -> Result<Self> {
        let numbered = Vec::from_iter(nights.iter().copied().filter(|night| night.number(NUMBER_TAG) > 0));
        let (last, mut kept) = Self::last_readable(&numbered, read)?;
        let Some((night, ledger)) = last else { return Ok(Self::first(kept)) };
        let mut ledger = ledger.inherited(night, all);
        ledger.kept.append(&mut kept);
        Ok(ledger)
    }

    /// Returns a ledger that continues none. It keeps the nights that can't be read.
    pub fn first(unread: BTreeSet<String>) -> Self {
        Self { is_uncompared: !unread.is_empty(), kept: unread, ..Self::default() }
    }

    /// Reads the last night. A damaged one is a reason to make a new one, so a few earlier ones are tried instead. It also
    /// returns the nights that were passed over, and those that they keep.
    #[expect(clippy::type_complexity, reason = "a name for the pair would say less")]
    pub fn last_readable<'s, T>(
        nights: &[&'s Snapshot],
        read: impl Fn(&Snapshot) -> Result<T>,
    ) -> Result<(Option<(&'s Snapshot, T)>, BTreeSet<String>)> {
        let mut kept = BTreeSet::new();
        for night in nights.iter().rev().take(3) {
            match read(night) {
                Ok(found) => return Ok((Some((night, found)), kept)),
                Err(error) if error.kind() != Kind::Failed => return Err(error),
                Err(error) => warn!("tonight isn't compared with {}, which stays: {}", night.minute(), error.message()),
            }
            kept.extend(night.values(KEEP_TAG).chain([night.lasting_id()]).map(str::to_owned));
        }
        Ok((None, kept))
    }

    /// Measures tonight's items, and compares each with its last good copy. The ledger must be [inherited](Self::inherited).
    pub fn add_night(&mut self, site: &Site<'_>, items: &[Item], answers: &Answers) -> Result<()> {
        let sample = |item: &Item| self.items.get(&item.name).map_or(&[][..], |it| &it.measure.sample);
        let all = measure::measure(site, &Vec::from_iter(items.iter().map(|item| (&item.source, sample(item)))))?;
        let mut measured = Vec::new();
        for (item, seen) in items.iter().zip(all) {
            match seen {
                Ok(seen) => measured.push((item, Some(seen))),
                Err(error) => {
                    warn!("{} isn't compared, so its last good copy stays: {}", item.name, error.message());
                    measured.push((item, None));
                }
            }
        }
        for word in self.judge(measured, answers) {
            warn!("the answer about {word:?} has no effect: the backup has nothing of that name");
        }
        Ok(())
    }

    /// Like [`Self::add_night`], for an item that the plugin distrusts for a reason of its own.
    pub fn add_suspect(&mut self, site: &Site<'_>, item: &Item, why: &str) -> Result<()> {
        let seen = measure::measure(site, &[(&item.source, &[])])?.pop().and_then(Result::ok).unwrap_or_default();
        let record = self.items.entry(item.name.clone()).or_default();
        record.suspect = Some(why.to_owned());
        record.note_suspect(&seen.measure);
        Ok(())
    }

    /// Like [`Self::add_night`], for a backup of one database whose rows the plugin has counted.
    pub fn add_rows(&mut self, name: &str, measure: Measure, is_accepted: bool) {
        let (source, origin) = (Source::Database(Job::default(), None), Origin::default());
        let item = Item { name: name.to_owned(), groups: [].into(), source, is_transient: false, origin };
        let answers = Answers { accept: Vec::from_iter(is_accepted.then(|| name.to_owned())), volatile: Vec::new() };
        self.judge(vec![(&item, Some(Seen { measure, ..Seen::default() }))], &answers);
    }

    /// Returns the answers that name nothing.
    fn judge(&mut self, mut measured: Vec<(&Item, Option<Seen>)>, answers: &Answers) -> Vec<String> {
        let lasting = Vec::from_iter(answers.volatile.iter().filter_map(|it| it.strip_prefix('!')).map(str::to_owned));
        let is_known = |name: &String| self.items.contains_key(name);
        let new =
            measured.iter().filter(|(item, _)| matches!(item.source, Source::Database(..)) && !is_known(&item.name));
        let new = Vec::from_iter(new.filter_map(|(item, seen)| Some((*item, seen.clone()?))));

        let (mut verdicts, mut alarmed) = (BTreeMap::new(), BTreeSet::new());
        for (item, seen) in &mut measured {
            let Some(seen) = seen else {
                if let Some(record) = self.items.get_mut(&item.name).filter(|it| it.expected().is_some()) {
                    record.suspect.get_or_insert_with(|| "can't be measured any more".to_owned());
                }
                continue;
            };
            item.complete(&mut seen.measure.origin);
            let record = self.items.entry(item.name.clone()).or_default();
            (record.groups, record.is_transient) = (item.groups.clone(), item.is_transient);
            record.is_volatile |= record.is_named(&item.name, &answers.volatile);
            record.is_volatile &= !record.is_named(&item.name, &lasting);
            // A database may go on under another name, or in another engine.
            let takes_over = |(other, its): &(&Item, Seen)| {
                let has_the_rows = !matches!(loss::of_contents(&record.measure, its), Verdict::Suspect(_));
                has_the_rows && !record.measure.tables.is_empty() && !other.groups.is_disjoint(&item.groups)
            };
            let verdict = match item.source {
                _ if record.is_named(&item.name, &answers.accept) => Verdict::Ordinary,
                Source::Gone(_) if new.iter().any(takes_over) => Verdict::Doubtful,
                _ => record.verdict(item, seen),
            };
            alarmed.extend(item.groups.iter().filter(|_| matches!(verdict, Verdict::Suspect(_))).cloned());
            verdicts.insert(&item.name, verdict);
        }

        let present = BTreeSet::from_iter(measured.iter().map(|(item, _)| &item.name));
        self.items.iter_mut().filter(|(name, _)| !present.contains(name)).for_each(|(_, record)| record.suspect = None);
        for (item, seen) in &measured {
            let (Some(seen), Some(record), Some(verdict)) =
                (seen, self.items.get_mut(&item.name), verdicts.get(&item.name))
            else {
                continue;
            };
            record.suspect = match verdict {
                Verdict::Suspect(why) => Some(why.clone()),
                Verdict::Remade if !alarmed.is_disjoint(&item.groups) => {
                    Some("has changed much at the same time".to_owned())
                }
                _ => None,
            };
            if record.suspect.is_some() {
                record.note_suspect(&seen.measure);
            } else if !matches!(item.source, Source::Gone(_)) {
                record.pass_over();
                if *verdict != Verdict::Ordinary {
                    record.keep_good_copy(&seen.measure);
                }
                record.keep_peak(&seen.measure);
                let is_rewrite = record.measure.origin.restored == seen.measure.origin.restored
                    && loss::of_contents(&record.measure, seen) == Verdict::Remade;
                (record.rewrites, record.is_unmeasured) = (record.rewrites.saturating_add(is_rewrite.into()), false);
                let earlier = std::mem::replace(&mut record.measure, seen.measure.clone());
                record.measure.origin.follow(&earlier.origin);
                (record.good, record.is_doubtful) = (None, *verdict != Verdict::Ordinary);
            }
        }

        let words = answers.accept.iter().chain(&answers.volatile).map(|it| it.trim_start_matches('!').to_owned());
        let is_unknown =
            |word: &String| !self.items.iter().any(|(name, it)| it.is_named(name, std::slice::from_ref(word)));
        let unknown = words.filter(is_unknown).collect();
        self.release(&answers.accept);
        self.thin_out(&present);
        self.items.retain(|_, it| it.good.is_none() || it.is_volatile || it.measure.has_data() || !it.kept.is_empty());
        unknown
    }

    /// Forgets vanished items whose names only differ in a date, except for the largest and the last. Otherwise, a path
    /// with a new name each night would keep all nights.
    fn thin_out(&mut self, present: &BTreeSet<&String>) {
        let mut series: BTreeMap<String, Vec<(u64, String)>> = BTreeMap::new();
        for (name, record) in self.items.iter().filter(|(name, _)| !present.contains(name) && is_dated(name)) {
            let shape = name.replace(|c: char| c.is_ascii_digit(), "");
            series.entry(shape).or_default().push((record.measure.weight(), name.clone()));
        }
        for mut items in series.into_values() {
            items.pop();
            items.sort();
            items.pop();
            items.iter().for_each(|(_, name)| drop(self.items.remove(name)));
        }
    }

    /// Lets the earlier copies of these items expire.
    fn release(&mut self, words: &[String]) {
        self.items.retain(|name, record| record.good.is_none() || !record.is_named(name, words));
        self.items
            .iter_mut()
            .filter(|(name, it)| it.is_named(name, words))
            .for_each(|(_, it)| (it.kept, it.peak, it.passed_over) = (Vec::new(), None, Vec::new()));
    }

    /// Returns the suspect items, each with the night of its good copy.
    pub fn suspects(&self) -> impl Iterator<Item = (&String, &Record, &str)> {
        let suspects = self.items.iter().filter(|(_, record)| record.suspect.is_some());
        suspects.filter_map(|(name, record)| Some((name, record, record.good.as_deref()?)))
    }

    /// Returns the items with data that its night doesn't have, although they aren't suspect, each with its last night.
    pub fn dropped<'s>(&self, all: &'s Snapshots) -> impl Iterator<Item = (&String, &'s Snapshot)> {
        let lasting = self.items.iter().filter(|(name, it)| it.expected().is_some() && !is_dated(name));
        let dropped = lasting.filter(|(_, it)| it.suspect.is_none() && it.measure.has_data());
        dropped.filter_map(|(name, it)| Some((name, all.find(it.good.as_ref()?)?)))
    }

    /// Returns a sentence about each item that has shrunk by a quarter without an alarm, and whose fullest night is kept.
    pub fn shrunk(&self, all: &Snapshots) -> Vec<String> {
        let sentence = |(name, record): (&String, &Record)| {
            let (night, most) = record.peak.as_ref().filter(|(_, most)| record.measure.count() < most - most / 4)?;
            let (night, now) = (all.find(night)?, record.measure.count());
            Some(format!(
                "{name} has {now} files or rows. The snapshot {:.8} of {} has {most}",
                night.id,
                night.minute()
            ))
        };
        self.items.iter().filter(|(_, it)| it.expected().is_some()).filter_map(sentence).collect()
    }

    /// Returns a sentence about each suspect item.
    pub fn alarms(&self, all: &Snapshots) -> Vec<String> {
        let alarm = |(name, record, good): (&String, &Record, &str)| {
            let night = all.find(good).map_or_else(|| "gone".to_owned(), |it| format!("from {}", it.minute()));
            format!("{name} {} (its last good copy is {night})", record.suspect.as_deref().unwrap_or_default())
        };
        let uncompared =
            self.is_uncompared.then(|| "the last nights can't be read, so nothing was compared".to_owned());
        self.suspects().map(alarm).chain(uncompared).collect()
    }

    /// Returns the message with which a night with these alarms fails.
    pub fn explain(&self, alarms: &[String]) -> String {
        if self.is_uncompared {
            return format!("{}. All is saved. Look at your data, and run `restic check`", alarms.join("\n"));
        }
        let names = Vec::from_iter(self.suspects().map(|(name, ..)| name.trim_start_matches("the volume ")));
        let names = if names.is_empty() { json!(["STACK"]) } else { json!(names) };
        format!(
            "data may have been lost:\n{}\nAll is saved, but a restore takes the good copies, and retention keeps them. If \
             the change is right, run once with the input accept={names}. For data that come and go, use `volatile`",
            alarms.join("\n")
        )
    }

    /// Returns the first option for `back_up` on a later night, if there are so many files that restic shouldn't scan them.
    pub fn scan_option(&self) -> Option<&'static str> {
        (self.items.values().map(|it| it.measure.all).sum::<Amount>().files > measure::MANY_FILES)
            .then_some("--no-scan")
    }

    /// Returns the tags by which retention knows what to keep, without reading the ledger.
    pub fn tags(&self) -> BTreeSet<String> {
        let of_items = self.items.values().flat_map(Record::nights);
        let kept = of_items.chain(&self.kept).map(|id| format!("{KEEP_TAG}{id:.8}"));
        kept.chain(self.suspects().map(|_| SUSPECT_TAG.to_owned())).collect()
    }

    /// Returns the tag by which a list of nights shows their sizes, without reading each.
    pub fn totals_tag(&self) -> Option<String> {
        let own = || self.items.values().filter(|it| it.good.is_none()).map(|it| &it.measure);
        let sum = |of: fn(&Measure) -> u64| own().map(of).fold(0, u64::saturating_add);
        let rows = sum(|it| it.tables.values().copied().fold(0, u64::saturating_add));
        own().next().map(|_| format!("{TOTALS_TAG}{}:{}:{rows}", sum(|it| it.all.files), sum(|it| it.all.bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays nights of one database, written as "ROWS WORD...", and returns the tags of the last one.
    fn tags_after(nights: &[&str]) -> String {
        let (mut ledger, mut all) = (Ledger::default(), Snapshots::default());
        for (number, night) in nights.iter().enumerate() {
            if let Some(last) = all.0.last() {
                ledger = serde_json::from_value::<Ledger>(json!(ledger)).unwrap().inherited(last, &all);
            }
            let restored = night.split(' ').find(|it| it.starts_with("restore")).unwrap_or_default().to_owned();
            let origin = Origin { machine: night.contains("moved").to_string(), restored, ..Origin::default() };
            let (source, groups) = (Source::Database(Job::default(), None), ["wiki".to_owned()].into());
            let name = if night.contains("dated") { format!("db-2026-12-{}", number + 1) } else { "db".to_owned() };
            let item = Item { name, groups, source, is_transient: false, origin };
            let seen = night.split(' ').next().unwrap().parse().ok().map(|rows| Seen {
                measure: Measure { tables: [("pages".to_owned(), rows)].into(), ..Measure::default() },
                ..Seen::default()
            });
            let answer = |word| Vec::from_iter(night.contains(word).then(|| "wiki".to_owned()));
            let measured = Vec::from_iter((!night.contains("absent")).then_some((&item, seen)));
            ledger.judge(measured, &Answers { accept: answer("accept"), volatile: answer("volatile") });
            all.0.push(Snapshot::of(&number.to_string(), "", "nas", &[]));
        }
        Vec::from_iter(ledger.tags()).join(" ")
    }

    #[test]
    fn the_good_copy_stays_until_the_data_are_back_or_the_user_accepts() {
        assert_eq!(tags_after(&["90", "99", "1", "2", "unreadable"]), "keep=1 keep=3 runbook-suspect");
        assert_eq!(tags_after(&["99", "absent", "absent", "1"]), "keep=0 runbook-suspect");
        assert_eq!(tags_after(&["99", "absent"]), "keep=0");
        assert_eq!(tags_after(&["99", "unreadable"]), "keep=0 runbook-suspect");
        for ending in ["unreadable accept", "99 accept", "1 accept", "absent accept"] {
            assert_eq!(tags_after(&["99", "1", ending]), "", "{ending}");
        }
    }

    #[test]
    fn the_fullest_and_the_last_suspect_copy_stay_after_the_data_are_back() {
        let nights = ["99", "5", "9", "2", "1", "0", "99", "99"];
        assert_eq!(tags_after(&nights), "keep=2 keep=4");
        assert_eq!(tags_after(&[&nights[..], &["10", "99"]].concat()), "keep=2 keep=4 keep=8");
        assert_eq!(tags_after(&[&nights[..], &["99 accept"]].concat()), "");
        assert_eq!(tags_after(&[&["99"][..], &["1", "99"].repeat(5)].concat()), "keep=1 keep=3 keep=5 keep=7 keep=9");
    }

    #[test]
    fn a_restore_only_explains_another_machine_once() {
        let nights = ["90", "90 moved restore1", "95 restore2", "99 restore2"];
        assert_eq!(tags_after(&nights), "");
        assert_eq!(tags_after(&[&nights[..], &["90 moved restore1"]].concat()), "keep=3 runbook-suspect");
        assert_eq!(tags_after(&[&nights[..], &["90 moved restore1", "99 moved restore3"]].concat()), "keep=4");
    }

    #[test]
    fn a_slow_loss_keeps_the_largest_copy_without_an_alarm() {
        assert_eq!(tags_after(&["99", "60", "40", "40", "25", "25", "15"]), "keep=0 keep=5");
        assert_eq!(tags_after(&["90", "99", "80", "65", "66", "55"]), "keep=1");
        assert_eq!(tags_after(&["99", "90", "99"]), "");
    }

    #[test]
    fn a_new_name_each_night_keeps_only_two_of_them() {
        assert_eq!(tags_after(&["5 dated", "9 dated", "5 dated", "5 dated", "5 dated", "5 dated"]), "keep=1 keep=4");
    }

    #[test]
    fn one_answer_makes_an_item_volatile_but_not_its_origin() {
        assert_eq!(tags_after(&["99", "1", "1 volatile", "99", "0"]), "");
        assert_eq!(tags_after(&["99 volatile", "1 moved"]), "keep=0 runbook-suspect");
    }
}
