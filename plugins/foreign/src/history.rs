//! Compares a snapshot with a few earlier ones of its series, since another tool's backup has no ledger.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::loss::{self, Verdict};
use runbook_backup_core::measure::{Amount, File, Measure, Seen, is_dated, is_transient};
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::backup::Backup;
use crate::catalog::Snapshot;
use crate::layout::{Layout, Series};
use crate::paths::{file_name, is_in, parent};
use crate::tree::Tree;

/// The snapshots that are listed, counted back from the chosen one.
const STEPS_BACK: [usize; 4] = [1, 3, 7, 30];

/// The size from which an archive takes too long to list without a reason, since all of it has to be read.
const LARGE: u64 = 1 << 30;

/// The number of omitted files that `summary.awk` names at most.
const MOST_OMITTED: usize = 1000;

/// The way to restore an incremental archive.
pub(crate) const BY_HAND: &str =
    "unpack the full archive and each later one by hand, with `tar --extract --incremental`";

/// The inputs that say which changes are right.
#[derive(Input)]
pub(crate) struct Expected {
    /// A day such as "2026-12-24", or a snapshot. Data that had vanished by then are gone on purpose.
    #[input(default = "")]
    accept: String,
    /// Paths of the backup whose contents come and go, such as a queue.
    #[input(default)]
    volatile: Vec<String>,
}

/// Returns the message with which a step fails for these alarms. `time` is that of the snapshot.
pub(crate) fn explain(alarms: &[String], time: &str) -> String {
    let advice = format!("Keep those snapshots. If the change is right, give the step accept = \"{time:.10}\"");
    format!("data may have been lost:\n{}\n{advice}", alarms.join("\n"))
}

impl Expected {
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
        Some(format!("the archive {name} is incremental, and lacks files such as {file}: {BY_HAND}"))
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
        let (earlier, mut alarms, mut unread) =
            (self.earlier(backup, name, series.snapshot)?, BTreeMap::new(), Vec::new());
        let all = Vec::from_iter(backup.catalog.of_host(name).filter(|it| it.series == series.snapshot.series));
        let position = |snapshot: &Snapshot| all.iter().position(|it| *it == snapshot).unwrap_or_default();
        let mut gone = BTreeMap::new();
        let mut losses_since = |at: usize| match self.losses(backup, name, all[at], series, is_wanted, &mut gone) {
            Err(error) if error.kind() == Kind::Failed => {
                unread.push(format!("an earlier snapshot can't be compared: {}", error.message()));
                Ok(BTreeMap::new())
            }
            losses => losses,
        };
        if let Some(alarm) = self.increment(series) {
            return Ok(vec![alarm]);
        }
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
        if alarms.is_empty() && unread.len() == earlier.len() && !backup.is_urgent {
            return Ok(unread);
        }
        gone.retain(|path, _| !alarms.contains_key(path));
        unread.iter().chain(gone.values()).for_each(|it| warn!("{it}"));
        Ok(alarms.into_values().collect())
    }

    /// Returns the alarms that one earlier snapshot gives, by their paths. Adds the parts that have vanished to `gone`.
    fn losses(
        &self,
        backup: &Backup<'_>,
        name: &str,
        earlier: &Snapshot,
        now: &Series<'_>,
        is_wanted: &dyn Fn(&str) -> bool,
        gone: &mut BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>> {
        let old = [Series::new(backup.catalog.tool, name, earlier, backup.tree(earlier)?)];
        let (handle, time) = (backup.name_of(earlier), earlier.said(time::now()));
        let say = |path: &str, why: &str| format!("{path} {why} (the snapshot {handle} has them: {time})");
        let lasting = |tree: &Tree| self.measure("/", tree).lasting;
        // A part may have been removed on purpose, or renamed. It only rings if it has taken most of the backup along.
        let has_collapsed = loss::has_collapsed(lasting(&old[0].tree), lasting(&now.tree));
        let mut alarms = BTreeMap::new();
        for path in Layout::of(&old).parts.into_iter().map(|part| part.source) {
            if now.tree.has(&path) {
                if let (true, Verdict::Suspect(why)) = (is_wanted(&path), self.compare(&path, &old[0].tree, &now.tree))
                {
                    alarms.insert(path.clone(), say(&path, &why));
                }
            } else if now.tree.lacks(&path) && !is_dated(&path) {
                let had = self.measure(&path, &old[0].tree).lasting;
                let all = if has_collapsed && is_wanted(&path) { &mut alarms } else { &mut *gone };
                if had.files > 0 {
                    all.entry(path.clone()).or_insert_with(|| say(&path, &format!("is gone, and had {had}")));
                }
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
