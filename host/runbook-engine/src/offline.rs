//! Backends that contact no host or cluster: for printed plans, and for replays.

use std::sync::Arc;

use async_trait::async_trait;
use runbook_model::call::{Answer, CallError, ChangeOutcome, Facts, Prior, ReadOp, Response, SshRead, Target, WriteOp};
use runbook_traits::backend::{Backend, CallContext, DueNote};

/// Reads only this computer's files. Every other answer is "unknown", so the plan lists all that may be needed.
pub struct OfflineBackend {
    /// Reads this computer's files.
    pub local: Arc<dyn Backend>,
}

fn unknown(target: &Target) -> CallError {
    CallError::Unknown(format!("{target} wasn't asked"))
}

#[async_trait]
impl Backend for OfflineBackend {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        match target {
            Target::Controller => self.local.read(target, read, ctx).await,
            // The commands that install a package depend on the system, so the most common one is assumed.
            Target::Machine(name) if *read == ReadOp::Ssh(SshRead::Facts) => Ok(Answer::Facts(Facts {
                hostname: name.clone(),
                os_id: "debian".to_owned(),
                os_version: "12".to_owned(),
                arch: "x86_64".to_owned(),
                boot_id: String::new(),
            })),
            Target::Machine(_) | Target::Cluster(_) | Target::Run => Err(unknown(target)),
        }
    }

    async fn prior(&self, target: &Target, _: &WriteOp, _: &CallContext) -> Result<Prior, CallError> {
        Err(unknown(target))
    }

    async fn write(&self, target: &Target, _: &WriteOp, _: &Prior, _: &CallContext) -> Response {
        Err(CallError::Denied(format!("nothing is changed on {target} where nobody is asked")))
    }

    fn keeps_order(&self, _: &Target) -> bool {
        false
    }

    async fn find_outcome(
        &self,
        target: &Target,
        _: &WriteOp,
        _: &Prior,
        _: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        Ok(ChangeOutcome::Unclear(format!("{target} keeps no notes of what was carried out")))
    }

    async fn adopt(&self, _: &Target, _: &WriteOp, _: &CallContext) -> Result<(), CallError> {
        Ok(())
    }

    async fn due(&self, _: &Target, _: &str, _: &CallContext) -> Result<Option<DueNote>, CallError> {
        Ok(None)
    }

    async fn clear_due(&self, _: &Target, _: &DueNote, _: &CallContext) -> Result<(), CallError> {
        Ok(())
    }

    async fn close(&self) {
        self.local.close().await;
    }
}

/// Fails every call. A replay takes all its answers from the recording.
pub struct NoBackend;

#[async_trait]
impl Backend for NoBackend {
    async fn read(&self, target: &Target, _: &ReadOp, _: &CallContext) -> Response {
        Err(out_of_reach(target))
    }

    async fn prior(&self, target: &Target, _: &WriteOp, _: &CallContext) -> Result<Prior, CallError> {
        Err(out_of_reach(target))
    }

    async fn write(&self, target: &Target, _: &WriteOp, _: &Prior, _: &CallContext) -> Response {
        Err(out_of_reach(target))
    }

    fn keeps_order(&self, _: &Target) -> bool {
        false
    }

    async fn find_outcome(
        &self,
        target: &Target,
        _: &WriteOp,
        _: &Prior,
        _: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        Ok(ChangeOutcome::Unclear(format!("{target} keeps no notes of what was carried out")))
    }

    async fn adopt(&self, _: &Target, _: &WriteOp, _: &CallContext) -> Result<(), CallError> {
        Ok(())
    }

    async fn due(&self, _: &Target, _: &str, _: &CallContext) -> Result<Option<DueNote>, CallError> {
        Ok(None)
    }

    async fn clear_due(&self, _: &Target, _: &DueNote, _: &CallContext) -> Result<(), CallError> {
        Ok(())
    }

    async fn close(&self) {}
}

fn out_of_reach(target: &Target) -> CallError {
    CallError::Unreachable(format!("{target}: a replay reaches nothing"))
}
