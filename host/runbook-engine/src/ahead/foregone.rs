//! A step that was called ahead of its time and had nothing to do is not called again.
//!
//! A plugin depends on nothing but its inputs and its answers. Where both are still the same when the step's turn comes, so are its calls and
//! its outputs: the journal gets the records that a second call would have left.

use std::sync::Arc;

use runbook_model::call::{Call, Look, Request, SshLook};
use runbook_model::event::{Event, StepOutcome};
use serde_json::Value;

use crate::ahead::Slot;
use crate::attempt::{Finished, Outputs, Task};
use crate::backend::Secrets;
use crate::broker::Broker;
use crate::journal::JournalError;
use crate::shared::lock;

/// The result of a step with nothing to do.
pub(crate) struct Foregone {
    fingerprint: String,
    /// The run's secrets at the time of the call. A later one wasn't redacted from the answers, so the step must be called again.
    secrets: Arc<Secrets>,
    /// One for each of its calls.
    events: Vec<Event>,
    outputs: Value,
}

/// Whether a call leaves nothing but this record, in a check as in a run. Secrets, also those of a cluster, are sealed in a run alone.
fn is_plain(event: &Event) -> bool {
    match event {
        Event::Unchanged { .. } => true,
        Event::Looked { request: Request { call: Call::Look(look), .. }, .. } => match look {
            Look::Files(_) | Look::Ssh(SshLook::Facts) => true,
            Look::Ssh(SshLook::Observe { commands }) => commands.iter().all(|command| command.secret_output.is_none()),
            Look::Ssh(_) | Look::Kube(_) => false,
        },
        _ => false,
    }
}

impl Task<'_> {
    /// Keeps the result of a look ahead that found nothing to do, if all of its calls were plain reads.
    pub(crate) fn keep_end(&self, slot: &Slot, road: &Broker, secrets: Arc<Secrets>, outputs: Value) {
        let events = std::mem::take(&mut lock(&road.story).answered);
        let is_all = usize::try_from(road.calls()) == Ok(events.len()) && slot.answers() == events.len();
        let is_known = is_all && !events.is_empty() && events.iter().all(is_plain);
        if is_known && !self.action.verifies && self.secret_outputs().is_empty() {
            let size = outputs.to_string().len();
            slot.conclude(Foregone { fingerprint: self.fingerprint(), secrets, events, outputs }, size);
        }
    }

    /// Ends the step with the kept result. None: its plugin has to be called.
    pub(crate) async fn as_foreseen(&self) -> Result<Option<Finished>, JournalError> {
        let Some(slot) = self.shared.foresight.seen(&self.instance).await else { return Ok(None) };
        let Some(Foregone { fingerprint, secrets, events, outputs }) = slot.conclusion() else { return Ok(None) };
        let started = self.started(1, 0, false);
        let is_same = matches!(&started, Event::StepStarted { fingerprint: now, .. } if *now == fingerprint);
        if !is_same || !Arc::ptr_eq(&secrets, &self.shared.secrets.all()) || self.shared.cancel.is_cancelled() {
            return Ok(None);
        }
        self.shared.foresight.forget(&self.instance);
        for event in [started].into_iter().chain(events) {
            self.shared.journal.append(event, false).await?;
        }
        Ok(Some(Finished::of(StepOutcome::Unchanged, Outputs::Known(outputs))))
    }
}
