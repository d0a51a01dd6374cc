//! A run that a later command goes on with: `resume`, `undo`, `done`, `resolve`.

use std::path::{Path, PathBuf};

use runbook_engine::journal;
use runbook_engine::scope::Location;
use runbook_language::plan::InputType;
use runbook_model::delta::sha256;
use runbook_model::event::Verb;
use runbook_model::history::History;

use crate::args::Moved;
use crate::display::hint;
use crate::error::CliError;
use crate::gate::Gatekeeper;
use crate::launch::Launch;
use crate::locks::AtWork;
use crate::prompts::Terminal;
use crate::runs_dir::{self, Begun};
use crate::session::{self, Loaded, Selection, Session};

/// A run that is gone on with.
pub(crate) struct Opened {
    pub(crate) run: String,
    pub(crate) folder: PathBuf,
    pub(crate) begun: Begun,
    pub(crate) file: (PathBuf, std::fs::File),
    pub(crate) past: History,
    at_work: AtWork,
}

impl Opened {
    /// Opens a run whose name begins so, to go on with it.
    pub(crate) fn new(run: String, moved: &Moved) -> Result<Self, CliError> {
        let mut begun = Begun::load(&run)?;
        if let Some(path) = copy_of_runbook(&begun, moved)? {
            begun.move_to(path);
        }
        let folder = runs_dir::root()?.join(&run);
        // Before its journal is read: what another process is just writing is no torn tail.
        let at_work = AtWork::on(&folder)?;
        let (file, past) = journal::reopen(&folder, Some(&runs_dir::vault(&folder)?)).map_err(CliError::invalid)?;
        if past.state.is_abandoned() {
            return Err(CliError::usage(format!("the run {run} was abandoned, so it can't be continued")));
        }
        // The values of its inputs would be in the first record.
        if past.records == 0 && begun.runbook.inputs.iter().any(|input| input.kind != InputType::Secret) {
            return Err(runs_dir::never_started(&run));
        }
        Ok(Self { run, folder, begun, file, past, at_work })
    }

    /// What the run was given, given again.
    pub(crate) async fn session(&self, loaded: Loaded, vars: &[(String, String)]) -> Result<Session, CliError> {
        let selection = Selection { only: self.begun.only.clone(), from: self.begun.from.clone() };
        let mut session = session::prepare_again(loaded, &self.past.inputs, vars, selection).await?;
        let here = (&session.inventory.folder, &session.inventory.home, self.folder.join("artifacts"));
        let is_elsewhere = |it: &&Location| (&it.folder, &it.home, PathBuf::from(&it.artifacts)) != here;
        session.inputs.earlier = self.begun.earlier.iter().filter(is_elsewhere).cloned().collect();
        Ok(session)
    }

    /// The launch of its next session.
    pub(crate) fn launch(self, verb: Verb, gate: Gatekeeper, prompts: Terminal) -> Launch {
        let mut launch = Launch::new(verb, self.run, self.folder, gate, prompts);
        launch.file = Some(self.file);
        launch.past = self.past;
        launch.at_work = Some(self.at_work);
        launch
    }
}

/// The absolute path of the runbook, if it isn't where the run started: the file of `--file`, or an unchanged copy in the current folder.
fn copy_of_runbook(begun: &Begun, moved: &Moved) -> Result<Option<PathBuf>, CliError> {
    let absolute = |path: &Path| std::path::absolute(path).map_err(CliError::internal);
    let Some(file) = &moved.file else {
        if begun.path.exists() {
            return Ok(None);
        }
        let is_copy =
            |path: &&Path| session::read_text(path).is_ok_and(|text| sha256(text.as_bytes()) == begun.runbook.sha256);
        let candidates = [Path::new(&begun.runbook.file), Path::new(begun.path.file_name().unwrap_or_default())];
        let Some(copy) = candidates.into_iter().find(is_copy).map(absolute).transpose()? else { return Ok(None) };
        hint(&format!("{} isn't there; its copy {} is used", begun.path.display(), copy.display()));
        return Ok(Some(copy));
    };
    let refused = |why: &dyn std::fmt::Display| CliError::usage(format!("--file {}: {why}", file.display()));
    let text = session::read_text(file).map_err(|why| refused(&why))?;
    let table: toml::Table = text.parse().map_err(|error| refused(&error))?;
    if table.get("name").and_then(toml::Value::as_str) != Some(&begun.runbook.name) {
        return Err(refused(&format!(
            "this isn't the runbook of the run, which has the name `{}`",
            begun.runbook.name
        )));
    }
    absolute(file).map(Some)
}
