//! `runbook runs`.

use std::io::Write as _;

use runbook_controller::clock;
use runbook_controller::error::ControllerError;
use runbook_controller::prune::{self, PruneResult};
use runbook_controller::run_folders::{self, RunSummary};
use runbook_model::words::count;
use runbook_model::{duration, exit_code};
use serde_json::json;

use crate::args;
use crate::display::{Styles, ago, print};

/// Lists the runs, or deletes old ones.
pub(crate) fn run(args: &args::Runs) -> Result<u8, ControllerError> {
    if let Some(text) = &args.delete_older {
        let age =
            duration::parse(text).map_err(|wrong| ControllerError::usage(format!("--delete-older {text} {wrong}")))?;
        return delete_older(age);
    }

    let (now, names) = (clock::now_ms(), run_folders::names()?);
    let mut out = std::io::BufWriter::new(anstream::stdout().lock());
    let width = names.iter().map(String::len).max().unwrap_or(0);
    for (name, summary) in names.iter().zip(run_folders::summaries(&names)?) {
        let is_ok = summary.as_ref().is_ok_and(RunSummary::is_ok);
        // One damaged journal must not hide the others.
        let (started, word, file, is_open) = match summary {
            Ok(RunSummary { started, outcome, file, is_open, .. }) => (started, outcome, file, is_open),
            Err(error) => (None, error.message, String::new(), false),
        };
        let _ = if args.json {
            let started = started.unwrap_or(0);
            let line = json!({"run": name, "started": started, "outcome": word, "file": file, "open": is_open});
            writeln!(out, "{line}")
        } else {
            let style = if is_ok { Styles::GOOD } else { Styles::BAD };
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

fn delete_older(age_ms: u64) -> Result<u8, ControllerError> {
    let PruneResult { deleted, open } = prune::delete_older(age_ms)?;
    print(&format!("deleted {}", count(deleted, "run")));
    for name in open {
        print(&format!("{name} isn't over, so it stays: runbook next"));
    }
    Ok(exit_code::SUCCESS)
}
