//! Undoes the changes of a run, newest first. Before each, it checks that the target is still as the run left it.
//!
//! Changes and deferred changes form one stack in the journal, so the same code undoes a step that has just failed and
//! last week's run. A change that was deferred to the end of a step is made after that step's changes are undone: a
//! service is restarted with its old configuration. One that was deferred to the end of a block is made at its place in
//! the stack.

mod change;
mod command;
mod deferred;
mod files;
mod kube;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use runbook_language::plan::{Runbook, UndoMode};
use runbook_model::call::Timing;
use runbook_model::event::{Event, Instance, Verb};
use runbook_model::history::{History, SentChange, StackEntry, StackEntryKind};

use crate::caller::CallCounter;
use crate::journal::JournalError;
use crate::session::SessionContext;
use crate::unfinished::was_deferred;
use change::{ChangeUndo, Obstacle, UndoError, UndoOutcome};

/// Selects step instances.
pub(crate) type InstanceFilter<'a> = &'a (dyn Fn(&Instance) -> bool + Sync);

/// Selects the changes to undo.
pub(crate) struct UndoScope<'a> {
    /// Selects the instances whose changes are undone.
    pub(crate) includes: InstanceFilter<'a>,
    /// Selects those among them whose step says `undo = "none"`.
    pub(crate) spares: InstanceFilter<'a>,
    /// True if the undo overwrites what others have changed since.
    pub(crate) force: bool,
    /// True if the changes of an earlier undo are undone.
    pub(crate) redo: bool,
}

/// The result of an undo.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UndoSummary {
    /// The number of changes that were undone.
    pub undone: usize,
    /// The number of changes that stay, for example because they are irreversible.
    pub left: usize,
    /// Warnings about undone changes, each with its step: not checked, moved aside, or not restored.
    pub notes: Vec<String>,
    /// The reason why the undo stopped early.
    pub stuck: Option<String>,
    /// True if it stopped because it was cancelled.
    pub cancelled: bool,
}

/// Undoes the selected changes.
///
/// # Errors
///
/// The journal can't be read or written.
pub(crate) async fn undo(session: &Arc<SessionContext>, scope: UndoScope<'_>) -> Result<UndoSummary, JournalError> {
    let history = session.history().await?;
    UndoPass { session, history: &history, scope }.run().await
}

/// True if an instance's step, or one that includes it, says `undo = "none"`.
pub(crate) fn is_spared(runbook: &Runbook, instance: &Instance) -> bool {
    runbook.trail(&instance.step).is_some_and(|steps| steps.iter().any(|step| step.undo == UndoMode::None))
}

/// One pass over the stack, as it was when the undo began.
struct UndoPass<'a> {
    session: &'a Arc<SessionContext>,
    history: &'a History,
    scope: UndoScope<'a>,
}

/// The progress of an undo within one step instance.
struct InstanceUndo<'a> {
    /// The number of its entries that haven't been visited.
    remaining: usize,
    counter: Option<Arc<CallCounter>>,
    /// Its changes that were deferred to the end of the step. They come after all its other entries.
    at_step_end: Vec<&'a StackEntry>,
}

impl UndoPass<'_> {
    async fn run(&self) -> Result<UndoSummary, JournalError> {
        let entries: Vec<&StackEntry> =
            self.history.stack.iter().rev().filter(|entry| (self.scope.includes)(&entry.instance)).collect();
        let mut instances: BTreeMap<&Instance, InstanceUndo<'_>> = BTreeMap::new();
        for entry in &entries {
            let new = || InstanceUndo { remaining: 0, counter: None, at_step_end: Vec::new() };
            instances.entry(&entry.instance).or_insert_with(new).remaining += 1;
        }

        let mut result = UndoSummary::default();
        let mut undone = BTreeSet::new();
        for entry in entries {
            if self.is_cancelled() {
                return Ok(UndoSummary { stuck: Some("it was cancelled".to_owned()), cancelled: true, ..result });
            }
            let Some(instance) = instances.get_mut(&entry.instance) else { continue };
            match self.visit(entry, instance, &mut undone, &mut result).await {
                Ok(()) => {}
                Err(UndoError::Journal(error)) => return Err(error),
                Err(UndoError::Stuck(obstacle)) => {
                    self.record_stuck(entry, &obstacle).await?;
                    return Ok(UndoSummary { stuck: Some(format!("{}: {}", entry.instance, obstacle.why)), ..result });
                }
            }
        }
        Ok(result)
    }

    /// Handles one entry of the stack. `undone` has the instances of which this pass has undone a change.
    async fn visit<'e>(
        &self,
        entry: &'e StackEntry,
        instance: &mut InstanceUndo<'e>,
        undone: &mut BTreeSet<&'e Instance>,
        result: &mut UndoSummary,
    ) -> Result<(), UndoError> {
        let new_counter = || CallCounter::after(self.history.instance(&entry.instance), self.session.now_ms());
        let counter = Arc::clone(instance.counter.get_or_insert_with(new_counter));

        match &entry.kind {
            StackEntryKind::Change(sent) if self.needs_undo(entry, sent) => {
                if self.undo_change(entry, sent, &counter, result).await? {
                    undone.insert(&entry.instance);
                }
            }
            StackEntryKind::Change(_) => {}
            StackEntryKind::Deferred if self.scope.redo => {}
            StackEntryKind::Deferred => match entry.change().map(|change| change.effect.timing) {
                Some(Timing::BlockEnd) if self.history.state.is_deferred(&entry.id()) => {
                    self.run_deferred(entry, &counter).await?;
                }
                Some(Timing::StepEnd | Timing::StepEndIfChanged) => instance.at_step_end.push(entry),
                _ => {}
            },
        }

        instance.remaining -= 1;
        let mut finished = Ok(());
        if instance.remaining == 0 {
            // All deferred changes are tried, even if one fails.
            for deferred in std::mem::take(&mut instance.at_step_end) {
                finished = finished.and(self.at_step_end(deferred, undone.contains(&entry.instance), &counter).await);
            }
        }
        Ok(finished?)
    }

    /// True if the user has cancelled `runbook undo`. An undo that a cancelled run starts by itself runs to its end.
    fn is_cancelled(&self) -> bool {
        matches!(self.history.verb, Some(Verb::Undo | Verb::Redo)) && self.session.is_cancelled()
    }

    /// True if a change is in effect or in doubt, and is of the kind that this pass undoes.
    fn needs_undo(&self, entry: &StackEntry, sent: &SentChange) -> bool {
        let (id, state) = (entry.id(), &self.history.state);
        let is_in_effect = state.is_in_effect(&id) || (state.is_in_doubt(&id) && !was_deferred(self.history, entry));
        // If a call has two intents, the first one wasn't carried out.
        let last = self.history.stack.iter().rev().find(|other| other.sent().is_some() && other.id() == id);
        sent.is_undo == self.scope.redo && is_in_effect && last.is_some_and(|last| last.record == entry.record)
    }

    /// Undoes one change and records the outcome. Returns true if the change is no longer in effect because of that.
    async fn undo_change(
        &self,
        entry: &StackEntry,
        sent: &SentChange,
        counter: &Arc<CallCounter>,
        result: &mut UndoSummary,
    ) -> Result<bool, UndoError> {
        let (instance, call) = (entry.instance.clone(), entry.call);
        self.record(Event::TakingBack { instance: instance.clone(), call, summary: sent.diff.summary.clone() }).await?;

        match ChangeUndo::new(self, entry, sent, counter).run().await? {
            UndoOutcome::Undone { mut how, notes } => {
                for note in notes.iter().map(|note| self.session.redactor().text(note)) {
                    how = format!("{how}; {note}");
                    let line = format!("{instance}: {note}");
                    result.notes.extend((!result.notes.contains(&line)).then_some(line));
                    self.record(Event::UndoNote { instance: instance.clone(), call, note }).await?;
                }
                result.undone += 1;
                self.record(Event::TakenBack { instance, call, how }).await?;
                Ok(true)
            }
            UndoOutcome::Left(why) => {
                result.left += 1;
                self.record(Event::Left { instance, call, why: self.session.redactor().text(&why) }).await?;
                Ok(false)
            }
            UndoOutcome::NeverMade => Ok(false),
        }
    }

    async fn record(&self, event: Event) -> Result<(), JournalError> {
        self.session.journal().append(event, false).await.map(drop)
    }

    async fn record_stuck(&self, entry: &StackEntry, obstacle: &Obstacle) -> Result<(), JournalError> {
        if obstacle.is_recorded {
            return Ok(());
        }
        let event = Event::Stuck {
            instance: entry.instance.clone(),
            call: Some(entry.call),
            why: self.session.redactor().text(&obstacle.why),
            manual: obstacle.manual.clone(),
        };
        self.session.journal().append(event, true).await.map(drop)
    }
}
