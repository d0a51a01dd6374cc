//! Deletes old runs, on request or after a scheduled run.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use runbook_engine::receipts::Receipts;
use runbook_model::delta::sha256;
use runbook_model::event::Receipt;
use runbook_model::{duration, journal};
use runbook_report::report::{Report, RunStatus};

use crate::error::ControllerError;
use crate::locks::RunLock;
use crate::run_folders::{self, RunSummary};
use crate::{clock, dirs};

/// The shortest time for which a schedule keeps its runs: a month and a few days.
pub(crate) const SHORTEST_RETENTION: &str = "35d";

/// A time in 2001. Any earlier time comes from a clock that was never set.
const EARLIEST_TIME: u64 = 1_000_000_000_000;

/// The runs that a schedule starts for one runbook file.
#[derive(Clone)]
pub struct ScheduledRuns {
    /// The name of the empty file that marks their folders.
    marker: String,
    retention_ms: u64,
}

impl ScheduledRuns {
    /// Describes the scheduled runs of a runbook. `retention` is a duration such as "90d".
    pub fn of(file: &Path, retention: &str) -> Result<Self, ControllerError> {
        let refused = |why: &dyn std::fmt::Display| ControllerError::usage(format!("--prune-after {retention} {why}"));
        let retention_ms = duration::parse(retention).map_err(|wrong| refused(&wrong.to_string()))?;
        if duration::parse(SHORTEST_RETENTION).is_ok_and(|shortest| retention_ms < shortest) {
            return Err(refused(&format!("is less than {SHORTEST_RETENTION}"))
                .hint("runbook runs --delete-older AGE deletes younger runs"));
        }
        // Links aren't resolved, because in a pod they lead to another folder each time.
        let path = std::path::absolute(file).map_err(ControllerError::internal)?;
        Ok(Self { marker: format!("scheduled-{}", &sha256(path.as_os_str().as_bytes())[..16]), retention_ms })
    }

    /// Marks the run in this folder as one of these runs.
    pub(crate) fn mark(&self, folder: &Path) -> std::io::Result<()> {
        use std::os::unix::fs::OpenOptionsExt as _;
        std::fs::File::options().write(true).create_new(true).mode(0o600).open(folder.join(&self.marker)).map(drop)
    }

    /// Deletes the runs that are past their retention. A failure is only logged, so that it doesn't change the result
    /// of the run that has just ended.
    pub fn prune(&self) {
        if let Err(error) = prune(self.retention_ms, Some(&self.marker)) {
            tracing::warn!(target: "runbook::commands::prune", "old runs were not deleted: {}", error.message);
        }
    }
}

/// The result of deleting old runs.
#[derive(Default)]
pub struct PruneResult {
    /// The number of runs that were deleted.
    pub deleted: usize,
    /// The old runs that were kept because they are unfinished.
    pub open: Vec<String>,
}

/// Deletes all runs that are older than `age_ms` and no longer needed.
pub fn delete_older(age_ms: u64) -> Result<PruneResult, ControllerError> {
    prune(age_ms, None)
}

/// Deletes the runs that are older than `age_ms` and no longer needed. With a `marker`, only marked runs are deleted.
fn prune(age_ms: u64, marker: Option<&str>) -> Result<PruneResult, ControllerError> {
    let (root, names, now) = (dirs::runs()?, run_folders::names()?, clock::now_ms());
    // A run with a damaged journal is kept, because it may have unfinished changes.
    let runs: Vec<(&String, RunSummary)> =
        names.iter().zip(run_folders::summaries(&names)?).filter_map(|(name, it)| Some((name, it.ok()?))).collect();
    let times = latest_start_times(&runs.iter().map(|(_, summary)| summary.started).collect::<Vec<_>>(), now);
    let receipts = current_receipts(now)?;

    let (mut seen, mut succeeded, mut with_artifacts) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let mut pruned = PruneResult::default();
    for ((name, summary), started) in runs.iter().zip(times) {
        let (folder, series) = (root.join(name), &summary.series);
        let is_last = summary.started.is_some() && seen.insert(series);
        // A schedule that has been failing for weeks keeps the evidence of when it last worked.
        let is_last_success = marker.is_some() && summary.succeeded() && succeeded.insert(series);
        let has_newest_artifacts = !with_artifacts.contains(series) && has_artifacts(&folder);
        if has_newest_artifacts && is_in_effect(name) {
            with_artifacts.insert(series);
        }
        let is_needed = is_last || is_last_success || has_newest_artifacts || receipts.contains(&format!("/{name}/"));
        let is_foreign = marker.is_some_and(|marker| !folder.join(marker).exists());
        if is_needed || is_foreign || started >= now.saturating_sub(age_ms) {
            continue;
        }
        match RunLock::take(&folder) {
            Ok(_run_lock) if !summary.is_open => {
                delete(&folder).map_err(|error| ControllerError::internal(format!("{}: {error}", folder.display())))?;
                pruned.deleted += 1;
            }
            _ => pruned.open.push((*name).clone()),
        }
    }
    let removed = Receipts::at(dirs::receipts()?).remove_superseded(now.saturating_sub(age_ms));
    removed.map_err(|error| ControllerError::internal(format!("old receipts can't be removed: {error}")))?;
    Ok(pruned)
}

/// Deletes a run's journal first, so that an interruption can't leave a run that could only be half undone.
fn delete(folder: &Path) -> std::io::Result<()> {
    std::fs::remove_file(folder.join(journal::FILE))?;
    std::fs::remove_dir_all(folder)
}

fn has_artifacts(folder: &Path) -> bool {
    std::fs::read_dir(folder.join("artifacts")).is_ok_and(|mut files| files.next().is_some())
}

/// True if the run succeeded and wasn't undone.
fn is_in_effect(run: &str) -> bool {
    let report = run_folders::read(run).ok().and_then(|records| Report::of(records).ok());
    report.is_some_and(|report| matches!(report.status, RunStatus::Succeeded | RunStatus::Redone))
}

/// Returns the latest time at which each run can really have started. `recorded` lists the newest run first.
///
/// A run that claims to be older than its predecessor had a wrong clock. It is no older than that predecessor, and may
/// be as young as the next run with a plausible time.
fn latest_start_times(recorded: &[Option<u64>], now: u64) -> Vec<u64> {
    let mut latest = EARLIEST_TIME;
    let mut plausible: Vec<Option<u64>> = Vec::with_capacity(recorded.len());
    for time in recorded.iter().rev() {
        let time = time.filter(|time| (latest..=now).contains(time));
        latest = time.unwrap_or(latest);
        plausible.push(time);
    }
    let mut next = now;
    let or_next = |time: Option<u64>| {
        next = time.unwrap_or(next);
        next
    };
    plausible.into_iter().rev().map(or_next).collect()
}

/// Returns the receipts that a step could still use, as JSON in which to search for the folders of runs. For each kind
/// and subject, these are the one with the newest data and, in case a clock was wrong, the one that was issued last.
fn current_receipts(now: u64) -> Result<String, ControllerError> {
    let all = Receipts::at(dirs::receipts()?).all();
    let all = all.map_err(|error| ControllerError::internal(format!("the receipts can't be read: {error}")))?;
    let mut by_subject: BTreeMap<(&str, &str), Vec<&Receipt>> = BTreeMap::new();
    for receipt in &all {
        by_subject.entry((&receipt.kind, &receipt.subject)).or_default().push(receipt);
    }
    let current = by_subject.values().flat_map(|receipts| {
        let newest = receipts.iter().filter(|receipt| receipt.made_at <= now).max_by_key(|receipt| receipt.made_at);
        newest.into_iter().chain(receipts.last())
    });
    serde_json::to_string(&current.collect::<Vec<_>>()).map_err(ControllerError::internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_from_a_wrong_clock_makes_no_run_older() {
        let day = |day: u64| EARLIEST_TIME + day * 86_400_000;
        let now = day(500);
        let times = |recorded: &[u64]| latest_start_times(&recorded.iter().copied().map(Some).collect::<Vec<_>>(), now);
        assert_eq!(times(&[day(490), day(300), day(100)]), [day(490), day(300), day(100)]);
        // The clock was behind.
        assert_eq!(times(&[day(11), day(10), day(300)]), [now, now, day(300)]);
        assert_eq!(times(&[day(400), day(10), day(300)]), [day(400), day(400), day(300)]);
        // The clock was never set.
        assert_eq!(times(&[9000, 5000]), [now, now]);
        // The clock was ahead. Later runs must still grow old.
        assert_eq!(times(&[day(320), day(900), day(300)]), [day(320), day(320), day(300)]);
    }
}
