//! The results that a job on another host or in a pod hands to `status --refresh`.

use std::path::Path;

use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::digest::{self, RunDigest};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, FileCheck};
use crate::status_store::{self, RESULT_VARIABLE, StoredAttempt, StoredDrift};
use crate::{dirs, run};

/// The most runs of a job that are sent and kept.
pub(super) const MAX_RUNS: usize = 1000;

/// The most bytes that Kubernetes keeps of a container's termination message.
const MAX_MESSAGE: usize = 4096;

/// The results of a job. Other versions of the program read them, so fields may only be added.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct JobResults {
    /// The runs, the oldest first.
    pub(super) runs: Vec<RunDigest>,
    pub(super) drift: Option<StoredDrift>,
    /// The name of the time zone in which the job's times are meant.
    pub(super) zone: Option<String>,
    /// The number of journals that can't be read.
    #[serde(default)]
    pub(super) damaged: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) attempt: Option<StoredAttempt>,
}

fn results(file: &Path, most: usize) -> Result<JobResults, ControllerError> {
    let name = load::load(file, FileCheck::Skip, &Frontend::unattended())?.runbook.name;
    let (digests, live) = (digest::all(&dirs::runs()?, false, false)?, run::running()?);
    let mut runs: Vec<RunDigest> = digests.runs.into_iter().filter(|run| run.runbook == name).collect();
    runs.drain(..runs.len().saturating_sub(most));
    runs.iter_mut().for_each(|run| run.is_live = live.contains(&run.run));
    let mut covered = std::collections::BTreeSet::new();
    for backup in runs.iter_mut().rev().flat_map(|run| &mut run.backups) {
        // Only the last one is shown.
        if !covered.insert((backup.subject.clone(), backup.is_test)) {
            backup.coverage.clear();
        }
    }
    let drift = status_store::read(&status_store::path("drift", &status_store::identity(file))?);
    let (drift, zone) = (drift.map_err(ControllerError::invalid)?, TimeZone::system().iana_name().map(str::to_owned));
    let attempt = status_store::read(&StoredAttempt::path(file)?).map_err(ControllerError::invalid)?;
    Ok(JobResults { runs, drift, zone, attempt, damaged: digests.damaged.len() })
}

/// Returns the results of a runbook on this computer as JSON. Nothing is written.
pub fn export(file: &Path) -> Result<String, ControllerError> {
    serde_json::to_string(&results(file, MAX_RUNS)?).map_err(ControllerError::internal)
}

/// In the pod of a CronJob, writes the result of the run or check that began at `began` as the termination message.
/// The API server has that after the pod has ended, while the journals on its volume can't be reached.
pub fn leave_result(file: &Path, began: u64) {
    let Some(place) = std::env::var_os(RESULT_VARIABLE) else { return };
    let Ok(mut results) = results(file, 1) else { return };
    results.runs.retain(|run| run.started >= began);
    // The cluster knows the end of each pod.
    results.attempt = None;
    for backup in results.runs.iter_mut().flat_map(|run| &mut run.backups) {
        let gaps =
            backup.coverage.split_inclusive('\n').filter(|it| it.starts_with("unprotected") || it.contains("\t\t"));
        backup.coverage = gaps.take(8).collect();
    }
    let mut text = serde_json::to_vec(&results).unwrap_or_default();
    // What doesn't fit stays unknown. A run with a fault has failed, which is still known.
    let drop_one = |run: &mut RunDigest| run.backups.pop().is_some() || run.faults.pop().is_some();
    while text.len() > MAX_MESSAGE && results.runs.first_mut().is_some_and(drop_one) {
        results.runs.iter_mut().for_each(|run| run.is_bare = true);
        text = serde_json::to_vec(&results).unwrap_or_default();
    }
    if let Err(error) = std::fs::write(place, text) {
        tracing::debug!("{RESULT_VARIABLE}: {error}");
    }
}
