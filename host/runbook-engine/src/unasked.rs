//! A world in which nobody is asked, for a plan that is read where nothing can be reached.

use std::sync::Arc;

use async_trait::async_trait;
use runbook_model::call::{Answer, CallError, ChangeOutcome, Facts, Prior, ReadOp, Response, SshRead, Target, WriteOp};
use runbook_traits::backend::{Backend, CallContext, DueNote};

/// Knows the files of this computer, which a runbook is made of. What a host or a cluster would say is unknown, so a plan has all that may be
/// needed there. Hosts count as Debian.
pub struct Unasked {
    /// Reads this computer's files.
    pub here: Arc<dyn Backend>,
}

fn unknown(target: &Target) -> CallError {
    CallError::Unknown(format!("{target} wasn't asked"))
}

#[async_trait]
impl Backend for Unasked {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        match target {
            Target::Controller => self.here.read(target, read, ctx).await,
            // Which commands install a package depends on it, and most are so.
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
        self.here.close().await;
    }
}
