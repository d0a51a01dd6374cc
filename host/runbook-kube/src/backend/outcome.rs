//! Finds the outcome of a write whose response was lost, from the state of the cluster.
//!
//! [`runbook_model::evidence`] judges what an object reveals about a write. If that is inconclusive, a dry run decides:
//! the write is done if it would change nothing. Otherwise "not done" is reported, but only for writes that are safe to
//! repeat.

use runbook_model::call::{Answer, CallError, ChangeOutcome, KubeWrite, ObjectRef, Outcome, PatchType, Prior};
use runbook_model::delta::{comparable_part, pod_file_wanted, subresource};
use runbook_model::evidence::{WriteEvidence, changed_outcome, judge_deletion, judge_write};

use crate::backend::KubeBackend;
use crate::exec::Container;
use crate::session::Api;

impl KubeBackend {
    /// Determines whether a write has happened.
    pub(crate) async fn determine_outcome(
        &self,
        api: &Api,
        op: &KubeWrite,
        prior: &Prior,
    ) -> Result<ChangeOutcome, CallError> {
        match op {
            KubeWrite::Apply { manifest, .. } => {
                let object = ObjectRef::of(manifest)?;
                let evidence =
                    judge_write(prior, api.get_subresource(&object, None).await?.as_ref(), &api.ctx.field_manager);
                self.object_write_outcome(api, op, evidence, true).await
            }
            KubeWrite::Patch { object, patch_type, subresource, .. } => {
                let now = api.get_subresource(object, subresource.as_deref()).await?;
                let repeats = match patch_type {
                    PatchType::Merge | PatchType::Strategic => true,
                    // Repeating a JSON patch could add a second item to a list.
                    PatchType::JsonPatch => false,
                };
                self.object_write_outcome(api, op, judge_write(prior, now.as_ref(), &api.ctx.field_manager), repeats)
                    .await
            }
            KubeWrite::Scale { object, .. } => {
                let now = api.get_subresource(object, None).await?;
                self.object_write_outcome(api, op, judge_write(prior, now.as_ref(), &api.ctx.field_manager), true).await
            }
            KubeWrite::Delete { object, .. } | KubeWrite::Evict { pod: object, .. } => {
                Ok(judge_deletion(object, prior, api.get(object).await?.as_ref()))
            }
            KubeWrite::Exec { pod, container, argv, done_when, .. } => {
                if let Some(done_when) = done_when {
                    let container = Container { pod, name: container.as_deref() };
                    if api.observe(container, done_when).await?.exit_code == 0 {
                        return Ok(ChangeOutcome::Done(Answer::Outcome(Outcome::Already)));
                    }
                }
                let program = argv.first().map_or("", String::as_str);
                Ok(ChangeOutcome::Unclear(format!(
                    "a process in a pod leaves no mark: whether {program} was run in {pod}, and how it ended, nobody \
                     kept"
                )))
            }
            KubeWrite::CopyIn { pod, container, path, .. } | KubeWrite::PutBack { pod, container, path, .. } => {
                let sum = api.sha256(Container { pod, name: container.as_deref() }, path).await?;
                Ok(if pod_file_wanted(op).is_some_and(|wanted| wanted == sum) {
                    changed_outcome()
                } else {
                    ChangeOutcome::NotDone
                })
            }
        }
    }

    async fn object_write_outcome(
        &self,
        api: &Api,
        op: &KubeWrite,
        evidence: WriteEvidence,
        repeats: bool,
    ) -> Result<ChangeOutcome, CallError> {
        match evidence {
            WriteEvidence::Made => Ok(changed_outcome()),
            WriteEvidence::NotMade => Ok(ChangeOutcome::NotDone),
            WriteEvidence::Inconclusive if !repeats => Ok(ChangeOutcome::Unclear(
                "the object was changed since, and a JSON patch that is issued twice may act twice".to_owned(),
            )),
            WriteEvidence::Inconclusive => match self.read_prior(api, op).await {
                Ok(Prior::Object { live, would })
                    if live.as_ref().map(|object| comparable_part(object, subresource(op)))
                        == would.as_ref().map(|object| comparable_part(object, subresource(op))) =>
                {
                    Ok(changed_outcome())
                }
                // If something prevents the write, the retry reports it.
                Ok(_) | Err(CallError::Conflict(_) | CallError::NotFound(_) | CallError::Invalid(_)) => {
                    Ok(ChangeOutcome::NotDone)
                }
                Err(error) => Err(error),
            },
        }
    }
}
