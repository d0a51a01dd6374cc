//! The one way in which the engine reads a target for itself: facts, health checks, receipts, and states for an undo.
//!
//! No plugin asked for these reads, so they need no grant and aren't recorded, and their answers never reach a plugin.
//! Their errors are redacted, since those end up in messages.

use std::time::Instant;

use runbook_model::call::{Answer, CallError, Command, Output, Prior, ReadOp, Response, Target, WriteOp};
use runbook_model::redact::Redactor;
use runbook_traits::backend::{CallContext, DueNote};
use tokio_util::sync::CancellationToken;

use crate::prefetch::StepBackend;

/// Makes the engine's own reads. It has no method that writes.
pub(crate) struct Inspector<'a> {
    backend: &'a StepBackend,
    redactor: &'a Redactor,
    context: CallContext,
}

impl<'a> Inspector<'a> {
    pub(super) fn new(backend: &'a StepBackend, redactor: &'a Redactor, context: CallContext) -> Self {
        Self { backend, redactor, context }
    }

    /// Lets the backend treat the reads like those of a plan.
    pub(crate) fn read_only(mut self) -> Self {
        self.context.read_only = true;
        self
    }

    /// Confines reads of files to a granted path.
    pub(crate) fn within(mut self, jail: Option<String>) -> Self {
        self.context.jail = jail;
        self
    }

    /// Replaces the token that cancels the reads.
    pub(crate) fn cancelled_by(mut self, cancel: CancellationToken) -> Self {
        self.context.cancel = cancel;
        self
    }

    /// Moves the deadline to `deadline`, unless it's later already.
    pub(crate) fn at_least_until(mut self, deadline: Instant) -> Self {
        self.context.deadline = self.context.deadline.max(deadline);
        self
    }

    /// Hides from the backend which step the reads are for.
    pub(crate) fn without_origin(mut self) -> Self {
        self.context.origin = None;
        self
    }

    pub(crate) async fn read(&self, target: &Target, read: &ReadOp) -> Response {
        self.redacted(self.backend.read(target, read, &self.context).await)
    }

    /// Reads the state that a write would replace.
    pub(crate) async fn prior(&self, target: &Target, op: &WriteOp) -> Result<Prior, CallError> {
        self.redacted(self.backend.prior(target, op, &self.context).await)
    }

    /// Runs one command that changes nothing.
    pub(crate) async fn command(&self, target: &Target, command: Command) -> Result<Output, CallError> {
        match self.read(target, &ReadOp::command(command)).await? {
            Answer::Outputs(mut outputs) if outputs.len() == 1 => Ok(outputs.remove(0)),
            _ => Err(CallError::Failed(format!("{target}: an answer of another kind"))),
        }
    }

    /// Reads the note that says a step is due on a target.
    pub(crate) async fn due_note(&self, target: &Target, name: &str) -> Result<Option<DueNote>, CallError> {
        self.redacted(self.backend.due(target, name, &self.context).await)
    }

    fn redacted<T>(&self, result: Result<T, CallError>) -> Result<T, CallError> {
        result.map_err(|error| self.redactor.error(error))
    }
}
