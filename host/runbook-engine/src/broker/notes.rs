//! Calls that go to the run itself, not to a target: messages, pauses, baselines and receipts.

use std::time::Duration;

use runbook_model::call::{Answer, Call, CallError, Level, Note, Request, Response, SourceRef, Target};
use runbook_model::delta;
use runbook_model::event::{Event, Receipt};
use serde_json::Value;

use super::StepBroker;
use super::receipt_check::proof_output;
use crate::caller::{Mode, cancelled};
use crate::sync::lock;

impl StepBroker {
    pub(super) async fn note(&self, call: u32, note: Note) -> Response {
        match note {
            Note::Log { level, message } => self.caller.log(level, message).await?,
            Note::Progress { message, done, total, unit } => {
                let instance = self.instance().clone();
                self.caller.record(Event::Progress { instance, message, done, total, unit }).await?;
            }
            Note::Pause { milliseconds } => self.pause(Duration::from_millis(milliseconds.into())).await?,
            Note::Baseline { key, value } => return self.baseline(key, value).await.map(Answer::Value),
            Note::Receipt { kind, subject, place, made_at, known_by } => {
                self.issue(Receipt { kind, subject, place, made_at, known_by, read: None }).await?;
            }
            Note::Proof { kind, subject, on, read, made_at, known_by } => {
                let printed = proof_output(&self.caller, &on, &read).await;
                let printed = printed.map_err(|error| self.proof_error(&on, &kind, &subject, error))?;
                let path = format!("`{}`", read.argv.join(" "));
                let place = SourceRef { target: on, path, size: printed.len() as u64, sha256: delta::sha256(&printed) };
                self.issue(Receipt { kind, subject, place, made_at, known_by: Some(known_by), read: Some(read) })
                    .await?;
            }
            Note::ByHand { instructions } => return self.ask_user_to_change(call, instructions).await,
        }
        Ok(Answer::Unit)
    }

    async fn pause(&self, time: Duration) -> Result<(), CallError> {
        if !self.caller.mode().is_apply() {
            lock(&self.result).is_uncertain = true;
            return Err(CallError::Unknown("what the step waits for has not come yet".to_owned()));
        }

        let _wait = self.caller.begin_wait();
        let timed_out = || CallError::TimedOut("the step's time is over".to_owned());
        tokio::select! {
            () = tokio::time::sleep(time) => Ok(()),
            () = tokio::time::sleep_until(self.caller.deadline().into()) => Err(timed_out()),
            () = self.caller.cancel().cancelled() => Err(cancelled()),
        }
    }

    /// Returns the first value that the instance gave under this key, in any attempt or session.
    async fn baseline(&self, key: String, value: Value) -> Result<Value, CallError> {
        let (baselines, instance) = (self.caller.session().baselines(), self.instance());
        if !self.caller.mode().is_apply() {
            return Ok(baselines.get(instance, &key).unwrap_or(value));
        }
        if let Some(first) = baselines.get_or_set(instance, &key, &value) {
            return Ok(first);
        }

        // The next intent syncs this record. Until then nothing has changed, so a new read would give the same value.
        self.caller.record(Event::Baseline { instance: instance.clone(), key, value: value.clone() }).await?;
        Ok(value)
    }

    /// Tells the user to make a change by hand. Like any change, that requires the step's receipt.
    async fn ask_user_to_change(&self, call: u32, instructions: String) -> Response {
        if let Err(error) = self.receipt_check().require(None).await {
            let request = Request { target: Target::Run, call: Call::Note(Note::ByHand { instructions }) };
            return self.deny(call, request, error).await;
        }
        self.caller.log(Level::Warn, format!("to be done by hand: {instructions}")).await?;
        Ok(Answer::Unit)
    }

    /// Handles a failed proof command. If an earlier step of a plan may make it succeed, the plan counts on the
    /// receipt.
    fn proof_error(&self, on: &Target, kind: &str, subject: &str, error: CallError) -> CallError {
        let error = self.unknown_if_pending(on, error);
        if let (Mode::Plan(overlay), CallError::Unknown(_)) = (self.caller.mode(), &error) {
            lock(overlay).issue(kind, subject);
        }
        error
    }

    async fn issue(&self, receipt: Receipt) -> Result<(), CallError> {
        match self.caller.mode() {
            Mode::Apply => {}
            Mode::Plan(overlay) => {
                lock(overlay).issue(&receipt.kind, &receipt.subject);
                return Ok(());
            }
            Mode::Check(_) => return Ok(()),
        }

        let receipts = self.caller.session().receipts();
        if !receipts.of(&receipt.kind, Some(&receipt.subject)).is_ok_and(|known| known.contains(&receipt)) {
            receipts
                .add(&receipt)
                .map_err(|error| CallError::Failed(format!("the receipt cannot be kept: {error}")))?;
        }
        self.caller.record(Event::Receipt { instance: self.instance().clone(), receipt }).await
    }
}
