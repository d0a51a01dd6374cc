//! Finds the scheduled jobs of a folder, with their times and the results that were fetched for them.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::export::JobResults;
use super::verdict::{DAY, HOUR, Verdict};
use crate::error::ControllerError;
use crate::schedule::{ScheduleTime, runbook_of_service};
use crate::status_store::{self, Contact, JobPlace, StoredJob};
use crate::{clock, dirs, files};

/// The time after which a job that hasn't started counts as missed.
pub(super) const GRACE: u64 = HOUR;

/// The stored outcome of fetching a job's results. A fetch that fails keeps the earlier results.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct FetchedJob {
    /// The time of the last attempt, the target that it tried, and the reason if it failed.
    pub(super) tried_at: u64,
    pub(super) contact: Option<Contact>,
    pub(super) error: Option<String>,
    /// The time of the results.
    pub(super) at: Option<u64>,
    pub(super) results: JobResults,
    /// The periods for which the results have every run.
    pub(super) covered: Vec<(u64, u64)>,
    /// The reason why the job won't run again, such as a stopped timer.
    pub(super) stopped: Option<String>,
    /// The times and the creation of a CronJob, as its cluster has them.
    pub(super) cron: Option<(String, u64)>,
    /// The stamp of that CronJob's originals.
    pub(super) stamp: Option<String>,
}

pub(super) struct ScheduledJob {
    pub(super) stored: StoredJob,
    /// `None` for a job on this computer.
    pub(super) fetched: Option<FetchedJob>,
    times: Vec<ScheduleTime>,
    zone: TimeZone,
    /// The age above which its last result is too old: a day more than the longest time between its nights.
    pub(super) age_limit: u64,
}

impl ScheduledJob {
    fn new(mut stored: StoredJob, fetched: Option<FetchedJob>, now: u64) -> Result<Self, String> {
        if let Some((times, created)) = fetched.as_ref().and_then(|it| it.cron.clone()) {
            (stored.times, stored.since) = (vec![times], created.max(stored.since));
        }
        let times = stored.times.iter().map(|time| ScheduleTime::parse(time)).collect::<Result<_, _>>()?;
        let named = |it: &FetchedJob| TimeZone::get(it.results.zone.as_deref()?).ok();
        let zone = fetched.as_ref().map_or_else(clock::local_time, |it| named(it).unwrap_or(TimeZone::UTC));
        let mut job = Self { stored, fetched, times, zone, age_limit: 0 };
        let nights: Vec<u64> =
            std::iter::successors(job.due_after(now), |due| job.due_after(due + DAY - 2 * HOUR)).take(8).collect();
        job.age_limit = nights.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(DAY) + DAY;
        Ok(job)
    }

    /// Returns the first time after `at` at which the job is due.
    pub(super) fn due_after(&self, at: u64) -> Option<u64> {
        let at = Timestamp::from_millisecond(i64::try_from(at).ok()?).ok()?;
        let next = self.times.iter().flat_map(|time| time.next(at, &self.zone, 1)).map(|it| it.timestamp()).min()?;
        u64::try_from(next.as_millisecond()).ok()
    }

    /// True if the job runs elsewhere, and its results were never fetched, or not since it last ran.
    pub(super) fn is_stale(&self, verdict: &Verdict) -> bool {
        let is_current =
            |at: u64| verdict.is_recent(at, DAY) && self.due_after(at).is_none_or(|due| due + GRACE > verdict.now);
        self.fetched.as_ref().is_some_and(|fetched| !fetched.at.is_some_and(is_current))
    }

    /// Returns the timer of a job on this computer, if systemd has it and won't start it at the next boot.
    pub(super) fn disabled_timer(&self) -> Option<&Path> {
        let JobPlace::Local { timer } = &self.stored.place else { return None };
        let folder = unit_folders().into_iter().find(|it| timer.parent() == Some(it))?;
        (!folder.join("timers.target.wants").join(timer.file_name()?).exists()).then_some(timer)
    }

    pub(super) fn place(&self) -> String {
        match &self.stored.place {
            JobPlace::Local { .. } => "on this computer".to_owned(),
            JobPlace::Host { host, .. } => format!("on {host}"),
            JobPlace::Cluster => "in a cluster".to_owned(),
        }
    }
}

fn unit_folders() -> [PathBuf; 2] {
    [PathBuf::from("/etc/systemd/system"), Path::new(&dirs::home()).join(".config/systemd/user")]
}

/// Reads a job from its units, which also finds those that earlier versions wrote.
fn of_units(timer: &Path) -> Option<StoredJob> {
    let name = timer.file_stem()?.to_str()?.to_owned();
    let file = runbook_of_service(&runbook_files::read_to_string(timer.with_extension("service")).ok()?)?;
    let text = runbook_files::read_to_string(timer).ok()?;
    Some(StoredJob {
        exec: name.starts_with("runbook-exec-"),
        name,
        file: status_store::identity(&file),
        vars: Vec::new(),
        place: JobPlace::Local { timer: timer.to_owned() },
        times: text.lines().filter_map(|line| line.strip_prefix("OnCalendar=")).map(str::to_owned).collect(),
        since: u64::try_from(timer.metadata().ok()?.mtime()).ok()?.saturating_mul(1000),
        originals: None,
    })
}

/// Returns the jobs of the runbooks in a folder. A job on this computer exists for as long as its timer unit does.
pub(super) fn all(root: &Path, verdict: &mut Verdict) -> Result<Vec<ScheduledJob>, ControllerError> {
    let folders = unit_folders();
    let timers = folders.iter().flat_map(|folder| files::named_like(folder, "runbook-", ".timer"));
    let mut stored: Vec<StoredJob> = timers.filter_map(|timer| of_units(&timer)).collect();
    for (path, job) in StoredJob::all()? {
        let Ok(job) = job.inspect_err(|why| verdict.unreadable(&path, why)) else { continue };
        let JobPlace::Local { timer } = &job.place else {
            stored.push(job);
            continue;
        };
        let is_same = |it: &StoredJob| matches!(it.place, JobPlace::Local { .. }) && it.name == job.name;
        let installed = stored.iter().position(|it| is_same(it) && it.file == job.file).map(|at| stored.remove(at));
        if let Some(units) = installed.or_else(|| of_units(timer)) {
            stored.push(StoredJob { since: if units.times == job.times { job.since } else { units.since }, ..units });
        }
    }

    let mut jobs = Vec::new();
    for job in stored.into_iter().filter(|job| job.file.parent() == Some(root)) {
        let (source, fetched) = match &job.place {
            JobPlace::Local { timer } => (timer.clone(), None),
            JobPlace::Host { .. } | JobPlace::Cluster => {
                let path = job.path("fetched")?;
                let read = status_store::read(&path).inspect_err(|why| verdict.unreadable(&path, why));
                (job.path("job")?, Some(read.ok().flatten().unwrap_or_default()))
            }
        };
        jobs.extend(ScheduledJob::new(job, fetched, verdict.now).inspect_err(|why| verdict.unreadable(&source, why)));
    }
    Ok(jobs)
}
