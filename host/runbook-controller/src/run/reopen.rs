//! Opens an existing run for another session: a resume, an undo, or a record of manual work.

use std::path::{Path, PathBuf};

use runbook_engine::journal;
use runbook_engine::scope::Location;
use runbook_language::plan::InputType;
use runbook_model::delta::sha256;
use runbook_model::event::Verb;
use runbook_model::history::History;

use crate::engine::SessionStart;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::gate::ApprovalGate;
use crate::load::LoadedRunbook;
use crate::locks::RunLock;
use crate::run_folders::{self, RunSettings};
use crate::session::{self, Session, StepSelection};
use crate::{dirs, files};

/// An existing run, locked by this process and with its journal open for appending.
pub(super) struct ReopenedRun {
    pub(super) run: String,
    pub(super) folder: PathBuf,
    pub(super) settings: RunSettings,
    pub(super) file: (PathBuf, std::fs::File),
    pub(super) past: History,
    run_lock: RunLock,
}

impl ReopenedRun {
    /// Opens a run by its full name. `moved_runbook` is the runbook's new location, if the user named one.
    pub(super) fn new(run: String, moved_runbook: Option<&Path>, frontend: &Frontend) -> Result<Self, ControllerError> {
        let mut settings = RunSettings::load(&run)?;
        if let Some(path) = copy_of_runbook(&settings, moved_runbook, frontend)? {
            settings.move_to(path);
        }

        let folder = dirs::runs()?.join(&run);
        // The lock comes first. Otherwise a record that another process is writing would be cut off as a torn tail.
        let run_lock = RunLock::take(&folder)?;
        let (file, past) =
            journal::reopen(&folder, Some(&run_folders::vault(&folder)?)).map_err(ControllerError::invalid)?;
        if past.state.is_abandoned() {
            return Err(ControllerError::usage(format!("the run {run} was abandoned, so it can't be continued")));
        }
        // The values of the inputs are in the first record, so without it they are lost.
        if past.records == 0 && settings.runbook.inputs.iter().any(|input| input.kind != InputType::Secret) {
            return Err(run_folders::never_started(&run));
        }
        Ok(Self { run, folder, settings, file, past, run_lock })
    }

    /// Prepares a session with the run's earlier inputs and selection. `vars` overrides inputs.
    pub(super) async fn session(
        &self,
        loaded: LoadedRunbook,
        vars: &[(String, String)],
        frontend: &Frontend,
    ) -> Result<Session, ControllerError> {
        let selection = StepSelection { only: self.settings.only.clone(), from: self.settings.from.clone() };
        let mut session = session::prepare_again(loaded, &self.past.inputs, vars, selection, frontend).await?;
        let here = (&session.inventory.folder, &session.inventory.home, self.folder.join("artifacts"));
        let is_elsewhere = |it: &&Location| (&it.folder, &it.home, PathBuf::from(&it.artifacts)) != here;
        session.inputs.earlier = self.settings.earlier.iter().filter(is_elsewhere).cloned().collect();
        Ok(session)
    }

    /// Describes the run's next session.
    pub(super) fn setup(self, verb: Verb, gate: ApprovalGate, frontend: &Frontend) -> SessionStart {
        let mut setup = SessionStart::new(verb, self.run, self.folder, gate, frontend);
        setup.file = Some(self.file);
        setup.past = self.past;
        setup.run_lock = Some(self.run_lock);
        setup
    }
}

/// Returns the runbook's absolute path if it has moved: the file that the user named, or else an unchanged copy in the
/// current folder.
fn copy_of_runbook(
    settings: &RunSettings,
    moved_runbook: Option<&Path>,
    frontend: &Frontend,
) -> Result<Option<PathBuf>, ControllerError> {
    let absolute = |path: &Path| std::path::absolute(path).map_err(ControllerError::internal);
    let Some(file) = moved_runbook else {
        if settings.path.exists() {
            return Ok(None);
        }
        let is_copy =
            |path: &&Path| files::read_text(path).is_ok_and(|text| sha256(text.as_bytes()) == settings.runbook.sha256);
        let candidates = [Path::new(&settings.runbook.file), Path::new(settings.path.file_name().unwrap_or_default())];
        let Some(copy) = candidates.into_iter().find(is_copy).map(absolute).transpose()? else { return Ok(None) };
        frontend.hint(&format!("{} isn't there; its copy {} is used", settings.path.display(), copy.display()));
        return Ok(Some(copy));
    };

    let refused = |why: &dyn std::fmt::Display| ControllerError::usage(format!("--file {}: {why}", file.display()));
    let text = files::read_text(file).map_err(|why| refused(&why))?;
    let table: toml::Table = text.parse().map_err(|error| refused(&error))?;
    if table.get("name").and_then(toml::Value::as_str) != Some(&settings.runbook.name) {
        return Err(refused(&format!(
            "this isn't the runbook of the run, which has the name `{}`",
            settings.runbook.name
        )));
    }
    absolute(file).map(Some)
}
