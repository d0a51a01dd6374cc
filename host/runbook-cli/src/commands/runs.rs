//! `runbook runs` and `runbook show`.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};

use runbook_engine::vault::Vault;
use runbook_model::call::Prior;
use runbook_model::duration;
use runbook_model::event::{Event, Record, RunOutcome, Verb};
use runbook_model::exit_code;
use runbook_model::history::History;
use runbook_model::report::{Report, Standing};
use runbook_model::words::count;
use serde_json::json;

use crate::args;
use crate::display::{Page, Styles, ago, elapsed, print};
use crate::error::CliError;
use crate::runs_dir;

/// Lists the runs.
pub(crate) fn list(args: &args::Runs) -> Result<u8, CliError> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis());
    let names = runs_dir::names()?;
    if let Some(text) = &args.delete_older {
        let age = duration::parse(text).map_err(|wrong| CliError::usage(format!("--delete-older {text} {wrong}")))?;
        return delete(&names, now.saturating_sub(age.into()));
    }
    let mut out = anstream::stdout().lock();
    let width = names.iter().map(String::len).max().unwrap_or(0);
    for name in &names {
        // One damaged journal must not hide the others.
        let (started, word, file, is_open) = match runs_dir::read(name) {
            Ok(records) => {
                let (started, word, file) = summary(&records);
                let is_open = History::of(records).is_ok_and(|history| history.state.holds_targets());
                (started, word, file, is_open)
            }
            Err(error) => (0, error.what, String::new(), false),
        };
        let _ = if args.json {
            let line = json!({"run": name, "started": started, "outcome": word, "file": file, "open": is_open});
            writeln!(out, "{line}")
        } else {
            let is_well = !is_open && (word.starts_with("succeeded") || word == "undone");
            let style = if is_well { Styles::GOOD } else { Styles::BAD };
            let word = if is_open { format!("{word}, something is open: runbook next") } else { word };
            let age = ago(u64::try_from(now.saturating_sub(started.into())).unwrap_or(u64::MAX));
            let dim = Styles::DIM;
            writeln!(out, "{name:width$}  {dim}{age:>12}{dim:#}  {style}{word}{style:#}  {dim}{file}{dim:#}")
        };
    }
    if names.is_empty() && !args.json {
        let _ = writeln!(anstream::stderr(), "nothing was run from this machine yet");
    }
    Ok(exit_code::SUCCESS)
}

/// Deletes what began before a time. What can still be needed stays: the last run of a runbook, and its newest artifacts, such as a backup.
fn delete(names: &[String], before: u128) -> Result<u8, CliError> {
    let (mut seen, mut replaced, mut deleted, mut open) = (BTreeSet::new(), BTreeSet::new(), 0, Vec::new());
    for name in names {
        let Ok(records) = runs_dir::read(name) else { continue };
        let Some(Record { at, event: Event::RunStarted { runbook, file, inputs, .. }, .. }) = records.first() else {
            continue;
        };
        let (at, same) = (u128::from(*at), (runbook.clone(), file.clone(), inputs.to_string()));
        let folder = runs_dir::root()?.join(name);
        let has_artifacts = std::fs::read_dir(folder.join("artifacts")).is_ok_and(|mut files| files.next().is_some());
        let is_needed = has_artifacts && !replaced.contains(&same);
        let is_well = |report: Report| matches!(report.standing, Standing::Succeeded | Standing::Redone);
        if is_needed && Report::of(records.iter().cloned()).is_ok_and(is_well) {
            replaced.insert(same.clone());
        }
        if seen.insert(same) || is_needed || at >= before {
            continue;
        }
        if History::of(records).map_or(true, |history| history.state.holds_targets()) {
            open.push(name.as_str());
            continue;
        }
        std::fs::remove_dir_all(&folder)
            .map_err(|error| CliError::internal(format!("{}: {error}", folder.display())))?;
        deleted += 1;
    }
    print(&format!("deleted {}", count(deleted, "run")));
    for name in open {
        print(&format!("{name} isn't over, so it stays: runbook next"));
    }
    Ok(exit_code::SUCCESS)
}

/// What an undo made of a run. None: the last session was no undo.
fn taken_back(records: &[Record]) -> Option<&'static str> {
    let verb = records.iter().rev().find_map(|record| match &record.event {
        Event::Reopened { verb, .. } | Event::RunStarted { verb, .. } => Some(*verb),
        _ => None,
    });
    let report = (verb == Some(Verb::Undo)).then(|| Report::of(records.iter().cloned()));
    Some(report?.ok()?.outcome())
}

fn summary(records: &[Record]) -> (u64, String, String) {
    let started = records.first().map_or(0, |record| record.at);
    let file = match records.first().map(|record| &record.event) {
        Some(Event::RunStarted { file, .. }) => file.clone(),
        _ => String::new(),
    };
    let word = match records.last().map(|record| &record.event) {
        Some(Event::RunFinished { outcome, elapsed_ms, .. }) => {
            let word = match outcome {
                RunOutcome::Succeeded => "succeeded",
                RunOutcome::Failed => "failed",
                RunOutcome::Stuck => "stuck",
                RunOutcome::Cancelled => "cancelled",
            };
            taken_back(records).map(str::to_owned).unwrap_or_else(|| format!("{word} after {}", elapsed(*elapsed_ms)))
        }
        _ => "unfinished".to_owned(),
    };
    (started, word, file)
}

/// Shows one run.
pub(crate) fn show(args: &args::Show) -> Result<u8, CliError> {
    let name = runs_dir::find(args.run.as_deref())?;
    if let Some(record) = args.kept {
        return show_kept(&name, record);
    }
    let records = runs_dir::read(&name)?;
    let mut out = anstream::stdout().lock();
    if args.json {
        // Older journals have the contents of files in plain text.
        for mut record in records {
            runbook_model::contents::take(&mut record.event);
            if let Ok(line) = serde_json::to_string(&record) {
                let _ = writeln!(out, "{line}");
            }
        }
        return Ok(exit_code::SUCCESS);
    }
    let mut page = Page::default();
    for record in &records {
        page.read(record);
    }
    let (_, word, file) = summary(&records);
    let (bold, dim) = (Styles::BOLD, Styles::DIM);
    let _ = writeln!(out, "{bold}{name}{bold:#}  {word}  {dim}{file}{dim:#}");
    let _ = page.write_steps(&mut out);
    let _ = page.write_end(&mut out);
    Ok(exit_code::SUCCESS)
}

/// Prints what was there before a change, as it was: a person who puts something back by hand may need it, secrets included.
fn show_kept(run: &str, record: u64) -> Result<u8, CliError> {
    let history = runs_dir::history(run)?;
    let nothing = |why: &str| CliError::usage(format!("record {record} of the run {run} {why}"));
    let entry = history.stack.iter().find(|entry| entry.record == record).ok_or_else(|| nothing("is no change"))?;
    let kept = entry.kept.as_ref().filter(|_| entry.made().is_some()).ok_or_else(|| nothing("kept nothing"))?;
    let sealed = |error| CliError::invalid(format!("record {record} of the run {run}: {error}"));
    let vault = Vault::open(&runs_dir::key()?, runs_dir::root()?.join(run).join("blobs")).map_err(sealed)?;
    let bytes = match vault.recall::<Prior>(kept).map_err(sealed)? {
        Prior::File(prior) => prior.content.map(|content| content.0),
        Prior::PodFile { content, .. } => content.map(|content| content.0),
        Prior::Object { live: Some(live), .. } => Some(serde_json::to_vec_pretty(&live).map_err(CliError::internal)?),
        Prior::Object { live: None, .. } | Prior::None | Prior::DoneWhen(_) | Prior::Process { .. } => None,
    };
    let bytes = bytes.ok_or_else(|| nothing("kept nothing: there was nothing there, or it was too large"))?;
    std::io::stdout().lock().write_all(&bytes).map_err(CliError::internal)?;
    Ok(exit_code::SUCCESS)
}
