//! Deletes old runs: `runbook runs --delete-older`, and `exec --prune-after` for schedules.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use runbook_engine::receipts::Receipts;
use runbook_model::delta::sha256;
use runbook_model::event::Receipt;
use runbook_model::words::count;
use runbook_model::{duration, exit_code, journal};
use runbook_report::report::{Report, RunStatus};

use crate::display::print;
use crate::error::CliError;
use crate::locks::AtWork;
use crate::runs_dir::{self, RunSummary};

/// The shortest time for which a schedule keeps its runs: a month and a few days.
pub(super) const SHORTEST_RETENTION: &str = "35d";

/// A time before this one, in 2001, comes from a clock that was never set.
const EARLIEST_TIME: u64 = 1_000_000_000_000;

/// `runbook runs --delete-older`.
pub(super) fn delete_older(age_ms: u64) -> Result<u8, CliError> {
    let Pruned { deleted, open } = prune(age_ms, None)?;
    print(&format!("deleted {}", count(deleted, "run")));
    for name in open {
        print(&format!("{name} isn't over, so it stays: runbook next"));
    }
    Ok(exit_code::SUCCESS)
}

/// The runs that `exec --prune-after` starts for one runbook file.
#[derive(Clone)]
pub(crate) struct ScheduledRuns {
    /// Name of the empty file that marks their folders.
    marker: String,
    retention_ms: u64,
}

impl ScheduledRuns {
    pub(super) fn of(file: &Path, retention: &str) -> Result<Self, CliError> {
        let refused = |why: &dyn std::fmt::Display| CliError::usage(format!("--prune-after {retention} {why}"));
        let retention_ms = duration::parse(retention).map_err(|wrong| refused(&wrong))?;
        if duration::parse(SHORTEST_RETENTION).is_ok_and(|shortest| retention_ms < shortest) {
            return Err(refused(&format!("is less than {SHORTEST_RETENTION}"))
                .hint("runbook runs --delete-older AGE deletes younger runs"));
        }
        // Links aren't resolved: in a pod, they lead to another folder each time.
        let path = std::path::absolute(file).map_err(CliError::internal)?;
        Ok(Self { marker: format!("scheduled-{}", &sha256(path.as_os_str().as_bytes())[..16]), retention_ms })
    }

    /// Makes the run in this folder one of them.
    pub(super) fn mark(&self, folder: &Path) -> std::io::Result<()> {
        use std::os::unix::fs::OpenOptionsExt as _;
        std::fs::File::options().write(true).create_new(true).mode(0o600).open(folder.join(&self.marker)).map(drop)
    }

    /// Deletes the old ones. A failure doesn't change the result of the run that has just ended.
    pub(super) fn prune(&self) {
        if let Err(error) = prune(self.retention_ms, Some(&self.marker)) {
            tracing::warn!("old runs were not deleted: {}", error.what);
        }
    }
}

#[derive(Default)]
struct Pruned {
    deleted: usize,
    /// Old runs that stay because they aren't over.
    open: Vec<String>,
}

/// Deletes the runs that are older than `age_ms` and no longer needed; with a `marker`, only those that have it.
fn prune(age_ms: u64, marker: Option<&str>) -> Result<Pruned, CliError> {
    let (root, names, now) = (runs_dir::root()?, runs_dir::names()?, runs_dir::now_ms());
    // Nobody knows what a damaged journal still holds, so it stays.
    let runs: Vec<(&String, RunSummary)> =
        names.iter().zip(runs_dir::summaries(&names)?).filter_map(|(name, it)| Some((name, it.ok()?))).collect();
    let times = latest_start_times(&runs.iter().map(|(_, summary)| summary.started).collect::<Vec<_>>(), now);
    let proofs = current_receipts(now)?;
    let (mut seen, mut succeeded, mut with_artifacts) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let mut pruned = Pruned::default();
    for ((name, summary), started) in runs.iter().zip(times) {
        let (folder, series) = (root.join(name), &summary.series);
        let is_last = summary.started.is_some() && seen.insert(series);
        // A schedule that has been failing for weeks keeps the evidence of when it last worked.
        let is_last_success = marker.is_some() && summary.succeeded() && succeeded.insert(series);
        let has_newest_artifacts = !with_artifacts.contains(series) && has_artifacts(&folder);
        if has_newest_artifacts && is_in_effect(name) {
            with_artifacts.insert(series);
        }
        let is_needed = is_last || is_last_success || has_newest_artifacts || proofs.contains(&format!("/{name}/"));
        let is_foreign = marker.is_some_and(|marker| !folder.join(marker).exists());
        if is_needed || is_foreign || started >= now.saturating_sub(age_ms) {
            continue;
        }
        match AtWork::on(&folder) {
            Ok(_at_work) if !summary.is_open => {
                delete(&folder).map_err(|error| CliError::internal(format!("{}: {error}", folder.display())))?;
                pruned.deleted += 1;
            }
            _ => pruned.open.push((*name).clone()),
        }
    }
    Ok(pruned)
}

/// The journal goes first: what an interruption leaves is then no run that could be undone by half.
fn delete(folder: &Path) -> std::io::Result<()> {
    std::fs::remove_file(folder.join(journal::FILE))?;
    std::fs::remove_dir_all(folder)
}

fn has_artifacts(folder: &Path) -> bool {
    std::fs::read_dir(folder.join("artifacts")).is_ok_and(|mut files| files.next().is_some())
}

/// True if the run succeeded and wasn't undone.
fn is_in_effect(run: &str) -> bool {
    let report = runs_dir::read(run).ok().and_then(|records| Report::of(records).ok());
    report.is_some_and(|report| matches!(report.standing, RunStatus::Succeeded | RunStatus::Redone))
}

/// For the recorded start times of runs, the newest run first: the latest time at which each can really have started.
///
/// A run that claims to be older than one before it had a wrong clock. It is no older than that one, and may be as young as the next run
/// with a plausible time.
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

/// The receipts that a step could still use, as text in which to search for the folders of runs. For each kind and subject, these are the
/// one with the newest data and, in case a clock was wrong, the one that was issued last.
fn current_receipts(now: u64) -> Result<String, CliError> {
    let all = Receipts::at(runs_dir::state()?.join("receipts.jsonl")).all();
    let all = all.map_err(|error| CliError::internal(format!("the receipts can't be read: {error}")))?;
    let mut by_subject: BTreeMap<(&str, &str), Vec<&Receipt>> = BTreeMap::new();
    for receipt in &all {
        by_subject.entry((&receipt.kind, &receipt.subject)).or_default().push(receipt);
    }
    let current = by_subject.values().flat_map(|receipts| {
        let newest = receipts.iter().filter(|receipt| receipt.made_at <= now).max_by_key(|receipt| receipt.made_at);
        newest.into_iter().chain(receipts.last())
    });
    serde_json::to_string(&current.collect::<Vec<_>>()).map_err(CliError::internal)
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
        // Behind.
        assert_eq!(times(&[day(11), day(10), day(300)]), [now, now, day(300)]);
        assert_eq!(times(&[day(400), day(10), day(300)]), [day(400), day(400), day(300)]);
        // Never set.
        assert_eq!(times(&[9000, 5000]), [now, now]);
        // Ahead: the runs after it still grow old.
        assert_eq!(times(&[day(320), day(900), day(300)]), [day(320), day(320), day(300)]);
    }
}
