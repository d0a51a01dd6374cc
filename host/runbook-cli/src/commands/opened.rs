//! A run that a later command goes on with: `resume`, `undo`, `done`, `resolve`.

use std::path::PathBuf;

use runbook_engine::journal;
use runbook_model::event::Verb;
use runbook_model::history::History;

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
    pub(crate) fn new(run: String) -> Result<Self, CliError> {
        let begun = Begun::load(&run)?;
        let folder = runs_dir::root()?.join(&run);
        // Before its journal is read: what another process is just writing is no torn tail.
        let at_work = AtWork::on(&folder)?;
        let (file, past) = journal::reopen(&folder, Some(&runs_dir::vault(&folder)?)).map_err(CliError::invalid)?;
        if past.state.is_abandoned() {
            return Err(CliError::usage(format!("the run {run} was abandoned, so it can't be continued")));
        }
        Ok(Self { run, folder, begun, file, past, at_work })
    }

    /// What the run was given, given again.
    pub(crate) async fn session(&self, loaded: Loaded, vars: &[(String, String)]) -> Result<Session, CliError> {
        let selection = Selection { only: self.begun.only.clone(), from: self.begun.from.clone() };
        session::prepare_again(loaded, &self.past.inputs, vars, selection).await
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
