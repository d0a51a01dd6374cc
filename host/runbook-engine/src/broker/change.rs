//! The one way to make a change: read the old state, compare, check the guards, record the intent, send the change,
//! record the result.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use runbook_model::call::{
    Answer, Call, CallError, Change, Content, FileWant, FilesWrite, Outcome, Prior, Request, Response, SshWrite,
    Target, WriteOp,
};
use runbook_model::delta::{delta, refusal};
use runbook_model::event::{Diff, Event};
use runbook_model::state::may_have_changed;
use runbook_model::{contents, hide};

use super::quorum_check::QuorumCheck;
use super::receipt_check::ReceiptCheck;
use super::{StepBroker, content_is_missing, secret_in_name, unchanged_answer};
use crate::clock;
use crate::sync::lock;

/// The time that an interrupted change gets to report its result.
const RESULT_TIMEOUT: Duration = Duration::from_secs(60);

/// A change that has passed the grant check.
pub(crate) struct ChangeRequest {
    /// The number of the call.
    pub(crate) call: u32,
    pub(crate) target: Target,
    pub(crate) change: Change,
    /// The granted path that allows the change.
    pub(crate) jail: Option<String>,
    /// The number of the call that this change undoes.
    pub(crate) undoes: Option<u32>,
}

impl ChangeRequest {
    pub(super) fn to_request(&self) -> Request {
        Request { target: self.target.clone(), call: Call::Change(self.change.clone()) }
    }
}

impl StepBroker {
    /// Makes or plans a change, unless it isn't needed. The same refusals apply in every mode.
    ///
    /// The future is large. It's boxed, like its rare branches, so that its callers' futures stay small.
    pub(crate) fn change(&self, request: ChangeRequest) -> BoxFuture<'_, Response> {
        Box::pin(self.compare_and_change(request))
    }

    async fn compare_and_change(&self, request: ChangeRequest) -> Response {
        let started = clock::now();
        let ChangeRequest { call, target, change, .. } = &request;
        let (session, overlay) = (self.caller.session(), self.caller.mode().overlay());
        // Only a change from an earlier session's journal can lack its content.
        if session.number() > 1 && contents::are_missing_in(&change.op) {
            return Err(content_is_missing());
        }
        if let Some(secret) = secret_in_name(&change.op) {
            let why = format!("the secret `{secret}` is part of the name of a file or object: change the secret");
            return self.fail_unsent(&request, CallError::Denied(why), started).await;
        }

        // Without its disk, a change may also look needless.
        if overlay.is_none()
            && session.mounts().is_unchecked(target)
            && let Err(error) = Box::pin(self.check_mounts(&request)).await
        {
            return self.fail_unsent(&request, error, started).await;
        }

        let context = self.caller.context(*call, request.jail.clone()).of_undo(request.undoes.is_some());
        let prior = match overlay {
            None => self.backend.prior(target, &change.op, &context).await,
            Some(overlay) => self.planned_prior(overlay, target, &change.op, &context).await,
        };
        let prior = match (prior, overlay) {
            (Ok(prior), _) => prior,
            (Err(CallError::Unknown(why)), Some(overlay)) => {
                return Box::pin(self.plan_without_prior(overlay, request, why)).await;
            }
            (Err(error), _) => return self.fail_unsent(&request, error, started).await,
        };

        let prior = match prior {
            Prior::Process { done: Some(true), boot_id } if lock(&self.result).repeated_call == Some(*call) => {
                Prior::Process { done: Some(false), boot_id }
            }
            Prior::Process { done: Some(true), boot_id }
                if session.past().not_done.contains_key(self.instance())
                    && Box::pin(self.has_left_a_torn_path(change, &boot_id)).await? =>
            {
                let why =
                    "you said that this wasn't done, but the path that it makes exists: move that away, and resume";
                return self.fail_unsent(&request, CallError::Conflict(why.to_owned()), started).await;
            }
            prior => prior,
        };

        let redacted = session.redactor().prior(prior.clone());
        let Some(diff) = delta(change, &redacted) else {
            lock(&self.result).has_needless_change = true;
            let (instance, asked) = (self.instance().clone(), request.to_request());
            self.caller.record(Event::Unchanged { instance, call: *call, request: asked }).await?;
            return Ok(unchanged_answer(&change.op));
        };
        if let Some(error) = refusal(target, change, &redacted) {
            lock(&self.result).was_refused = true;
            return self.fail_unsent(&request, error, started).await;
        }
        if let Some(error) = self.link_in_the_way(&request, &redacted) {
            return self.fail_unsent(&request, error, started).await;
        }
        if let Err(error) = self.check_guards(&request).await {
            return self.deny(*call, request.to_request(), error).await;
        }

        let diff = self.diff_to_show(&request, &redacted, diff);
        match overlay {
            Some(overlay) => self.plan(overlay, &request, &redacted, diff).await,
            None => Box::pin(self.apply(request, diff, prior, redacted)).await,
        }
    }

    /// Returns a conflict if a file would replace a link that the plugin follows. So it needn't look for one
    /// before each write.
    fn link_in_the_way(&self, request: &ChangeRequest, prior: &Prior) -> Option<CallError> {
        let (WriteOp::Files(FilesWrite { path, want: FileWant::File { .. } }), Prior::File(prior)) =
            (&request.change.op, prior)
        else {
            return None;
        };
        let link_target = prior.stat.as_ref()?.link_target.as_ref()?;
        let keeps_link = self.check_grant(&request.to_request()).is_ok_and(|clearance| clearance.keeps_link);
        keeps_link.then(|| CallError::Conflict(format!("{path} on {} is a link to {link_target}", request.target)))
    }

    /// Records that a change failed before it was sent, and returns the redacted error.
    pub(super) async fn fail_unsent<T>(
        &self,
        request: &ChangeRequest,
        error: CallError,
        started: Instant,
    ) -> Result<T, CallError> {
        let error = self.caller.session().redactor().error(error);
        self.record_read(request.call, request.to_request(), &Err(error.clone()), started).await?;
        Err(error)
    }

    /// Removes the text from a diff that people must not see.
    pub(super) fn diff_to_show(&self, request: &ChangeRequest, prior: &Prior, diff: Diff) -> Diff {
        match &request.change.op {
            // The content that an undo restores may hold the old value of a secret, which the redactor doesn't know.
            _ if request.undoes.is_some() => Diff { text: None, ..diff },
            op if hide::is_private(op, prior) && !self.caller.session().shows_private() => hide::private_text(diff),
            _ => diff,
        }
    }

    /// Checks what every change needs beyond its grant: confirmation, receipts, and quorums that stay intact.
    pub(super) async fn check_guards(&self, request: &ChangeRequest) -> Result<(), CallError> {
        if self.policy.is_unconfirmed && self.caller.mode().is_apply() {
            let why = "the step wasn't confirmed, because it had nothing to do a moment ago; `runbook resume` asks";
            return Err(CallError::Denied(why.to_owned()));
        }

        let receipts = self.receipt_check();
        receipts.require(self.check_grant(&request.to_request())?.needs_receipt.as_ref()).await?;

        let quorums = QuorumCheck {
            caller: &self.caller,
            receipts,
            turns: &self.quorum_turns,
            declared_lost: self.policy.quorum_lost.as_deref(),
            is_uncertain: lock(&self.result).is_uncertain,
        };
        Box::pin(quorums.require(&request.target, &request.change)).await
    }

    pub(super) fn receipt_check(&self) -> ReceiptCheck<'_> {
        let (of_step, roles) = (self.policy.needs_receipt.as_ref(), &self.policy.roles);
        ReceiptCheck { caller: &self.caller, result: &self.result, of_step, roles }
    }

    /// Records the intent, sends the change, and records the result. `redacted` is `prior` without secrets.
    async fn apply(&self, request: ChangeRequest, diff: Diff, prior: Prior, redacted: Prior) -> Response {
        let started = clock::now();
        // Somebody may have mounted the disk for a restore by hand, while the run waited.
        let anew = self.policy.restarts_after_reboot && !self.caller.counter().has_changed();
        if request.undoes.is_none()
            && let Err(error) = Box::pin(self.note_mounts(&request.target, &request.change, anew)).await
        {
            return self.fail_unsent(&request, error, started).await;
        }
        self.caller.session().note_change();
        self.record_state_before(&request).await?;
        let intent = Event::Intended {
            instance: self.instance().clone(),
            call: request.call,
            request: request.to_request(),
            prior: without_contents(&request.change.op, &prior, redacted),
            diff,
            jail: request.jail.clone(),
            undoes: request.undoes,
            kept: self.encrypt_prior(&prior)?,
        };
        let record = self.caller.record_durably(intent).await?;

        let ChangeRequest { call, target, change, jail, undoes } = request;
        let mut context = self.caller.write_context(call, jail, record).of_undo(undoes.is_some());
        // An undo command may move data to another place.
        context.alters = if undoes.is_none() { change.effect.alters.clone() } else { Vec::new() };
        let this = self.this.upgrade().ok_or_else(|| CallError::Failed("the step has ended".to_owned()))?;
        let in_flight = Arc::clone(&self.in_flight).read_owned().await;
        // A task of its own records the result even if the plugin that asked for the change is gone by then.
        let task = tokio::spawn(async move {
            let _in_flight = in_flight;
            let response = this.backend.write(&target, &change.op, &prior, &context).await;
            let response = this.caller.redact_write(&change.op, response).await;
            this.record_result(call, &change, &response, started).await?;
            if undoes.is_none() {
                this.record_state_after(call, &target, &change, &response).await?;
                if response.is_ok() && matches!(change.op, WriteOp::Ssh(SshWrite::Run { .. })) {
                    // The command's result stands, even if it has taken the host down. The next change asks again.
                    let _ = Box::pin(this.note_mounts(&target, &change, false)).await;
                }
            }
            response
        });
        task.await.unwrap_or_else(|error| Err(CallError::Unreachable(format!("the call broke off: {error}"))))
    }

    /// Encrypts the old state for an undo. Returns `None` if the journal has all of it in plain text anyway.
    fn encrypt_prior(&self, prior: &Prior) -> Result<Option<String>, CallError> {
        match prior {
            Prior::None | Prior::DoneWhen(_) | Prior::Process { .. } => Ok(None),
            Prior::File(_) | Prior::Object { .. } | Prior::PodFile { .. } => {
                let why = "the old content can't be saved for an undo, so nothing was changed";
                let stored = self.caller.session().vault().store(prior);
                stored.map(Some).map_err(|error| CallError::Failed(format!("{why}: {error}")))
            }
        }
    }

    /// Records the result of a change. If the target didn't answer, the change is in doubt from now on.
    pub(super) async fn record_result(
        &self,
        call: u32,
        change: &Change,
        response: &Response,
        started: Instant,
    ) -> Result<(), CallError> {
        let instance = self.instance().clone();
        let event = match response {
            Err(error @ CallError::Unreachable(_)) => {
                lock(&self.result).has_lost_answer = true;
                Event::Lost { instance, call, error: error.clone() }
            }
            _ => {
                Event::Changed { instance, call, response: response.clone(), elapsed_us: clock::micros_since(started) }
            }
        };
        self.count_change(change, response);
        self.caller.record(event).await
    }

    pub(super) fn count_change(&self, change: &Change, response: &Response) {
        if may_have_changed(response) {
            self.caller.counter().note_change();
            let mut result = lock(&self.result);
            *(if change.effect.repeats { &mut result.repeated } else { &mut result.changed }) += 1;
        }
    }

    /// Waits for the results of changes that were still running when the plugin timed out.
    pub(crate) async fn wait_for_changes(&self) {
        // A change without a result after this time stays in doubt.
        let _ = tokio::time::timeout(RESULT_TIMEOUT, self.in_flight.write()).await;
    }
}

/// Turns a nonzero exit code into an error, for changes that no plugin is there to judge: deferred ones and undos.
pub(crate) fn expect_success(summary: &str, response: Response) -> Result<(), CallError> {
    match response? {
        Answer::Outcome(Outcome::Done(output)) if !output.exit.success() => {
            let stderr = output.stderr.lossy();
            let last_line = stderr.trim().lines().last().unwrap_or_default();
            Err(CallError::Failed(format!("{summary}: {}: {last_line}", output.exit)))
        }
        Answer::Outcome(Outcome::PodDone(output)) if output.exit_code != 0 => {
            Err(CallError::Failed(format!("{summary}: exit code {}", output.exit_code)))
        }
        _ => Ok(()),
    }
}

/// Returns the part of the old state that the journal may have in plain text.
///
/// Contents are left out. So are the hashes of contents with secrets, from which a short secret could be guessed.
fn without_contents(op: &WriteOp, prior: &Prior, redacted: Prior) -> Prior {
    match (redacted, prior) {
        (Prior::File(mut redacted), Prior::File(raw)) => {
            let writes_secret = matches!(
                op,
                WriteOp::Files(FilesWrite { want: FileWant::File { content: Content::Text(text), .. }, .. })
                    if text.has_secret()
            );
            let was_private = raw.stat.as_ref().is_some_and(|stat| hide::is_private_mode(stat.mode));
            let is_secret = writes_secret || was_private || hide::is_private(op, prior);

            if is_secret {
                redacted.wanted_sha256 = None;
            }
            if is_secret || raw.content != redacted.content {
                redacted.sha256 = None;
            }
            redacted.content = None;
            Prior::File(redacted)
        }
        (Prior::Object { .. } | Prior::PodFile { .. }, _) => Prior::None,
        (redacted, _) => redacted,
    }
}
