//! What a plugin says to the run itself: messages, waits, first values, receipts.

use std::time::Duration;

use runbook_model::call::{
    Answer, Call, CallError, Command, FilesRead, Level, Note, ReadOp, Request, Response, SourceRef, SshRead, Target,
};
use runbook_model::delta;
use runbook_model::event::{Event, Receipt};
use runbook_model::grant::NeedsReceipt;
use runbook_model::words;
use runbook_traits::backend::CallContext;

use crate::broker::{Mode, StepBroker};
use crate::shared::lock;

/// A clock may be ahead of another one by so much, in milliseconds.
const SKEW: u64 = 10 * 60 * 1000;

impl StepBroker {
    pub(crate) async fn word(&self, call: u32, note: Note) -> Response {
        match note {
            Note::Log { level, message } => {
                self.note(Event::Log { instance: self.instance.clone(), level, message }, false).await?;
                Ok(Answer::Unit)
            }
            Note::Progress { message, done, total, unit } => {
                let event = Event::Progress { instance: self.instance.clone(), message, done, total, unit };
                self.note(event, false).await?;
                Ok(Answer::Unit)
            }
            Note::Pause { milliseconds } => self.pause(Duration::from_millis(milliseconds.into())).await,
            Note::Baseline { key, value } => self.baseline(key, value).await.map(Answer::Value),
            Note::Receipt { kind, subject, place, made_at, known_by } => {
                self.issue(Receipt { kind, subject, place, made_at, known_by, read: None }).await
            }
            Note::Proof { kind, subject, on, read, made_at, known_by } => {
                let printed = match self.seen(&on, &read).await {
                    Ok(printed) => printed,
                    Err(error) => return Err(self.to_be_proven(&on, &kind, &subject, error)),
                };
                let path = format!("`{}`", read.argv.join(" "));
                let (size, sha256) = (printed.len() as u64, delta::sha256(&printed));
                let place = SourceRef { target: on, path, size, sha256 };
                self.issue(Receipt { kind, subject, place, made_at, known_by: Some(known_by), read: Some(read) }).await
            }
            Note::ByHand { instructions } => self.by_hand(call, instructions).await,
        }
    }

    async fn pause(&self, time: Duration) -> Response {
        match &self.mode {
            Mode::Plan(_) | Mode::Check(_) => {
                lock(&self.tally).perhaps = true;
                Err(CallError::Unknown("what the step waits for has not come yet".to_owned()))
            }
            Mode::Apply => {
                let _wait = self.world.waiting();
                let deadline = tokio::time::Instant::from_std(self.deadline);
                tokio::select! {
                    () = tokio::time::sleep(time) => Ok(Answer::Unit),
                    () = tokio::time::sleep_until(deadline) => Err(CallError::TimedOut("the step's time is over".to_owned())),
                    () = self.cancel.cancelled() => Err(CallError::Failed("the run was cancelled".to_owned())),
                }
            }
        }
    }

    async fn baseline(&self, key: String, value: serde_json::Value) -> Result<serde_json::Value, CallError> {
        let id = (self.instance.to_string(), key.clone());
        {
            let mut baselines = lock(&self.shared.baselines);
            if let Some(first) = baselines.get(&id) {
                return Ok(first.clone());
            }
            if !matches!(self.mode, Mode::Apply) {
                return Ok(value);
            }
            baselines.insert(id, value.clone());
        }
        let event = Event::Baseline { instance: self.instance.clone(), key, value: value.clone() };
        // Durable with the next intent. Before that nothing has been changed since, and another look gives the same.
        self.note(event, false).await?;
        Ok(value)
    }

    /// A person is asked to change something: like any change, not without the receipt that the step needs.
    async fn by_hand(&self, call: u32, instructions: String) -> Response {
        if let Err(error) = self.has_receipts(None).await {
            let note = Note::ByHand { instructions };
            return self.deny(call, Request { target: Target::Run, call: Call::Note(note) }, error).await;
        }
        let message = format!("to be done by hand: {instructions}");
        self.note(Event::Log { instance: self.instance.clone(), level: Level::Warn, message }, false).await?;
        Ok(Answer::Unit)
    }

    /// What a command prints that only looks, and ends well.
    pub(crate) async fn seen(&self, on: &Target, read: &Command) -> Result<Vec<u8>, CallError> {
        let context = CallContext { read_only: true, ..self.context(None, 0, None) };
        let asked = ReadOp::Ssh(SshRead::Observe { commands: vec![read.clone()] });
        let answer = self.world.read(on, &asked, &context).await.map_err(|error| self.shared.redactor.error(error))?;
        let Answer::Outputs(outputs) = answer else {
            return Err(CallError::Failed(format!("{on}: an answer of another kind")));
        };
        let Some(output) = outputs.into_iter().next() else {
            return Err(CallError::Failed(format!("{on}: an answer without an output")));
        };
        if output.exit.success() {
            return Ok(output.stdout.0);
        }
        let said = self.shared.redactor.text(&output.stderr.lossy());
        let tail = said.trim().lines().last().unwrap_or_default().to_owned();
        Err(CallError::Failed(format!("`{}` on {on}: {}: {tail}", read.argv.join(" "), output.exit)))
    }

    /// What a proof looks at is not there. In a plan it may still come: then there will be a receipt.
    fn to_be_proven(&self, on: &Target, kind: &str, subject: &str, error: CallError) -> CallError {
        let error = self.before_its_time(on, error);
        if let (Mode::Plan(overlay), CallError::Unknown(_)) = (&self.mode, &error) {
            lock(overlay).issue(kind, subject);
        }
        error
    }

    async fn issue(&self, receipt: Receipt) -> Response {
        match &self.mode {
            Mode::Apply => {}
            Mode::Plan(overlay) => {
                lock(overlay).issue(&receipt.kind, &receipt.subject);
                return Ok(Answer::Unit);
            }
            Mode::Check(_) => return Ok(Answer::Unit),
        }
        let known = self.shared.receipts.of(&receipt.kind, Some(&receipt.subject));
        if !known.is_ok_and(|known| known.contains(&receipt)) {
            self.shared
                .receipts
                .add(&receipt)
                .map_err(|error| CallError::Failed(format!("the receipt cannot be kept: {error}")))?;
        }
        self.note(Event::Receipt { instance: self.instance.clone(), receipt }, false).await?;
        Ok(Answer::Unit)
    }

    /// How old something is that was made then, in milliseconds. None: it was made in the future, so a clock was wrong then or is now.
    fn age(&self, made_at: u64) -> Option<u64> {
        let wall = self.shared.journal.clock().now_ms();
        if made_at <= wall.saturating_add(SKEW) {
            return Some(wall.saturating_sub(made_at));
        }
        // Made in this run, before the clock was set back.
        self.shared.now_ms().checked_sub(made_at)
    }

    /// Whether the receipt is there without which nothing may be changed, and is still true. `may_be_old`: however old it is.
    pub(crate) async fn receipt(&self, needs: &NeedsReceipt, may_be_old: bool) -> Result<(), CallError> {
        let wanted = match &needs.subject {
            Some(subject) => format!("a receipt of kind `{}` for {subject}", needs.kind),
            None => format!("a receipt of kind `{}`", needs.kind),
        };
        let receipts = self.shared.receipts.of(&needs.kind, needs.subject.as_deref());
        let receipts = receipts.map_err(|error| CallError::Failed(format!("the receipts cannot be read: {error}")))?;
        // Of several that are as old, the last that was issued: the thing was made again since.
        let newest =
            receipts.into_iter().max_by_key(|receipt| self.age(receipt.made_at).map_or(0, |_| receipt.made_at));
        let Some(Receipt { place, made_at, subject, known_by, read, .. }) = newest else {
            return Err(CallError::Denied(format!("it needs {wanted}, and there is none: make that first")));
        };
        let SourceRef { target, path, sha256, .. } = &place;
        let most = needs.max_age_ms.filter(|_| !may_be_old);
        if let (Some(most), None) = (most, self.age(made_at)) {
            return Err(CallError::Denied(format!(
                "it needs {wanted} that is at most {} old; the only one, of {subject}, was made in the future: a clock was wrong, so \
                 make it again",
                words::age(most)
            )));
        }
        if let (Some(most), Some(age)) = (most, self.age(made_at))
            && age > most
        {
            return Err(CallError::Denied(format!(
                "it needs {wanted} that is at most {} old; the newest, of {subject}, is {} old{}",
                words::age(most),
                words::age(age),
                known_by.map(|how| format!(" ({how})")).unwrap_or_default()
            )));
        }
        if needs.off_host
            && self.roles.iter().flat_map(|(_, hosts)| hosts).any(|host| *target == Target::Machine(host.clone()))
        {
            return Err(CallError::Denied(format!(
                "it needs {wanted} off the host that it changes; {path} lies on {target} itself"
            )));
        }
        let found = match &read {
            Some(read) => self.seen(target, read).await.map(|printed| delta::sha256(&printed)),
            None => {
                let read = ReadOp::Files(FilesRead::Sha256 { path: path.clone() });
                match self.world.read(target, &read, &self.context(None, 0, None)).await {
                    Ok(Answer::Text(found)) => Ok(found),
                    Ok(_) => Err(CallError::Failed(format!("{path} on {target}: an answer of another kind"))),
                    Err(error) => Err(error),
                }
            }
        };
        let path = brief(path);
        match found {
            Ok(found) if found == *sha256 => Ok(()),
            Ok(_) if read.is_some() => Err(CallError::Denied(format!(
                "it needs {wanted}, and what that is a proof of has changed or is gone: {path} on {target} prints something else now"
            ))),
            Ok(_) => Err(CallError::Denied(format!(
                "it needs {wanted}, and {path} on {target} is not any more what the receipt says: its SHA-256 is another one"
            ))),
            Err(error) => {
                Err(CallError::Denied(format!("it needs {wanted}, and {path} on {target} cannot be read: {error}")))
            }
        }
    }
}

/// What a receipt names, for messages: of a long script its beginning.
fn brief(path: &str) -> String {
    let first = path.lines().next().unwrap_or_default();
    if first == path && path.len() <= 200 {
        return path.to_owned();
    }
    format!("{} ...`", first.chars().take(80).collect::<String>())
}
