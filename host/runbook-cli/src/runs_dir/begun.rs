//! `runbook.json` in the folder of a run: what a later session needs besides the journal.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use runbook_engine::scope::Location;
use runbook_engine::vault::Vault;
use runbook_language::plan::Runbook;
use runbook_model::journal;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{cannot_keep, key, read_text, root, write_private};
use crate::error::CliError;
use crate::session::{home, walk};

/// A run as it was begun: what a later session needs that is not in the journal.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Begun {
    /// The runbook, checked.
    pub(crate) runbook: Runbook,
    /// Its file, as an absolute path.
    pub(crate) path: PathBuf,
    /// Absolute path of its folder.
    pub(crate) folder: String,
    /// The user's home.
    pub(crate) home: String,
    /// The steps that were selected; empty: all.
    pub(crate) only: BTreeSet<String>,
    /// Not before this step.
    pub(crate) from: Option<String>,
    /// Every question was answered with yes beforehand.
    pub(crate) yes: bool,
    /// Steps whose questions were answered with yes beforehand.
    pub(crate) approve: Vec<String>,
    /// Absolute path of the folder of its artifacts. Runs of version 0.2.0 and earlier don't have it.
    #[serde(default)]
    pub(crate) artifacts: Option<String>,
    /// Where earlier sessions found their files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier: Vec<Location>,
    /// Tells whether a key is the one that the run started with. Runs of version 0.2.0 and earlier don't have it.
    #[serde(default)]
    pub(crate) key_id: Option<String>,
}

/// Name of the file beside the journal that holds it.
const BEGUN: &str = "runbook.json";

/// The text whose keyed hash identifies a key.
const KEY_ID: &[u8] = b"key of a run";

impl Begun {
    /// Keeps it in the folder of a run.
    pub(crate) fn save(&mut self, folder: &Path) -> Result<(), CliError> {
        let vault = vault(folder)?;
        self.key_id.get_or_insert_with(|| vault.fingerprint(KEY_ID));
        let path = folder.join(BEGUN);
        let text = match makes_secrets(&self.runbook) {
            true => {
                let kept = vault.keep(self).map_err(CliError::internal)?;
                serde_json::to_vec(&Sealed { sealed: kept })
            }
            false => serde_json::to_vec(self),
        };
        let text = text.map_err(CliError::internal)?;
        // Its name, too, must outlive a loss of power: without this file, what the journal tells of could not be undone.
        let kept = write_private(&path, &text).and_then(|()| std::fs::File::open(folder)?.sync_all());
        kept.map_err(|error| cannot_keep(&path, &error))
    }

    /// Reads it again.
    pub(crate) fn load(run: &str) -> Result<Self, CliError> {
        let folder = root()?.join(run);
        let path = folder.join(BEGUN);
        let text = std::fs::read(&path).map_err(|error| {
            if folder.join(journal::FILE).metadata().is_ok_and(|journal| journal.len() == 0) {
                return never_started(run);
            }
            CliError::invalid(format!("{}: {error}", path.display()))
                .hint("a run can't be continued without this file: copy its whole folder, or run the runbook again")
        })?;
        let unreadable = |error: &dyn std::fmt::Display| CliError::invalid(format!("{}: {error}", path.display()));
        let mut begun: Self = match serde_json::from_slice(&text) {
            Ok(Sealed { sealed }) => vault(&folder)?.recall(&sealed).map_err(|error| unreadable(&error))?,
            Err(_) => serde_json::from_slice(&text).map_err(|error| unreadable(&error))?,
        };
        let in_journal = || artifacts_in(&read_text(&folder.join(journal::FILE)).ok()?, run, &begun.home);
        let here = folder.join("artifacts").to_string_lossy().into_owned();
        let artifacts = begun.artifacts.clone().or_else(in_journal).unwrap_or_else(|| here.clone());
        let is_copy = artifacts != here;
        let last = Location { folder: begun.folder.clone(), home: begun.home.clone(), artifacts };
        if !begun.earlier.contains(&last) {
            begun.earlier.push(last);
        }
        begun.artifacts = Some(here);
        if is_copy || !Path::new(&begun.home).is_dir() {
            begun.home = home();
        }
        // Its path may be a link that leads elsewhere by now: in a pod, to another folder each time.
        begun.find_folder();
        Ok(begun)
    }

    /// True if the run is known to have started with another key than this computer's.
    pub(crate) fn has_other_key(&self, folder: &Path) -> Result<bool, CliError> {
        let present = vault(folder)?.fingerprint(KEY_ID);
        Ok(self.key_id.as_ref().is_some_and(|id| *id != present))
    }

    /// Continues with a copy of the runbook at this absolute path.
    pub(crate) fn move_to(&mut self, path: PathBuf) {
        (self.path, self.home) = (path, home());
        self.find_folder();
    }

    fn find_folder(&mut self) {
        if let Some(folder) = self.path.canonicalize().ok().as_deref().and_then(Path::parent) {
            self.folder = folder.to_string_lossy().into_owned();
        }
    }
}

/// A [`Begun`] whose runbook makes secrets: how it makes them is as good as the secrets, so it is not kept in plain.
#[derive(Serialize, Deserialize)]
struct Sealed {
    sealed: String,
}

pub(crate) fn vault(folder: &Path) -> Result<Vault, CliError> {
    Vault::open(&key()?, folder.join("blobs")).map_err(|error| {
        CliError::internal(format!("the key of this installation: {error}"))
            .hint("it encrypts what an undo needs; XDG_STATE_HOME sets where it is kept")
    })
}

/// Returns true if a step says that its output is a secret.
fn makes_secrets(runbook: &Runbook) -> bool {
    let mut makes = false;
    walk(runbook, &mut |step| makes |= step.with.get("secret_output").is_some_and(|said| *said != Value::Bool(false)));
    makes
}

/// The error for a run that ended before it could write its first record.
pub(crate) fn never_started(run: &str) -> CliError {
    CliError::invalid(format!("the run {run} never started: nothing is in its journal, and nothing was changed"))
        .hint("if the disk with the state folder was full, free some space; then start again with `runbook exec`")
}

/// The error for a `resume` without the run's key. Finished steps are recognised by keyed hashes.
pub(crate) fn other_key(key: &Path) -> CliError {
    CliError::invalid("this run was started with another key, and without it, finished steps would run again")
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
