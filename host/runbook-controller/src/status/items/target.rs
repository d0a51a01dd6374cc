//! Judges a host or cluster itself: the connection to it, its recovery time, its drift and its unfinished runs.

use runbook_model::words::{count, elapsed};
use runbook_report::status::{Fact, FactState, ItemKind, StatusItem, one_line};

use crate::freshness::{QUARTER, UNSCHEDULED_LIMIT};
use crate::status::evidence::{Evidence, RunbookEvidence};
use crate::status::jobs::with_origin;
use crate::status::verdict::{DAY, Urgency, Verdict};

/// Returns the item of a target such as "host nas", without any backup.
pub(super) fn item(target: &str, evidence: &Evidence, verdict: &mut Verdict) -> StatusItem {
    let (kind, name) = target.split_once(' ').unwrap_or(("", target));
    let runbooks = || evidence.runbooks.iter();
    let recoveries = runbooks().filter(|it| it.outline.recovers(target)).map(|it| recovery(it, verdict));
    let recovery = recoveries.max_by_key(|fact| fact.state);
    let drifts = runbooks().filter(|it| it.outline.used.contains(target)).filter_map(|it| drift(it, name, verdict));
    let drift = drifts.max_by_key(|fact| fact.state);

    let users = runbooks().filter(|it| it.outline.used.contains(target));
    let open = users.flat_map(RunbookEvidence::all_runs).map(|(run, _)| run).filter(|run| run.is_open || run.is_live);
    let others = evidence.other_open_runs.iter().filter(|run| run.reached.lines().any(|it| it == target));
    StatusItem {
        kind: if kind == "cluster" { ItemKind::Cluster } else { ItemKind::Host },
        name: one_line(name),
        on: None,
        reach: reach(target, evidence, verdict),
        backup: Fact::new(FactState::Bad, "none is known", None),
        restore: Fact::new(FactState::Unknown, "none yet", None),
        recovery: recovery.unwrap_or_else(|| Fact::new(FactState::Unknown, "no runbook has a target for it", None)),
        drift: drift.unwrap_or_else(|| Fact::new(FactState::Unknown, "never checked", None)),
        nights: Vec::new(),
        unfinished: open.chain(others).map(|run| one_line(&run.run)).collect(),
    }
}

/// Judges the newest contact by `ready`, by a fetch, or by a successful run.
fn reach(target: &str, evidence: &Evidence, verdict: &mut Verdict) -> Option<Fact> {
    let mut contacts: Vec<(u64, Option<&String>, String)> = Vec::new();
    for runbook in &evidence.runbooks {
        if let Some(ready) = &runbook.readiness {
            let of_target = ready.contacts.iter().filter(|it| it.target == target);
            contacts.extend(of_target.map(|it| (ready.at, it.error.as_ref(), verdict.command("ready", &runbook.file))));
        }
        for fetched in runbook.jobs.iter().filter_map(|job| job.fetched.as_ref()) {
            let of_target = fetched.contact.iter().filter(|it| it.target == target);
            contacts
                .extend(of_target.map(|it| (fetched.tried_at, it.error.as_ref(), verdict.status_command("--refresh"))));
        }
        if runbook.outline.used.contains(target) {
            let mut runs = runbook.runs.iter().rev().filter(|run| run.succeeded && !verdict.is_future(run.ended));
            let run = runs.find(|run| run.reached.lines().any(|it| it == target));
            contacts.extend(run.map(|run| (run.ended, None, String::new())));
        }
    }
    let (at, error, check) = contacts.into_iter().max_by_key(|(at, ..)| (!verdict.is_future(*at), *at))?;
    let ago = verdict.ago(at);
    let Some(error) = error else {
        let state = if verdict.is_recent(at, 2 * DAY) { FactState::Good } else { FactState::Unknown };
        return Some(Fact::new(state, format!("answered {ago}"), Some(at)));
    };
    let recoveries = evidence.runbooks.iter().filter(|it| it.outline.recovers(target));
    // That of the whole host includes the one of its containers.
    let recovery = recoveries.min_by_key(|it| !it.file.ends_with("system-restore.toml"));
    let (advice, command) = match recovery {
        Some(recovery) => ("bring it back, or recover it", verdict.command("plan", &recovery.file)),
        None => ("bring it back, and check again", check),
    };
    verdict.add(Urgency::Down, format!("The {target} is down, as found {ago}: {advice}."), Some(command));
    Some(Fact::new(FactState::Bad, format!("down, as found {ago}: {error}"), Some(at)))
}

fn recovery(runbook: &RunbookEvidence, verdict: &mut Verdict) -> Fact {
    let RunbookEvidence { file, outline, .. } = runbook;
    let limit = outline.rto_ms.unwrap_or_default();
    let rehearse =
        outline.rehearsal.as_ref().map(|more| format!("sudo -E {}{more}", verdict.command("rehearse", file)));
    let real = runbook.all_runs().map(|(run, job)| (run, job, "run"));
    let all = real.chain(runbook.rehearsals.iter().map(|run| (run, None, "rehearsal")));
    let measured = all.filter_map(|(run, job, kind)| Some((run.took_ms?, run.ended, job, kind)));
    let newest = measured.filter(|(_, at, ..)| !verdict.is_future(*at)).max_by_key(|(_, at, ..)| *at);
    let target = elapsed(limit);

    let failed = runbook.rehearsals.last().filter(|run| !run.succeeded && !run.is_open);
    if let Some(run) = failed.filter(|run| newest.is_none_or(|(_, at, ..)| at < run.ended)) {
        let ago = verdict.ago(run.ended);
        verdict.add(Urgency::NotReady, format!("The last rehearsal of {file} failed {ago}."), rehearse);
        return Fact::new(FactState::Bad, format!("a rehearsal of {file} failed {ago}"), Some(run.ended));
    }
    let Some((took, at, job, kind)) = newest else {
        return Fact::new(FactState::Unknown, format!("never measured; {file} has a target of {target}"), None);
    };
    let (time, ago) = (elapsed(took), verdict.ago(at));
    let (state, word) = if took > limit {
        let text = format!("The recovery {file} took {time}, and its target is {target}.");
        verdict.add(Urgency::Unproven, text, rehearse);
        (FactState::Bad, "over")
    } else if verdict.is_recent(at, QUARTER) {
        (FactState::Good, "within")
    } else {
        (FactState::Unknown, "within")
    };
    let text = format!("{time}, {word} the target of {target}, in a {kind} {ago}");
    with_origin(Fact::new(state, text, Some(at)), job, verdict)
}

fn drift(runbook: &RunbookEvidence, name: &str, verdict: &mut Verdict) -> Option<Fact> {
    let (drift, job) = runbook.newest_drift()?;
    let here = || drift.differences.iter().filter(|(host, _)| host.as_deref().is_none_or(|host| host == name));
    let (open, ago) = (here().filter(|(_, until)| *until < verdict.now).count(), verdict.ago(drift.at));
    let is_recent = verdict.is_recent(drift.at, runbook.age_limit(false).unwrap_or(UNSCHEDULED_LIMIT));
    let (state, found) = match here().count() {
        _ if open > 0 => {
            let (file, found) = (&runbook.file, count(open, "difference"));
            let command = format!("{} --all", verdict.command("drift", file));
            verdict.add(Urgency::Drift, format!("{name} had {found} from {file} {ago}."), Some(command));
            (FactState::Bad, found)
        }
        0 => (FactState::Good, "none".to_owned()),
        accepted => (FactState::Good, format!("{accepted} accepted")),
    };
    let state = if is_recent { state } else { state.max(FactState::Unknown) };
    Some(with_origin(Fact::new(state, format!("{found}, checked {ago}"), Some(drift.at)), job, verdict))
}
