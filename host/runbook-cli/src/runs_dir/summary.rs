//! A few facts about each run, cached beside its journal, so that listing runs doesn't read every journal.
//!
//! The journal is the truth. A summary counts only while the journal has the size and time that it was made from, and one that is missing
//! or can't be written only costs time.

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
use runbook_report::report::Report;
use serde::{Deserialize, Serialize};

use super::{read_in, root};
use crate::display::elapsed;
use crate::error::CliError;

const FILE: &str = "summary.json";

/// Threads that read the journals without a summary. Each holds one journal in memory.
const READERS: usize = 4;

/// What `runs` shows of a run, and what the search for unfinished and old runs needs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunSummary {
    /// When it started, in milliseconds since 1970. None if it has no record.
    pub(crate) started: Option<u64>,
    /// The runbook's file, as it was named.
    pub(crate) file: String,
    /// How it ended, in words.
    pub(crate) outcome: String,
    /// It still holds its targets.
    pub(crate) is_open: bool,
    /// The same for all runs of one runbook with the same inputs.
    pub(crate) series: String,
}

/// Size and modification time of a journal.
type Stamp = (u64, i64, i64);

impl RunSummary {
    /// Summarises the records of a run.
    pub(crate) fn of(records: &[Record]) -> Self {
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

    /// True if its last session succeeded and was no undo.
    pub(crate) fn succeeded(&self) -> bool {
        !self.is_open && self.outcome.starts_with("succeeded")
    }
}

fn outcome(records: &[Record]) -> String {
    match records.last().map(|record| &record.event) {
        Some(Event::RunFinished { outcome, elapsed_ms, .. }) => {
            let word = match outcome {
                RunOutcome::Succeeded => "succeeded",
                RunOutcome::Failed => "failed",
                RunOutcome::Stuck => "stuck",
                RunOutcome::Cancelled => "cancelled",
            };
            undo_outcome(records).map(str::to_owned).unwrap_or_else(|| format!("{word} after {}", elapsed(*elapsed_ms)))
        }
        Some(_) => "unfinished".to_owned(),
        None => "never started".to_owned(),
    }
}

/// The outcome of the undo of a run. None if the last session was no undo.
fn undo_outcome(records: &[Record]) -> Option<&'static str> {
    let verb = records.iter().rev().find_map(|record| match &record.event {
        Event::Reopened { verb, .. } | Event::RunStarted { verb, .. } => Some(*verb),
        _ => None,
    });
    let report = (verb == Some(Verb::Undo)).then(|| Report::of(records.iter().cloned()));
    Some(report?.ok()?.outcome())
}

/// The summaries of these runs, in the same order. A damaged journal gives an error for its run alone.
pub(crate) fn summaries(runs: &[String]) -> Result<Vec<Result<RunSummary, CliError>>, CliError> {
    let root = root()?;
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

fn stamp(folder: &Path) -> Option<Stamp> {
    let journal = folder.join(journal::FILE).metadata().ok()?;
    Some((journal.len(), journal.mtime(), journal.mtime_nsec()))
}

fn read_cached(folder: &Path) -> Option<RunSummary> {
    let (made_from, summary): (Stamp, RunSummary) = serde_json::from_slice(&fs::read(folder.join(FILE)).ok()?).ok()?;
    (stamp(folder) == Some(made_from)).then_some(summary)
}

fn read_journal(root: &Path, run: &str) -> Result<RunSummary, CliError> {
    let folder = root.join(run);
    // Before the journal is read: if it grows meanwhile, the summary doesn't count.
    let stamp = stamp(&folder);
    let summary = RunSummary::of(&read_in(root, run)?);
    cache(&folder, stamp, &summary);
    Ok(summary)
}

fn cache(folder: &Path, stamp: Option<Stamp>, summary: &RunSummary) {
    let Some(stamp) = stamp else { return };
    let path = folder.join(FILE);
    let write = || -> io::Result<()> {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(&serde_json::to_vec(&(stamp, summary))?)
    };
    // The old one may belong to root.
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
    /// Caches the summary of a run that is over. The caller still has the run to itself.
    pub(crate) fn save(&self, folder: &Path) {
        let records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A later session has no first event.
        if records.len() == 2 {
            cache(folder, stamp(folder), &RunSummary::with(&records, false));
        }
    }
}
