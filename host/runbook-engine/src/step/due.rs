//! Decides whether a step with `after_change_of` has to run, from the notes on its machines, and removes them
//! afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use runbook_model::call::{Level, Target};
use runbook_model::event::{Event, Instance, StepOutcome};
use runbook_traits::backend::DueNote;

use super::{StepRef, StepRunner};
use crate::attempt::{InstanceResult, Task};
use crate::caller::Caller;
use crate::follow_ups::NOT_DUE;
use crate::journal::JournalError;
use crate::sync::lock;

/// Says whether a step instance has to run. Each reason is a text for the user.
pub(super) enum DueState {
    /// The step has no `after_change_of`.
    Always,
    Due(String),
    /// In a plan: an earlier step may change something, and so make it due.
    MaybeDue(String),
    NotDue(String),
}

impl DueState {
    /// Adds to a successful result why the step was due.
    pub(super) fn explain(self, result: InstanceResult) -> InstanceResult {
        match self {
            Self::Due(why) if result.outcome.is_ok() => {
                let reasons: Vec<_> =
                    [Some(why), result.reason].into_iter().flatten().filter(|it| !it.is_empty()).collect();
                InstanceResult { reason: (!reasons.is_empty()).then(|| reasons.join("; ")), ..result }
            }
            _ => result,
        }
    }
}

/// The notes that one session has found or planned.
#[derive(Default)]
pub(super) struct DueTracker {
    /// In a plan: the notes that planned changes would leave, by the note's name and machine.
    planned: Mutex<BTreeMap<(String, String), PlannedNote>>,
    /// The notes that were found on machines, each with the path of its step.
    found: Mutex<Vec<(String, Target, DueNote)>>,
}

#[derive(Clone)]
struct PlannedNote {
    /// The step whose change would leave the note.
    after: String,
    is_certain: bool,
}

impl StepRunner<'_> {
    /// In a plan, notes the steps that an instance with this outcome would make due on these machines.
    pub(super) fn plan_follow_ups(&self, instance: &Instance, machines: &[String], outcome: StepOutcome) {
        let is_certain = match outcome {
            StepOutcome::Changed => true,
            StepOutcome::MayChange => false,
            _ => return,
        };

        let mut planned = lock(&self.due.planned);
        for follow_up in self.services.session.follow_ups().after(instance) {
            let note = PlannedNote { after: follow_up.after, is_certain };
            for machine in follow_up.on.iter().filter(|machine| machines.contains(machine)) {
                let known = planned.entry((follow_up.step.clone(), machine.clone())).or_insert_with(|| note.clone());
                if is_certain && !known.is_certain {
                    known.clone_from(&note);
                }
            }
        }
    }

    /// Finds out whether an instance has to run. The error is its result if a machine can't be asked.
    pub(super) async fn due_state(&self, at: StepRef<'_, '_>, task: &Task<'_>) -> Result<DueState, InstanceResult> {
        let (session, path) = (self.services.session, &task.instance.step);
        let rule = if at.step.after_change_of.is_empty() { None } else { session.follow_ups().note_of(path) };
        let Some((name, machines_with_notes)) = rule else { return Ok(DueState::Always) };

        let own: BTreeSet<String> = task.roles.iter().flat_map(|(_, hosts)| hosts).cloned().collect();
        let machines = if own.is_empty() { machines_with_notes } else { own };
        match self.planned_note(&name, &machines) {
            Some(PlannedNote { after, is_certain: true }) => {
                return Ok(DueState::Due(format!("since {after} would change")));
            }
            Some(PlannedNote { after, .. }) => return Ok(DueState::MaybeDue(format!("since {after} may change"))),
            None => {}
        }

        // An interrupted instance is continued, with or without a note.
        let mut due = task.past().is_some_and(|past| past.started.is_some() && past.ended.is_none()).then(String::new);
        for target in machines.into_iter().map(Target::Machine) {
            let read = || async {
                let caller = Caller::for_engine(session, &task.instance);
                caller.inspect(0).read_only().cancelled_by(session.cancel().clone()).due_note(&target, &name).await
            };
            let note = match self.ask_host(at.step, read).await {
                Ok(Some(note)) => note,
                Ok(None) => continue,
                Err(result) => {
                    let creator = self.planned_creator(&target).ok_or(result)?;
                    return Ok(DueState::MaybeDue(format!("cannot be checked before {creator}")));
                }
            };

            let DueNote { after, run, .. } = &note;
            if run != session.run() {
                due = Some(format!("since {after} changed in the run {run}"));
            } else if !has_succeeded_since(task, &note) {
                due = Some(format!("since {after} changed"));
            }
            lock(&self.due.found).push((path.clone(), target, note));
        }

        let not_due = || format!("{NOT_DUE}: {}", at.step.after_change_of.join(", "));
        Ok(due.map_or_else(|| DueState::NotDue(not_due()), DueState::Due))
    }

    /// Returns a planned note on one of these machines, preferring a certain one.
    fn planned_note(&self, name: &str, machines: &BTreeSet<String>) -> Option<PlannedNote> {
        let planned = lock(&self.due.planned);
        let notes = machines.iter().filter_map(|machine| planned.get(&(name.to_owned(), machine.clone())));
        notes.max_by_key(|note| note.is_certain).cloned()
    }

    /// Removes a step's notes from the machines on which it has succeeded for all its items.
    pub(crate) async fn clear_due_notes(&self, at: StepRef<'_, '_>) -> Result<(), JournalError> {
        if at.step.after_change_of.is_empty() || self.is_plan() {
            return Ok(());
        }
        let path = at.level.path(&at.step.id);
        let found: Vec<_> = lock(&self.due.found).extract_if(.., |(step, ..)| *step == path).collect();
        let outcomes = at.level.outcomes(&at.step.id);

        let mut cleared = BTreeSet::new();
        for (_, target, note) in found {
            let is_here = |host: &Option<String>| host.as_ref().is_none_or(|host| *host == target.to_string());
            let here: Vec<_> = outcomes.iter().filter(|(host, _)| is_here(host)).map(|(_, outcome)| *outcome).collect();
            let all_ok = here.iter().all(|outcome| outcome.is_some_and(StepOutcome::is_ok));
            let has_run = here.iter().any(|outcome| *outcome != Some(StepOutcome::Skipped));
            let is_complete = all_ok && has_run && !at.level.dropped().affects(&target.to_string());
            if !is_complete || !cleared.insert(target.to_string()) {
                continue;
            }

            // This ignores cancellation, since the step has succeeded.
            let instance = Instance { step: path.clone(), host: Some(target.to_string()), item: None };
            if let Err(error) = Caller::for_engine(self.services.session, &instance).clear_due(&target, &note).await {
                let message =
                    format!("{target} still notes that it is due, so the next run carries it out again: {error}");
                self.record(Event::Log { instance, level: Level::Warn, message }).await?;
            }
        }
        Ok(())
    }
}

/// True if the instance succeeded after this run left the note, and was interrupted before it could remove it.
fn has_succeeded_since(task: &Task<'_>, note: &DueNote) -> bool {
    let ended = task.past().and_then(|past| past.ended.as_ref());
    ended.is_some_and(|it| {
        matches!(it.outcome, StepOutcome::Unchanged | StepOutcome::Changed) && it.record > note.record
    })
}
