//! `runbook backup`, `snapshots` and `restore`.

use std::path::Path;

use runbook_controller::backups::{BackupListing, BackupQuery, Backups};
use runbook_controller::error::ControllerError;
use runbook_model::exit_code;
use runbook_report::sheet::shell_quote;

use super::exec::{run_asking, run_part};
use crate::display::{Width, hint, print, safe, wrapped_status};
use crate::{args, frontend, prompts};

async fn open(what: Option<String>, choice: args::NightChoice) -> Result<(Backups, BackupQuery), ControllerError> {
    let (what, night) = (what.unwrap_or_default(), choice.night.unwrap_or(choice.words.join(" ")));
    let backups = Backups::of(Path::new("."), choice.repository.as_deref(), &frontend::plain()).await?;
    Ok((backups, BackupQuery { what, night, ..BackupQuery::default() }))
}

fn fail_with(failures: &[String]) -> Result<(), ControllerError> {
    if failures.is_empty() { Ok(()) } else { Err(ControllerError::failed(failures.join("\n"))) }
}

/// Runs the backups of the current folder. A failure doesn't keep the others from theirs.
pub(crate) async fn save(args: args::SaveNow) -> Result<u8, ControllerError> {
    let (frontend, mut worst) = (frontend::plain(), exit_code::SUCCESS);
    let backups = Backups::of(Path::new("."), None, &frontend).await?;
    let query = args.what.map(|what| BackupQuery { what, ..BackupQuery::default() });
    // Something new is in no backup yet, so all hosts are saved.
    let known = if let Some(query) = &query { backups.find(query, &frontend).await.ok() } else { None };
    let answers = [("accept", &args.accept[..]), ("include_paths", &args.include), ("exclude_paths", &args.exclude)];
    for setup in backups.save(known.as_ref(), &answers, &frontend).await? {
        worst = worst.max(run_asking(setup, args.detail.verbose).await?);
        if worst == exit_code::CANCELLED {
            break;
        }
    }
    match query.filter(|_| worst == exit_code::SUCCESS) {
        Some(query) => {
            let saved = backups.find(&query, &frontend).await?;
            hint(&format!("to come back to this: runbook restore {} {}", shell_quote(&saved.what), saved.id));
        }
        None => fail_with(&backups.failures)?,
    }
    Ok(worst)
}

/// Lists nights, or the contents of one.
pub(crate) async fn list(args: args::ListNights) -> Result<u8, ControllerError> {
    let (backups, query) = open(args.what, args.choice).await?;
    let listing = backups.list(&query, &frontend::plain()).await?;
    if args.json {
        print(&serde_json::json!(listing).to_string());
    } else {
        show(&listing);
    }
    fail_with(&listing.failures)?;
    if listing.nights.is_empty() && listing.entries.is_empty() {
        let what = if query.what.is_empty() { "anything" } else { &query.what };
        return Err(listing
            .notes
            .iter()
            .fold(ControllerError::failed(format!("no such backup has {what}")), ControllerError::hint));
    }
    Ok(exit_code::SUCCESS)
}

fn show(listing: &BackupListing) {
    let row = |text: String, indent| print(&Width::of(&std::io::stdout()).wrap(safe(&text).trim_end(), indent));
    for nights in listing.nights.chunk_by(|a, b| (&a.name, &a.repository) == (&b.name, &b.repository)) {
        row(format!("{} in {}", nights[0].name, nights[0].repository), 2);
        nights.iter().for_each(|it| row(format!("  {}  {}  {:>8}  {}", it.time, it.id, it.size, it.remarks()), 44));
    }
    let width = listing.entries.iter().map(|it| it.name.chars().count()).max().unwrap_or_default().min(48);
    listing.entries.iter().for_each(|it| row(format!("{:width$}  {}", it.name, it.about), width + 2));
    listing
        .notes
        .iter()
        .filter(|_| !listing.suspects.is_empty() || listing.entries.len() >= 1000)
        .for_each(|it| hint(it));
}

/// Shows the plan of a restore, asks, and runs it.
pub(crate) async fn restore(args: args::RestoreItem) -> Result<u8, ControllerError> {
    let args::RestoreItem { what, choice, beside, to, on, keep, accept, plan, yes, detail } = args;
    if to.as_ref().is_some_and(|it| !it.starts_with('/')) {
        return Err(ControllerError::usage("--to takes the absolute path of a folder on the host"));
    }
    let ((backups, query), frontend) = (open(Some(what), choice).await?, frontend::plain());
    let recipe =
        backups.find(&BackupQuery { beside, to: to.unwrap_or_default(), keep, accept, ..query }, &frontend).await?;
    wrapped_status(&safe(&format!("{} from {} ({}), in {}", recipe.what, recipe.time, recipe.id, recipe.source)));
    let setup = backups.restore(&recipe, on.as_deref(), &frontend).await?;
    if recipe.recovery.is_some() && !yes && !plan {
        return run_asking(setup, detail.verbose).await;
    }
    if !yes {
        let planned =
            super::plan::show(setup.session.copy(), frontend::with_output(false, detail.verbose), false).await?;
        match exit_code::of(planned.outcome) {
            exit_code::SUCCESS if !plan => {}
            code => return Ok(code),
        }
        if !prompts::can_ask() {
            return Err(ControllerError::usage("nothing was restored, since there is no terminal to ask at")
                .hint("--yes agrees"));
        }
        if !frontend.agrees("Restore it?", false)? {
            return Err(ControllerError::cancelled("cancelled; nothing was touched"));
        }
    }
    run_part(setup, detail.verbose).await
}
