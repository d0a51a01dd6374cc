//! The jobs that the current folder has already. Setting up its backup again must not lose their settings.

use std::path::Path;

use runbook_language::plan::is_repository_input;

use crate::backups::keep_all;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inputs::InputValues;
use crate::load::{self, FileCheck};
use crate::schedule::{ScheduleOptions, UpdatePlace, installed_jobs};
use crate::session::{self, StepSelection};
use crate::setup::Setup;

/// The jobs that keep the backup going, each with its host, or `None` for this computer.
pub type Nights = Vec<(Option<String>, ScheduleOptions)>;

fn jobs_of(file: &Path) -> Result<Vec<(UpdatePlace, ScheduleOptions)>, ControllerError> {
    Ok(installed_jobs(Path::new("."))?.into_iter().filter(|(_, job)| job.exec && job.file.ends_with(file)).collect())
}

fn vars_of(file: &Path) -> Result<Vec<(String, String)>, ControllerError> {
    Ok(jobs_of(file)?.into_iter().next().map(|(_, job)| job.vars).unwrap_or_default())
}

/// Returns the inputs of a runbook's job, such as `exclude`, except for its repository.
pub(super) fn inputs(file: &Path) -> Result<Vec<(String, String)>, ControllerError> {
    Ok(vars_of(file)?.into_iter().filter(|(name, _)| !is_repository_input(name)).collect())
}

/// Prepares a run with those inputs and `vars`. It removes no old backups, since nobody is asked.
pub async fn prepare_run(
    file: &Path,
    vars: Vec<(String, String)>,
    frontend: &Frontend,
) -> Result<Setup, ControllerError> {
    let loaded = load::load(file, FileCheck::Exists, frontend)?;
    let given = inputs(file)?.into_iter().chain(vars).chain(keep_all(&loaded.runbook)).collect();
    let values = InputValues { given, ..InputValues::default() };
    let session = session::prepare_loaded(loaded, &values, StepSelection::default(), file, frontend).await?;
    Ok(Setup { session, file: file.into() })
}

/// Returns the repository that a runbook's job was given.
pub(super) fn repository(file: &Path) -> Result<Option<String>, ControllerError> {
    Ok(vars_of(file)?.into_iter().find(|(name, _)| is_repository_input(name)).map(|(_, value)| value))
}

/// Returns the jobs of these runbooks that are only to be updated. `repository` is the chosen one's name and address.
pub(super) fn ask_to_keep(
    files: &[String],
    repository: &[Option<String>],
    frontend: &Frontend,
) -> Result<Nights, ControllerError> {
    let is_other = |(name, value): &(String, String)| {
        is_repository_input(name) && !repository.iter().flatten().any(|it| it == value)
    };
    let (mut kept, mut lines) = (Nights::new(), Vec::new());
    for file in files {
        for (place, job) in jobs_of(Path::new(file))? {
            let host = match place {
                UpdatePlace::Host(host) => Some(host),
                UpdatePlace::Here { is_active: true, .. } => None,
                UpdatePlace::Here { .. } | UpdatePlace::Cluster => continue,
            };
            if job.vars.iter().any(is_other) {
                frontend.hint(&format!("the job of {file} has another repository, so it gets new settings"));
                continue;
            }
            lines.push(format!("  {file} on {}\n", host.as_deref().unwrap_or("this computer")));
            kept.push((host, ScheduleOptions { starts: true, ..job }));
        }
    }
    let question = format!("These have a job already:\n{}Keep their times and notifications?", lines.concat());
    if !kept.is_empty() && !frontend.agrees(&question, true)? {
        frontend.hint("if you choose another machine, switch their timers off on the old one");
        kept.clear();
    }
    Ok(kept)
}
