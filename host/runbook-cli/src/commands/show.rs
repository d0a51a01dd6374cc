//! `runbook show`.

use std::io::Write as _;

use runbook_controller::error::ControllerError;
use runbook_controller::run_folders::{self, RunSummary};
use runbook_model::exit_code;

use crate::args;
use crate::display::{RunPage, Styles};

/// Shows what a run did, or the content that one of its changes replaced.
pub(crate) fn run(args: &args::Show) -> Result<u8, ControllerError> {
    let name = run_folders::find(args.run.as_deref())?;
    if let Some(record) = args.kept {
        let bytes = run_folders::previous_content(&name, record)?;
        std::io::stdout().lock().write_all(&bytes).map_err(ControllerError::internal)?;
        return Ok(exit_code::SUCCESS);
    }

    let records = run_folders::read(&name)?;
    let mut out = anstream::stdout().lock();
    if args.json {
        // Journals of older versions contain the contents of files in plain text, so those are removed.
        for mut record in records {
            runbook_model::contents::take(&mut record.event);
            if let Ok(line) = serde_json::to_string(&record) {
                let _ = writeln!(out, "{line}");
            }
        }
        return Ok(exit_code::SUCCESS);
    }

    let mut page = RunPage::default();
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
