//! Reads the state that an undo compares, and records its digest around a change.

use std::time::Duration;

use runbook_model::call::{CallError, Change, Response, Target, UndoCheck};
use runbook_model::event::Event;
use runbook_model::state::may_have_changed;
use runbook_model::undo::StateReading;
use runbook_traits::backend::CallContext;
use tokio_util::sync::CancellationToken;

use crate::broker::StepBroker;
use crate::change::Passage;
use crate::clock;

/// The time that a read after a change has at least, even if the step has none left.
const AFTER_A_CHANGE: Duration = Duration::from_secs(45);

/// A state, as far as it's kept.
pub(super) struct Digest {
    /// A keyed hash, so that nobody can guess a short secret from it.
    pub(super) hash: String,
    /// False if the program that reads it is missing.
    pub(super) has_run: bool,
}

impl StepBroker {
    /// Records the state that an undo of this change has to bring back. The intent that follows makes the record durable.
    ///
    /// An undo records the states around its own commands itself.
    pub(crate) async fn record_state_before(&self, passage: &Passage) -> Result<(), CallError> {
        let Some(check) = passage.change.effect.undo_check.as_deref().filter(|_| passage.undoes.is_none()) else {
            return Ok(());
        };
        let started = clock::now();
        match Box::pin(self.read_state(&passage.target, check, self.context(None, passage.call, None))).await {
            Ok(state) => self.record_state(passage.call, false, state.hash).await,
            Err(error) => {
                self.looked(passage.call, passage.request(), &Err(error.clone()), started).await?;
                Err(error)
            }
        }
    }

    /// Records the state that a change has just left, if its undo would overwrite it. If it can't be read, the undo will say so.
    ///
    /// Never call this for a change whose outcome was found later: somebody else may have been at work in between.
    pub(crate) async fn record_state_after(
        &self,
        call: u32,
        target: &Target,
        change: &Change,
        response: &Response,
    ) -> Result<(), CallError> {
        let is_settled = may_have_changed(response) && !matches!(response, Err(CallError::Unreachable(_)));
        let Some(check) = change.effect.undo_check.as_deref().filter(|check| check.overwrites && is_settled) else {
            return Ok(());
        };
        // A step that is cancelled, or out of time, is often undone next.
        let context = CallContext {
            deadline: self.deadline.max(clock::now() + AFTER_A_CHANGE),
            cancel: CancellationToken::new(),
            ..self.context(None, call, None)
        };
        match Box::pin(self.read_state(target, check, context)).await {
            Ok(state) => self.record_state(call, true, state.hash).await,
            Err(_) => Ok(()),
        }
    }

    pub(super) async fn record_state(&self, call: u32, after: bool, digest: String) -> Result<(), CallError> {
        self.note(Event::StateRead { instance: self.instance.clone(), call, after, digest }, false).await.map(drop)
    }

    /// Reads the state. As after any command, prefetched answers are dropped.
    pub(super) async fn read_state(
        &self,
        target: &Target,
        check: &UndoCheck,
        context: CallContext,
    ) -> Result<Digest, CallError> {
        let context = CallContext { origin: None, ..context };
        let answer = self.world.read(target, &check.state, &context).await;
        let reading = StateReading::of(&answer.map_err(|error| self.shared.redactor.error(error))?)
            .map_err(|why| CallError::Failed(format!("the state that an undo compares can't be read: {why}")))?;
        Ok(Digest { hash: self.shared.vault.fingerprint(&reading.bytes), has_run: reading.has_run })
    }
}
