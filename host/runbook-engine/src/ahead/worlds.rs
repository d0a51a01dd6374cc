//! What stands before the backend for a step that is looked at ahead: before its turn, in the plan of a chain, and at its turn.

use std::sync::Arc;

use async_trait::async_trait;
use runbook_model::call::{Act, CallError, FilesLook, Finding, KubeLook, Look, Prior, Response, SshLook, Target};

use super::Foresight;
use super::slot::{Question, Reply, Slot, Standing, What};
use crate::backend::{Backend, CallContext, Silent};

/// Whether a look gives the same now and a little later, as long as nothing is changed.
fn keeps(look: &Look) -> bool {
    match look {
        Look::Ssh(SshLook::Facts | SshLook::Observe { .. }) => true,
        // What answers on a network comes and goes by itself.
        Look::Ssh(SshLook::Http { .. } | SshLook::Tcp { .. } | SshLook::Resolve { .. }) => false,
        Look::Files(
            FilesLook::Stat { .. }
            | FilesLook::Read { .. }
            | FilesLook::List { .. }
            | FilesLook::Sha256 { .. }
            | FilesLook::Source { .. },
        ) => true,
        Look::Kube(KubeLook::Uid | KubeLook::Namespace { .. } | KubeLook::Get { .. } | KubeLook::List { .. }) => true,
        // In a plan these look once, where they would wait, or not at all; the last one leaves a file.
        Look::Kube(
            KubeLook::Check { .. }
            | KubeLook::Wait { .. }
            | KubeLook::WaitNone { .. }
            | KubeLook::Logs { .. }
            | KubeLook::Exec { .. }
            | KubeLook::CopyOut { .. },
        ) => false,
    }
}

/// The world for a step that is called ahead of its time: what is seen is kept.
pub(crate) struct Lookout {
    pub(crate) world: Arc<dyn Backend>,
    pub(crate) foresight: Arc<Foresight>,
    pub(crate) slot: Arc<Slot>,
}

impl Lookout {
    /// The circumstances of a question, and what its answer will be worth. Nobody is told what a step waits for that has not begun.
    fn before(&self, question: &Question, ctx: &CallContext) -> Result<(CallContext, Option<Standing>), CallError> {
        let (now, asked) = (self.foresight.now(), self.slot.asked);
        if now.disturbances != asked.disturbances || (now != asked && question.path().is_none()) {
            return Err(CallError::Unknown("something was changed meanwhile".to_owned()));
        }
        let behind_changes = self.slot.is_behind;
        let standing = self.foresight.standing(question, behind_changes);
        Ok((CallContext { progress: Arc::new(Silent), behind_changes, ..ctx.clone() }, standing))
    }

    /// Finds out whether a file of the controller that was read is a link: if it is not, the answer outlives changes of other files. That is
    /// worth its small cost once the run changes files.
    async fn ask_for_link(&self, question: &Question, ctx: &CallContext) {
        let is_worth_it = question.target == Target::Controller && self.foresight.now().touches > 0;
        if let (true, Some(path)) = (is_worth_it, question.path()) {
            let stat = Look::Files(FilesLook::Stat { path: path.to_owned() });
            self.slot.note_links(question, &Reply::Look(self.world.look(&question.target, &stat, ctx).await));
        }
    }
}

#[async_trait]
impl Backend for Lookout {
    async fn look(&self, target: &Target, look: &Look, ctx: &CallContext) -> Response {
        let question = Question { target: target.clone(), jail: ctx.jail.clone(), what: What::Look(look.clone()) };
        let (quietly, standing) = self.before(&question, ctx)?;
        if !keeps(look) {
            return Err(CallError::Unknown("is not looked at ahead of its time".to_owned()));
        }
        let response = self.world.look(target, look, &quietly).await;
        if let Some(standing) = standing {
            self.ask_for_link(&question, &quietly).await;
            self.slot.keep(question, Reply::Look(response.clone()), standing);
        }
        response
    }

    async fn prior(&self, target: &Target, act: &Act, ctx: &CallContext) -> Result<Prior, CallError> {
        let question = Question { target: target.clone(), jail: ctx.jail.clone(), what: What::Prior(act.clone()) };
        let (quietly, standing) = self.before(&question, ctx)?;
        let prior = self.world.prior(target, act, &quietly).await;
        if let Some(standing) = standing {
            self.slot.keep(question, Reply::Prior(Box::new(prior.clone())), standing);
        }
        prior
    }

    async fn act(&self, _: &Target, _: &Act, _: &Prior, _: &CallContext) -> Response {
        Err(CallError::Denied("nothing is changed ahead of its time".to_owned()))
    }
}

/// The world as far as it was seen ahead for a step: for a plan that costs no look.
pub(crate) struct Known(pub(crate) Arc<Slot>);

impl Known {
    fn recall(&self, target: &Target, ctx: &CallContext, what: What) -> Result<Reply, CallError> {
        let question = Question { target: target.clone(), jail: ctx.jail.clone(), what };
        self.0.recall(&question).ok_or_else(|| CallError::Unknown("was not looked at ahead of its time".to_owned()))
    }
}

#[async_trait]
impl Backend for Known {
    async fn look(&self, target: &Target, look: &Look, ctx: &CallContext) -> Response {
        match self.recall(target, ctx, What::Look(look.clone()))? {
            Reply::Look(response) => response,
            Reply::Prior(_) => Err(CallError::Unknown("was not looked at".to_owned())),
        }
    }

    async fn prior(&self, target: &Target, act: &Act, ctx: &CallContext) -> Result<Prior, CallError> {
        match self.recall(target, ctx, What::Prior(act.clone()))? {
            Reply::Prior(prior) => *prior,
            Reply::Look(_) => Err(CallError::Unknown("was not looked at".to_owned())),
        }
    }

    async fn act(&self, _: &Target, _: &Act, _: &Prior, _: &CallContext) -> Response {
        Err(CallError::Denied("a plan changes nothing".to_owned()))
    }
}

/// The world for a step whose time has come: what is known already is not asked again.
pub(crate) struct Foreseen {
    pub(crate) world: Arc<dyn Backend>,
    pub(crate) foresight: Arc<Foresight>,
    pub(crate) slot: Arc<Slot>,
}

impl Foreseen {
    fn adopt(&self, target: &Target, ctx: &CallContext, what: What) -> Option<Reply> {
        if !self.foresight.is_current(&self.slot) {
            return None;
        }
        self.slot.adopt(&Question { target: target.clone(), jail: ctx.jail.clone(), what })
    }
}

#[async_trait]
impl Backend for Foreseen {
    async fn look(&self, target: &Target, look: &Look, ctx: &CallContext) -> Response {
        match self.adopt(target, ctx, What::Look(look.clone())) {
            Some(Reply::Look(response)) => response,
            _ => self.world.look(target, look, ctx).await,
        }
    }

    async fn prior(&self, target: &Target, act: &Act, ctx: &CallContext) -> Result<Prior, CallError> {
        match self.adopt(target, ctx, What::Prior(act.clone())) {
            Some(Reply::Prior(prior)) => *prior,
            _ => self.world.prior(target, act, ctx).await,
        }
    }

    async fn act(&self, target: &Target, act: &Act, prior: &Prior, ctx: &CallContext) -> Response {
        self.world.act(target, act, prior, ctx).await
    }

    fn keeps_order(&self, target: &Target) -> bool {
        self.world.keeps_order(target)
    }

    async fn find_outcome(
        &self,
        target: &Target,
        act: &Act,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<Finding, CallError> {
        self.world.find_outcome(target, act, prior, ctx).await
    }
}
