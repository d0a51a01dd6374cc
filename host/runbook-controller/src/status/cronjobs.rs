//! Reads the results of a CronJob from its Jobs, and from the termination messages of their pods.
//!
//! Kubernetes keeps only the last few Jobs, so each fetch adds to the earlier ones.

use jiff::Timestamp;
use runbook_model::call::{CallError, Selector};
use serde_json::Value;

use super::digest::RunDigest;
use super::export::{JobResults, MAX_RUNS};
use super::schedules::FetchedJob;
use super::verdict::DAY;
use crate::job_originals::JobOriginals;
use crate::reader::{TargetReader, selector};
use crate::schedule::ScheduleTime;
use crate::session::Session;
use crate::status_store::Contact;

/// The most bytes of a termination message that are read.
const MAX_MESSAGE: usize = 16 << 10;

fn time(value: &Value) -> Option<u64> {
    u64::try_from(value.as_str()?.parse::<Timestamp>().ok()?.as_millisecond()).ok()
}

fn is_owned_by(object: &Value, owner: &Value) -> bool {
    let mut owners = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.any(|it| it["uid"] == owner["metadata"]["uid"])
}

/// Looks for the CronJob in each cluster of the runbook, and takes the results of the first that has it.
pub(super) async fn fetch(
    name: &str,
    session: &Session,
    reader: &TargetReader,
    into: &mut FetchedJob,
) -> Result<(), String> {
    let mut failure = session.inventory.clusters.is_empty().then(|| "its runbook names no cluster".to_owned());
    for cluster in session.inventory.clusters.keys() {
        let target = format!("cluster {cluster}");
        match reader.cronjobs(cluster, name).await.as_deref() {
            Ok([]) => {}
            Ok([cronjob]) => {
                into.contact = Some(Contact { target, error: None });
                ScheduleTime::parse(cronjob["spec"]["schedule"].as_str().unwrap_or_default())
                    .map_err(|why| format!("its schedule isn't understood: {why}"))?;
                let namespace = cronjob["metadata"]["namespace"].as_str();
                let jobs = reader.list(cluster, selector("batch", "Job", namespace)).await;
                let pods = Selector { labels: Some("job-name".to_owned()), ..selector("", "Pod", namespace) };
                let pods = reader.list(cluster, pods).await.map_err(|error| error.to_string())?;
                learn(cronjob, &jobs.map_err(|error| error.to_string())?, &pods, into);
                return Ok(());
            }
            Ok(_) => return Err(format!("several namespaces of {cluster} have a CronJob of this name")),
            Err(error) => {
                if matches!(error, CallError::Unreachable(_) | CallError::TimedOut(_)) {
                    into.contact = Some(Contact { target, error: Some(error.to_string()) });
                }
                failure = Some(error.to_string());
            }
        }
    }
    if failure.is_none() {
        (into.at, into.stopped) = (Some(into.tried_at), Some("no cluster of its runbook has it".to_owned()));
    }
    failure.map_or(Ok(()), Err)
}

fn learn(cronjob: &Value, jobs: &[Value], pods: &[Value], into: &mut FetchedJob) {
    let (spec, created) = (&cronjob["spec"], time(&cronjob["metadata"]["creationTimestamp"]).unwrap_or(into.tried_at));
    let mut runs = Vec::new();
    for job in jobs.iter().filter(|job| is_owned_by(job, cronjob)).take(MAX_RUNS) {
        let messages = pods.iter().filter(|pod| is_owned_by(pod, job)).filter_map(|pod| {
            let message = pod["status"]["containerStatuses"][0]["state"]["terminated"]["message"].as_str()?;
            serde_json::from_str::<JobResults>(Some(message).filter(|it| it.len() <= MAX_MESSAGE)?).ok()
        });
        let mut left = messages.max_by_key(|it| it.runs.last().map(|run| run.started)).unwrap_or_default();
        into.results.drift = into.results.drift.take().into_iter().chain(left.drift).max_by_key(|drift| drift.at);
        runs.push(run_of(job, left.runs.pop()));
    }

    // Older Jobs of an outcome may have been deleted if the cluster has as many of them as it keeps.
    let complete_since = |succeeded: bool, limit: &str, default: u64| {
        let starts = runs.iter().filter(|run| !run.is_live && run.succeeded == succeeded).map(|run| run.started);
        let is_full = starts.clone().count() as u64 >= spec[limit].as_u64().unwrap_or(default);
        if is_full { starts.min().unwrap_or(into.tried_at) } else { 0 }
    };
    let since =
        complete_since(true, "successfulJobsHistoryLimit", 3).max(complete_since(false, "failedJobsHistoryLimit", 1));
    into.covered.retain(|(from, until)| *from < since && until + 32 * DAY > into.tried_at);
    into.covered.push((since, into.tried_at));

    for run in runs {
        match into.results.runs.iter_mut().find(|known| known.run == run.run && known.started == run.started) {
            // Its pod may have been deleted since the last fetch.
            Some(known) if run.is_bare && !known.is_bare => {}
            Some(known) => *known = run,
            None => into.results.runs.push(run),
        }
    }
    let exists = |run: &RunDigest| jobs.iter().any(|job| job["metadata"]["name"] == run.run.as_str());
    into.results.runs.retain(|run| !run.is_live || exists(run));
    into.results.zone = spec["timeZone"].as_str().map(str::to_owned);
    into.cron = spec["schedule"].as_str().map(|times| (times.to_owned(), created));
    into.stamp = cronjob["metadata"]["annotations"][JobOriginals::ANNOTATION].as_str().map(str::to_owned);
    into.stopped = (spec["suspend"] == true).then(|| "it is suspended".to_owned());
    into.at = Some(into.tried_at);
}

/// Describes a Job as a run. `left` is the digest that its pod has left.
fn run_of(job: &Value, left: Option<RunDigest>) -> RunDigest {
    let status = &job["status"];
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let has_failed = conditions.any(|it| it["type"] == "Failed" && it["status"] == "True")
        || status["failed"].as_u64().unwrap_or_default() > job["spec"]["backoffLimit"].as_u64().unwrap_or_default();
    let succeeded = status["succeeded"].as_u64().is_some_and(|pods| pods > 0);
    let started = time(&job["metadata"]["creationTimestamp"]).unwrap_or_default();
    let bare = RunDigest {
        outcome: if succeeded { "succeeded" } else { "failed" }.to_owned(),
        ended: time(&status["completionTime"]).unwrap_or(started),
        is_bare: true,
        ..RunDigest::default()
    };
    let (run, is_live) = (job["metadata"]["name"].as_str().unwrap_or_default().to_owned(), !succeeded && !has_failed);
    // The Job says nothing about a later resume, so its run never counts as open.
    RunDigest { run, started, succeeded, is_live, is_open: false, ..left.unwrap_or(bare) }
}
