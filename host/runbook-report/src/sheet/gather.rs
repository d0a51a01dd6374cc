//! Collects the commands of each step from the records of a plan, or from the instructions of its action.

use std::collections::{BTreeMap, BTreeSet};

use runbook_model::call::{Call, CallError, FilesRead, FilesWrite, Level, ReadOp, Target, WriteOp};
use runbook_model::event::{Event, Instance, Record, StepOutcome};
use runbook_model::words;

use super::{CommandGroup, Instructions, SheetHeader, StepValues, by_hand};

/// The planned commands and warnings of one top-level step.
#[derive(Default)]
pub(super) struct StepPlan {
    pub(super) parts: Vec<CommandGroup>,
    /// The instructions of actions that need no commands.
    pub(super) texts: Vec<String>,
    pub(super) notes: Vec<String>,
    /// True if some instance planned nothing, or didn't finish planning.
    pub(super) open: bool,
    /// The number of instances that ended, including the skipped ones.
    ended: usize,
    skipped: usize,
}

impl StepPlan {
    pub(super) fn is_skipped(&self) -> bool {
        self.ended > 0 && self.ended == self.skipped
    }
}

/// The commands of a top-level step, by inner step and machine.
type CommandsByHost = BTreeMap<(String, Option<String>), Vec<String>>;

/// Returns the plan of each top-level step, by step id. Hosts with equal commands share one group.
pub(super) fn gather(records: &[Record], header: &SheetHeader<'_>) -> BTreeMap<String, StepPlan> {
    let mut all: BTreeMap<String, StepPlan> = BTreeMap::new();
    // The files that a step tried to read and got no answer for.
    let mut unread: BTreeSet<(&Instance, &str)> = BTreeSet::new();
    let mut planned: BTreeMap<&Instance, Vec<String>> = BTreeMap::new();
    let mut started: BTreeMap<&Instance, StepValues> = BTreeMap::new();
    let mut shells: BTreeMap<String, CommandsByHost> = BTreeMap::new();
    let mut order: Vec<(String, String)> = Vec::new();

    for record in records {
        match &record.event {
            Event::StepStarted { instance, inputs, roles, .. } if inputs.is_object() => {
                started.insert(instance, StepValues { inputs: inputs.clone(), roles: roles.clone() });
            }
            Event::Looked { instance, request, response: Err(CallError::Unknown(_)), .. } => {
                if let Call::Read(ReadOp::Files(FilesRead::Read { path, .. })) = &request.call {
                    unread.insert((instance, path));
                }
            }
            Event::Planned { instance, request, .. } => {
                let Call::Change(change) = &request.call else { continue };
                let edits = match &change.op {
                    WriteOp::Files(FilesWrite { path, .. }) => unread.contains(&(instance, path.as_str())),
                    _ => false,
                };
                let mut lines = by_hand::lines(change, edits);
                if let Target::Cluster(name) = &request.target {
                    lines = format!("# Cluster {name}:\n{lines}");
                }
                planned.entry(instance).or_default().push(lines);
            }
            Event::Log { instance, level: Level::Warn, message } => {
                let step_plan = all.entry(top_level_id(&instance.step)).or_default();
                if !step_plan.notes.contains(message) {
                    step_plan.notes.push(message.clone());
                }
            }
            Event::StepFinished { instance, outcome, .. } => {
                let step = top_level_id(&instance.step);
                let step_plan = all.entry(step.clone()).or_default();
                let mut lines = planned.remove(instance).unwrap_or_default();
                step_plan.ended += 1;
                if *outcome == StepOutcome::Skipped {
                    step_plan.skipped += 1;
                    continue;
                }

                let inner = instance.step.split_once('/').map_or("", |(_, inner)| inner).to_owned();
                match (header.by_hand)(instance, started.remove(instance)) {
                    Some(Instructions::Shell(shell)) => lines = vec![words::safe(&shell)],
                    Some(Instructions::Text(text)) => {
                        let text = words::safe(&if inner.is_empty() { text } else { format!("{inner}: {text}") });
                        if !step_plan.texts.contains(&text) {
                            step_plan.texts.push(text);
                        }
                        continue;
                    }
                    None => step_plan.open |= lines.is_empty() || !outcome.is_ok(),
                }
                if lines.is_empty() {
                    continue;
                }
                if !order.contains(&(step.clone(), inner.clone())) {
                    order.push((step.clone(), inner.clone()));
                }
                shells.entry(step).or_default().entry((inner, instance.host.clone())).or_default().extend(lines);
            }
            _ => {}
        }
    }

    for (step, inner) in order {
        let Some(step_plan) = all.get_mut(&step) else { continue };
        let of_inner = shells.get(&step).into_iter().flatten().filter(|((of, _), _)| *of == inner);
        for ((_, host), lines) in of_inner {
            let shell = lines.join("\n");
            match step_plan.parts.iter_mut().find(|part| part.of == inner && part.shell == shell) {
                Some(part) => part.hosts.extend(host.clone()),
                None => step_plan.parts.push(CommandGroup {
                    of: inner.clone(),
                    hosts: host.iter().cloned().collect(),
                    shell,
                }),
            }
        }
    }
    all
}

/// Returns the id of the top-level step that contains the given step.
fn top_level_id(step: &str) -> String {
    step.split(['/', '[']).next().unwrap_or(step).to_owned()
}
