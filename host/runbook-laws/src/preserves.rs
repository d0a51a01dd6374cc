//! Law 8: an undo command is checked, and never destroys what somebody else has written since the run.
//!
//! For each write with an undo command, the run stops right after its step. Then foreign data is written to the same
//! place, and the step is undone. The foreign data must still exist, in its place or moved aside.

use std::collections::BTreeSet;

use runbook_engine::run::UndoRequest;
use runbook_model::event::{Event, Verb};
use runbook_model::history::History;
use runbook_world::{How, Is, Kind, Node, State, Thing};

use crate::trial::{ReferenceRun, SentWrite, TrialRun, calls, sent_writes, short};
use crate::undo::touched;
use crate::{Breach, Case, Harness, Judgement, TrialError, TrialResult};

/// The foreign data that is written after the run.
const FOREIGN: &str = "written by somebody else after the run";

/// The place to which foreign data is written.
enum ForeignWrite {
    /// A machine and a path. A file is overwritten, and a directory gets a new file.
    Path(String, String),
    /// The values that are overwritten, each with its machine.
    Values(Vec<(String, String)>),
}

impl Harness {
    pub(crate) async fn preserves(&self, case: &Case, reference: &ReferenceRun) -> TrialResult {
        let mut trials = 0;
        let is_judged =
            |made: &SentWrite<'_>| made.change.op.has_undo_command() && self.is_subject(case, made.instance);
        for made in sent_writes(&reference.records).filter(is_judged) {
            let name = made.seq.to_string();
            if !self.is_selected(&name) {
                continue;
            }
            let breach = |what: String| {
                let what = format!("{}: the undo of `{}` {what}", made.instance, short(&made.diff.summary));
                TrialError::from(Breach::of(what).at(&name).after(calls(&reference.records, made.seq)))
            };

            let Some(check) = &made.change.effect.undo_check else {
                return Err(breach("isn't checked: the change names no read of its state".to_owned()));
            };
            let things = touched(&reference.end, &BTreeSet::from([(made.instance.clone(), made.call)]));
            let (trial, undo) = self.up_to_the_end_of(case, reference, &made).await?;
            let writes = writes(&things, &case.world, &trial.world.state(), check.overwrites);
            trial.undo_some(&undo).await?;
            trial.gaps()?;
            trials += 1;
            if !things.is_empty() && is_blind(&trial, &made) {
                return Err(breach("isn't checked: its state is the same before and after the change".to_owned()));
            }

            for write in writes {
                let (trial, undo) = self.up_to_the_end_of(case, reference, &made).await?;
                write.make(&mut trial.world.state());
                trial.undo_some(&undo).await?;
                trial.gaps()?;
                trials += 1;
                if !has_foreign_data(&trial.world.state()) {
                    return Err(breach(format!("destroys what somebody wrote to {} after the run", write.place())));
                }
            }
        }
        Ok(Judgement::holds(trials))
    }

    /// Runs the case until the step of a write has ended, so that no later step blocks its undo.
    async fn up_to_the_end_of<'a>(
        &'a self,
        case: &'a Case,
        reference: &ReferenceRun,
        made: &SentWrite<'_>,
    ) -> Result<(TrialRun<'a>, UndoRequest), TrialError> {
        let step = &made.instance.step;
        let is_end = |event: &Event| matches!(event, Event::StepFinished { instance, .. } if instance.step == *step);
        let end = reference.records.iter().rev().find(|record| is_end(&record.event));
        let trial = TrialRun::new(self, case, case.world.clone())?;
        // The crash makes the session end with an error.
        drop(trial.run_session(Verb::Exec, end.map(|record| (record.seq, How::Before))).await?);
        Ok((trial, UndoRequest { step: Some(step.clone()), ..UndoRequest::default() }))
    }
}

/// True if the undo check saw the same state as before the write, although the write was still in effect.
fn is_blind(trial: &TrialRun<'_>, made: &SentWrite<'_>) -> bool {
    let Ok(history) = History::of(trial.records()) else { return false };
    let before = |call: u32| history.states.get(&(made.instance.clone(), call)).and_then(|it| it.before.as_ref());
    history.stack.iter().filter(|entry| entry.instance == *made.instance).any(|entry| {
        entry.sent().is_some_and(|inverse| inverse.undoes == Some(made.call)) && before(entry.call) == before(made.call)
    })
}

/// Returns the places to write foreign data to. An undo that declares that it doesn't overwrite may reset values and
/// existing files, but must keep the content of the files and directories that the write created.
fn writes(things: &BTreeSet<Thing>, before: &State, now: &State, overwrites: bool) -> Vec<ForeignWrite> {
    let (mut writes, mut values) = (Vec::new(), Vec::new());
    for thing in things {
        match thing {
            Thing::Path(machine, path) => {
                let node = |state: &State| state.machines.get(machine).and_then(|it| it.tree.get(path).cloned());
                let holds_data = node(now).is_some_and(|node| match node.kind {
                    // An empty file is only a marker.
                    Kind::File(content) => !content.is_empty(),
                    Kind::Directory => true,
                    Kind::Link(_) => false,
                });
                if holds_data && (overwrites || node(before).is_none()) {
                    writes.push(ForeignWrite::Path(machine.clone(), path.clone()));
                }
            }
            Thing::Value(machine, name) if overwrites && now.machines.contains_key(machine) => {
                values.push((machine.clone(), name.clone()));
            }
            Thing::Value(..) | Thing::Object(..) => {}
        }
    }
    writes.extend((!values.is_empty()).then_some(ForeignWrite::Values(values)));
    writes
}

impl ForeignWrite {
    fn make(&self, state: &mut State) {
        match self {
            Self::Path(machine, path) => {
                let Some(machine) = state.machines.get_mut(machine) else { return };
                let is_directory = machine.tree.get(path).is_some_and(|node| node.kind == Kind::Directory);
                let path = if is_directory { format!("{path}/newer") } else { path.clone() };
                let mode = machine.tree.get(&path).map_or(0o644, |node| node.mode);
                machine.tree.put(&path, Node::file(FOREIGN, mode));
            }
            Self::Values(values) => {
                for (machine, name) in values {
                    if let Some(machine) = state.machines.get_mut(machine) {
                        machine.values.insert(name.clone(), FOREIGN.to_owned());
                    }
                }
            }
        }
    }

    fn place(&self) -> String {
        match self {
            Self::Path(machine, path) => format!("{path} on {machine}"),
            Self::Values(values) => {
                values.iter().map(|(machine, name)| format!("`{name}` of {machine}")).collect::<Vec<_>>().join(", ")
            }
        }
    }
}

fn has_foreign_data(state: &State) -> bool {
    state.things().values().any(|is| match is {
        Is::Node(node) => node.content().is_some_and(|content| String::from_utf8_lossy(content).contains(FOREIGN)),
        Is::Text(text) => text.contains(FOREIGN),
        Is::Object(_) => false,
    })
}
