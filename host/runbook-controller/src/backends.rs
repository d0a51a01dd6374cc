//! The backend of a real run. It routes each call to the backend for machines or the one for clusters.

mod kubeconfigs;
mod machines;

use std::sync::Arc;

use async_trait::async_trait;
use runbook_kube::KubeBackend;
use runbook_model::call::{CallError, ChangeOutcome, Mounts, Prior, ReadOp, Response, Target, WriteOp};
use runbook_traits::backend::{Backend, CallContext, DueNote};
use tokio_util::sync::CancellationToken;

use crate::frontend::Frontend;
use crate::inventory::Inventory;
use kubeconfigs::Kubeconfigs;
use machines::Machines;

/// The machines and clusters of one run.
pub(crate) struct Backends {
    machines: Arc<Machines>,
    clusters: KubeBackend,
}

impl Backends {
    /// Creates the backends, without connecting. Login questions go to the frontend, and are abandoned on `cancel`.
    pub(crate) fn new(inventory: Inventory, frontend: &Frontend, cancel: CancellationToken) -> Self {
        let inventory = Arc::new(inventory);
        let machines = Arc::new(Machines::new(Arc::clone(&inventory), frontend, cancel));
        let kubeconfigs = Kubeconfigs { inventory, machines: Arc::clone(&machines) };
        Self { machines, clusters: KubeBackend::new(Box::new(kubeconfigs)) }
    }

    /// Keeps the hosts' notes about commands when the connections close, so that a later session can read them.
    pub(crate) fn keep_notes(&self) {
        self.machines.keep_notes();
    }

    fn backend(&self, target: &Target) -> Result<&dyn Backend, CallError> {
        match target {
            Target::Machine(_) | Target::Controller => Ok(self.machines.backend()),
            Target::Cluster(_) => Ok(&self.clusters),
            Target::Run => Err(CallError::Invalid("the run itself has no backend".to_owned())),
        }
    }
}

#[async_trait]
impl Backend for Backends {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        self.backend(target)?.read(target, read, ctx).await
    }

    async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError> {
        self.backend(target)?.prior(target, op, ctx).await
    }

    async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        self.backend(target)?.write(target, op, prior, ctx).await
    }

    async fn mounts(
        &self,
        target: &Target,
        op: &WriteOp,
        anew: bool,
        ctx: &CallContext,
    ) -> Result<Option<Mounts>, CallError> {
        self.backend(target)?.mounts(target, op, anew, ctx).await
    }

    fn keeps_order(&self, target: &Target) -> bool {
        self.backend(target).is_ok_and(|backend| backend.keeps_order(target))
    }

    async fn find_outcome(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        self.backend(target)?.find_outcome(target, op, prior, ctx).await
    }

    async fn adopt(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<(), CallError> {
        self.backend(target)?.adopt(target, op, ctx).await
    }

    async fn due(&self, target: &Target, step: &str, ctx: &CallContext) -> Result<Option<DueNote>, CallError> {
        self.backend(target)?.due(target, step, ctx).await
    }

    async fn clear_due(&self, target: &Target, due: &DueNote, ctx: &CallContext) -> Result<(), CallError> {
        self.backend(target)?.clear_due(target, due, ctx).await
    }

    async fn close(&self) {
        self.clusters.close().await;
        self.machines.backend().close().await;
    }
}
