//! Judges a backup for `runbook ready`.

use runbook_restic::retention::CLOCK_SKEW;
use runbook_restic::time;
use runbook_sdk::prelude::*;

use super::Wanted;
use crate::backup::Backup;
use crate::catalog::Snapshot;
use crate::dates::{self, DAY};
use crate::shell::Calls;
use crate::survey::{Contents, Hints, Lack, Survey};
use crate::words::list;

const OLDEST_PROOF: i64 = 92 * DAY;

/// The verdict of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Output)]
pub(crate) enum State {
    Good,
    Doubtful,
    Missing,
}

/// A finding about the backup.
#[derive(Debug, Output)]
pub(crate) struct Check {
    /// The subject, such as "series photos".
    what: String,
    /// The verdict.
    state: State,
    /// The evidence, such as "the last backup is 5 hours old".
    found: String,
    /// The remedy, unless all is good.
    advice: String,
}

impl Check {
    fn new(state: State, what: impl Into<String>, found: impl Into<String>, advice: &str) -> Self {
        let advice = if state == State::Good { "" } else { advice };
        Self { what: what.into(), state, found: found.into(), advice: advice.to_owned() }
    }
}

pub(super) fn checks(backup: &Backup<'_>, chosen: &[&Snapshot], wanted: &Wanted) -> Result<Vec<Check>> {
    let (now, mut checks) = (dates::now(), Vec::new());
    let contents = Contents::list(backup, &wanted.name, chosen)?;
    let items = wanted.selection.items(chosen)?;
    for snapshot in chosen
        .iter()
        .filter(|it| !it.is_add_on() && (items.is_empty() || items.iter().any(|item| item.snapshot == **it)))
    {
        let age = now - snapshot.time;
        let (state, found) = match age {
            _ if age < -CLOCK_SKEW => (State::Doubtful, "the last backup is from the future".to_owned()),
            _ if age > backup.catalog.patience(snapshot) * DAY => {
                (State::Doubtful, format!("the last backup is {} old", time::age(age)))
            }
            _ => (State::Good, format!("the last backup is {} old", time::age(age))),
        };
        checks.push(Check::new(state, format!("series {}", snapshot.series), found, "check the job that makes it"));
    }

    let note = backup.shell.without_keys().look(Calls::of("look_note", [crate::prove::note(&wanted.name)]))?;
    let proven = note.trim().parse::<i64>().ok().map(|time| now - time);
    let state = if proven.is_some_and(|age| age <= OLDEST_PROOF) { State::Good } else { State::Doubtful };
    let found = proven.map_or_else(
        || "none on this host yet".to_owned(),
        |age| format!("of a backup that is {} old", time::age(age)),
    );
    checks.push(Check::new(state, "test restore", found, "run the proof that `runbook inspect` has written"));

    let again = "write the runbook again, with `runbook inspect`";
    match super::missed(&contents.series, chosen, wanted) {
        Err(error) => checks.push(Check::new(State::Missing, "runbook", error.message(), again)),
        Ok(new) if new.is_empty() || wanted.selection.is_empty() => {}
        Ok(new) => {
            checks.push(Check::new(State::Doubtful, "runbook", format!("it doesn't restore {}", list(new)), again))
        }
    }
    if backup.catalog.has_key_file && !wanted.access.has_key() {
        let advice = "keep the output of `borg key export` elsewhere, and give it as `key`";
        checks.push(Check::new(State::Doubtful, "key", "it is only on this host, and not in the repository", advice));
    }

    let is_there = |from: &String| {
        crate::selection::find(chosen, from).is_ok_and(|(snapshot, source)| {
            contents.series.iter().any(|it| it.snapshot == snapshot && it.tree.has(&source))
        })
    };
    let into =
        wanted.selection.into.iter().filter(|(from, _)| is_there(from)).map(|(from, to)| (from.clone(), to.clone()));
    let hints = Hints { into: into.collect(), ..Hints::default() };
    let survey = Survey::of(contents.read(backup, &hints)?, &hints)?;
    checks.extend(survey.lacks.into_iter().map(|Lack { what, found, advice }| Check {
        what,
        state: State::Doubtful,
        found,
        advice,
    }));
    Ok(checks)
}
