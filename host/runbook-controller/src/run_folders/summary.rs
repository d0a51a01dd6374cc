//! A few facts about each run, cached next to its journal, so that listing runs doesn't read every journal.
//!
//! A cached summary is only valid while the journal has the size and modification time that it was made from. A summary
//! that is missing or can't be written only costs time.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use runbook_engine::journal::Watcher;
use runbook_model::delta::sha256;
use runbook_model::event::{Event, Record, RunOutcome, Verb};
use runbook_model::journal;
use runbook_model::state::State;
use runbook_model::words::elapsed;
use runbook_report::report::{Report, RunStatus};
use serde::{Deserialize, Serialize};

use super::read_in;
use crate::dirs;
use crate::error::ControllerError;

const FILE: &str = "summary.json";

/// The number of threads that read journals which have no summary. Each holds one journal in memory.
const READERS: usize = 4;

// These two values of `outcome` are a format: released versions stored them in `summary.json`, which has no other
// field for the result, and `runs --json` prints them.
const SUCCEEDED: &str = "succeeded";
const UNDONE: &str = "undone";

/// The facts that are needed to list runs, and to find unfinished and old ones.
#[derive(Debug, Serialize, Deserialize)]
pub struct RunSummary {
    /// The start time in milliseconds since 1970. `None` if the journal is empty.
    pub started: Option<u64>,
    /// The runbook's file, as the user named it.
    pub file: String,
    /// The outcome, such as "succeeded after 3s".
    pub outcome: String,
    /// True if the run is unfinished and still holds the locks of its targets.
    pub is_open: bool,
    /// A hash that is equal for all runs of one runbook with the same inputs.
    pub(crate) series: String,
}

/// The size and modification time of a journal.
type JournalStamp = (u64, i64, i64);

impl RunSummary {
    /// Summarises the records of a run.
    pub fn of(records: &[Record]) -> Self {
        let state = records.iter().try_fold(State::default(), |state, record| state.next(&record.event));
        Self::with(records, state.map_or(true, |state| state.holds_targets()))
    }

    fn with(records: &[Record], is_open: bool) -> Self {
        let (file, series) = match records.first().map(|record| &record.event) {
            Some(Event::RunStarted { runbook, file, inputs, .. }) => {
                (file.clone(), sha256(format!("{runbook}\0{file}\0{inputs}").as_bytes()))
            }
            _ => Default::default(),
        };
        Self { started: records.first().map(|record| record.at), file, outcome: outcome(records), is_open, series }
    }

    /// True if the run's last session succeeded and wasn't an undo.
    pub(crate) fn succeeded(&self) -> bool {
        !self.is_open && self.outcome.starts_with(SUCCEEDED)
    }

    /// True if the run succeeded or was completely undone, so that it needs no attention.
    pub fn is_ok(&self) -> bool {
        self.succeeded() || !self.is_open && self.outcome == UNDONE
    }
}

fn outcome(records: &[Record]) -> String {
    match records.last().map(|record| &record.event) {
        Some(Event::RunFinished { outcome, elapsed_ms, .. }) => {
            let word = match outcome {
                RunOutcome::Succeeded => SUCCEEDED,
                RunOutcome::Failed => "failed",
                RunOutcome::Stuck => "stuck",
                RunOutcome::Cancelled => "cancelled",
            };
            undo_outcome(records).map(str::to_owned).unwrap_or_else(|| format!("{word} after {}", elapsed(*elapsed_ms)))
        }
        Some(Event::Abandoned { .. }) => "abandoned".to_owned(),
        Some(_) => "unfinished".to_owned(),
        None => "never started".to_owned(),
    }
}

/// Returns the outcome of a run's undo, or `None` if the last session wasn't an undo.
fn undo_outcome(records: &[Record]) -> Option<&'static str> {
    let verb = records.iter().rev().find_map(|record| match &record.event {
        Event::Reopened { verb, .. } | Event::RunStarted { verb, .. } => Some(*verb),
        _ => None,
    });
    let report = (verb == Some(Verb::Undo)).then(|| Report::of(records.iter().cloned()));
    let report = report?.ok()?;
    Some(if matches!(report.status, RunStatus::Undone { .. }) { UNDONE } else { report.outcome() })
}

/// Returns the summaries of these runs, in the same order. A damaged journal only gives an error for its own run.
pub fn summaries(runs: &[String]) -> Result<Vec<Result<RunSummary, ControllerError>>, ControllerError> {
    let root = dirs::runs()?;
    let cached: Vec<Option<RunSummary>> = runs.iter().map(|run| read_cached(&root.join(run))).collect();
    let missing: Vec<&String> = runs.iter().zip(&cached).filter(|(_, it)| it.is_none()).map(|(run, _)| run).collect();
    let read_all = |runs: &[&String]| runs.iter().map(|run| read_journal(&root, run)).collect::<Vec<_>>();
    let read: Vec<_> = std::thread::scope(|scope| {
        let shares = missing.chunks(missing.len().div_ceil(READERS).max(1));
        let readers: Vec<_> = shares.map(|share| scope.spawn(|| read_all(share))).collect();
        readers.into_iter().flat_map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    });
    let mut read = read.into_iter();
    Ok(cached.into_iter().filter_map(|summary| summary.map(Ok).or_else(|| read.next())).collect())
}

fn stamp(folder: &Path) -> Option<JournalStamp> {
    let journal = folder.join(journal::FILE).metadata().ok()?;
    Some((journal.len(), journal.mtime(), journal.mtime_nsec()))
}

fn read_cached(folder: &Path) -> Option<RunSummary> {
    let (made_from, summary): (JournalStamp, RunSummary) =
        serde_json::from_slice(&runbook_files::read(folder.join(FILE)).ok()?).ok()?;
    (stamp(folder) == Some(made_from)).then_some(summary)
}

fn read_journal(root: &Path, run: &str) -> Result<RunSummary, ControllerError> {
    let folder = root.join(run);
    // The stamp is taken first, so that the summary is invalid if the journal grows while it is read.
    let stamp = stamp(&folder);
    let summary = RunSummary::of(&read_in(root, run)?);
    cache(&folder, stamp, &summary);
    Ok(summary)
}

fn cache(folder: &Path, stamp: Option<JournalStamp>, summary: &RunSummary) {
    let Some(stamp) = stamp else { return };
    let path = folder.join(FILE);
    let write = || -> io::Result<()> {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(&serde_json::to_vec(&(stamp, summary))?)
    };
    // The old file is removed and not overwritten, because it may belong to root.
    let _ = fs::remove_file(&path);
    if let Err(error) = write() {
        tracing::debug!("{}: {error}", path.display());
    }
}

/// Summarises a new run from its first and last events, without reading its journal again.
#[derive(Default)]
pub(crate) struct SummaryWriter(Mutex<Vec<Record>>);

impl Watcher for SummaryWriter {
    fn record(&self, record: &Record) {
        if matches!(record.event, Event::RunStarted { .. } | Event::RunFinished { .. }) {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).push(record.clone());
        }
    }
}

impl SummaryWriter {
    /// Caches the summary of a finished run. The caller must still hold the run's lock.
    pub(crate) fn save(&self, folder: &Path) {
        let records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A resumed session has no `RunStarted` event, so its summary is made from the journal later.
        if records.len() == 2 {
            cache(folder, stamp(folder), &RunSummary::with(&records, false));
        }
    }
}
