//! Undoes a change in a cluster. The inverse depends on the object as it is now, since others write to it too.

use runbook_model::call::{Answer, CallError, Change, KubeRead, KubeWrite, ObjectRef, Prior, ReadOp, WriteOp};
use runbook_model::undo_kube::{self, Conflict};
use serde_json::Value;

use super::change::{ChangeUndo, Obstacle, UndoOutcome};
use crate::broker::expect_success;
use crate::quorum::cordoned_node;
use crate::unfinished::was_deferred;

/// The number of times that an inverse is tried while others write to its object.
const MAX_TRIES: u32 = 20;

impl ChangeUndo<'_> {
    pub(super) async fn undo_kube(&self, change: &Change, prior: &Prior) -> Result<UndoOutcome, Obstacle> {
        let WriteOp::Kube(op) = &change.op else { return Ok(UndoOutcome::NeverMade) };
        let manual = || vec![format!("on the cluster {}, undo by hand: {}", self.target(), self.summary())];
        let failed = |error: CallError| Obstacle::new(error, manual());

        let mut current = self.current_object(op).await.map_err(failed)?;
        let mut tries = 1;
        let was_needless = loop {
            let inverses = match undo_kube::inverse_writes(op, prior, current.as_ref()) {
                Ok(inverses) => inverses,
                Err(Conflict::Irreversible(consequence)) => return Ok(UndoOutcome::irreversible(&consequence)),
                Err(conflict) => return Err(Obstacle::new(conflict, manual())),
            };
            if let [program @ KubeWrite::Exec { .. }] = inverses.as_slice() {
                return self.undo_command(WriteOp::Kube(program.clone()), None, None).await;
            }
            // The uncordon at the end of a block stays. Otherwise, an undo that stops halfway leaves the node cordoned.
            if inverses.iter().any(|op| cordoned_node(op).is_some()) && was_deferred(self.pass.history, self.entry) {
                return Ok(UndoOutcome::undone("the node goes on taking pods"));
            }

            let was_needless = inverses.is_empty();
            match self.send_all(inverses).await {
                Ok(()) => break was_needless,
                // If somebody wrote to the object after it was read, its fields are compared again.
                Err(error @ CallError::Conflict(_)) if tries < MAX_TRIES => {
                    let now = self.current_object(op).await.map_err(failed)?;
                    if now == current {
                        return Err(failed(error));
                    }
                    (current, tries) = (now, tries + 1);
                }
                Err(error) => return Err(failed(error)),
            }
        };

        // This waits even if nothing was sent, because an interrupted undo may have sent the inverse.
        if let Some(wait) = undo_kube::wait_after_undo(op, prior) {
            self.inspect().read(self.target(), &ReadOp::Kube(wait)).await.map_err(failed)?;
        }
        let how = if was_needless { "there was nothing left to undo" } else { "what was there before is there again" };
        Ok(UndoOutcome::undone(how))
    }

    async fn send_all(&self, inverses: Vec<KubeWrite>) -> Result<(), CallError> {
        for op in inverses {
            let request = self.inverse_request(WriteOp::Kube(op), format!("undo: {}", self.summary()));
            expect_success("the inverse", self.broker.change(request).await)?;
        }
        Ok(())
    }

    /// Reads the object that a change wrote to, in the same form as the change's prior has it.
    async fn current_object(&self, op: &KubeWrite) -> Result<Option<Value>, CallError> {
        // A plain read is preferred. A prior includes a dry run, which the server may refuse for the object as it is
        // now.
        let object = match op {
            KubeWrite::Apply { manifest, .. } => Some(ObjectRef::of(manifest)?),
            KubeWrite::Patch { object, subresource: None, .. } => Some(object.clone()),
            _ => None,
        };

        let (inspector, target) = (self.inspect(), self.target());
        let found = match object {
            Some(object) => match inspector.read(target, &ReadOp::Kube(KubeRead::Get { object })).await {
                Ok(Answer::Object(object)) => Ok(object),
                Ok(_) => Err(CallError::Failed("reading the object gave an unexpected answer".to_owned())),
                Err(error) => Err(error),
            },
            None => inspector.prior(target, &WriteOp::Kube(op.clone())).await.map(|prior| match prior {
                Prior::Object { live, .. } => live,
                _ => None,
            }),
        };
        match found {
            Err(CallError::NotFound(_)) => Ok(None),
            found => found,
        }
    }
}
