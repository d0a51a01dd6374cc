//! Finds the jobs that are installed on hosts, so that they can be updated, and aren't replaced by mistake.

use std::path::Path;

use super::{ScheduleOptions, ScheduleTime};
use crate::error::ControllerError;
use crate::monitoring::Monitoring;
use crate::status_store::{JobPlace, StoredJob};

/// Returns the host of each installed job of a folder or runbook, with the options that update it.
pub fn jobs_on_hosts(of: &Path) -> Result<Vec<(String, ScheduleOptions)>, ControllerError> {
    let of = of.canonicalize().map_err(|error| ControllerError::usage(format!("{}: {error}", of.display())))?;
    let mut jobs = Vec::new();
    for (path, job) in StoredJob::all()? {
        let damaged = |why: String| ControllerError::invalid(format!("{}: {why}", path.display()));
        let job = job.map_err(damaged)?;
        let JobPlace::Host { host, .. } = job.place.clone() else { continue };
        if job.file == of || job.file.parent() == Some(&of) {
            let options = ScheduleOptions {
                file: job.file.clone(),
                vars: job.vars.clone(),
                exec: job.exec,
                // The installed unit has the real answer.
                yes: true,
                when: ScheduleTime::parse(job.times.first().map_or("", String::as_str)).map_err(damaged)?,
                monitoring: Monitoring::default(),
                store_secrets: false,
                updates: Some(job),
            };
            jobs.push((host, options));
        }
    }
    Ok(jobs)
}

/// True if a runbook in another folder has a job of this name in the same place.
pub(super) fn has_rival(job: &StoredJob) -> Result<bool, ControllerError> {
    let mut others = StoredJob::all()?.into_values().flatten().filter(|it| it.file != job.file && it.file.exists());
    Ok(!job.path("job")?.exists() && others.any(|it| it.place == job.place))
}
