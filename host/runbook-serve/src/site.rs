//! The folder that a server is for. Runbooks, runs and tasks of other folders don't exist for it.

use std::path::{Path, PathBuf};

use runbook_controller::error::ControllerError;
use runbook_controller::{run_folders, setup, status};

use crate::task::Task;

/// The settings that all pages need.
pub(crate) struct Site {
    /// The canonical path of the folder.
    pub(crate) folder: PathBuf,
    /// The beginning of all paths.
    pub(crate) base: String,
    /// The value that each form carries.
    pub(crate) csrf: String,
    pub(crate) is_read_only: bool,
}

impl Site {
    /// Returns the path of one of the folder's runbooks.
    pub(crate) fn runbook(&self, file: &str) -> Result<PathBuf, ControllerError> {
        let is_there = status::runbooks_in(&self.folder)?.iter().any(|known| known == file);
        is_there.then(|| self.folder.join(file)).ok_or_else(|| missing("runbook"))
    }

    /// Returns the file name of a run's runbook.
    pub(crate) fn runbook_of(&self, run: &str) -> Result<String, ControllerError> {
        let path = run_folders::exists(run).then(|| run_folders::runbook_path(run)).transpose()?;
        let is_here = |path: &PathBuf| path.parent().map(Path::canonicalize).is_some_and(|it| it.ok() == self.here());
        let name = path
            .filter(|it| is_here(it) || self.has_built(run))
            .and_then(|path| Some(path.file_name()?.to_str()?.to_owned()));
        name.ok_or_else(|| missing("run"))
    }

    /// True if a command has built a run's runbook from those of the folder, as `restore` does.
    pub(crate) fn has_built(&self, run: &str) -> bool {
        run_folders::runbook_path(run)
            .is_ok_and(|path| setup::folder_for(&self.folder).is_ok_and(|it| path.starts_with(it)))
    }

    /// Returns the folder's tasks, the newest first.
    pub(crate) fn tasks(&self) -> Result<Vec<Task>, ControllerError> {
        Ok(Task::all()?.into_iter().filter(|task| task.state.folder == self.folder).collect())
    }

    pub(crate) fn task(&self, id: &str) -> Result<Task, ControllerError> {
        Task::open(id).filter(|task| task.state.folder == self.folder).ok_or_else(|| missing("task"))
    }

    fn here(&self) -> Option<PathBuf> {
        Some(self.folder.clone())
    }
}

fn missing(what: &str) -> ControllerError {
    ControllerError::usage(format!("This folder has no such {what}."))
}
