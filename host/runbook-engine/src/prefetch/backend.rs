//! The backend as the engine uses it. Every call passes here, so this module enforces the rule of prefetching.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use runbook_model::call::{CallError, ChangeOutcome, Mounts, Prior, ReadOp, Response, SshWrite, Target, WriteOp};
use runbook_model::event::Instance;
use runbook_traits::backend::{Backend, CallContext, DueNote, NoProgress};
use tokio::sync::Notify;
use tokio_util::sync::DropGuard;

use super::answers::{Answers, Question, QuestionKind, Reply};
use super::reads::{is_read, prior_is_read};
use super::{Activity, PrefetchCache};
use crate::sync::lock;

/// Says whether a plugin is called at its step's turn or before it.
#[derive(Clone)]
pub(crate) enum CallTiming {
    AtTurn(Arc<Turn>),
    Early(Arc<EarlyCall>),
}

impl Default for CallTiming {
    fn default() -> Self {
        Self::AtTurn(Arc::default())
    }
}

/// A call of a plugin that only finds out what its step will read.
pub(crate) struct EarlyCall {
    answers: Arc<Answers>,
    met_a_command: AtomicBool,
}

impl EarlyCall {
    pub(super) fn new(answers: Arc<Answers>) -> Self {
        Self { answers, met_a_command: AtomicBool::new(false) }
    }

    /// Returns a guard that tells the step that no more answers will come, when it goes out of scope.
    pub(crate) fn completion(&self) -> DropGuard {
        self.answers.completion()
    }

    /// True if the answers can still be used.
    pub(crate) fn is_useful(&self) -> bool {
        self.answers.are_valid()
    }

    /// True if the call ended because the plugin wanted to run a command.
    pub(crate) fn met_a_command(&self) -> bool {
        self.met_a_command.load(Ordering::Relaxed)
    }
}

/// The state of one instance during its turn.
#[derive(Default)]
pub(crate) struct Turn {
    answers: Option<Arc<Answers>>,
    /// Notified when a change has been sent.
    change_sent: Notify,
    /// True if the instance has neither run a command nor waited since its last change.
    change_was_last: AtomicBool,
    ran_a_command: AtomicBool,
    used_an_answer: AtomicBool,
    was_outdated: AtomicBool,
}

impl Turn {
    /// Begins the turn of an instance, with the answers that were prefetched for it.
    pub(crate) async fn begin(cache: &PrefetchCache, instance: &Instance) -> Arc<Self> {
        Arc::new(Self { answers: cache.take(instance).await, ..Self::default() })
    }

    /// Runs `work`, and calls `then` each time that it has sent a change.
    pub(crate) async fn with_each_change<T>(&self, work: impl Future<Output = T>, then: impl Fn()) -> T {
        tokio::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = self.change_sent.notified() => then(),
            }
        }
    }

    /// True if the instance has run a command or waited.
    pub(crate) fn ran_a_command(&self) -> bool {
        self.ran_a_command.load(Ordering::Relaxed)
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

/// The backend of one attempt, with the prefetch cache in front of it.
#[derive(Clone)]
pub(crate) struct StepBackend {
    backend: Arc<dyn Backend>,
    cache: Arc<PrefetchCache>,
    timing: CallTiming,
}

impl StepBackend {
    pub(crate) fn new(backend: Arc<dyn Backend>, cache: Arc<PrefetchCache>, timing: CallTiming) -> Self {
        Self { backend, cache, timing }
    }

    /// Notes that the step waits or runs a command, until the guard is dropped.
    pub(crate) fn begin_wait(&self) -> Activity {
        if let CallTiming::AtTurn(turn) = &self.timing {
            turn.change_was_last.store(false, Ordering::Relaxed);
            turn.ran_a_command.store(true, Ordering::Relaxed);
        }
        self.cache.begin()
    }

    /// See [`Backend::read`].
    pub(crate) async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        let question =
            || Question { target: target.clone(), jail: ctx.jail.clone(), kind: QuestionKind::Read(read.clone()) };
        match &self.timing {
            CallTiming::AtTurn(turn) => {
                if let Some(Reply::Read(response)) = turn.answer(question) {
                    return response;
                }
                let checking = turn.checking(ctx);
                let _command = (!is_read(read)).then(|| self.begin_wait());
                self.backend.read(target, read, checking.as_ref().unwrap_or(ctx)).await
            }
            // Files of this computer cost no round trip, so the step reads them again at its turn.
            CallTiming::Early(_) if *target == Target::Controller && is_read(read) => {
                self.backend.read(target, read, ctx).await
            }
            CallTiming::Early(early) => {
                let ctx = self.early_context(early, is_read(read), target, ctx)?;
                let response = self.backend.read(target, read, &ctx).await;
                early.answers.keep(question(), Reply::Read(response.clone()));
                response
            }
        }
    }

    /// See [`Backend::prior`].
    pub(crate) async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError> {
        let question =
            || Question { target: target.clone(), jail: ctx.jail.clone(), kind: QuestionKind::Prior(op.clone()) };
        match &self.timing {
            CallTiming::AtTurn(turn) => {
                if let Some(Reply::Prior(prior)) = turn.answer(question) {
                    return *prior;
                }
                let checking = turn.checking(ctx);
                let _command = (!prior_is_read(op)).then(|| self.begin_wait());
                self.backend.prior(target, op, checking.as_ref().unwrap_or(ctx)).await
            }
            CallTiming::Early(early) => {
                // A command without a guard has nothing to read, and runs every time.
                let is_unguarded = matches!(op, WriteOp::Ssh(SshWrite::Run { done_when: None, .. }));
                let ctx = self.early_context(early, prior_is_read(op) && !is_unguarded, target, ctx)?;
                let prior = self.backend.prior(target, op, &ctx).await;
                early.answers.keep(question(), Reply::Prior(Box::new(prior.clone())));
                prior
            }
        }
    }

    /// See [`Backend::mounts`].
    pub(crate) async fn mounts(
        &self,
        target: &Target,
        op: &WriteOp,
        anew: bool,
        ctx: &CallContext,
    ) -> Result<Option<Mounts>, CallError> {
        self.backend.mounts(target, op, anew, ctx).await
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
        let state = lock(&self.cache.state);
        let after_changes = state.sole_change.as_ref() == Some(target);
        if !is_read || !early.answers.are_valid() || (state.running > 0 && !after_changes) {
            return Err(too_early());
        }
        // See `SessionContext::note_change`.
        let login_round = ctx.login_round & !1;
        Ok(CallContext { progress: Arc::new(NoProgress), after_changes, login_round, ..ctx.clone() })
    }

    /// See [`Backend::write`].
    pub(crate) async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        let CallTiming::AtTurn(turn) = &self.timing else { return Err(too_early()) };
        let mut change = self.cache.begin();
        let mut writing = self.backend.write(target, op, prior, ctx);
        let response = match futures::poll!(&mut writing) {
            Poll::Ready(response) => response,
            Poll::Pending => {
                // After its first poll, the backend knows of the change.
                if self.backend.keeps_order(target) {
                    change.allow_queued_reads(target);
                    turn.change_sent.notify_one();
                }
                writing.await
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
        let _wait = self.begin_wait();
        self.backend.find_outcome(target, op, prior, ctx).await
    }

    /// See [`Backend::adopt`].
    pub(crate) async fn adopt(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<(), CallError> {
        self.backend.adopt(target, op, ctx).await
    }

    /// See [`Backend::due`].
    pub(crate) async fn due(
        &self,
        target: &Target,
        step: &str,
        ctx: &CallContext,
    ) -> Result<Option<DueNote>, CallError> {
        self.backend.due(target, step, ctx).await
    }

    /// See [`Backend::clear_due`].
    pub(crate) async fn clear_due(&self, target: &Target, due: &DueNote, ctx: &CallContext) -> Result<(), CallError> {
        self.backend.clear_due(target, due, ctx).await
    }
}

fn too_early() -> CallError {
    CallError::Unknown("it isn't the step's turn yet".to_owned())
}
