//! What a broker writes down of calls, and shows of them.

use std::sync::atomic::Ordering;
use std::time::Instant;

use runbook_model::call::{Answer, CallError, Request, Response};
use runbook_model::event::{Event, Instance};
use runbook_model::redact;
use runbook_traits::backend::Progress;
use serde_json::Value;

use crate::broker::{Mode, StepBroker};
use crate::clock;
use crate::journal::{Journal, JournalError, Place};

impl StepBroker {
    /// Writes an event. In a check, calls leave no trace.
    pub(crate) async fn note(&self, event: Event, durable: bool) -> Result<Place, CallError> {
        if matches!(self.mode, Mode::Check(_)) {
            return Ok(Place { seq: 0, at: self.pulse.now_ms.load(Ordering::Relaxed) });
        }
        let is_answer = !matches!(event, Event::Log { .. } | Event::Progress { .. });
        let place = self.shared.journal.append(event, durable).await.map_err(broken)?;
        // A replay knows the times of answers alone.
        if is_answer {
            self.pulse.now_ms.store(place.at, Ordering::Relaxed);
        }
        Ok(place)
    }

    /// Writes down what was seen. Some things only the world can deny: where a link really leads.
    pub(crate) async fn looked(
        &self,
        call: u32,
        request: Request,
        response: &Response,
        started: Instant,
    ) -> Result<(), CallError> {
        let instance = self.instance.clone();
        let event = match response {
            Err(error @ CallError::Denied(text)) => {
                self.was_denied(&request, text);
                Event::Denied { instance, call, request, reason: error.to_string() }
            }
            _ => {
                let kept = self.sealed_answer(response)?;
                let response = response.clone();
                Event::Looked { instance, call, request, response, elapsed_us: micros(started), kept }
            }
        };
        self.note(event, false).await.map(drop)
    }

    /// The journal hides values that the guest has seen; in a replay it must see them again.
    fn sealed_answer(&self, response: &Response) -> Result<Option<String>, CallError> {
        let hides = |object: &Value| redact::holds_kubernetes_secret(object) || self.shared.redactor.has_number(object);
        let hidden = match response {
            Ok(Answer::Object(Some(object))) => hides(object),
            Ok(Answer::Objects(objects)) => objects.iter().any(hides),
            _ => false,
        };
        let kept = (hidden && matches!(self.mode, Mode::Apply)).then(|| self.shared.vault.keep(response));
        kept.transpose().map_err(|error| CallError::Failed(format!("an answer cannot be kept: {error}")))
    }

    /// Writes down that a call is not let through.
    pub(crate) async fn deny(&self, call: u32, request: Request, error: CallError) -> Response {
        let reason = match &error {
            CallError::Denied(text) => {
                self.was_denied(&request, text);
                text.clone()
            }
            error => error.to_string(),
        };
        self.note(Event::Denied { instance: self.instance.clone(), call, request, reason }, false).await?;
        Err(error)
    }
}

/// Shows what a call is waiting for.
pub(super) struct Reporter {
    pub(super) journal: Journal,
    pub(super) instance: Instance,
}

impl Progress for Reporter {
    fn progress(&self, message: &str, done: u64, total: Option<u64>, unit: &str) {
        let event = Event::Progress {
            instance: self.instance.clone(),
            message: message.to_owned(),
            done,
            total,
            unit: unit.to_owned(),
        };
        self.journal.tell(event);
    }

    fn line(&self, line: &str) {
        self.progress(line, 0, None, "");
    }

    fn warning(&self, message: &str) {
        let (level, message) = (runbook_model::call::Level::Warn, message.to_owned());
        self.journal.tell(Event::Log { instance: self.instance.clone(), level, message });
    }

    fn took_over(&self, target: &str, run: &str, session: u32) {
        let (target, run) = (target.to_owned(), run.to_owned());
        self.journal.tell(Event::TookOver { instance: self.instance.clone(), target, run, session });
    }
}

fn broken(error: JournalError) -> CallError {
    CallError::Failed(error.to_string())
}

pub(crate) fn micros(since: Instant) -> u64 {
    u64::try_from(clock::since(since).as_micros()).unwrap_or(u64::MAX)
}
