//! Deferred changes during an undo. Those that still wait are made, and a restart is repeated with the old files.

use std::sync::Arc;

use runbook_model::call::{Change, Timing};
use runbook_model::event::Event;
use runbook_model::history::StackEntry;

use super::UndoPass;
use super::change::Obstacle;
use crate::broker::{ChangeRequest, DeferredChange, StepBroker, expect_success};
use crate::caller::CallCounter;
use crate::unfinished;

impl UndoPass<'_> {
    /// Makes a deferred change that still waits.
    pub(super) async fn run_deferred(&self, entry: &StackEntry, counter: &Arc<CallCounter>) -> Result<(), Obstacle> {
        let Some(change) = entry.change() else { return Ok(()) };
        let result = unfinished::run_deferred(self.session, self.history, entry, counter).await;
        result.map_err(|error| Obstacle::new(format!("{}: {error}", change.effect.summary), by_hand(change)))
    }

    /// Handles a change that was deferred to the end of a step, now that the step's other entries are done.
    /// `was_undone` says that this pass has undone a change of the step.
    pub(super) async fn at_step_end(
        &self,
        entry: &StackEntry,
        was_undone: bool,
        counter: &Arc<CallCounter>,
    ) -> Result<(), Obstacle> {
        let Some(change) = entry.change() else { return Ok(()) };
        let (id, state) = (entry.id(), &self.history.state);
        let is_waiting = state.is_deferred(&id);

        match change.effect.timing {
            Timing::StepEndIfChanged if !was_undone && is_waiting && !state.is_in_doubt(&id) => {
                let event = Event::Lapsed { instance: entry.instance.clone(), call: entry.call };
                self.record(event).await.map_err(|error| Obstacle::new(error, Vec::new()))
            }
            Timing::StepEnd | Timing::StepEndIfChanged if is_waiting => self.run_deferred(entry, counter).await,
            Timing::StepEndIfChanged if state.is_in_effect(&id) => {
                self.repeat(entry, change, was_undone, counter).await
            }
            Timing::StepEnd | Timing::StepEndIfChanged | Timing::BlockEnd | Timing::Now => Ok(()),
        }
    }

    /// Repeats a change such as a restart, if the changes that it put into effect have been undone since it last ran.
    async fn repeat(
        &self,
        entry: &StackEntry,
        change: &Change,
        was_undone: bool,
        counter: &Arc<CallCounter>,
    ) -> Result<(), Obstacle> {
        let mut last_run = entry.record;
        if let Some(repetition) = self.last_inverse(entry)
            && self.answer_of(&repetition, counter).await?.is_some()
        {
            last_run = repetition.entry.record;
        }
        // An earlier undo may have undone the files, and then been interrupted before the restart.
        let last_undone = self.history.instance(&entry.instance).and_then(|past| past.last_undo_record);
        if !was_undone && last_undone.is_none_or(|record| record < last_run) {
            return Ok(());
        }

        let summary = format!("{}, with what is there again", change.effect.summary);
        let event = Event::TakingBack { instance: entry.instance.clone(), call: entry.call, summary };
        self.record(event).await.map_err(|error| Obstacle::new(error, Vec::new()))?;

        let DeferredChange { target, change: original, .. } =
            unfinished::original_deferred(self.session, entry, change);
        let (jail, undoes) = (entry.jail.clone(), Some(entry.call));
        let request = ChangeRequest { call: counter.next(), target, change: original, jail, undoes };
        let response = StepBroker::for_entry(self.session, entry, counter).change(request).await;
        expect_success(&change.effect.summary, response).map_err(|error| Obstacle::new(error, by_hand(change)))
    }
}

fn by_hand(change: &Change) -> Vec<String> {
    vec![format!("do by hand: {}", change.effect.summary)]
}
