//! Law 5: an undo restores the earlier state, except for changes that are declared to stay. That also holds for a run
//! that crashed.

use std::collections::BTreeSet;
use std::path::Path;

use runbook_model::call::{KubeWrite, PodUndo, SshWrite, Undo, WriteOp};
use runbook_model::event::{Event, Instance, Record, RunOutcome, Verb};
use runbook_world::{How, State, Thing, contrast, differences};

use crate::crashes::{describe_crash, trial_name};
use crate::trial::{ReferenceRun, TrialRun, calls, failure, sent_writes, short};
use crate::{Breach, Case, Harness, Judgement, TrialError, TrialResult};

/// The name of the trial without a crash.
const WHOLE: &str = "whole";

impl Harness {
    pub(crate) async fn undoes(&self, case: &Case, reference: &ReferenceRun) -> TrialResult {
        let (mut trials, mut stuck, mut notes) = (0, Vec::new(), BTreeSet::new());
        if self.is_selected(WHOLE) {
            trials += 1;
            match self.undone(case, None, WHOLE).await? {
                UndoSummary::Restored(said) => notes.extend(said),
                UndoSummary::Stuck { by_hand: Some(what), .. } => {
                    notes.insert(format!("declared: only a person can: {what}"));
                }
                UndoSummary::Stuck { why, breach, .. } => {
                    return Err(Breach { what: format!("the undo ends stuck: {why}"), ..breach }.into());
                }
            }
        }

        // Crash at each write and then undo, as a user would who doesn't want to resume.
        for made in self.in_shard(sent_writes(&reference.records)) {
            for how in [How::Before, How::After] {
                let name = trial_name(made.seq, how);
                if self.is_selected(&name) {
                    trials += 1;
                    if let UndoSummary::Stuck { why, .. } = self.undone(case, Some((made.seq, how)), &name).await? {
                        stuck.push(format!("after {name}: {}", short(&why)));
                    }
                }
            }
        }

        let stuck = stuck.first().map(|first| {
            format!("the undo of {} of {trials} runs that were cut off ended stuck; {first}", stuck.len())
        });
        Ok(Judgement::Holds { trials, notes: notes.into_iter().chain(stuck).collect() })
    }

    /// Runs the case to its end or to a crash, and undoes it.
    async fn undone(&self, case: &Case, crash: Option<(u64, How)>, name: &str) -> Result<UndoSummary, TrialError> {
        let trial = TrialRun::new(self, case, case.world.clone())?;
        // The error of a run that was crashed on purpose is expected.
        let ended = trial.run_session(Verb::Exec, crash).await?;
        if crash.is_none() {
            ended?;
        }

        let (ended, unwound) = trial.undo().await?;
        trial.gaps()?;
        let records = trial.records();
        let when = crash.map(|crash| format!("{}, ", describe_crash(crash))).unwrap_or_default();
        let told = |what: String| Breach::of(format!("{when}{what}")).at(name).after(calls(&records, u64::MAX));
        if let Some(why) = unwound.stuck {
            // The earlier changes stay until a person has done the manual part.
            return Ok(UndoSummary::Stuck { by_hand: by_hand(&records), breach: told(String::new()), why });
        }

        if ended.outcome != RunOutcome::Succeeded {
            return Err(told(format!("the undo fails: {}", failure(&records).unwrap_or_default())).into());
        }
        let state = trial.world.state().clone();
        let excused = touched(&state, &left(&records));
        let before = case.world.things();
        let is_set_aside = |thing: &Thing| !before.contains_key(thing) && is_named(thing, undo_notes(&records));
        for thing in differences(&case.world, &state) {
            if !excused.contains(&thing) && !is_set_aside(&thing) {
                let contrast = contrast(&thing, &state, &case.world);
                return Err(told(format!("after the undo, {thing} is not as it was before: {contrast}")).into());
            }
        }
        Ok(UndoSummary::Restored(notes(&records)))
    }
}

/// The result of an undo that breaks no law by itself.
enum UndoSummary {
    /// The earlier state is restored. The strings are notes for the report.
    Restored(BTreeSet<String>),
    /// The undo is stuck.
    Stuck { by_hand: Option<String>, why: String, breach: Breach },
}

fn undo_notes(records: &[Record]) -> impl Iterator<Item = &str> {
    records.iter().filter_map(|record| match &record.event {
        Event::UndoNote { note, .. } => Some(note.as_str()),
        _ => None,
    })
}

/// True if a thing is a path that one of the notes names, or lies below one.
fn is_named<'a>(thing: &Thing, notes: impl Iterator<Item = &'a str>) -> bool {
    let Thing::Path(_, path) = thing else { return false };
    let words = notes.flat_map(str::split_whitespace).map(|word| word.trim_end_matches(['.', ',', ':', ';', '/']));
    words.filter(|word| word.starts_with('/')).any(|word| Path::new(path).starts_with(word))
}

/// Returns the writes that the undo left in place. It only does so for writes that declare it.
pub(crate) fn left(records: &[Record]) -> BTreeSet<(Instance, u32)> {
    let left = records.iter().filter_map(|record| match &record.event {
        Event::Left { instance, call, .. } => Some((instance.clone(), *call)),
        _ => None,
    });
    let harmless =
        sent_writes(records).filter(|made| made.is_harmless()).map(|made| (made.instance.clone(), made.call));
    left.chain(harmless).collect()
}

pub(crate) fn touched(state: &State, calls: &BTreeSet<(Instance, u32)>) -> BTreeSet<Thing> {
    let done =
        state.done.iter().filter(|done| !done.is_undo && done.call.as_ref().is_some_and(|call| calls.contains(call)));
    done.flat_map(|done| done.touched.iter().cloned()).collect()
}

/// Returns the manual instructions of the write at which the undo got stuck, if that write declares any.
pub(crate) fn by_hand(records: &[Record]) -> Option<String> {
    let stuck = records.iter().rev().find_map(|record| match &record.event {
        Event::Stuck { instance, call: Some(call), .. } => Some((instance, *call)),
        _ => None,
    })?;
    let made = sent_writes(records).find(|made| (made.instance, made.call) == stuck)?;
    match &made.change.op {
        WriteOp::Ssh(
            SshWrite::Run { undo: Undo::ByHand(what), .. } | SshWrite::Http { undo: Undo::ByHand(what), .. },
        )
        | WriteOp::Kube(KubeWrite::Exec { undo: PodUndo::ByHand(what), .. }) => {
            Some(if what.is_empty() { made.change.effect.summary.clone() } else { what.clone() })
        }
        _ => None,
    }
}

pub(crate) fn notes(records: &[Record]) -> BTreeSet<String> {
    let left = records.iter().filter_map(|record| match &record.event {
        Event::Left { why, .. } => Some(format!("left, as declared: {why}")),
        _ => None,
    });
    left.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_names_its_paths_and_what_is_below_them() {
        let is_named = |path: &str| {
            is_named(
                &Thing::Path("n1".to_owned(), path.to_owned()),
                ["see / or /var/aside, then delete it"].into_iter(),
            )
        };
        assert_eq!(["/var/aside", "/var/aside/log"].map(is_named), [true; 2]);
        assert_eq!(["/var", "/var/aside2", "/etc/hosts"].map(is_named), [false; 3]);
    }
}
