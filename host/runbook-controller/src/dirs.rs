//! The locations of the controller's own files, by the XDG conventions.

use std::path::PathBuf;

use directories::ProjectDirs;

use crate::error::ControllerError;

fn project() -> Result<ProjectDirs, ControllerError> {
    ProjectDirs::from("", "", "runbook")
        .ok_or_else(|| ControllerError::internal("there is no home directory").hint("set HOME"))
}

/// Returns the folder of runs, locks, receipts and the key.
pub fn state() -> Result<PathBuf, ControllerError> {
    let project = project()?;
    Ok(project.state_dir().unwrap_or_else(|| project.data_dir()).to_owned())
}

/// Returns the folder of the user's configuration.
pub(crate) fn config() -> Result<PathBuf, ControllerError> {
    Ok(project()?.config_dir().to_owned())
}

/// Returns the folder of downloaded data, such as packs.
pub(crate) fn data() -> Result<PathBuf, ControllerError> {
    Ok(project()?.data_dir().to_owned())
}

/// Returns the existing folders that packs need, each with its usual place below a home.
pub(crate) fn of_packs() -> Result<Vec<(PathBuf, &'static str)>, ControllerError> {
    let all = [(data()?.join("packs"), ".local/share/runbook/packs"), (config()?, ".config/runbook")];
    Ok(all.into_iter().filter(|(folder, _)| folder.exists()).collect())
}

/// Returns the folder that has a subfolder for each run.
pub(crate) fn runs() -> Result<PathBuf, ControllerError> {
    Ok(state()?.join("runs"))
}

/// Returns the folder that has a subfolder for each run of a rehearsal.
pub(crate) fn rehearsal_runs() -> Result<PathBuf, ControllerError> {
    Ok(state()?.join("rehearsals/runbook/runs"))
}

/// Returns the file of the key that encrypts the data which an undo needs.
pub(crate) fn key() -> Result<PathBuf, ControllerError> {
    Ok(state()?.join("key"))
}

/// Returns the cache of compiled plugins.
pub(crate) fn plugin_cache() -> Result<PathBuf, ControllerError> {
    Ok(project()?.cache_dir().join("components"))
}

/// Returns the cache of root file systems for rehearsals.
pub(crate) fn machine_cache() -> Result<PathBuf, ControllerError> {
    Ok(project()?.cache_dir().join("machines"))
}

/// Returns the home folder of the user who runs this program.
pub(crate) fn home() -> String {
    std::env::var("HOME").unwrap_or_else(|_| "/".to_owned())
}

/// Returns the file in which the receipts of all runs are recorded.
pub(crate) fn receipts() -> Result<PathBuf, ControllerError> {
    Ok(state()?.join("receipts.jsonl"))
}
