//! The order of runs, which neither the time zone nor a wrong clock can change.
//!
//! Each run has a position: the time in milliseconds since 1970, but at least one more than that of every other run (a
//! hybrid logical clock). So a new run always comes last, and runs that were copied from another computer are sorted in
//! by their time. A run of a version without positions is sorted by the time of its first record.
//!
//! The position is stored in the name of an empty file in the run's folder. A name needs no space on a full disk, and
//! becomes durable together with the folder.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use runbook_model::journal;

use crate::clock;

const PREFIX: &str = "position-";

/// The number of bytes at the start of a journal that is sure to include the time of its first record.
const JOURNAL_HEAD: usize = 128;

/// Returns the positions and names of the runs in a folder.
pub(super) fn newest_first(root: &Path) -> io::Result<Vec<(u64, String)>> {
    let entries = match fs::read_dir(root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut runs: Vec<(u64, String)> = entries
        .flatten()
        .filter_map(|entry| Some((position(&entry.path())?, entry.file_name().into_string().ok()?)))
        .collect();
    runs.sort_unstable_by(|a, b| b.cmp(a));
    Ok(runs)
}

/// Puts the run in this folder after all others. The caller syncs the folder.
pub(crate) fn make_newest(folder: &Path) -> io::Result<()> {
    let newest = newest_first(folder.parent().unwrap_or(folder))?.first().map_or(0, |(position, _)| *position);
    let file = |position: u64| folder.join(format!("{PREFIX}{position}"));
    let next = file(clock::now_ms().max(newest.saturating_add(1)));
    match recorded_position(folder).flatten() {
        Some(old) => fs::rename(file(old), next),
        None => File::options().write(true).create(true).truncate(true).mode(0o600).open(next).map(drop),
    }
}

/// Returns the position of a run, or `None` if the folder holds no run.
fn position(folder: &Path) -> Option<u64> {
    Some(recorded_position(folder)?.or_else(|| start_time(&folder.join(journal::FILE))).unwrap_or_default())
}

/// Reads the position file. Returns `None` if the folder holds no run, and `Some(None)` if the run has no such file.
fn recorded_position(folder: &Path) -> Option<Option<u64>> {
    let (mut has_journal, mut position) = (false, None);
    for entry in fs::read_dir(folder).ok()?.flatten() {
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        has_journal |= name == journal::FILE;
        // A run that was copied to another computer and back has two.
        position = position.max(name.strip_prefix(PREFIX).and_then(|number| number.parse().ok()));
    }
    has_journal.then_some(position)
}

/// Returns the time of a journal's first record without parsing the record, which may be large. For an empty journal,
/// returns the file's modification time.
fn start_time(journal: &Path) -> Option<u64> {
    let mut file = File::open(journal).ok()?;
    let mut head = [0; JOURNAL_HEAD];
    let length = file.read(&mut head).ok()?;
    let head = String::from_utf8_lossy(&head[..length]);
    let recorded = head.split_once("\"at\":").and_then(|(_, rest)| rest.split_once(',')?.0.parse().ok());
    recorded.or_else(|| u64::try_from(file.metadata().ok()?.mtime()).ok()?.checked_mul(1000))
}
