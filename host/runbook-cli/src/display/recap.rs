//! Collects what the short output needs to know of a session.

use std::collections::{BTreeMap, BTreeSet};

use runbook_model::call::Level;
use runbook_model::event::{Diff, Event, Instance, RunOutcome, StepOutcome, StepSketch, Verb};

use super::shorten::{self, Ending};

/// The bytes of warnings that are kept of one instance in a run. The journal has the rest.
const MAX_WARNING_BYTES: usize = 16 << 10;

/// The steps, warnings and notes of a session.
#[derive(Default)]
pub(super) struct Recap {
    pub(super) verb: Option<Verb>,
    pub(super) outcome: Option<RunOutcome>,
    /// The steps of the main runbook, by id.
    pub(super) sketches: BTreeMap<String, StepSketch>,
    /// The instances that have started, and haven't ended.
    pub(super) running: BTreeSet<Instance>,
    pub(super) ended: Vec<EndedInstance>,
    pub(super) planned: BTreeMap<Instance, Vec<PlannedChange>>,
    pub(super) warnings: Vec<(Instance, String)>,
    warning_bytes: BTreeMap<Instance, usize>,
    /// The changes that an undo has left in place, with the reasons.
    pub(super) not_undone: Vec<(Instance, String)>,
    pub(super) undo_notes: Vec<(Instance, String)>,
    pub(super) obstacles: Vec<Obstacle>,
}

/// The end of a step instance.
pub(super) struct EndedInstance {
    pub(super) instance: Instance,
    pub(super) outcome: StepOutcome,
    pub(super) ending: Ending,
    pub(super) reason: String,
}

/// A change that a plan has found.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PlannedChange {
    pub(super) summary: String,
    pub(super) diff: Option<String>,
    pub(super) perhaps: bool,
    /// True if the summary quotes a script.
    pub(super) is_script: bool,
}

/// Something that only a person can settle.
pub(super) struct Obstacle {
    pub(super) instance: Instance,
    pub(super) why: String,
    pub(super) manual: Vec<String>,
}

impl Recap {
    pub(super) fn is_plan(&self) -> bool {
        self.verb == Some(Verb::Plan)
    }

    /// Returns the instances that ended in one way.
    pub(super) fn ended_as(&self, ending: Ending) -> impl Iterator<Item = &EndedInstance> {
        self.ended.iter().filter(move |it| it.ending == ending)
    }

    /// Takes note of an event.
    pub(super) fn read(&mut self, event: &Event) {
        match event {
            Event::RunStarted { verb, steps, .. } | Event::Reopened { verb, steps, .. } => {
                self.verb = Some(*verb);
                self.sketches = steps.iter().map(|step| (step.id.clone(), step.clone())).collect();
            }
            Event::RunFinished { outcome, .. } => self.outcome = Some(*outcome),
            Event::StepStarted { instance, .. } => drop(self.running.insert(instance.clone())),
            Event::StepFinished { instance, outcome, reason, .. } => {
                let reason = reason.clone().unwrap_or_default();
                let ending = Ending::of(*outcome, &reason, self.running.remove(instance));
                self.ended.push(EndedInstance { instance: instance.clone(), outcome: *outcome, ending, reason });
            }
            Event::Kept { instance, outcome } => {
                let (instance, ending) = (instance.clone(), Ending::DoneBefore);
                self.ended.push(EndedInstance { instance, outcome: *outcome, ending, reason: String::new() });
            }
            Event::Planned { instance, request, diff: Diff { summary, text }, perhaps, .. } => {
                let is_script = shorten::quotes_script(summary, request);
                let change =
                    PlannedChange { summary: summary.clone(), diff: text.clone(), perhaps: *perhaps, is_script };
                self.planned.entry(instance.clone()).or_default().push(change);
            }
            Event::Log { instance, level: Level::Warn, message } => self.warn(instance, message.clone()),
            Event::Denied { instance, reason, .. } => self.warn(instance, format!("denied: {reason}")),
            Event::Overridden { instance, conflict, .. } => self.warn(instance, format!("overwritten: {conflict}")),
            Event::Left { instance, why, .. } => self.not_undone.push((instance.clone(), why.clone())),
            Event::UndoNote { instance, note, .. } => self.undo_notes.push((instance.clone(), note.clone())),
            Event::Stuck { instance, why, manual, .. } => {
                self.obstacles.push(Obstacle { instance: instance.clone(), why: why.clone(), manual: manual.clone() });
            }
            _ => {}
        }
    }

    /// Adds the warnings of the steps that a resumed run didn't repeat. `events` are those of the whole run.
    pub(super) fn recall_warnings<'a>(&mut self, events: impl IntoIterator<Item = &'a Event>) {
        let done: BTreeSet<Instance> = self.ended_as(Ending::DoneBefore).map(|it| it.instance.clone()).collect();
        for event in events {
            if let Event::Log { instance, level: Level::Warn, message } = event
                && done.contains(instance)
            {
                self.warn(instance, message.clone());
            }
        }
    }

    fn warn(&mut self, instance: &Instance, text: String) {
        let is_plan = self.is_plan();
        let bytes = self.warning_bytes.entry(instance.clone()).or_default();
        if is_plan || *bytes < MAX_WARNING_BYTES {
            *bytes += text.len() + 1;
            self.warnings.push((instance.clone(), text));
        }
    }
}
