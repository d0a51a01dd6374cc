//! Resolves changes in doubt: those whose intent is recorded, but whose answer was lost.

use runbook_model::call::{
    Answer, CallError, Change, ChangeOutcome, Exit, KubeWrite, Outcome, Output, PodOutput, PodUndo, Prior, Response,
    SshWrite, Target, Undo, Verdict, WriteOp,
};
use runbook_model::event::{Event, Settlement};
use runbook_model::evidence::only_tests_a_path;
use runbook_model::history::StackEntryKind;

use super::{ChangeRequest, StepBroker};
use crate::clock;
use crate::replay::Doubt;
use crate::sync::lock;

impl StepBroker {
    /// Answers a replayed call whose change is in doubt.
    pub(super) async fn resume_in_doubt(&self, call: u32, target: Target, change: Change) -> Response {
        let Some(doubt) = self.replayed_doubt(call) else {
            return Err(CallError::Failed("internal error: nothing is known of a change in doubt".to_owned()));
        };
        self.complete(self.granted(call, target, change)?, doubt).await
    }

    pub(super) fn replayed_doubt(&self, call: u32) -> Option<Doubt> {
        self.replay.as_ref()?.doubt(call)
    }

    /// Checks the grant of a change that didn't come straight from the plugin.
    pub(super) fn granted(&self, call: u32, target: Target, change: Change) -> Result<ChangeRequest, CallError> {
        let request = ChangeRequest { call, target, change, jail: None, undoes: None };
        Ok(ChangeRequest { jail: self.check_grant(&request.to_request())?.jail, ..request })
    }

    /// Finds out whether a change in doubt has happened, and makes it if it hasn't.
    pub(super) async fn complete(&self, request: ChangeRequest, doubt: Doubt) -> Response {
        match Box::pin(self.resolve(&request, doubt)).await? {
            Some(answer) => Ok(answer),
            None => self.change(request).await,
        }
    }

    /// Finds out whether a change in doubt has happened, and records that.
    ///
    /// Returns its answer, or `None` if it can be sent again as if it had never been sent.
    pub(crate) async fn resolve(&self, request: &ChangeRequest, doubt: Doubt) -> Result<Option<Answer>, CallError> {
        let started = clock::now();
        let ChangeRequest { call, target, change, .. } = request;
        let redactor = self.caller.session().redactor();

        let outcome = if doubt.is_resolved_as_done {
            let stderr = "a person said that it is done; what it gave is not known\n";
            Ok(ChangeOutcome::Done(done_without_output(&change.op, stderr)))
        } else {
            let context = self.caller.write_context(*call, request.jail.clone(), doubt.record);
            let context = context.of_undo(request.undoes.is_some());
            self.backend.find_outcome(target, &change.op, &doubt.prior, &context).await
        };

        match outcome {
            Ok(ChangeOutcome::Done(answer)) => {
                // The intent shows that the change was needed. So this run made it, and an undo must revert it.
                let answer = match answer {
                    Answer::Outcome(Outcome::Already) => {
                        done_without_output(&change.op, "it was carried out; what it gave is not known\n")
                    }
                    answer => answer,
                };
                let response = self.caller.redact_write(&change.op, Ok(answer)).await;
                if !doubt.is_resolved_as_done {
                    self.record_settled(*call, Settlement::Done, "it was carried out".to_owned()).await?;
                }
                self.record_result(*call, change, &response, started).await?;
                response.map(Some)
            }
            Ok(ChangeOutcome::NotDone) => {
                self.record_settled(*call, Settlement::NotDone, "it was not carried out".to_owned()).await?;
                Ok(None)
            }
            Ok(ChangeOutcome::Unclear(why)) if is_safe_to_repeat(change) => {
                self.record_settled(*call, Settlement::Again, format!("{why}; doing it again does no harm")).await?;
                lock(&self.result).repeated_call = Some(*call);
                Ok(None)
            }
            Ok(ChangeOutcome::Unclear(why)) => {
                let why = redactor.text(&why);
                self.record_settled(*call, Settlement::Unclear, why.clone()).await?;
                self.record_stuck(*call, why.clone()).await?;
                Err(CallError::Failed(format!("nobody can tell whether this was done: {why}")))
            }
            Err(error) => {
                lock(&self.result).has_lost_answer = true;
                Err(redactor.error(error))
            }
        }
    }

    /// True if a reboot has cut this command off, a person has declared it not done, and its guard can't see that.
    pub(super) async fn has_left_a_torn_path(&self, change: &Change, boot_id_now: &str) -> Result<bool, CallError> {
        let WriteOp::Ssh(SshWrite::Run { done_when: Some(guard), .. }) = &change.op else { return Ok(false) };
        let history = self.caller.session().history().await?;
        let Some(entry) = history.not_done.get(self.instance()) else { return Ok(false) };
        let StackEntryKind::Change(sent) = &entry.kind else { return Ok(false) };
        Ok(only_tests_a_path(guard)
            && entry.change().is_some_and(|it| it.effect.summary == change.effect.summary)
            && matches!(&sent.prior, Prior::Process { boot_id, .. } if boot_id != boot_id_now))
    }

    /// Records a command in doubt as killed, since its host has rebooted. What it has done can still be undone.
    pub(crate) async fn record_cut_off(&self, call: u32, change: &Change) -> Result<(), CallError> {
        let (exit, stderr) = (Exit::Signal("PWR".to_owned()), "the host went down\n".into());
        let answer = Answer::Outcome(Outcome::Done(Output { exit, stdout: Default::default(), stderr }));
        self.record_result(call, change, &Ok(answer), clock::now()).await
    }

    async fn record_settled(&self, call: u32, finding: Settlement, why: String) -> Result<(), CallError> {
        let event = Event::Settled { instance: self.instance().clone(), call, finding, why };
        self.caller.record_durably(event).await.map(drop)
    }

    async fn record_stuck(&self, call: u32, why: String) -> Result<(), CallError> {
        lock(&self.result).stuck.get_or_insert_with(|| why.clone());
        let event = Event::Stuck { instance: self.instance().clone(), call: Some(call), why, manual: Vec::new() };
        self.caller.record_durably(event).await.map(drop)
    }
}

/// Returns the answer to a change that has happened, but whose output is lost. A process gets `stderr` as its output.
fn done_without_output(op: &WriteOp, stderr: &str) -> Answer {
    let (stdout, stderr) = (Default::default(), stderr.into());
    match op {
        WriteOp::Ssh(_) => Answer::Outcome(Outcome::Done(Output { exit: Exit::Code(0), stdout, stderr })),
        WriteOp::Kube(KubeWrite::Exec { .. }) => {
            Answer::Outcome(Outcome::PodDone(PodOutput { exit_code: 0, stdout, stderr }))
        }
        WriteOp::Files(_) | WriteOp::Kube(_) => Answer::Verdict(Verdict::Changed),
    }
}

fn is_safe_to_repeat(change: &Change) -> bool {
    match &change.op {
        WriteOp::Ssh(SshWrite::Run { undo, .. } | SshWrite::Http { undo, .. }) => *undo == Undo::Harmless,
        WriteOp::Kube(KubeWrite::Exec { undo, .. }) => *undo == PodUndo::Harmless,
        WriteOp::Ssh(SshWrite::Reboot { .. } | SshWrite::Confirm { .. }) | WriteOp::Files(_) | WriteOp::Kube(_) => {
            false
        }
    }
}
