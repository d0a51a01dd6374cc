//! Compares a snapshot with a few earlier ones of its series, since another tool's backup has no ledger.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::loss::{self, Verdict};
use runbook_backup_core::measure::{Amount, File, Measure, Seen, is_transient};
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::backup::Backup;
use crate::catalog::{Snapshot, Tool};
use crate::dates;
use crate::layout::{Layout, Series};
use crate::paths::{file_name, is_within, parent};
use crate::tree::Tree;

/// The snapshots that are listed, counted back from the chosen one.
const STEPS_BACK: [usize; 3] = [1, 7, 30];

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
        // Listing an archive means reading all of it.
        let is_worth_it = |it: &&Snapshot| backup.catalog.tool != Tool::Tar || it.bytes > snapshot.bytes;
        Ok(indexes.into_iter().rev().filter_map(|at| before.get(at).copied()).filter(is_worth_it).collect())
    }

    /// Returns a sentence about each part that has lost data, and that `is_wanted`.
    pub(crate) fn alarms(
        &self,
        backup: &Backup<'_>,
        name: &str,
        series: &Series<'_>,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<String>> {
        let mut alarms = BTreeMap::new();
        for snapshot in self.earlier(backup, name, series.snapshot)? {
            let old = match backup.tree(snapshot) {
                Err(error) if error.kind() == Kind::Failed => {
                    warn!("an earlier snapshot can't be compared: {}", error.message());
                    continue;
                }
                tree => [Series::new(backup.catalog.tool, name, snapshot, tree?)],
            };
            let parts = Layout::of(&old).parts.into_iter().map(|part| part.source);
            // A part that is gone with its folder has been removed on purpose, or has a date in its name.
            for path in parts.filter(|path| series.tree.has(path) && is_wanted(path)) {
                if let Verdict::Suspect(why) = self.compare(&path, &old[0].tree, &series.tree) {
                    let handle = if backup.catalog.tool == Tool::Restic {
                        &format!("{:.8}", snapshot.id)
                    } else {
                        &snapshot.handle
                    };
                    let alarm =
                        format!("{path} {why} (the snapshot {handle} has them: {})", snapshot.said(dates::now()));
                    alarms.entry(path).or_insert(alarm);
                }
            }
        }
        Ok(alarms.into_values().collect())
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
        loss::of_contents(&good, &Seen { measure: now, matches })
    }

    /// Measures a part by its listing, which says nothing about the contents of files.
    fn measure(&self, part: &str, tree: &Tree) -> Measure {
        let comes_and_goes = |path: &str| {
            let mut names =
                path[part.len().min(path.len())..].split('/').chain([file_name(part.trim_end_matches("/_data"))]);
            self.volatile.iter().any(|it| is_within(path, it.trim_end_matches('/')))
                || names
                    .any(|name| is_transient(name) || name.contains(".log.") || matches!(name, "objects" | "pg_wal"))
        };
        let whole = tree.nearest(part);
        let all = Amount { files: whole.files, bytes: whole.bytes };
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
