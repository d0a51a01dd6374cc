//! The backend as a broker sees it. Every call of a broker passes here, so this is where the rule of prefetching is kept.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use runbook_model::call::{CallError, ChangeOutcome, Prior, ReadOp, Response, SshWrite, Target, WriteOp};
use runbook_model::event::Instance;
use runbook_traits::backend::{Backend, CallContext, NoProgress};
use tokio::sync::Notify;

use super::answers::{Answers, Question, Read, Reply};
use super::reads::{is_read, prior_is_read};
use super::{Activity, Prefetch};
use crate::shared::lock;

/// Says whether a plugin is called at its step's turn or before it.
#[derive(Clone)]
pub(crate) enum Role {
    AtTurn(Arc<Turn>),
    Early(Arc<EarlyCall>),
}

impl Default for Role {
    fn default() -> Self {
        Self::AtTurn(Arc::default())
    }
}

/// A call of a plugin that only finds out what its step will read.
pub(crate) struct EarlyCall {
    pub(super) answers: Arc<Answers>,
    pub(super) met_a_command: AtomicBool,
}

/// The state of one instance during its turn.
#[derive(Default)]
pub(crate) struct Turn {
    answers: Option<Arc<Answers>>,
    /// Notified when a change has been sent.
    change_sent: Notify,
    /// True if the instance has neither run a command nor waited since its last change.
    change_was_last: AtomicBool,
    pub(super) ran_a_command: AtomicBool,
    used_an_answer: AtomicBool,
    was_outdated: AtomicBool,
}

impl Turn {
    /// Begins the turn of an instance, with the answers that were prefetched for it.
    pub(super) async fn begin(prefetch: &Prefetch, instance: &Instance) -> Arc<Self> {
        Arc::new(Self { answers: prefetch.take(instance).await, ..Self::default() })
    }

    /// Runs `work`, and calls `then` each time that it has sent a change.
    pub(super) async fn with_each_change<T>(&self, work: impl Future<Output = T>, then: impl Fn()) -> T {
        tokio::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = self.change_sent.notified() => then(),
            }
        }
    }

    /// Returns true, once, if a machine has refused a change because somebody wrote the file after it was prefetched.
    pub(crate) fn take_outdated(&self) -> bool {
        self.was_outdated.swap(false, Ordering::Relaxed)
    }

    fn answer(&self, question: impl FnOnce() -> Question) -> Option<Reply> {
        let reply = self.answers.as_ref()?.take(&question())?;
        self.used_an_answer.store(true, Ordering::Relaxed);
        Some(reply)
    }

    /// Returns the context of a read that checks the last change, if it is one.
    fn checking(&self, ctx: &CallContext) -> Option<CallContext> {
        let is_check = ctx.read_only && self.change_was_last.load(Ordering::Relaxed);
        is_check.then(|| CallContext { checks_last_change: true, ..ctx.clone() })
    }
}

/// The backend of one broker.
#[derive(Clone)]
pub(crate) struct StepBackend {
    backend: Arc<dyn Backend>,
    prefetch: Arc<Prefetch>,
    role: Role,
}

impl StepBackend {
    pub(crate) fn new(backend: Arc<dyn Backend>, prefetch: Arc<Prefetch>, role: Role) -> Self {
        Self { backend, prefetch, role }
    }

    /// Notes that the step waits or runs a command, until the guard is dropped.
    pub(crate) fn waiting(&self) -> Activity {
        if let Role::AtTurn(turn) = &self.role {
            turn.change_was_last.store(false, Ordering::Relaxed);
            turn.ran_a_command.store(true, Ordering::Relaxed);
        }
        self.prefetch.begin()
    }

    /// See [`Backend::read`].
    pub(crate) async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        let question = || Question { target: target.clone(), jail: ctx.jail.clone(), read: Read::ReadOp(read.clone()) };
        match &self.role {
            Role::AtTurn(turn) => {
                if let Some(Reply::ReadOp(response)) = turn.answer(question) {
                    return response;
                }
                let checking = turn.checking(ctx);
                let _command = (!is_read(read)).then(|| self.waiting());
                self.backend.read(target, read, checking.as_ref().unwrap_or(ctx)).await
            }
            // Files of this computer cost no round trip, so the step reads them again at its turn.
            Role::Early(_) if *target == Target::Controller && is_read(read) => {
                self.backend.read(target, read, ctx).await
            }
            Role::Early(early) => {
                let ctx = self.early_context(early, is_read(read), target, ctx)?;
                let response = self.backend.read(target, read, &ctx).await;
                early.answers.keep(question(), Reply::ReadOp(response.clone()));
                response
            }
        }
    }

    /// See [`Backend::prior`].
    pub(crate) async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError> {
        let question = || Question { target: target.clone(), jail: ctx.jail.clone(), read: Read::Prior(op.clone()) };
        match &self.role {
            Role::AtTurn(turn) => {
                if let Some(Reply::Prior(prior)) = turn.answer(question) {
                    return *prior;
                }
                let checking = turn.checking(ctx);
                let _command = (!prior_is_read(op)).then(|| self.waiting());
                self.backend.prior(target, op, checking.as_ref().unwrap_or(ctx)).await
            }
            Role::Early(early) => {
                // A command without a guard has nothing to read, and runs every time.
                let is_unguarded = matches!(op, WriteOp::Ssh(SshWrite::Run { done_when: None, .. }));
                let ctx = self.early_context(early, prior_is_read(op) && !is_unguarded, target, ctx)?;
                let prior = self.backend.prior(target, op, &ctx).await;
                early.answers.keep(question(), Reply::Prior(Box::new(prior.clone())));
                prior
            }
        }
    }

    /// Returns the context of an early read, or the error that ends the early call.
    fn early_context(
        &self,
        early: &EarlyCall,
        is_read: bool,
        target: &Target,
        ctx: &CallContext,
    ) -> Result<CallContext, CallError> {
        early.met_a_command.fetch_or(!is_read, Ordering::Relaxed);
        let state = lock(&self.prefetch.state);
        let after_changes = state.sole_change.as_ref() == Some(target);
        if !is_read || !early.answers.are_valid() || (state.running > 0 && !after_changes) {
            return Err(too_early());
        }
        Ok(CallContext { progress: Arc::new(NoProgress), after_changes, ..ctx.clone() })
    }

    /// See [`Backend::op`].
    pub(crate) async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        let Role::AtTurn(turn) = &self.role else { return Err(too_early()) };
        let mut change = self.prefetch.begin();
        let mut acting = self.backend.write(target, op, prior, ctx);
        let response = match futures::poll!(&mut acting) {
            Poll::Ready(response) => response,
            Poll::Pending => {
                // After its first poll, the backend knows of the change.
                if self.backend.keeps_order(target) {
                    change.takes_reads_behind(target);
                    turn.change_sent.notify_one();
                }
                acting.await
            }
        };
        change.has_succeeded = response.is_ok();
        turn.change_was_last.store(response.is_ok(), Ordering::Relaxed);
        // Later changes are based on fresh reads.
        let was_prefetched = turn.used_an_answer.swap(false, Ordering::Relaxed);
        if was_prefetched && matches!((op, &response), (WriteOp::Files(_), Err(CallError::Conflict(_)))) {
            let now = self.backend.prior(target, op, ctx).await;
            turn.was_outdated.store(now.is_ok_and(|now| now != *prior), Ordering::Relaxed);
        }
        response
    }

    /// See [`Backend::find_outcome`].
    pub(crate) async fn find_outcome(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        let _wait = self.waiting();
        self.backend.find_outcome(target, op, prior, ctx).await
    }
}

fn too_early() -> CallError {
    CallError::Unknown("it isn't the step's turn yet".to_owned())
}
