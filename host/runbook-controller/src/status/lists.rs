//! Judges the runbooks by their readiness, and the runs by their outcomes.

use std::cmp::Reverse;

use runbook_report::status::{Fact, FactState, RunLine, RunbookStatus, one_line};

use super::evidence::{Evidence, RunbookEvidence};
use super::jobs::{run_command, with_origin};
use super::schedules::ScheduledJob;
use super::verdict::{DAY, Urgency, Verdict};

/// The age above which a result of `ready`, or a failed run by hand, says nothing about today.
const MONTH: u64 = 30 * DAY;

/// The number of finished runs that are listed.
const RECENT_RUNS: usize = 10;

pub(super) fn runbooks(evidence: &Evidence, verdict: &mut Verdict) -> Vec<RunbookStatus> {
    let all = evidence.runbooks.iter().map(|runbook| RunbookStatus {
        file: runbook.file.clone(),
        name: if runbook.error.is_some() { &runbook.file } else { &runbook.outline.name }.clone(),
        description: one_line(&runbook.outline.description),
        readiness: readiness(runbook, verdict),
    });
    all.collect()
}

fn readiness(runbook: &RunbookEvidence, verdict: &mut Verdict) -> Fact {
    let RunbookEvidence { file, outline, .. } = runbook;
    if let Some(why) = &runbook.error {
        let command = verdict.command("validate", file);
        verdict.add(Urgency::Unreadable, format!("{file} can't be used: {why}."), Some(command));
        return Fact::new(FactState::Bad, format!("can't be used: {why}"), None);
    }
    let (command, at) = (Some(verdict.command("ready", file)), runbook.readiness.as_ref().map(|it| it.at));
    let ago = at.map(|at| verdict.ago(at)).unwrap_or_default();
    let unknown = match &runbook.readiness {
        None => "never checked".to_owned(),
        Some(ready) if !ready.missing.is_empty() => {
            let first = &ready.missing[0];
            verdict.add(Urgency::NotReady, format!("{file} wasn't ready when it was checked {ago}: {first}"), command);
            return Fact::new(FactState::Bad, format!("not ready, checked {ago}: {first}"), at);
        }
        Some(ready) if ready.sha256 != outline.sha256 => format!("has changed since it was checked {ago}"),
        Some(ready) if !verdict.is_recent(ready.at, MONTH) => format!("last checked {ago}"),
        Some(ready) if ready.doubtful > 0 => {
            let text = format!("ready, with {} to look at, checked {ago}", ready.doubtful);
            return Fact::new(FactState::Unknown, text, at);
        }
        Some(_) => return Fact::new(FactState::Good, format!("ready, checked {ago}"), at),
    };
    Fact::new(FactState::Unknown, unknown, at)
}

pub(super) fn runs(evidence: &Evidence, verdict: &mut Verdict) -> Vec<RunLine> {
    for runbook in evidence.runbooks.iter().filter(|runbook| runbook.age_limit(true).is_none()) {
        let last = runbook.runs.last().filter(|run| !run.succeeded && !run.is_undone && !run.is_open);
        if let Some(run) = last.filter(|run| verdict.is_recent(run.ended, MONTH)) {
            let text = format!("The last run of {} didn't succeed {}.", runbook.file, verdict.ago(run.ended));
            verdict.add(Urgency::JobFailed, text, Some(run_command("show", run, None)));
        }
    }
    let others = evidence.other_open_runs.iter().map(|run| (run, None));
    let mut runs: Vec<_> = evidence.runbooks.iter().flat_map(RunbookEvidence::all_runs).chain(others).collect();
    runs.sort_by_key(|(run, _)| Reverse((run.is_open || run.is_live, run.started)));
    runs.truncate(runs.partition_point(|(run, _)| run.is_open || run.is_live) + RECENT_RUNS);

    let lines = runs.into_iter().map(|(run, job)| {
        let (ago, on) = (verdict.ago(run.ended), job.map(ScheduledJob::place));
        let (state, text) = if run.is_live {
            (FactState::Unknown, format!("running, started {}", verdict.ago(run.started)))
        } else if run.is_open {
            let place = on.as_ref().map(|place| format!(" {place}")).unwrap_or_default();
            let text = format!("A run of {}{place} stopped halfway {ago}.", run.runbook);
            verdict.add(Urgency::BrokenOff, text, Some(run_command("next", run, job)));
            (FactState::Bad, format!("stopped halfway {ago}"))
        } else {
            let otherwise = if run.is_undone { FactState::Neutral } else { FactState::Bad };
            (if run.succeeded { FactState::Good } else { otherwise }, format!("{}, {ago}", run.outcome))
        };
        let outcome = with_origin(Fact::new(state, text, Some(run.ended)), job, verdict);
        RunLine { run: one_line(&run.run), on, is_unfinished: run.is_open || run.is_live, outcome }
    });
    lines.collect()
}
