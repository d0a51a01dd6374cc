//! Continues an unfinished run.

use std::path::PathBuf;

use runbook_engine::drill::Faults;
use runbook_language::edits;
use runbook_model::delta::sha256;
use runbook_model::event::Verb;

use super::reopen::ReopenedRun;
use super::{RunResult, preflight, run_to_end};
use crate::dirs;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::gate::Approvals;
use crate::load::{self, FileCheck, LoadedRunbook};
use crate::locks::TargetLocks;
use crate::run_folders::{self, RunSettings};

/// The options of a resume.
#[derive(Default)]
pub struct ResumeOptions {
    /// The beginning of the run's name. The default is the newest unfinished run.
    pub run: Option<String>,
    /// The runbook's file, if it has moved.
    pub moved_runbook: Option<PathBuf>,
    /// New values for inputs.
    pub vars: Vec<(String, String)>,
    /// Answers in addition to those that the run was started with.
    pub approvals: Approvals,
    /// Faults to inject in a drill.
    pub faults: Faults,
    /// True if the user has to agree to a runbook that has changed since the run began.
    pub asks_about_edits: bool,
}

/// Continues a run, with the runbook as its file is now.
pub async fn resume(options: ResumeOptions, frontend: &Frontend) -> Result<RunResult, ControllerError> {
    let (run, key) = (run_folders::find_open(options.run.as_deref())?, dirs::key()?);
    // This is checked before the run is opened, which would create a new key.
    if !key.exists() && run_folders::history(&run).is_ok_and(|history| !history.instances.is_empty()) {
        return Err(run_folders::other_key(&key));
    }
    let mut opened = ReopenedRun::new(run.clone(), options.moved_runbook.as_deref(), frontend)?;
    if opened.past.is_complete() {
        return Err(ControllerError::usage(format!("the run {run} is finished: there is nothing to resume"))
            .hint(format!("runbook exec {} starts a new one", opened.settings.path.display())));
    }
    if !opened.past.instances.is_empty() && opened.settings.has_other_key(&opened.folder)? {
        return Err(run_folders::other_key(&key));
    }

    let (loaded, edits) = current_runbook(&opened.settings, frontend)?;
    frontend.notices.runbook_edits(&edits);
    let question = "The runbook has changed since the run began. Continue with it as it is now?";
    if options.asks_about_edits && !edits.is_empty() && !frontend.prompts.confirm(question, None).await {
        return Err(ControllerError::cancelled("not resumed; nothing was touched"));
    }
    let session = opened.session(loaded, &options.vars, frontend).await?;
    // The approvals from the start of the run still count.
    let approvals = Approvals {
        all: options.approvals.all || opened.settings.yes,
        steps: opened.settings.approve.iter().chain(&options.approvals.steps).cloned().collect(),
    };
    let gate = preflight::confirm_run(&session, &opened.past, &approvals, frontend).await?;

    let locks = TargetLocks::take(&run, &session.inventory, &session.used_targets(), false)?;
    let settings = session.settings(opened.settings.path.clone(), &opened.folder);
    opened.settings = RunSettings { yes: approvals.all, approve: approvals.steps, ..settings };
    // This run's changes will be the latest, so an undo without a name must pick it.
    run_folders::make_newest(&opened.folder).map_err(|error| run_folders::cannot_keep(&opened.folder, &error))?;
    opened.settings.save(&opened.folder)?;

    let mut setup = opened.setup(Verb::Resume, gate, frontend);
    setup.edits = edits;
    setup.faults = options.faults;
    run_to_end(setup, session, locks, frontend).await
}

/// Loads the runbook as its file is now, and describes how it differs from the one that the run saved.
fn current_runbook(
    settings: &RunSettings,
    frontend: &Frontend,
) -> Result<(LoadedRunbook, Vec<String>), ControllerError> {
    let text = match runbook_files::read(&settings.path) {
        Ok(text) => text,
        Err(error) => {
            frontend.hint(&format!(
                "{}: {error}; the run continues with the runbook that it started with",
                settings.path.display()
            ));
            frontend.hint("if the runbook and its files are in another folder now, add --file FILE");
            return Ok((load::saved(settings, frontend)?, Vec::new()));
        }
    };

    // A runbook with includes or scripts is always loaded again, because one of those files may have changed.
    let is_one_file = settings.runbook.with_includes().len() == 1 && !settings.runbook.reads_files;
    let is_same = sha256(&text) == settings.runbook.sha256 && is_one_file;
    if is_same {
        return Ok((load::saved(settings, frontend)?, Vec::new()));
    }
    let loaded = load::load(&settings.path, FileCheck::Skip, frontend)?;
    let edits = edits::between(&settings.runbook, &loaded.runbook);
    Ok((loaded, edits))
}
