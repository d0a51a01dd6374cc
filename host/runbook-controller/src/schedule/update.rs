//! Finds the jobs that are installed, so that they can be updated, and aren't replaced by mistake.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::systemd::{stored_secrets, systemctl};
use super::{ScheduleOptions, ScheduleTime, cronjob, refuse_questions};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::job_originals::JobOriginals;
use crate::monitoring::Monitoring;
use crate::reader::TargetReader;
use crate::setup::{Setup, SetupBuilder, table};
use crate::status_store::{JobPlace, StoredJob};
use crate::{runbook_files, session};

/// The place of a job that can be updated.
pub enum UpdatePlace {
    /// A host of the inventory.
    Host(String),
    /// A cluster.
    Cluster,
    /// This computer.
    Here {
        /// The folder of its units.
        folder: Option<PathBuf>,
        /// True if its timer runs.
        is_active: bool,
    },
}

/// Returns each installed job of a folder or runbook, with the options that update it.
pub fn installed_jobs(of: &Path) -> Result<Vec<(UpdatePlace, ScheduleOptions)>, ControllerError> {
    let of = of.canonicalize().map_err(|error| ControllerError::usage(format!("{}: {error}", of.display())))?;
    let mut jobs = Vec::new();
    for (path, job) in StoredJob::all()? {
        let damaged = |why: String| ControllerError::invalid(format!("{}: {why}", path.display()));
        let job = job.map_err(damaged)?;
        if job.file == of || job.file.parent() == Some(&of) {
            let place = match &job.place {
                JobPlace::Host { host, .. } => UpdatePlace::Host(host.clone()),
                JobPlace::Cluster => UpdatePlace::Cluster,
                JobPlace::Local { timer } if timer.exists() => UpdatePlace::Here {
                    folder: timer.parent().map(Path::to_owned),
                    is_active: systemctl(&["is-active", &format!("{}.timer", job.name)]).is_ok(),
                },
                JobPlace::Local { .. } => continue,
            };
            let options = ScheduleOptions {
                file: job.file.clone(),
                vars: job.vars.clone(),
                exec: job.exec,
                // The installed unit has the real answer.
                yes: true,
                when: ScheduleTime::parse(job.times.first().map_or("", String::as_str)).map_err(damaged)?,
                monitoring: Monitoring::default(),
                store_secrets: stored_secrets(&job).is_some(),
                updates: Some(job),
                starts: false,
            };
            jobs.push((place, options));
        }
    }
    Ok(jobs)
}

/// Prepares the run that gives a CronJob today's files, and `image` if there is one. The record is for afterwards.
pub async fn prepare_cronjob_update(
    options: &ScheduleOptions,
    image: Option<&str>,
    frontend: &Frontend,
) -> Result<(Setup, StoredJob), ControllerError> {
    let (loaded, needed) = runbook_files::collect(&options.file, frontend)?;
    let ([_, files, _, new], record) = cronjob::objects(&loaded, &needed, options, "", frontend)?;
    let session = session::prepare_logins(&options.file, &options.vars, frontend).await?;
    let (reader, name, mut found) = (TargetReader::of(&session, frontend), &record.name, Vec::new());
    for cluster in session.inventory.clusters.values() {
        let listed = reader.cronjobs(&cluster.name, name).await.map_err(ControllerError::failed)?;
        found.extend(listed.into_iter().map(|it| (cluster, it)));
    }
    reader.close().await;
    let [(cluster, old)] = &found[..] else {
        return Err(ControllerError::usage(format!("the runbook's clusters have {} CronJobs {name}", found.len()))
            .hint("apply what `runbook schedule --kubernetes` prints"));
    };

    let pod = |cronjob: &Value| cronjob["spec"]["jobTemplate"]["spec"]["template"]["spec"].clone();
    let version = |it: &Value| {
        Some(it["metadata"]["annotations"][JobOriginals::ANNOTATION].as_str()?.split(' ').next()?.to_owned())
    };
    if image.is_none() && version(old) != version(&new) {
        return Err(ControllerError::usage(format!("the CronJob {name} has the image of another version"))
            .hint("push this version's image, and add --kubernetes IMAGE"));
    }
    let (installed, pod) = (&pod(old)["containers"][0], pod(&new));
    if !installed["args"].as_array().is_some_and(|args| args.contains(&"--yes".into())) {
        refuse_questions(&loaded, &ScheduleOptions { yes: false, ..options.clone() }, false)
            .map_err(|error| error.hint("the job was installed without it: schedule it again"))?;
    }
    let image = image.map_or_else(|| installed["image"].clone(), Value::from);
    let container = json!({ "name": "runbook", "image": image, "env": pod["containers"][0]["env"] });
    let mut patch = new.clone();
    patch["spec"] = json!({ "jobTemplate": new["spec"]["jobTemplate"] });
    patch["spec"]["jobTemplate"]["spec"]["template"]["spec"] =
        json!({ "containers": [container], "volumes": [pod["volumes"][0]] });

    let mut builder = SetupBuilder::new(&session);
    let manifest = builder.text(&format!("{files}\n---\n{patch}"));
    let namespace = builder.text(old["metadata"]["namespace"].as_str().unwrap_or_default());
    let with = table([("manifest", manifest), ("namespace", namespace), ("force", true.into())]);
    builder.cluster_step("update", "core/kube-apply", cluster, with);
    Ok((builder.finish(&format!("update-{name}"), frontend).await?, record))
}

/// True if a runbook in another folder has a job of this name in the same place.
pub(super) fn has_rival(job: &StoredJob) -> Result<bool, ControllerError> {
    let mut others = StoredJob::all()?.into_values().flatten().filter(|it| it.file != job.file && it.file.exists());
    Ok(!job.path("job")?.exists() && others.any(|it| it.place == job.place))
}
