//! Compares a snapshot with a few earlier ones of its series, since another tool's backup has no ledger.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::loss::{self, Verdict};
use runbook_backup_core::measure::{Amount, File, Measure, Seen, is_transient};
use runbook_backup_core::time::{self, is_dated};
use runbook_sdk::prelude::*;

use crate::backup::Backup;
use crate::catalog::Snapshot;
use crate::dates;
use crate::layout::{Layout, Series};
use crate::paths::{file_name, is_in, join, parent};
use crate::tree::Tree;

/// The snapshots that are listed, counted back from the chosen one.
const STEPS_BACK: [usize; 4] = [1, 3, 7, 30];

/// The size from which an archive takes too long to list without a reason, since all of it has to be read.
pub(crate) const LARGE: u64 = 1 << 30;

/// The number of omitted files that `summary.awk` names at most.
const MOST_OMITTED: usize = 1000;

/// A path that has lost data since an earlier snapshot.
#[derive(Clone)]
pub(crate) struct Loss {
    pub(crate) path: String,
    pub(crate) text: String,
    /// The ID of the last snapshot that has them.
    pub(crate) good: String,
    /// False for a part that may have been removed on purpose.
    pub(crate) rings: bool,
}

/// The inputs that say which changes are right.
#[derive(Default, Input)]
pub(crate) struct Expected {
    /// A day such as "2026-12-24", or a snapshot. Data that had vanished by then are gone on purpose.
    #[input(default = "")]
    accept: String,
    /// Paths of the backup whose contents come and go, such as a queue.
    #[input(default)]
    volatile: Vec<String>,
    /// Paths of the backup that stacks mount or read. Each is compared by itself, and has to have data.
    #[input(default)]
    pub(crate) mounted: Vec<String>,
}

/// Returns the message with which a step fails for these alarms. `time` is that of the snapshot.
pub(crate) fn explain(alarms: &[String], time: &str) -> String {
    let advice = format!("Keep those snapshots. If the change is right, give the step accept = \"{time:.10}\"");
    format!("data may have been lost:\n{}\n{advice}", alarms.join("\n"))
}

/// Returns what a path shares with those that only differ from it in dates and numbers.
fn kind_of(path: &str) -> String {
    dates::family(path).replace(|c: char| c.is_ascii_digit(), "")
}

/// Returns the kinds of paths that, taken together, have lost most of their data.
fn dwindled_kinds(before: &Tree, now: &Tree) -> BTreeSet<String> {
    let mut kinds = BTreeMap::<String, [Amount; 2]>::new();
    for (side, tree) in [before, now].into_iter().enumerate() {
        for (path, entry) in tree.all_in("/") {
            let sum = &mut kinds.entry(kind_of(path)).or_default()[side];
            *sum = [*sum, entry.amount()].into_iter().sum();
        }
    }
    kinds.into_iter().filter(|(_, [had, has])| loss::has_collapsed(*had, *has)).map(|it| it.0).collect()
}

impl Expected {
    pub(crate) fn of(mounted: Vec<String>) -> Self {
        Self { mounted, ..Self::default() }
    }

    /// Returns the earlier snapshots that one is compared with, the newest first.
    pub(crate) fn earlier<'a>(
        &self,
        backup: &'a Backup<'_>,
        name: &'a str,
        snapshot: &Snapshot,
    ) -> Result<Vec<&'a Snapshot>> {
        let accepted = if self.accept.is_empty() { Vec::new() } else { backup.catalog.choose(name, &self.accept)? };
        let since = accepted.into_iter().find(|it| it.series == snapshot.series);
        let series =
            backup.catalog.of_host(name).filter(|it| it.series == snapshot.series).take_while(|it| *it != snapshot);
        let before = Vec::from_iter(series.skip_while(|it| since.is_some_and(|since| since != *it)));
        let indexes = BTreeSet::from_iter(STEPS_BACK.map(|back| before.len().saturating_sub(back)));
        let is_worth_it = |it: &&Snapshot| !backup.is_urgent || it.packed < LARGE || it.packed > snapshot.packed;
        Ok(indexes.into_iter().rev().filter_map(|at| before.get(at).copied()).filter(is_worth_it).collect())
    }

    /// Says so if an archive only has the changes since an earlier one. Files that were excluded look the same.
    pub(crate) fn increment(&self, series: &Series<'_>) -> Option<String> {
        let omitted = &series.tree.omitted;
        let is_missed = |path: &&String| omitted.len() >= MOST_OMITTED || !self.comes_and_goes("/", path);
        let (name, file) = (&series.snapshot.handle, omitted.iter().find(is_missed)?);
        Some(format!(
            "the archive {name} is incremental, and lacks files such as {file}. `runbook inspect` looks for them in earlier ones"
        ))
    }

    /// True if a path in a part is volatile, or has the name of a cache or a log.
    fn comes_and_goes(&self, part: &str, path: &str) -> bool {
        let mut names =
            path[part.len().min(path.len())..].split('/').chain([file_name(part.trim_end_matches("/_data"))]);
        self.volatile.iter().any(|it| is_in(path, it.trim_end_matches('/')))
            || names.any(|name| is_transient(name) || name.contains(".log.") || matches!(name, "objects" | "pg_wal"))
    }

    /// Returns a sentence about each part that has lost data, and that `is_wanted`.
    pub(crate) fn alarms(
        &self,
        backup: &Backup<'_>,
        name: &str,
        series: &Series<'_>,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<String>> {
        let is_accepted =
            !self.accept.is_empty() && backup.catalog.choose(name, &self.accept)?.contains(&series.snapshot);
        if let Some(alarm) = self.increment(series).filter(|_| !is_accepted) {
            return Ok(vec![alarm]);
        }
        let (alarms, others): (Vec<_>, Vec<_>) =
            self.losses(backup, name, series, is_wanted)?.into_iter().partition(|it| it.rings);
        others.iter().for_each(|it| warn!("{}", it.text));
        let is_hollow = |path: &String| !series.tree.has_data(path) && !alarms.iter().any(|it| is_in(path, &it.path));
        let hollow = self.mounted_in(series).filter(|it| !is_accepted && is_wanted(it) && !self.comes_and_goes(it, it));
        let hollow = hollow.filter(is_hollow).map(|it| format!("{it} is missing or has no data, and a stack needs it"));
        Ok(alarms.iter().map(|it| it.text.clone()).chain(hollow).collect())
    }

    /// Returns the mounted paths of a series, with the dates that they have in its snapshot.
    pub(crate) fn mounted_in<'s>(&'s self, series: &'s Series<'_>) -> impl Iterator<Item = String> + 's {
        let all = self.mounted.iter().filter_map(|it| crate::selection::split(it).ok());
        let own = all.filter(|(name, _)| name.is_none_or(|it| it == series.snapshot.series));
        own.map(|(_, path)| series.tonight(&path))
    }

    /// Compares a snapshot with earlier ones.
    pub(crate) fn losses(
        &self,
        backup: &Backup<'_>,
        name: &str,
        series: &Series<'_>,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Loss>> {
        let (earlier, mut alarms, mut unread) =
            (self.earlier(backup, name, series.snapshot)?, BTreeMap::new(), Vec::new());
        let all = Vec::from_iter(backup.catalog.of_host(name).filter(|it| it.series == series.snapshot.series));
        let position = |snapshot: &Snapshot| all.iter().position(|it| *it == snapshot).unwrap_or_default();
        let mut gone = BTreeMap::new();
        let mut losses_since = |at: usize| match self.losses_since(backup, name, all[at], series, is_wanted, &mut gone)
        {
            Err(error) if error.kind() == Kind::Failed => {
                unread.push(format!("an earlier snapshot can't be compared: {}", error.message()));
                Ok(BTreeMap::new())
            }
            losses => losses,
        };
        let mut later = position(series.snapshot);
        for at in earlier.iter().map(|it| position(it)) {
            let mut losses = losses_since(at)?;
            // Each alarm names the last snapshot that has the data.
            for between in (at + 1..later).rev() {
                if losses.keys().all(|path| alarms.contains_key(path)) {
                    break;
                }
                alarms = losses_since(between)?.into_iter().chain(alarms).collect();
            }
            losses.append(&mut alarms);
            (alarms, later) = (losses, at);
        }
        let rings = alarms.is_empty() && unread.len() == earlier.len() && !backup.is_urgent;
        let unread = unread.into_iter().map(|text| Loss { path: "/".to_owned(), text, good: String::new(), rings });
        gone.retain(|path, _| !alarms.contains_key(path));
        Ok(alarms.into_values().chain(gone.into_values()).chain(unread).collect())
    }

    /// Returns the alarms that one earlier snapshot gives, by their paths. Adds the parts that have vanished to `gone`.
    fn losses_since(
        &self,
        backup: &Backup<'_>,
        name: &str,
        earlier: &Snapshot,
        now: &Series<'_>,
        is_wanted: &dyn Fn(&str) -> bool,
        gone: &mut BTreeMap<String, Loss>,
    ) -> Result<BTreeMap<String, Loss>> {
        let old = [Series::new(backup.catalog.tool, name, earlier, backup.tree(earlier)?)];
        let (handle, time) = (backup.name_of(earlier), earlier.said(time::now()));
        let say = |path: &str, why: &str, rings| {
            let text = format!("{path} {why} (the snapshot {handle} has them: {time})");
            Loss { path: path.to_owned(), text, good: earlier.id.clone(), rings }
        };
        let lasting = |tree: &Tree| self.measure("/", tree).lasting;
        // A part may have been removed on purpose, or renamed. It only rings if it has taken most of the backup along.
        let has_collapsed = loss::has_collapsed(lasting(&old[0].tree), lasting(&now.tree));
        let dwindled = if has_collapsed { dwindled_kinds(&old[0].tree, &now.tree) } else { BTreeSet::new() };
        let mounted =
            Vec::from_iter(self.mounted_in(now).map(|it| old[0].tonight(&it)).filter(|it| old[0].tree.has_data(it)));
        let (mut alarms, mut before, mut after) =
            (BTreeMap::<String, Loss>::new(), old[0].tree.clone(), now.tree.clone());
        let parts = Layout::of(&old).parts.into_iter().map(|part| part.source);
        // rsync writes into `.NAME.XXXXXX`.
        let is_unfinished = |path: &str| {
            let name =
                file_name(path).strip_prefix('.').and_then(|it| it.rsplit_once('.')).filter(|it| it.1.len() == 6);
            name.is_some_and(|it| it.0.contains('.') || old[0].tree.has(&join(parent(path), it.0)))
                && !old[0].tree.has(path)
        };
        let is_cut_off = now.snapshot.is_tree && now.tree.files_in("/").any(|it| is_unfinished(it.0));
        // Inner paths come first, so that a folder only rings for what else it has lost.
        for path in BTreeSet::from_iter(parts.chain(mounted.clone())).into_iter().rev() {
            let (had, today) = (self.measure(&path, &before).lasting, now.tonight(&path));
            // A part with a date makes way for a newer one, unless most of its kind are gone with it.
            let has_dwindled = dwindled.contains(&kind_of(&path));
            let is_gone = after.lacks(&path)
                && had.files > 0
                && (has_dwindled || !is_dated(file_name(&path)) || before.nearest(&path).is_folder);
            let why = match after.has(&today) {
                true if today != path => {
                    let has = self.measure(&today, &after).lasting;
                    let shrunk = loss::has_collapsed(had, has).then(|| format!("has {has} now, and had {had}"));
                    shrunk.or_else(|| (is_gone && has_dwindled).then(|| format!("is gone, and had {had}")))
                }
                true => match self.compare(&path, &before, &after) {
                    Verdict::Suspect(why) => Some(why),
                    _ => None,
                },
                false => is_gone.then(|| format!("is gone, and had {had}")),
            };
            let has = self.measure(&today, &after).lasting.files;
            let is_lost = |it: &&str| {
                today == path
                    && !self.comes_and_goes(&path, it)
                    && (after.lacks(it) || after.has(it) && !after.has_data(it))
            };
            let mut lost = before
                .all_in(&path)
                .filter(|it| it.1.files > 0 && (it.1.is_folder || is_cut_off || 10 * has < 9 * had.files))
                .map(|it| it.0)
                .filter(is_lost);
            let fewer = lost.next().filter(|_| {
                why.is_none() && (has < had.files || is_cut_off) && (is_cut_off || mounted.contains(&path))
            });
            let is_slight = fewer.is_some() && !is_cut_off;
            let fewer = fewer.map(|it| {
                format!(
                    "has {has} files, and had {}, such as {it}{}",
                    had.files,
                    if is_cut_off { ": rsync was interrupted" } else { "" }
                )
            });
            drop(lost);
            let Some(why) = why.or(fewer) else { continue };
            let matters = has_collapsed && (has_dwindled || !is_dated(&path))
                || after.has(&today)
                || mounted.iter().any(|it| is_in(it, &path));
            if (matters || is_cut_off) && !is_slight && is_wanted(&today) {
                alarms.retain(|inner, _| !is_in(inner, &path));
                alarms.insert(path.clone(), say(&path, &why, true));
                before.remove(&path);
                after.remove(&today);
            } else if is_slight || !after.has(&today) {
                gone.entry(path.clone()).or_insert_with(|| say(&path, &why, false));
            }
        }
        Ok(alarms)
    }

    fn compare(&self, part: &str, old: &Tree, new: &Tree) -> Verdict {
        let (mut good, now) = (self.measure(part, old), self.measure(part, new));
        good.sample.retain(|file| new.has(&file.name) || new.lacks(&file.name));
        let shape = |file: &File| file.name.replace(|c: char| c.is_ascii_hexdigit(), "");
        let by_name = BTreeMap::from_iter(now.sample.iter().map(|it| (&it.name, it)));
        let by_version = BTreeMap::from_iter(now.sample.iter().map(|it| ((it.bytes, it.time), it)));
        let by_shape = BTreeMap::from_iter(now.sample.iter().map(|it| (shape(it), it)));
        let best = |(at, file): (usize, &File)| {
            let found =
                by_name.get(&file.name).or(by_version.get(&(file.bytes, file.time))).or(by_shape.get(&shape(file)));
            Some((at, (*found?).clone()))
        };
        let matches = good.sample.iter().enumerate().filter_map(best).collect();
        loss::of_contents(&good, &Seen { measure: now, matches, ..Seen::default() })
    }

    /// Measures a part by its listing, which says nothing about the contents of files.
    fn measure(&self, part: &str, tree: &Tree) -> Measure {
        let comes_and_goes = |path: &str| self.comes_and_goes(part, path);
        let all = tree.nearest(part).amount();
        let mut measure =
            Measure { all, lasting: if comes_and_goes(part) { Amount::default() } else { all }, ..Measure::default() };
        for (path, entry) in tree.all_in(part).filter(|(path, _)| !comes_and_goes(parent(path))) {
            if comes_and_goes(path) {
                measure.lasting.files = measure.lasting.files.saturating_sub(entry.files);
                measure.lasting.bytes = measure.lasting.bytes.saturating_sub(entry.bytes);
            } else if entry.is_file {
                let time = time::parse(&entry.time).unwrap_or_default();
                measure.sample.push(File { name: path.to_owned(), bytes: entry.bytes, time, ..File::default() });
            }
        }
        measure
    }
}
