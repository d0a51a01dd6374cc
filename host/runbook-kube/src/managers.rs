//! Returns the fields that a write took over to their previous field managers. [`runbook_model::ownership`] explains
//! why.
//!
//! Neither the API nor `kube` has an operation for this, so `managedFields` is patched directly.

use runbook_model::call::{CallError, KubeWrite, ObjectRef, PatchType, Prior};
use runbook_model::ownership::FieldOwners;
use serde_json::{Value, json};

use crate::objects::{Patch, WriteMode};
use crate::session::Api;

/// The number of attempts while others write to the object.
const MAX_ATTEMPTS: u32 = 10;

/// The managers that an object should have after a write, and those that the write leaves.
struct Handover {
    object: ObjectRef,
    wanted: FieldOwners,
    left: FieldOwners,
}

impl Handover {
    /// Returns `None` if the write keeps its fields, as an ordinary apply does.
    fn of(op: &KubeWrite, prior: &Prior) -> Option<Self> {
        let Prior::Object { live, would: Some(would) } = prior else { return None };
        let before = || live.as_ref().and_then(FieldOwners::of).unwrap_or_default();
        let left = FieldOwners::of(would).unwrap_or_default();
        let (object, wanted, left) = match op {
            KubeWrite::Apply { manifest, .. } if live.is_none() => {
                (ObjectRef::of(manifest).ok()?, FieldOwners::of(manifest)?, left)
            }
            KubeWrite::Patch { object, patch, subresource: None, .. } => {
                (object.clone(), FieldOwners::of(patch).unwrap_or_else(before), left)
            }
            KubeWrite::Scale { object, .. } => (object.clone(), before(), before().without(&["f:spec", "f:replicas"])),
            _ => return None,
        };
        Some(Self { object, wanted, left })
    }
}

impl Api {
    /// Completes a write by handing its fields back. Doing so twice is harmless. `after` is the API server's response
    /// to the write, if there is one.
    ///
    /// A refusal is only a warning, since the write itself has succeeded.
    pub(crate) async fn hand_back(&self, op: &KubeWrite, prior: &Prior, after: Option<Value>) -> Result<(), CallError> {
        let Some(handover) = Handover::of(op, prior) else { return Ok(()) };
        match self.set_managers(&handover, after).await {
            Ok(()) | Err(CallError::NotFound(_)) => Ok(()),
            // The write's outcome stays unknown. `find_outcome` completes it later.
            Err(error @ CallError::Unreachable(_)) => Err(error),
            Err(error) => {
                let object = &handover.object;
                self.warn(&format!(
                    "runbook still manages fields of {object}, so the next server-side apply of Helm, Flux or Argo \
                     CD may need to force them: {error}"
                ));
                Ok(())
            }
        }
    }

    async fn set_managers(&self, handover: &Handover, mut known: Option<Value>) -> Result<(), CallError> {
        let Handover { object, wanted, left } = handover;
        let mut tries = 1;
        loop {
            let now = match known.take() {
                Some(now) => Some(now),
                None => self.get(object).await?,
            };
            let Some(now) = now else { return Ok(()) };
            let Some(managers) = FieldOwners::of(&now).and_then(|now| now.restored_managers(wanted, left)) else {
                return Ok(());
            };
            let version = &now["metadata"]["resourceVersion"];
            let body = json!({"metadata": {"resourceVersion": version, "managedFields": managers}});
            match self
                .patch(&Patch { object, kind: PatchType::Merge, body: &body, subresource: None }, WriteMode::Real)
                .await
            {
                Err(CallError::Conflict(_)) if tries < MAX_ATTEMPTS => tries += 1,
                result => return result.map(drop),
            }
        }
    }
}
