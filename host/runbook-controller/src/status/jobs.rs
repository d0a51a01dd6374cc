//! Judges the scheduled jobs: their last results, their nights, and the age of what was fetched.

use std::path::Path;

use runbook_model::words::count;
use runbook_report::sheet::shell_quote;
use runbook_report::status::{Fact, FactState, JobStatus, Night, one_line};

use super::digest::RunDigest;
use super::evidence::{Evidence, RunbookEvidence};
use super::nights::NightSeries;
use super::schedules::{FetchedJob, GRACE, ScheduledJob};
use super::verdict::{Urgency, Verdict};
use crate::status_store::{JobPlace, StoredAttempt};

/// Adds the age of the fetch to a fact that comes from a remote job. A stale fact is never good.
pub(super) fn with_origin(fact: Fact, job: Option<&ScheduledJob>, verdict: &Verdict) -> Fact {
    let Some((job, at)) = job.and_then(|job| Some((job, job.fetched.as_ref()?.at?))) else { return fact };
    let state = if job.is_stale(verdict) { fact.state.max(FactState::Unknown) } else { fact.state };
    Fact::new(state, format!("{} (fetched {})", fact.text, verdict.ago(at)), fact.at)
}

/// Returns the command that applies a verb such as `show` to a run, at the place of its journal.
pub(super) fn run_command(verb: &str, run: &RunDigest, job: Option<&ScheduledJob>) -> String {
    let name = shell_quote(&run.run);
    match job.map(|job| &job.stored.place) {
        Some(JobPlace::Host { host, wrapper }) => format!("ssh -t {host} sudo {} {verb} {name}", shell_quote(wrapper)),
        Some(JobPlace::Cluster) => format!("kubectl logs job/{name}"),
        Some(JobPlace::Local { .. }) | None => format!("runbook {verb} {name}"),
    }
}

fn systemctl(timer: &Path) -> &'static str {
    if timer.parent().is_some_and(|it| it.ends_with("systemd/user")) { "systemctl --user" } else { "systemctl" }
}

/// Returns the command that shows why a job didn't run.
fn log_command(job: &ScheduledJob) -> String {
    let name = &job.stored.name;
    match &job.stored.place {
        JobPlace::Local { timer } => format!("{} status {name}.timer {name}.service", systemctl(timer)),
        JobPlace::Host { host, .. } => format!("ssh {host} systemctl status {name}.timer {name}.service"),
        JobPlace::Cluster => format!("kubectl describe cronjob {name}"),
    }
}

pub(super) fn judge(evidence: &Evidence, nights: &[Vec<NightSeries<'_>>], verdict: &mut Verdict) -> Vec<JobStatus> {
    let mut all = Vec::new();
    for (runbook, series) in evidence.runbooks.iter().zip(nights) {
        for job in &runbook.jobs {
            let series = series.iter().find(|series| series.job.is_some_and(|it| std::ptr::eq(it, job)));
            let judge = |run: &RunDigest| Some(if run.succeeded { Night::Good } else { Night::Failed });
            let nights = series.iter().flat_map(|series| series.states(judge)).map(|(night, _)| night).collect();
            let fetched = job.fetched.as_ref().map(|fetched| judge_fetch(job, fetched, verdict));
            judge_copy(job, verdict);
            judge_timer(job, verdict);
            let mut last = judge_last(runbook, job, verdict);
            if job.is_stale(verdict) {
                last.state = last.state.max(FactState::Unknown);
            }
            let schedule = one_line(&format!("{}, at {}", job.place(), job.stored.times.join(" and ")));
            all.push(JobStatus { name: job.stored.name.clone(), schedule, last, fetched, nights });
        }
    }
    all
}

/// Reports a job on this computer whose timer is disabled.
fn judge_timer(job: &ScheduledJob, verdict: &mut Verdict) {
    let (Some(timer), name) = (job.disabled_timer(), &job.stored.name) else { return };
    let text = format!("The timer of the job {name} isn't enabled. Enable it, or remove {}.", timer.display());
    verdict.add(Urgency::JobFailed, text, Some(format!("{} enable --now {name}.timer", systemctl(timer))));
}

/// Reports a job elsewhere that doesn't run what this computer has.
fn judge_copy(job: &ScheduledJob, verdict: &mut Verdict) {
    let is_cronjob = job.stored.place == JobPlace::Cluster;
    let Some(fetched) = job.fetched.as_ref().filter(|it| it.stopped.is_none() && (!is_cronjob || it.at.is_some()))
    else {
        return;
    };
    let difference = match &job.stored.originals {
        None => Some("a copy that an earlier version has installed".to_owned()),
        Some(it) if is_cronjob && fetched.stamp != Some(it.stamp()) => {
            Some("older files, as of the last refresh".to_owned())
        }
        Some(it) => it.difference(),
    };
    if let Some(what) = difference {
        let text = format!("The job {} {} runs with {what}.", job.stored.name, job.place());
        verdict.add(Urgency::OutdatedJob, text, Some(verdict.folder_command("schedule", "--update")));
    }
}

fn judge_fetch(job: &ScheduledJob, fetched: &FetchedJob, verdict: &mut Verdict) -> Fact {
    let (name, refresh) = (format!("{} {}", job.stored.name, job.place()), Some(verdict.status_command("--refresh")));
    let age = fetched.at.map_or_else(|| "never fetched".to_owned(), |at| format!("fetched {}", verdict.ago(at)));
    if fetched.results.damaged > 0 {
        let text = format!("The job {name} has {} that can't be read.", count(fetched.results.damaged, "journal"));
        verdict.add(Urgency::Unreadable, text, None);
    }
    if let Some(why) = &fetched.error {
        let tried = verdict.ago(fetched.tried_at);
        verdict.add(Urgency::Unfetched, format!("The results of {name} couldn't be fetched {tried}: {why}"), refresh);
        return Fact::new(FactState::Bad, format!("{age}; a fetch failed {tried}: {why}"), fetched.at);
    }
    if job.is_stale(verdict) {
        verdict.add(Urgency::Unfetched, format!("The results of {name} were {age}."), refresh);
        return Fact::new(FactState::Unknown, age, fetched.at);
    }
    if let Some(why) = &fetched.stopped {
        let record = job.stored.path("job").unwrap_or_default();
        let text = format!("The job {name} won't run: {why}. Schedule it again, or forget it by removing its record.");
        verdict.add(Urgency::JobFailed, text, Some(log_command(job)));
        return Fact::new(FactState::Bad, format!("{age}: {why}; its record is {}", record.display()), fetched.at);
    }
    Fact::new(FactState::Good, age, fetched.at)
}

fn judge_last(runbook: &RunbookEvidence, job: &ScheduledJob, verdict: &mut Verdict) -> Fact {
    let (runs, drift, known_until) = match &job.fetched {
        Some(fetched) => (&fetched.results.runs, &fetched.results.drift, fetched.at.unwrap_or_default()),
        None => (&runbook.runs, &runbook.drift, verdict.now),
    };
    let name = format!("{} {}", job.stored.name, job.place());
    let run = runs.iter().rev().find(|run| job.stored.exec && !verdict.is_future(run.started));
    let checked = drift.as_ref().map(|drift| drift.at).filter(|at| !job.stored.exec && !verdict.is_future(*at));
    let last = run.map(|run| run.started).or(checked);

    let attempt = job.fetched.as_ref().map_or(&runbook.attempt, |it| &it.results.attempt);
    if let Some(StoredAttempt { at, error: Some(why), .. }) = attempt.as_ref().filter(|_| job.stored.exec)
        && last.is_none_or(|last| last < *at)
    {
        let outcome = format!("couldn't run {}: {why}", verdict.ago(*at));
        verdict.add(Urgency::JobFailed, format!("The job {name} {outcome}."), Some(log_command(job)));
        return Fact::new(FactState::Bad, outcome, Some(*at));
    }

    // A timer doesn't start a job again while it is running.
    let latest = run.map(|run| if run.is_live { known_until } else { run.started }).or(checked);
    let due = job.due_after(latest.unwrap_or_default().max(job.stored.since));
    if let Some(due) = due.filter(|due| due + GRACE <= known_until) {
        let ago = verdict.ago(due);
        let text = format!("The job {name} was due {ago}, and has left no result since.");
        verdict.add(Urgency::JobFailed, text, Some(log_command(job)));
        return Fact::new(FactState::Bad, format!("missed: no result since it was due {ago}"), last);
    }
    let Some(at) = last else { return Fact::new(FactState::Unknown, "no result yet", None) };
    let ago = verdict.ago(at);
    match run {
        None => Fact::new(FactState::Good, format!("checked {ago}"), last),
        Some(run) if run.is_live => Fact::new(FactState::Unknown, format!("running, started {ago}"), last),
        Some(run) if run.succeeded => Fact::new(FactState::Good, format!("{}, {ago}", run.outcome), last),
        Some(run) => {
            if !run.is_open {
                let text = format!("The job {name} didn't succeed {ago}.");
                verdict.add(Urgency::JobFailed, text, Some(run_command("show", run, Some(job))));
            }
            Fact::new(FactState::Bad, format!("{}, {ago}", run.outcome), last)
        }
    }
}
