//! `runbook runs` and `runbook show`.

use std::io::Write as _;

use runbook_engine::vault::Vault;
use runbook_model::call::Prior;
use runbook_model::{duration, exit_code};
use serde_json::json;

use crate::args;
use crate::commands::prune;
use crate::display::{Page, Styles, ago};
use crate::error::CliError;
use crate::runs_dir::{self, RunSummary};

/// Lists the runs.
pub(crate) fn list(args: &args::Runs) -> Result<u8, CliError> {
    if let Some(text) = &args.delete_older {
        let age = duration::parse(text).map_err(|wrong| CliError::usage(format!("--delete-older {text} {wrong}")))?;
        return prune::delete_older(age);
    }
    let (now, names) = (runs_dir::now_ms(), runs_dir::names()?);
    let mut out = std::io::BufWriter::new(anstream::stdout().lock());
    let width = names.iter().map(String::len).max().unwrap_or(0);
    for (name, summary) in names.iter().zip(runs_dir::summaries(&names)?) {
        // One damaged journal must not hide the others.
        let (started, word, file, is_open) = match summary {
            Ok(RunSummary { started, outcome, file, is_open, .. }) => (started, outcome, file, is_open),
            Err(error) => (None, error.what, String::new(), false),
        };
        let _ = if args.json {
            let started = started.unwrap_or(0);
            let line = json!({"run": name, "started": started, "outcome": word, "file": file, "open": is_open});
            writeln!(out, "{line}")
        } else {
            let is_well = !is_open && (word.starts_with("succeeded") || word == "undone");
            let style = if is_well { Styles::GOOD } else { Styles::BAD };
            let word = if is_open { format!("{word}, something is open: runbook next") } else { word };
            let age = started.map(|started| ago(now.saturating_sub(started))).unwrap_or_default();
            let dim = Styles::DIM;
            writeln!(out, "{name:width$}  {dim}{age:>12}{dim:#}  {style}{word}{style:#}  {dim}{file}{dim:#}")
        };
    }
    let _ = out.flush();
    if names.is_empty() && !args.json {
        let _ = writeln!(anstream::stderr(), "nothing was run from this machine yet");
    }
    Ok(exit_code::SUCCESS)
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
    let RunSummary { outcome: word, file, .. } = RunSummary::of(&records);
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
