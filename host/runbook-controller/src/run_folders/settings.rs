//! `runbook.json` in a run's folder: the settings that a later session needs besides the journal.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use runbook_engine::scope::Location;
use runbook_engine::vault::Vault;
use runbook_language::plan::Runbook;
use runbook_model::journal;
use serde::{Deserialize, Serialize};

use super::{cannot_keep, read_journal_text};
use crate::error::ControllerError;
use crate::{dirs, files};

/// The runbook and options with which a run was started. The field names are a file format.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RunSettings {
    /// The checked runbook.
    pub(crate) runbook: Runbook,
    /// The absolute path of the runbook's file.
    pub(crate) path: PathBuf,
    /// The absolute path of the runbook's folder.
    pub(crate) folder: String,
    /// The user's home folder.
    pub(crate) home: String,
    /// The ids of the selected steps. Empty means all.
    pub(crate) only: BTreeSet<String>,
    /// The step at which the run started.
    pub(crate) from: Option<String>,
    /// True if all questions were approved in advance.
    pub(crate) yes: bool,
    /// The steps that were approved in advance, as `STEP` or `STEP=VALUE`.
    pub(crate) approve: Vec<String>,
    /// The absolute path of the artifacts folder. Runs of version 0.2.0 and earlier don't have it.
    #[serde(default)]
    pub(crate) artifacts: Option<String>,
    /// The folders that earlier sessions used, possibly on other computers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier: Vec<Location>,
    /// The fingerprint of the key that the run started with. Runs of version 0.2.0 and earlier don't have it.
    #[serde(default)]
    pub(crate) key_id: Option<String>,
    /// True if the file is encrypted, because a step outputs a secret.
    #[serde(skip)]
    pub(crate) is_encrypted: bool,
}

/// The name of the file in the run's folder.
const SETTINGS_FILE: &str = "runbook.json";

/// The text whose keyed hash identifies a key.
const KEY_ID: &[u8] = b"key of a run";

impl RunSettings {
    /// Saves the settings in a run's folder.
    pub(crate) fn save(&mut self, folder: &Path) -> Result<(), ControllerError> {
        let vault = vault(folder)?;
        self.key_id.get_or_insert_with(|| vault.fingerprint(KEY_ID));
        let path = folder.join(SETTINGS_FILE);
        let text = match self.is_encrypted {
            true => {
                let kept = vault.store(self).map_err(ControllerError::internal)?;
                serde_json::to_vec(&EncryptedSettings { sealed: kept })
            }
            false => serde_json::to_vec(self),
        };
        let text = text.map_err(ControllerError::internal)?;
        // The folder is synced too, because the run can't be undone if a power loss takes this file.
        let kept = files::write_private(&path, &text).and_then(|()| std::fs::File::open(folder)?.sync_all());
        kept.map_err(|error| cannot_keep(&path, &error))
    }

    /// Loads the settings of a run, and adapts their paths if the run was copied from another computer.
    pub(crate) fn load(run: &str) -> Result<Self, ControllerError> {
        let folder = dirs::runs()?.join(run);
        let path = folder.join(SETTINGS_FILE);
        let text = runbook_files::read(&path).map_err(|error| {
            if folder.join(journal::FILE).metadata().is_ok_and(|journal| journal.len() == 0) {
                return never_started(run);
            }
            ControllerError::invalid(format!("{}: {error}", path.display()))
                .hint("a run can't be continued without this file: copy its whole folder, or run the runbook again")
        })?;
        let unreadable =
            |error: &dyn std::fmt::Display| ControllerError::invalid(format!("{}: {error}", path.display()));
        let mut settings: Self = match serde_json::from_slice(&text) {
            Ok(EncryptedSettings { sealed }) => {
                Self { is_encrypted: true, ..vault(&folder)?.load(&sealed).map_err(|error| unreadable(&error))? }
            }
            Err(_) => serde_json::from_slice(&text).map_err(|error| unreadable(&error))?,
        };

        let in_journal = || artifacts_in(&read_journal_text(&folder.join(journal::FILE)).ok()?, run, &settings.home);
        let here = folder.join("artifacts").to_string_lossy().into_owned();
        let artifacts = settings.artifacts.clone().or_else(in_journal).unwrap_or_else(|| here.clone());
        let is_copy = artifacts != here;
        let last = Location { folder: settings.folder.clone(), home: settings.home.clone(), artifacts };
        if !settings.earlier.contains(&last) {
            settings.earlier.push(last);
        }
        settings.artifacts = Some(here);
        if is_copy || !Path::new(&settings.home).is_dir() {
            settings.home = dirs::home();
        }
        // The runbook's path may be a link whose target has changed. In a pod, it is another folder each time.
        settings.find_folder();
        Ok(settings)
    }

    /// True if the run is known to have started with another key than this computer's.
    pub(crate) fn has_other_key(&self, folder: &Path) -> Result<bool, ControllerError> {
        let present = vault(folder)?.fingerprint(KEY_ID);
        Ok(self.key_id.as_ref().is_some_and(|id| *id != present))
    }

    /// Switches to a copy of the runbook at this absolute path.
    pub(crate) fn move_to(&mut self, path: PathBuf) {
        (self.path, self.home) = (path, dirs::home());
        self.find_folder();
    }

    fn find_folder(&mut self) {
        if let Some(folder) = self.path.canonicalize().ok().as_deref().and_then(Path::parent) {
            self.folder = folder.to_string_lossy().into_owned();
        }
    }
}

/// Encrypted settings. They are used if a step outputs a secret, because the step's inputs could reveal that secret.
#[derive(Serialize, Deserialize)]
struct EncryptedSettings {
    sealed: String,
}

/// Opens the vault that encrypts the data of the run in this folder.
pub(crate) fn vault(folder: &Path) -> Result<Vault, ControllerError> {
    Vault::open(&dirs::key()?, folder.join("blobs")).map_err(|error| {
        ControllerError::internal(format!("the key of this installation: {error}"))
            .hint("it encrypts what an undo needs; XDG_STATE_HOME sets where it is kept")
    })
}

/// Builds the error for a run that ended before it wrote its first record.
pub(crate) fn never_started(run: &str) -> ControllerError {
    ControllerError::invalid(format!("the run {run} never started: nothing is in its journal, and nothing was changed"))
        .hint("if the disk with the state folder was full, free some space; then start again with `runbook exec`")
}

/// Builds the error for a resume without the run's key, which is needed to recognise finished steps by keyed hashes.
pub(crate) fn other_key(key: &Path) -> ControllerError {
    ControllerError::invalid("this run was started with another key, and without it, finished steps would run again")
        .hint(format!("copy the file `key` of the computer that started it to {}", key.display()))
        .hint("if this computer has a key of its own, put both the run and its key below another XDG_STATE_HOME")
        .hint("if the key is lost, `runbook exec --abandon FILE` starts a new run")
}

/// Finds the folder of a run's artifacts in its journal, for runs of versions that didn't save it.
fn artifacts_in(journal: &str, run: &str, home: &str) -> Option<String> {
    let end = format!("/runs/{run}/artifacts");
    let usual = format!("{home}/.local/state/runbook{end}");
    if journal.contains(&usual) {
        return Some(usual);
    }
    let before = &journal[..journal.find(&end)?];
    let word = before.rsplit(['"', '\'', ' ', '=', ':', '\\']).next()?;
    Some(format!("{}{end}", &word[word.find('/')?..]))
}

#[cfg(test)]
mod tests {
    use super::artifacts_in;

    #[test]
    fn the_artifacts_of_an_old_run_are_found_in_its_journal() {
        let found = |journal: &str| artifacts_in(journal, "r1", "/home/a b");
        let usual = "/home/a b/.local/state/runbook/runs/r1/artifacts";
        assert_eq!(found(&format!(r#"{{"path":"{usual}/dump"}}"#)).as_deref(), Some(usual));
        let script = r#"{"script":"cd /\ndump >/state/runbook/runs/r1/artifacts/db"}"#;
        assert_eq!(found(script).as_deref(), Some("/state/runbook/runs/r1/artifacts"));
        assert_eq!(found(r#"{"path":"/state/runbook/runs/r2/artifacts"}"#), None);
    }
}
