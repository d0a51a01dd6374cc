//! The results that `ready`, `drift` and `schedule` leave for `status`, as private files in the state folder.
//!
//! The field names are a file format. A failure to store is only logged, so that it never fails a command.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use runbook_model::delta::sha256;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::ControllerError;
use crate::job_originals::JobOriginals;
use crate::{clock, dirs, files};

/// The environment variable that names the file in which a pod leaves its result.
pub(crate) const RESULT_VARIABLE: &str = "RUNBOOK_RESULT_FILE";

/// The last result of `ready` for a runbook.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct StoredReadiness {
    pub(crate) at: u64,
    /// The digest of the runbook's file at that time.
    pub(crate) sha256: String,
    /// The checks that would fail a recovery, each with its finding.
    pub(crate) missing: Vec<String>,
    pub(crate) doubtful: usize,
    pub(crate) contacts: Vec<Contact>,
}

/// An attempt to reach a host or cluster.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Contact {
    /// The target, as "host NAME" or "cluster NAME".
    pub(crate) target: String,
    /// The reason, if it couldn't be reached.
    pub(crate) error: Option<String>,
}

/// The last check of a whole runbook for drift.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct StoredDrift {
    pub(crate) at: u64,
    /// The host of each difference, if it has one, and the end of its acceptance, or 0.
    pub(crate) differences: Vec<(Option<String>, u64)>,
}

/// The last start of a scheduled run, unless it has succeeded. Remote jobs send it, so fields may only be added.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredAttempt {
    /// The time of its end, or else of its start.
    pub(crate) at: u64,
    /// The time of that night's first attempt, and the number of those after it.
    pub(crate) night: u64,
    pub(crate) retries: usize,
    pub(crate) boot_id: String,
    /// The exit code. `None` while it runs, and if it was cut off.
    pub(crate) code: Option<u8>,
    pub(crate) has_found_fault: bool,
    /// The error, if it isn't that of a step.
    pub(crate) error: Option<String>,
}

impl StoredAttempt {
    pub(crate) fn path(runbook: &Path) -> Result<PathBuf, ControllerError> {
        path("attempt", &identity(runbook))
    }
}

/// The place at which a job runs.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum JobPlace {
    /// This computer, with the path of the timer unit.
    Local { timer: PathBuf },
    /// Another host, with the script that runs this program as the job does.
    Host { host: String, wrapper: String },
    /// A CronJob in one of the runbook's clusters.
    Cluster,
}

/// A job that `schedule` has set up.
#[derive(Clone, Serialize, Deserialize)]
pub struct StoredJob {
    /// The name of its units or its CronJob.
    pub(crate) name: String,
    /// The runbook, as [`identity`] names it.
    pub(crate) file: PathBuf,
    /// The values of inputs other than secrets.
    pub(crate) vars: Vec<(String, String)>,
    /// True if it runs the runbook, false if it checks for drift.
    pub(crate) exec: bool,
    pub(crate) place: JobPlace,
    /// The calendar expressions.
    pub(crate) times: Vec<String>,
    /// The time since which it has had these times.
    pub(crate) since: u64,
    /// The originals of a job on another host. Records of 0.3.0 don't have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) originals: Option<JobOriginals>,
}

impl StoredJob {
    /// Stores the job. One that is set up again with the same times keeps its beginning.
    pub fn remember(mut self) {
        let Ok(path) = self.path("job") else { return };
        if let Ok(Some(earlier)) = read::<Self>(&path)
            && earlier.times == self.times
        {
            self.since = earlier.since.min(clock::now_ms());
        }
        write(&path, &self);
    }

    /// Returns the path of each stored job, with the job or the reason why it can't be read.
    pub(crate) fn all() -> Result<BTreeMap<PathBuf, Result<Self, String>>, ControllerError> {
        let paths = files::named_like(&folder()?, "job-", ".json").into_iter();
        Ok(paths.filter_map(|path| read(&path).transpose().map(|job| (path, job))).collect())
    }

    /// Returns the path of one of the job's files.
    pub(crate) fn path(&self, kind: &str) -> Result<PathBuf, ControllerError> {
        let place = match &self.place {
            JobPlace::Local { .. } => "local".to_owned(),
            JobPlace::Host { host, .. } => format!("host {host}"),
            JobPlace::Cluster => "cluster".to_owned(),
        };
        let key = sha256(format!("{} {place}", self.name).as_bytes());
        Ok(path(kind, &self.file)?.with_extension(format!("{}.json", &key[..8])))
    }
}

/// Returns the absolute path that identifies a runbook. Only links to its folder are resolved.
pub(crate) fn identity(file: &Path) -> PathBuf {
    let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    let folder = file.parent().and_then(|folder| folder.canonicalize().ok());
    folder.zip(file.file_name()).map_or_else(|| file.clone(), |(folder, name)| folder.join(name))
}

pub(crate) fn folder() -> Result<PathBuf, ControllerError> {
    Ok(dirs::state()?.join("status"))
}

/// Returns the path of a kind of result for a runbook, which is named by its [`identity`], or for a folder.
pub(crate) fn path(kind: &str, of: &Path) -> Result<PathBuf, ControllerError> {
    Ok(folder()?.join(format!("{kind}-{}.json", &sha256(of.as_os_str().as_bytes())[..16])))
}

/// Stores a kind of result for a runbook.
pub(crate) fn remember(kind: &str, file: &Path, result: &impl Serialize) {
    if let Ok(path) = path(kind, &identity(file)) {
        write(&path, result);
    }
}

/// Reads a stored file. Returns `None` if there is none, and the reason if it can't be read.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, String> {
    match runbook_files::read_data(path) {
        Ok(text) => serde_json::from_slice(&text).map(Some).map_err(|error| error.to_string()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

/// Replaces a stored file. Several processes and threads may do so at once.
pub(crate) fn try_write(path: &Path, value: &impl Serialize) -> std::io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    files::make_private(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(&serde_json::to_vec(value)?)?;
    file.as_file().sync_data()?;
    file.persist(path).map(drop).map_err(|error| error.error)
}

/// Replaces a stored file, and only logs a failure.
pub(crate) fn write(path: &Path, value: &impl Serialize) {
    if let Err(error) = try_write(path, value) {
        tracing::debug!("{}: {error}", path.display());
    }
}
