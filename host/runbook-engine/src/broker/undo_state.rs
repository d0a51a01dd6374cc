//! Records a hash of the state before and after a command, so that an undo can tell whether somebody changed it since.

use std::time::Duration;

use runbook_model::call::{CallError, Change, Response, Target, UndoCheck};
use runbook_model::event::Event;
use runbook_model::state::may_have_changed;
use runbook_model::undo::StateReading;
use tokio_util::sync::CancellationToken;

use super::{ChangeRequest, StepBroker};
use crate::caller::Inspector;
use crate::clock;

/// The least time that the read after a change gets, even if the step has none left.
const MIN_TIME_AFTER_CHANGE: Duration = Duration::from_secs(45);

/// The hash of a state that an undo compares.
pub(crate) struct StateDigest {
    /// A keyed hash, so that nobody can guess a short secret from it.
    pub(crate) hash: String,
    /// False if the program that reads the state is missing.
    pub(crate) has_run: bool,
}

impl StepBroker {
    /// Records the state that an undo of this change has to restore. The intent that follows syncs the record.
    ///
    /// An undo records the states around its own commands itself.
    pub(super) async fn record_state_before(&self, request: &ChangeRequest) -> Result<(), CallError> {
        let Some(check) = request.change.effect.undo_check.as_deref().filter(|_| request.undoes.is_none()) else {
            return Ok(());
        };
        let started = clock::now();
        match Box::pin(self.read_state(&request.target, check, self.caller.inspect(request.call))).await {
            Ok(state) => self.record_state(request.call, false, state.hash).await,
            Err(error) => self.fail_unsent(request, error, started).await,
        }
    }

    /// Records the state that a change has just left, if its undo would overwrite it. The undo reports a missing one.
    ///
    /// Never call this for a change whose outcome was found later: somebody may have changed the state in between.
    pub(super) async fn record_state_after(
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

        // The read outlasts cancellation and timeout, because such a step is often undone next.
        let inspector = self.caller.inspect(call).cancelled_by(CancellationToken::new());
        let inspector = inspector.at_least_until(clock::now() + MIN_TIME_AFTER_CHANGE);
        match Box::pin(self.read_state(target, check, inspector)).await {
            Ok(state) => self.record_state(call, true, state.hash).await,
            Err(_) => Ok(()),
        }
    }

    pub(crate) async fn record_state(&self, call: u32, after: bool, digest: String) -> Result<(), CallError> {
        self.caller.record(Event::StateRead { instance: self.instance().clone(), call, after, digest }).await
    }

    /// Reads and hashes the state. As after any command, prefetched answers are dropped.
    pub(crate) async fn read_state(
        &self,
        target: &Target,
        check: &UndoCheck,
        inspector: Inspector<'_>,
    ) -> Result<StateDigest, CallError> {
        let answer = inspector.without_origin().read(target, &check.state).await?;
        let reading = StateReading::of(&answer)
            .map_err(|why| CallError::Failed(format!("the state that an undo compares can't be read: {why}")))?;
        Ok(StateDigest { hash: self.caller.session().vault().fingerprint(&reading.bytes), has_run: reading.has_run })
    }
}
