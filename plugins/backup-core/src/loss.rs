//! Compares an item with its last good copy.
//!
//! Keeping a copy is cheap, and a false alarm is not. So there are three verdicts, and only one of them rings.

use crate::measure::{Amount, File, Measure, Origin, Seen, is_spare, is_transient};
use crate::paths::{file_name, matches};
use crate::words::{count, size};

/// The size below which a file may lose most of its bytes by an ordinary edit.
const SMALL: u64 = 1000;

/// Words in the names of tables whose rows come and go, or that a new installation has, too.
const ROUTINE_TABLES: &str = "changelog databasechangelog job jobs lock locks migration migrations notifications \
    session token tokens";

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
        let has_data = |file: &File| !matches!(file.signature.as_str(), "empty" | "zeros");
        let is_of_another_kind = match old.signature.as_str() {
            "" => old.bytes > 0 && !has_data(new) && new.time != old.time,
            signature => has_data(old) && new.signature != signature,
        };
        let has_its_name = new.name == old.name;
        if is_of_another_kind {
            if has_its_name { Self::Damaged } else { Self::Gone }
        } else if (new.bytes, new.time) == (old.bytes, old.time) {
            Self::Same
        } else if has_its_name && (1..=old.birth).contains(&new.birth) && new.bytes >= old.bytes / 2 {
            Self::Edited
        } else {
            Self::Remade
        }
    }
}

impl File {
    fn is_database(&self) -> bool {
        [".db", ".db3", ".sqlite", ".sqlite3", ".kdbx"].iter().any(|it| self.name.ends_with(it))
            && self.signature != "text"
    }

    fn is_dump(&self) -> bool {
        file_name(&self.name).split('.').skip(1).any(|ending| matches!(ending, "sql" | "dump"))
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

    /// Returns the number of its files or rows that are expected to stay.
    pub(crate) fn count(&self) -> u64 {
        self.lasting_tables().fold(self.lasting.files, |sum, (_, rows)| sum.saturating_add(rows))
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
        let is_outdated = earlier.former_restores.contains(&self.restored);
        if !self.restored.is_empty() && self.restored != earlier.restored && !is_outdated || same_birth == Some(true) {
            None
        } else if is_outdated {
            Some("is back on an earlier machine or disk, and wasn't restored there since".to_owned())
        } else if both(|it| &it.machine) == Some(false) && (same_birth, same_uuid) != (None, Some(true)) {
            Some("is on another machine, and wasn't restored there".to_owned())
        } else if both(|it| &it.disk) == Some(false) || same_uuid == Some(false) {
            Some(format!("isn't on the disk any more that was at {}: is its disk mounted?", earlier.disk))
        } else {
            (self.is_volume && same_birth == Some(false)).then(|| "was made anew, and not restored".to_owned())
        }
    }
}

/// Says which folder of an item is no longer where the backup reads it.
fn change_inside(good: &Measure, seen: &Seen) -> Option<String> {
    let fates = fates(good, seen);
    let is_own = |at: usize| good.sample.get(at).is_some_and(|file| fates.iter().any(|it| it.0 == file));
    if let Some((_, path)) = seen.links.iter().find(|(at, _)| is_own(**at)) {
        return Some(format!("has only a link where it had files, and {path:?} isn't saved"));
    }
    let is_missing = |disk: &&String| {
        let mut own = fates.iter().filter(|(file, _)| file.name.starts_with(*disk)).peekable();
        !seen.measure.disks.contains(disk) && own.peek().is_some() && own.all(|(_, fate)| *fate != Fate::Same)
    };
    // Snapshots and the volumes of pods are mounted for a while.
    let disk = good.disks.iter().filter(|it| !it.contains("/.zfs/") && !it.contains("/pods/")).find(is_missing)?;
    Some(format!("lacks the files in {:?}: is its disk mounted?", disk.trim_matches('/')))
}

/// Compares tonight's origin with that of the good copy. Data that somebody has moved whole are no reason to ring.
pub fn of_origin(good: &Measure, seen: &Seen) -> Verdict {
    let now = &seen.measure;
    if !good.origin.cluster.is_empty() && !now.origin.cluster.is_empty() && good.origin.cluster != now.origin.cluster {
        return Verdict::Suspect("is of another cluster: it was made anew, and not restored".to_owned());
    }
    if let Some(change) = change_inside(good, seen) {
        return Verdict::Suspect(change);
    }
    let Some(change) = now.origin.change_since(&good.origin).filter(|_| good.has_data()) else {
        return Verdict::Ordinary;
    };
    let fates = fates(good, seen);
    // A clone of a git repository has its texts with new times.
    let is_cloned = |old: &File| {
        old.signature == "text" && seen.matches.values().any(|it| (&it.name, it.bytes) == (&old.name, old.bytes))
    };
    let has_come_along = |(old, fate): &(&File, Fate)| *fate == Fate::Same || *fate != Fate::Damaged && is_cloned(old);
    let has_files = !fates.is_empty() && fates.iter().all(has_come_along);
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
    if !good.tables.is_empty() {
        return of_rows(good, &seen.measure);
    }
    match of_files(good, seen) {
        Verdict::Suspect(why) => Verdict::Suspect(why),
        verdict => verdict.max(of_databases(good, seen)).max(of_rows_in_files(good, seen)),
    }
}

/// Compares the rows of the databases among the files that are still there.
fn of_rows_in_files(good: &Measure, seen: &Seen) -> Verdict {
    let rows =
        |of: &Measure, name: &str| Some(Measure { tables: of.databases.get(name)?.clone(), ..Measure::default() });
    let verdict = |file: &File| -> Option<Verdict> {
        let (before, name) = (rows(good, &file.name)?, file.name.trim_start_matches('/'));
        Some(match rows(&seen.measure, &file.name).map(|now| of_rows(&before, &now)) {
            Some(Verdict::Suspect(why)) if !name.is_empty() => {
                Verdict::Suspect(format!("has lost data: {name:?} {why}"))
            }
            Some(Verdict::Remade) | None => Verdict::Doubtful,
            Some(verdict) => verdict,
        })
    };
    seen.matches.values().filter_map(verdict).max().unwrap_or(Verdict::Ordinary)
}

/// Compares the databases and dumps among the files. Each matters by itself, however small it is beside the others.
fn of_databases(good: &Measure, seen: &Seen) -> Verdict {
    let shrinkage = good.data().bytes.saturating_sub(seen.measure.data().bytes);
    let verdict = |(old, fate): (&File, Fate)| {
        let new = seen.matches.values().find(|it| it.name == old.name);
        let is_lost = match (fate, new) {
            (Fate::Damaged, _) => true,
            // A migration puts the rows into another file.
            (Fate::Gone, _) => old.is_database() && !is_spare(&old.name) && exceeds(shrinkage, old.bytes, MOST),
            (Fate::Remade, Some(new)) if old.is_database() && new.birth > old.birth => {
                has_lost(old.bytes, new.bytes, SOME)
            }
            (Fate::Remade, Some(new)) => has_lost(old.bytes, new.bytes, MOST),
            _ => return Verdict::Ordinary,
        };
        let name = old.name.trim_start_matches('/');
        match new.map_or(0, |it| it.bytes) {
            _ if is_lost => Verdict::Suspect(format!("has lost the data in {name:?}, which had {}", size(old.bytes))),
            bytes if old.is_database() && bytes <= old.bytes => Verdict::Doubtful,
            _ => Verdict::Ordinary,
        }
    };
    let counts = |it: &File| (it.is_database() || it.is_dump()) && it.bytes >= SMALL && !is_spare(file_name(&it.name));
    fates(good, seen).into_iter().filter(|(file, _)| counts(file)).map(verdict).max().unwrap_or(Verdict::Ordinary)
}

/// Tells a reset from a rewrite, for files that are [`Verdict::Remade`]: an application that begins anew has less.
pub(crate) fn of_remade(good: &Measure, seen: &Seen, is_habit: bool) -> Verdict {
    let (fates, before, now) = (fates(good, seen), good.data(), seen.measure.data());
    let has_its_name = |file: &File| seen.matches.values().any(|it| it.name == file.name);
    let remade = Vec::from_iter(fates.iter().filter(|(file, fate)| *fate == Fate::Remade && has_its_name(file)));
    // Editors make files anew, too.
    let may_be_edited = !seen.measure.origin.is_volume
        && remade.len() < 8
        && remade.iter().all(|(file, _)| matches!(file.signature.as_str(), "text" | "empty" | ""));
    // A backup without signatures knows no habits.
    let is_unusual = !is_habit && remade.iter().all(|(file, _)| !file.signature.is_empty());
    let is_all_new = fates.len() >= 3 && !fates.iter().any(|(_, fate)| matches!(fate, Fate::Same | Fate::Edited));
    let has_shrunk =
        before.bytes >= SMALL && has_lost(before.bytes, now.bytes, (1, 20)) || is_all_new && now.bytes < before.bytes;
    let is_reset = has_lost(before.bytes, now.bytes, MOST) || is_unusual && has_shrunk;
    match is_reset && !remade.is_empty() && !may_be_edited && fates.len() == good.sample.len() {
        true => Verdict::Suspect(format!("seems to have begun anew: it has {now}, and had {before}")),
        false => Verdict::Remade,
    }
}

/// True if the folder or database that has taken an item's place has begun without its data.
pub fn was_left_behind(good: &Measure, successor: &Seen) -> bool {
    has_lost(good.count(), successor.measure.count(), MOST)
        || has_lost(good.weight(), successor.measure.weight(), MOST)
            && of_contents(good, successor) >= Verdict::Remade
            && good.weight() >= SMALL
}

/// Says what is missing of the good copy's files, however little that is.
pub fn missing(good: &Measure, seen: &Seen) -> Option<String> {
    let missing = fates(good, seen).into_iter().filter(|(_, fate)| !matches!(fate, Fate::Same | Fate::Edited));
    match missing.max_by_key(|(file, _)| file.bytes) {
        Some((file, _)) => {
            Some(format!("files are gone or made anew, such as {:?}", file.name.trim_start_matches('/')))
        }
        None => (seen.measure.lasting.files < good.lasting.files)
            .then(|| format!("it has {}, and had {}", seen.measure.lasting, good.lasting)),
    }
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
    let (now, mut fates) = (&seen.measure, fates(good, seen));
    // The sums say nothing once some of the files are left out.
    let are_sums_comparable = new_patterns(good, now).next().is_none() || fates.len() == good.sample.len();
    // Databases are in a sample beyond their share.
    if (fates.len() as u64) < good.lasting.files
        && fates.iter().filter(|it| it.0.is_database() || it.0.is_dump()).count() < 15
    {
        fates.retain(|(file, _)| {
            !file.is_database() && !file.is_dump() || exceeds(file.bytes, good.lasting.bytes, MOST)
        });
    }
    let with = |wanted: &'static [Fate]| fates.iter().filter(|(_, fate)| wanted.contains(fate)).map(|(file, _)| *file);
    let amount = |wanted| with(wanted).map(|file| Amount { files: 1, bytes: file.bytes }).sum::<Amount>();
    let (sampled, lost) = (fates.len() as u64, amount(&[Fate::Damaged, Fate::Gone]));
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
    let is_emptied = |(name, files): (&String, &u64)| {
        *files >= 3 && has_lost(*files, now.parts.get(name).copied().unwrap_or_default(), MOST)
    };
    if is_doubtful || damaged > 0 || good.parts.iter().any(is_emptied) { Verdict::Doubtful } else { Verdict::Ordinary }
}

/// Compares rows. A migration renames, splits and merges tables, but keeps the rows.
pub fn of_rows(good: &Measure, now: &Measure) -> Verdict {
    let rows = Measure::count;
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
