//! Compares an item with its last good copy.
//!
//! Keeping a copy is cheap, and a false alarm is not. So there are three verdicts, and only one of them rings.

use crate::measure::{Amount, File, Measure, Origin, Seen, is_transient};
use crate::paths::matches;
use crate::words::{count, size};

/// The size below which a file may lose most of its bytes by an ordinary edit.
const SMALL: u64 = 1000;

/// Words in the names of tables whose rows come and go, or that a new installation has, too.
const ROUTINE_TABLES: &str = "changelog databasechangelog event events job jobs lock locks migration migrations \
    notifications session task tasks token tokens";

/// The result of a comparison, from best to worst. The texts continue the item's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Tonight's copy replaces the good one.
    Ordinary,
    /// Tonight's copy is the good one now, but the earlier one is kept, without a word.
    Doubtful,
    /// Like `Doubtful`, but a reset looks the same. It counts as suspect beside an item that is.
    Remade,
    /// The earlier copy stays the good one, and the user is told.
    Suspect(String),
}

/// The fate of a file of the sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// It's unchanged, perhaps under another name.
    Same,
    Edited,
    /// Another file of its kind has taken its place.
    Remade,
    /// It has been emptied, zeroed or encrypted.
    Damaged,
    Gone,
}

impl Fate {
    fn of(old: &File, new: Option<&File>) -> Self {
        let Some(new) = new else { return Self::Gone };
        let had_data = !matches!(old.signature.as_str(), "empty" | "zeros");
        let has_its_name = new.name == old.name;
        if had_data && new.signature != old.signature {
            if has_its_name { Self::Damaged } else { Self::Gone }
        } else if (new.bytes, new.time) == (old.bytes, old.time) {
            Self::Same
        } else if has_its_name && new.birth == old.birth && old.birth != 0 && new.bytes >= old.bytes / 2 {
            Self::Edited
        } else {
            Self::Remade
        }
    }
}

/// True if `part` is more than the fraction `above / below` of `whole`.
fn exceeds(part: u64, whole: u64, (above, below): (u8, u8)) -> bool {
    u128::from(part) * u128::from(below) > u128::from(whole) * u128::from(above)
}

/// True if more than a fraction of `before` is missing `now`.
fn has_lost(before: u64, now: u64, fraction: (u8, u8)) -> bool {
    exceeds(before.saturating_sub(now), before, fraction)
}

const MOST: (u8, u8) = (1, 2);
const SOME: (u8, u8) = (1, 4);
const NEARLY_ALL: (u8, u8) = (9, 10);

/// True if most files, or nearly all bytes, are gone.
pub fn has_collapsed(before: Amount, now: Amount) -> bool {
    has_lost(before.files, now.files, MOST) || before.bytes >= SMALL && has_lost(before.bytes, now.bytes, NEARLY_ALL)
}

impl Measure {
    /// Says how a snapshot or a restored copy falls short of this measure. Files may go between a measure and its copy.
    pub fn shortfall(&self, found: Amount) -> Option<String> {
        let wanted = self.data();
        let is_short =
            has_collapsed(wanted, found) || wanted.bytes >= SMALL && has_lost(wanted.bytes, found.bytes, MOST);
        is_short.then(|| format!("{found} of {}", self.all))
    }

    /// Returns its bytes or its rows.
    pub(crate) fn weight(&self) -> u64 {
        self.tables.values().fold(self.all.bytes, |sum, rows| sum.saturating_add(*rows))
    }

    pub(crate) fn has_data(&self) -> bool {
        self.all.files > 0 || self.weight() > 0
    }

    fn data(&self) -> Amount {
        Amount { bytes: self.lasting.bytes.saturating_add(self.compacted), ..self.lasting }
    }

    /// Returns the tables that have rows which are expected to stay.
    fn lasting_tables(&self) -> impl Iterator<Item = (&String, u64)> {
        let is_routine = |name: &str| {
            let word = name.rsplit(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
            is_transient(name) || ROUTINE_TABLES.split(' ').any(|it| it.eq_ignore_ascii_case(word))
        };
        self.tables.iter().filter(move |(name, rows)| **rows > 0 && !is_routine(name)).map(|(name, rows)| (name, *rows))
    }

    fn rows_of(&self, table: &str) -> u64 {
        self.tables.get(table).copied().unwrap_or_default()
    }
}

impl Origin {
    /// Says how it differs from an earlier one, unless a restore by runbook explains that.
    fn change_since(&self, earlier: &Self) -> Option<String> {
        let both = |field: fn(&Self) -> &String| {
            (!field(self).is_empty() && !field(earlier).is_empty()).then(|| field(self) == field(earlier))
        };
        let (same_birth, same_uuid) = (both(|it| &it.birth), both(|it| &it.uuid));
        if !self.restored.is_empty() && self.restored != earlier.restored || same_birth == Some(true) {
            None
        } else if both(|it| &it.machine) == Some(false) && (same_birth, same_uuid) != (None, Some(true)) {
            Some("is on another machine, and wasn't restored there".to_owned())
        } else if both(|it| &it.disk) == Some(false) || same_uuid == Some(false) {
            Some(format!("isn't on the disk any more that was at {}: is its disk mounted?", earlier.disk))
        } else {
            (self.is_volume && same_birth == Some(false)).then(|| "was made anew, and not restored".to_owned())
        }
    }
}

/// Compares tonight's origin with that of the good copy. Data that somebody has moved whole are no reason to ring.
pub fn of_origin(good: &Measure, seen: &Seen) -> Verdict {
    let now = &seen.measure;
    let Some(change) = now.origin.change_since(&good.origin).filter(|_| good.has_data()) else {
        return Verdict::Ordinary;
    };
    let fates = fates(good, seen);
    let has_files = !fates.is_empty() && fates.iter().all(|(_, fate)| *fate == Fate::Same);
    let has_rows = good.lasting_tables().all(|(name, rows)| !has_lost(rows, now.rows_of(name), (1, 100)));
    let is_whole = if good.tables.is_empty() {
        has_files && now.lasting.files >= good.lasting.files && now.data().bytes >= good.data().bytes
    } else {
        has_rows
    };
    if is_whole { Verdict::Doubtful } else { Verdict::Suspect(change) }
}

/// Compares tonight's files or rows with those of the good copy.
pub fn of_contents(good: &Measure, seen: &Seen) -> Verdict {
    if good.tables.is_empty() { of_files(good, seen) } else { of_rows(good, &seen.measure) }
}

fn new_patterns<'m>(good: &'m Measure, now: &'m Measure) -> impl Iterator<Item = &'m String> {
    now.without.iter().filter(|pattern| !good.without.contains(pattern))
}

/// Returns the files of the good sample that still belong to the item, each with its fate.
fn fates<'m>(good: &'m Measure, seen: &Seen) -> Vec<(&'m File, Fate)> {
    let is_left_out = |file: &File| {
        new_patterns(good, &seen.measure).any(|it| matches(&it.trim_start_matches("*/").replace('\\', ""), &file.name))
    };
    let own = good.sample.iter().enumerate().filter(|(_, file)| !is_left_out(file));
    own.map(|(at, file)| (file, Fate::of(file, seen.matches.get(&at)))).collect()
}

fn of_files(good: &Measure, seen: &Seen) -> Verdict {
    let (now, fates) = (&seen.measure, fates(good, seen));
    let with = |wanted: &'static [Fate]| fates.iter().filter(|(_, fate)| wanted.contains(fate)).map(|(file, _)| *file);
    let amount = |wanted| with(wanted).map(|file| Amount { files: 1, bytes: file.bytes }).sum::<Amount>();
    let (sampled, lost) = (fates.len() as u64, amount(&[Fate::Damaged, Fate::Gone]));
    // The sums say nothing once some of the files are left out.
    let are_sums_comparable = new_patterns(good, now).next().is_none() || fates.len() == good.sample.len();
    if are_sums_comparable && now.all.files == 0 && good.lasting.files > 0 {
        return Verdict::Suspect(format!("is empty, and had {}: is its disk mounted?", good.all));
    }
    if are_sums_comparable && has_collapsed(good.data(), now.data()) {
        return Verdict::Suspect(format!("has {}, and had {}", now.data(), good.data()));
    }
    // A sample has to be clearer than a whole list.
    let majority = if sampled >= good.lasting.files { MOST } else { (2, 3) };
    let damaged = amount(&[Fate::Damaged]).bytes;
    if exceeds(lost.files, sampled, majority) || damaged >= SMALL && exceeds(damaged, good.data().bytes, MOST) {
        let example = with(&[Fate::Damaged, Fate::Gone]).max_by_key(|file| file.bytes).map_or("", |file| &file.name);
        return Verdict::Suspect(match example.trim_start_matches('/') {
            "" => format!("was emptied or overwritten, and had {}", size(good.all.bytes)),
            name => format!("has lost files, or they were overwritten, such as {name:?}"),
        });
    }
    let replaced = amount(&[Fate::Damaged, Fate::Gone, Fate::Remade]);
    if exceeds(replaced.files, sampled, MOST) || exceeds(replaced.bytes, good.data().bytes, MOST) {
        return Verdict::Remade;
    }
    let has_shrunk = |of: fn(&Measure) -> Amount| {
        has_lost(of(good).files, of(now).files, SOME) || has_lost(of(good).bytes, of(now).bytes, SOME)
    };
    let is_doubtful = has_shrunk(Measure::data) || has_shrunk(|it| it.all) || exceeds(lost.files, sampled, SOME);
    if is_doubtful { Verdict::Doubtful } else { Verdict::Ordinary }
}

/// A migration renames, splits and merges tables, but keeps the rows.
fn of_rows(good: &Measure, now: &Measure) -> Verdict {
    let rows = |it: &Measure| it.lasting_tables().fold(0, |sum: u64, (_, rows)| sum.saturating_add(rows));
    let tables = good.lasting_tables().count() as u64;
    let emptied = good.lasting_tables().filter(|(name, _)| now.tables.get(*name) == Some(&0)).count() as u64;
    let is_wiped = now.weight() == 0 && (now.tables.is_empty() || tables > 0) && good.weight() > 0;
    if is_wiped {
        Verdict::Suspect(format!("is empty, and had {}", count(good.weight(), "row")))
    } else if has_lost(rows(good), rows(now), MOST) {
        Verdict::Suspect(format!("has {}, and had {}", count(rows(now), "row"), rows(good)))
    } else if exceeds(emptied, tables, MOST) && rows(now) < rows(good) {
        Verdict::Suspect(format!("has lost all rows in {emptied} of {}", count(tables, "table")))
    } else if good.lasting_tables().any(|(name, rows)| has_lost(rows, now.rows_of(name), SOME)) {
        if rows(now) < rows(good) { Verdict::Remade } else { Verdict::Doubtful }
    } else if has_lost(good.weight(), now.weight(), MOST) {
        Verdict::Doubtful
    } else {
        Verdict::Ordinary
    }
}

#[cfg(test)]
mod tests;
