//! Tells whether the copy that a job runs on another host is still the same as its originals on this computer.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use runbook_model::delta::sha256;
use serde::{Deserialize, Serialize};

use crate::files;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The state of a job's originals when it was installed.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct JobOriginals {
    version: String,
    /// The digest of each file or folder.
    files: BTreeMap<PathBuf, String>,
    /// The time of each file with a secret. A digest would let somebody test guesses.
    secrets: BTreeMap<PathBuf, String>,
}

impl JobOriginals {
    pub(crate) fn of(files: impl Iterator<Item = PathBuf>, secrets: impl Iterator<Item = PathBuf>) -> Self {
        Self {
            version: VERSION.to_owned(),
            files: files.map(|path| (path.clone(), digest(&path))).collect(),
            secrets: secrets.map(|path| (path.clone(), modified(&path))).collect(),
        }
    }

    /// The annotation of a CronJob with its [stamp](Self::stamp).
    pub(crate) const ANNOTATION: &str = "runbook/originals";

    /// Returns the version, and a digest of the files.
    pub(crate) fn stamp(&self) -> String {
        format!("{} {:.16}", self.version, sha256(String::from_iter(self.files.values().cloned()).as_bytes()))
    }

    /// Names the first thing that the job has in another state than this computer.
    pub(crate) fn difference(&self) -> Option<String> {
        let file = self.files.iter().find(|(path, then)| digest(path) != **then);
        // A file with secrets may be locked away for most of the time.
        let file = file.or_else(|| self.secrets.iter().find(|(path, then)| path.exists() && modified(path) != **then));
        file.map(|(path, _)| format!("an older copy of {}", path.file_name().unwrap_or_default().display()))
            .or_else(|| (self.version != VERSION).then(|| format!("runbook {}", self.version)))
    }
}

fn modified(path: &Path) -> String {
    path.metadata().map(|it| format!("{}.{:09}", it.mtime(), it.mtime_nsec())).unwrap_or_default()
}

/// Returns the digest of a file or folder. A file that is too large to read counts by its time.
fn digest(path: &Path) -> String {
    if !path.is_dir() {
        return runbook_files::read(path).map_or_else(|_| modified(path), |content| sha256(&content));
    }
    let lines = files::named_like(path, "", "").into_iter().map(|it| format!("{} {}\n", digest(&it), it.display()));
    sha256(String::from_iter(lines).as_bytes())
}
