//! The broker in a plan or a check: it puts changes into the overlay, and decides which errors an earlier step of the
//! plan may still remove.

use runbook_model::call::{
    Answer, Call, CallError, Command, Content, FilePrior, FileWant, FilesRead, FilesWrite, Level, Outcome, Prior,
    ReadOp, Response, SshRead, SshWrite, Target, Verdict, WriteOp,
};
use runbook_model::event::{Diff, Event};
use runbook_model::overlay::{self, Certainty};
use runbook_model::{delta, no_undo, redact};
use runbook_traits::backend::CallContext;

use super::result::PlannedChange;
use super::{ChangeRequest, StepBroker, is_process};
use crate::caller::{Mode, SharedOverlay};
use crate::sync::lock;

impl StepBroker {
    /// Logs in to a host that has planned changes, as root if the call needs that.
    ///
    /// The overlay may answer all calls there by itself. The plan would then never notice that the host is down or
    /// refuses the password.
    pub(super) async fn check_login(&self, target: &Target, call: &Call) -> Result<(), CallError> {
        let (Mode::Plan(overlay), Target::Machine(_)) = (self.caller.mode(), target) else { return Ok(()) };
        let as_root = needs_root(call);
        if !lock(overlay).needs_login(target, as_root) {
            return Ok(());
        }

        let read =
            if as_root { ReadOp::Files(FilesRead::Stat { path: "/".to_owned() }) } else { ReadOp::Ssh(SshRead::Facts) };
        match self.caller.inspect(0).read(target, &read).await {
            Ok(_) | Err(CallError::Unknown(_) | CallError::NotFound(_) | CallError::Invalid(_)) => {
                lock(overlay).logged_in(target, as_root);
                Ok(())
            }
            Err(error) => {
                lock(&self.result).was_refused = true;
                Err(error)
            }
        }
    }

    /// Returns the error that the plugin gets for a failed read.
    pub(super) fn read_error(&self, target: &Target, is_of_file: bool, error: CallError) -> CallError {
        match error {
            // The overlay answers for paths with planned changes, so this error is about a file that stays as it is.
            CallError::Invalid(_) if is_of_file => error,
            // "Not found" is a proper answer.
            CallError::NotFound(_) => error,
            _ => {
                let error = self.unknown_if_pending(target, error);
                if let CallError::Unknown(why) = &error {
                    let mut result = lock(&self.result);
                    result.is_uncertain = true;
                    result.first_unknown.get_or_insert_with(|| why.clone());
                }
                error
            }
        }
    }

    /// In a plan, turns an error into "unknown" if an earlier step may still remove its cause.
    ///
    /// No step brings back a host that is down, unless it creates that host.
    pub(super) fn unknown_if_pending(&self, target: &Target, error: CallError) -> CallError {
        let Some(overlay) = self.caller.mode().overlay() else { return error };
        let overlay = lock(overlay);
        let step = match (&error, target) {
            (CallError::Denied(_) | CallError::Unknown(_), _) => None,
            (CallError::Unreachable(_), Target::Machine(_)) => {
                let creator = overlay.creator(target);
                lock(&self.result).was_refused |= creator.is_none();
                creator
            }
            _ => overlay.pending(target),
        };
        match step {
            Some(step) => CallError::Unknown(format!("cannot be checked before {step} ({error})")),
            None => error,
        }
    }

    /// Returns the state that a write would replace once all earlier planned changes have been made.
    pub(super) async fn planned_prior(
        &self,
        overlay: &SharedOverlay,
        target: &Target,
        op: &WriteOp,
        context: &CallContext,
    ) -> Result<Prior, CallError> {
        let planned = lock(overlay).prior(target, op, |content| self.wanted_sha256(content));
        let found = match planned {
            // The overlay doesn't know which users exist, or which unplanned parent directories do.
            Some(Ok(Prior::File(prior))) if names_owner(op) || (prior.stat.is_none() && creates_path(op)) => {
                let real = match self.backend.prior(target, op, context).await {
                    // Something that an earlier step removes is still in the way. Any other path tells about users.
                    Err(CallError::Conflict(_)) => self.backend.prior(target, &at_root(op), context).await,
                    real => real,
                };
                let real = match real {
                    Ok(Prior::File(real)) => real,
                    _ => FilePrior::default(),
                };
                let missing_parents = prior.missing_parents.max(real.missing_parents);
                let prior = FilePrior { unknown_accounts: real.unknown_accounts, missing_parents, ..prior };
                lock(overlay).adjust_prior(target, op, Prior::File(prior))
            }
            Some(Err(error @ CallError::Conflict(_))) => {
                lock(&self.result).was_refused = true;
                return Err(error);
            }
            Some(planned) => planned,
            None => match self.backend.prior(target, op, context).await {
                Ok(prior) => lock(overlay).adjust_prior(target, op, prior),
                Err(error) => Err(error),
            },
        };
        found.map_err(|error| self.unknown_if_pending(target, error))
    }

    /// Plans a change whose old state is known.
    pub(super) async fn plan(
        &self,
        overlay: &SharedOverlay,
        request: &ChangeRequest,
        prior: &Prior,
        diff: Diff,
    ) -> Response {
        let ChangeRequest { target, change, .. } = request;
        let certainty = if lock(&self.result).is_uncertain { Certainty::Perhaps } else { Certainty::Certain };
        let is_measured = lock(overlay).prior(target, &change.op, |_| String::new()).is_none();

        lock(overlay).record(&self.instance().step, target, change, prior, certainty);
        Box::pin(self.warn_without_undo(request, prior, is_measured)).await?;
        self.record_planned(request, diff, certainty).await
    }

    /// Plans a change whose target can't be read yet, assuming that all of it is needed.
    pub(super) async fn plan_without_prior(
        &self,
        overlay: &SharedOverlay,
        request: ChangeRequest,
        why: String,
    ) -> Response {
        let certainty = {
            let mut result = lock(&self.result);
            // The answer to this change is a guess, and the plugin's next calls may depend on it.
            let was_uncertain = std::mem::replace(&mut result.is_uncertain, true);
            result.unreadable_target.get_or_insert(why);
            if was_uncertain { Certainty::Perhaps } else { Certainty::IfNeeded }
        };
        if let Err(error) = self.check_guards(&request).await {
            return self.deny(request.call, request.to_request(), error).await;
        }

        let change = &request.change;
        let prior = overlay::placeholder_prior(&change.op, |content| self.wanted_sha256(content));
        lock(overlay).record(&self.instance().step, &request.target, change, &prior, certainty);
        self.warn_without_undo(&request, &prior, false).await?;
        let diff = self.diff_to_show(&request, &prior, delta::without_prior(change));
        self.record_planned(&request, diff, certainty).await
    }

    /// Counts and records a planned change, and returns the answer that the plugin gets for it.
    async fn record_planned(&self, request: &ChangeRequest, diff: Diff, certainty: Certainty) -> Response {
        let (is_process, repeats) = (is_process(&request.change.op), request.change.effect.repeats);
        let is_uncertain = {
            let mut result = lock(&self.result);
            let is_uncertain = certainty != Certainty::Certain || result.missing_receipt.is_some();
            result.planned.push(PlannedChange { summary: diff.summary.clone(), repeats, is_process, is_uncertain });
            is_uncertain
        };

        if self.caller.mode().is_plan() {
            let (instance, call, request) = (self.instance().clone(), request.call, request.to_request());
            self.caller.record(Event::Planned { instance, call, request, diff, perhaps: is_uncertain }).await?;
        }
        Ok(if is_process { Answer::Outcome(Outcome::Planned) } else { Answer::Verdict(Verdict::Changed) })
    }

    /// Warns that a planned change can't be undone. `is_measured` says that `prior` is from the target, not the plan.
    async fn warn_without_undo(
        &self,
        request: &ChangeRequest,
        prior: &Prior,
        is_measured: bool,
    ) -> Result<(), CallError> {
        match no_undo::warning(&request.change, prior, is_measured) {
            Some(warning) if self.caller.mode().is_plan() => self.caller.log(Level::Warn, warning).await,
            _ => Ok(()),
        }
    }

    /// Returns the hash that a file with this content will have, with the values of its secrets filled in.
    fn wanted_sha256(&self, content: &Content) -> String {
        match delta::visible(content) {
            Some(bytes) => {
                let held = self.caller.held_secrets();
                delta::sha256(&redact::fill_in_secrets(&bytes, |name: &str| held.0.get(name).map(String::as_str)))
            }
            None => overlay::plain_sha256(content),
        }
    }
}

fn needs_root(call: &Call) -> bool {
    let any = |commands: &[Command]| commands.iter().any(|command| command.privileged || command.as_user.is_some());
    match call {
        Call::Read(ReadOp::Files(_)) => true,
        Call::Read(ReadOp::Ssh(SshRead::Observe { commands })) => any(commands),
        Call::Change(change) => match &change.op {
            WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => any(pipeline),
            WriteOp::Ssh(SshWrite::Http { .. }) => false,
            WriteOp::Ssh(SshWrite::Reboot { .. } | SshWrite::Confirm { .. }) | WriteOp::Files(_) | WriteOp::Kube(_) => {
                true
            }
        },
        Call::Read(_) | Call::Note(_) => false,
    }
}

/// True if a write sets the owner or group of a path.
fn names_owner(op: &WriteOp) -> bool {
    match op {
        WriteOp::Files(FilesWrite { want, .. }) => match want {
            FileWant::File { attributes, .. } | FileWant::Directory { attributes } => {
                attributes.owner.is_some() || attributes.group.is_some()
            }
            FileWant::Link { .. } | FileWant::Absent | FileWant::AbsentIfEmpty | FileWant::Tree { .. } => false,
        },
        WriteOp::Ssh(_) | WriteOp::Kube(_) => false,
    }
}

/// True if a write leaves a file, directory or link at its path.
fn creates_path(op: &WriteOp) -> bool {
    let WriteOp::Files(FilesWrite { want, .. }) = op else { return false };
    matches!(want, FileWant::File { .. } | FileWant::Directory { .. } | FileWant::Link { .. })
}

/// Returns a write of the same owner and mode to `/`, which always exists.
fn at_root(op: &WriteOp) -> WriteOp {
    match op {
        WriteOp::Files(FilesWrite {
            want: FileWant::File { attributes, .. } | FileWant::Directory { attributes },
            ..
        }) => {
            let want = FileWant::Directory { attributes: attributes.clone() };
            WriteOp::Files(FilesWrite { path: "/".to_owned(), want })
        }
        other => other.clone(),
    }
}
