//! When each step last worked, as the journals tell.

use std::collections::BTreeMap;
use std::path::Path;

use runbook_language::plan::Runbook;
use runbook_model::event::{Event, Record, StepOutcome};
use runbook_model::words::age;

use super::{Check, SKEW, State, shown};
use crate::error::CliError;
use crate::runs_dir;

/// A step that hasn't worked for so long may have stopped working: a quarter of a year.
pub(super) const OLD: u64 = 92 * 24 * 60 * 60 * 1000;

const MINUTE: u64 = 60 * 1000;

/// Runs of a runbook that are read, the newest first.
const RUNS: usize = 200;

/// When the steps of a runbook last worked, rehearsals included.
pub(super) fn steps(runbook: &Runbook, name: &str, file: &Path) -> Result<Check, CliError> {
    let mut worked: BTreeMap<&str, u64> = BTreeMap::new();
    let now = runs_dir::now_ms();
    let rehearsals = runs_dir::rehearsals()?;
    let like = runs_dir::new_name(name);
    let is_like = |run: &&String| slug(run) == slug(&like);
    for root in [runs_dir::root()?, rehearsals] {
        // Those of root, after a rehearsal without `sudo -E`, are not for others to read.
        for run in runs_dir::names_in(&root).unwrap_or_default().iter().filter(is_like).take(RUNS) {
            // A damaged journal proves nothing.
            let Ok(records) = runs_dir::read_in(&root, run) else { continue };
            if is_of(&records, name) {
                learn(runbook, &records, now, &mut worked);
            }
        }
    }
    let never: Vec<&str> =
        runbook.steps.iter().map(|step| step.id.as_str()).filter(|id| !worked.contains_key(id)).collect();
    let cure = || format!("practise: runbook rehearse {}", shown(file));
    let what = "steps";
    if !never.is_empty() {
        let list = if never.len() == runbook.steps.len() { "all of them".to_owned() } else { never.join(", ") };
        return Ok(Check::bad(State::Doubtful, what, format!("never worked yet: {list}"), cure()));
    }
    let oldest = worked.iter().min_by_key(|(_, at)| **at);
    Ok(match oldest {
        Some((id, at)) if now.saturating_sub(*at) > OLD => {
            let found = format!("{id} last worked {} ago", age(now.saturating_sub(*at)));
            Check::bad(State::Doubtful, what, found, cure())
        }
        // Whole minutes.
        Some((_, at)) => {
            Check::good(what, format!("all worked in the last {}", age(now.saturating_sub(*at).max(MINUTE))))
        }
        None => Check::good(what, "there are none"),
    })
}

/// What the name of a run has of its runbook's: between the time and the last four digits.
fn slug(run: &str) -> Option<&str> {
    let (slug, _) = run.splitn(3, '-').nth(2)?.rsplit_once('-')?;
    Some(slug)
}

fn is_of(records: &[Record], name: &str) -> bool {
    matches!(records.first().map(|record| &record.event), Some(Event::RunStarted { runbook, .. }) if runbook == name)
}

fn learn<'a>(runbook: &'a Runbook, records: &[Record], now: u64, worked: &mut BTreeMap<&'a str, u64>) {
    // A time in the future comes from a wrong clock, and would count as "just now" until then.
    for record in records.iter().filter(|record| record.at <= now + SKEW) {
        let Event::StepFinished { instance, outcome: StepOutcome::Unchanged | StepOutcome::Changed, .. } =
            &record.event
        else {
            continue;
        };
        let Some(step) = runbook.steps.iter().find(|step| instance.is_of(&step.id)) else { continue };
        let at = worked.entry(&step.id).or_default();
        *at = (*at).max(record.at);
    }
}
