//! Checks in the journals when each step last succeeded.

use std::collections::BTreeMap;
use std::path::Path;

use runbook_language::plan::{Runbook, Uses};
use runbook_model::event::{Event, Record, StepOutcome};
use runbook_model::words::age;

use super::{Readiness, ReadyCheck};
use crate::error::ControllerError;
use crate::freshness::CLOCK_SKEW;
use crate::{clock, dirs, rehearse, run_folders};

const MINUTE: u64 = 60 * 1000;

/// The number of a runbook's newest runs that are read.
const MAX_RUNS: usize = 200;

/// Checks when the steps of a runbook last succeeded, in real runs or in rehearsals.
pub(super) fn check(runbook: &Runbook, name: &str, file: &Path) -> Result<ReadyCheck, ControllerError> {
    let mut worked: BTreeMap<&str, u64> = BTreeMap::new();
    let now = clock::now_ms();
    let rehearsals = dirs::rehearsal_runs()?;
    let like = run_folders::new_name(name);
    let is_like = |run: &&String| slug(run) == slug(&like);
    for root in [dirs::runs()?, rehearsals] {
        // The folder may be unreadable: after a rehearsal without `sudo -E`, it belongs to root.
        for run in run_folders::names_in(&root).unwrap_or_default().iter().filter(is_like).take(MAX_RUNS) {
            // A damaged journal proves nothing.
            let Ok(records) = run_folders::read_in(&root, run) else { continue };
            if is_of(&records, name) {
                learn(runbook, &records, now, &mut worked);
            }
        }
    }

    let never: Vec<&str> =
        runbook.steps.iter().map(|step| step.id.as_str()).filter(|id| !worked.contains_key(id)).collect();
    let advice = || match rehearse::obstacle(runbook) {
        Some(why) => format!("it can't be rehearsed: {why}"),
        None if runbook.rehearse.as_ref().is_some_and(|it| it.backup.is_some()) => {
            format!("practise: sudo -E runbook rehearse {} --real-backup", file.display())
        }
        None => format!("practise: sudo -E runbook rehearse {}", file.display()),
    };
    let what = "steps";
    if !never.is_empty() {
        let list = if never.len() == runbook.steps.len() { "all of them".to_owned() } else { never.join(", ") };
        return Ok(ReadyCheck::bad(Readiness::Doubtful, what, format!("never worked yet: {list}"), advice()));
    }
    let oldest = worked.iter().min_by_key(|(_, at)| **at);
    Ok(match oldest {
        Some((id, at)) if now.saturating_sub(*at) > crate::freshness::QUARTER => {
            let found = format!("{id} last worked {} ago", age(now.saturating_sub(*at)));
            ReadyCheck::bad(Readiness::Doubtful, what, found, advice())
        }
        // The age is shown as at least one minute.
        Some((_, at)) => {
            ReadyCheck::good(what, format!("all worked in the last {}", age(now.saturating_sub(*at).max(MINUTE))))
        }
        None => ReadyCheck::good(what, "there are none"),
    })
}

/// Returns the part of a run's name that comes from the runbook's name, between the time and the random suffix.
fn slug(run: &str) -> Option<&str> {
    let (slug, _) = run.splitn(3, '-').nth(2)?.rsplit_once('-')?;
    Some(slug)
}

fn is_of(records: &[Record], name: &str) -> bool {
    matches!(records.first().map(|record| &record.event), Some(Event::RunStarted { runbook, .. }) if runbook == name)
}

/// Updates the time at which each step last succeeded from the records of one run.
fn learn<'a>(runbook: &'a Runbook, records: &[Record], now: u64, worked: &mut BTreeMap<&'a str, u64>) {
    let Some(Event::RunStarted { steps: then, .. }) = records.first().map(|record| &record.event) else { return };
    // A time in the future comes from a wrong clock, and would count as "just now" until then.
    for record in records.iter().filter(|record| record.at <= now + CLOCK_SKEW) {
        let Event::StepFinished { instance, outcome: StepOutcome::Unchanged | StepOutcome::Changed, .. } =
            &record.event
        else {
            continue;
        };
        let Some(step) = runbook.steps.iter().find(|step| instance.is_of(&step.id)) else { continue };
        if then
            .iter()
            .any(|it| it.id == step.id && it.uses != step.uses.to_string() && matches!(step.uses, Uses::Action { .. }))
        {
            continue;
        }
        let at = worked.entry(&step.id).or_default();
        *at = (*at).max(record.at);
    }
}
