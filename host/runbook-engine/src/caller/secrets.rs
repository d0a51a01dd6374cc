//! The secrets that a step may use: those in its inputs, those that it has read, and those that it creates.
//!
//! A plugin creates a secret, such as a join token, by declaring a command's output secret. The value is taken out of
//! the answer before anything else sees it. The journal gets it encrypted, the redactor looks for it from then on, and
//! the plugin gets a token in its place.

use std::collections::BTreeSet;
use std::sync::Arc;

use runbook_language::expr::secret_reference;
use runbook_language::secret_outputs::full_name;
use runbook_model::call::{Answer, CallError, Exit, Outcome, Output, ReadOp, Response, SshRead, SshWrite, WriteOp};
use runbook_model::event::Event;
use runbook_model::redact::{self, MIN_CREATED_SECRET_CHARS};
use runbook_traits::backend::Secrets;
use serde_json::Value;

use super::Caller;
use crate::sync::lock;

/// Replaces the standard error of a command whose output is secret. A shell trace could show the secret in pieces.
const HIDDEN_STDERR: &str = "(what it wrote to standard error is not shown, since its output is a secret)";

/// The names of the secrets that a step may use, with their values.
#[derive(Clone)]
pub(super) struct HeldSecrets {
    names: BTreeSet<String>,
    values: Arc<Secrets>,
}

impl HeldSecrets {
    pub(super) fn new(names: BTreeSet<String>, all: &Secrets) -> Self {
        let values = names.iter().filter_map(|name| Some((name.clone(), all.0.get(name)?.clone()))).collect();
        Self { names, values: Arc::new(Secrets(values)) }
    }
}

impl Caller {
    /// Returns the values of the secrets that the step may use.
    pub(crate) fn held_secrets(&self) -> Arc<Secrets> {
        Arc::clone(&lock(&self.secrets).values)
    }

    /// True if the step may use this secret.
    pub(crate) fn holds_secret(&self, name: &str) -> bool {
        lock(&self.secrets).names.contains(name)
    }

    /// Lets the step use the secrets that a replayed answer refers to, as it could in the session that recorded it.
    pub(crate) fn hold_secrets_of(&self, response: &Response) {
        self.hold(redact::names(&serde_json::to_string(response).unwrap_or_default()));
    }

    /// Removes all secrets from the answer to a read, after storing those that the read declares as its output.
    pub(crate) async fn redact_read(&self, read: &ReadOp, response: Response) -> Response {
        let mut response = self.capture_from_read(read, response).await;
        if let Ok(answer) = &mut response {
            self.capture_from_kubernetes_secrets(answer).await?;
        }
        self.redact(response)
    }

    /// Removes all secrets from the answer to a write, after storing one that the write declares as its output.
    pub(crate) async fn redact_write(&self, op: &WriteOp, response: Response) -> Response {
        self.redact(self.capture_from_write(op, response).await)
    }

    /// Replaces the step's secret outputs with references to them.
    ///
    /// # Errors
    ///
    /// A secret output isn't a string, or is too short to be redacted.
    pub(crate) async fn reference_secret_outputs(
        &self,
        names: &BTreeSet<String>,
        mut outputs: Value,
    ) -> Result<Value, CallError> {
        for name in names {
            let Some(output) = outputs.get_mut(name) else { continue };
            let text = match output {
                Value::Null => continue,
                Value::String(text) if text.is_empty() => continue,
                Value::String(text) => std::mem::take(text),
                _ => return Err(CallError::Failed(format!("the output `{name}` is to be a secret, and is no text"))),
            };

            let held = self.held_secrets();
            let token_of = redact::names(&text).into_iter().find(|known| redact::token(known) == text);
            let full = match token_of.filter(|known| held.0.contains_key(known)) {
                Some(known) => known,
                // The output isn't a token, so the plugin has seen the value, or has built it from other secrets.
                None => {
                    let value = redact::fill_in_secrets(text.as_bytes(), |name| held.0.get(name).map(String::as_str));
                    let token = self.capture(name, &value).await?;
                    redact::names(&token).pop_first().unwrap_or_default()
                }
            };
            *output = secret_reference(&full);
        }
        Ok(outputs)
    }

    /// Replaces known secrets with tokens. The step may then use them, for example to write an edited file back.
    fn redact(&self, response: Response) -> Response {
        let (redacted, found) = self.session.redactor().response(response);
        self.hold(found);
        redacted
    }

    fn hold(&self, found: BTreeSet<String>) {
        let mut held = lock(&self.secrets);
        // Values are looked up again even for known names, since the run can create a secret a second time.
        if !found.is_empty() {
            *held = HeldSecrets::new(&held.names | &found, &self.session.keyring().all());
        }
    }

    async fn capture_from_read(&self, read: &ReadOp, response: Response) -> Response {
        match (read, response) {
            (ReadOp::Ssh(SshRead::Observe { commands }), Ok(Answer::Outputs(mut outputs))) => {
                for (command, output) in commands.iter().zip(&mut outputs) {
                    if let Some(name) = &command.secret_output {
                        self.capture_output(name, output).await?;
                    }
                }
                Ok(Answer::Outputs(outputs))
            }
            (ReadOp::Ssh(SshRead::Http { request }), Ok(Answer::Http(mut answer))) => {
                if let Some(name) = &request.secret_output {
                    answer.body = self.capture(name, &answer.body.0).await?.into_bytes().into();
                }
                Ok(Answer::Http(answer))
            }
            (_, response) => response,
        }
    }

    /// Makes a secret of each value of a Kubernetes Secret that has one of the run's secrets in it, in an object or in
    /// a JSON file. Redaction would only replace a part of its base64, and a plugin couldn't copy the value any more.
    async fn capture_from_kubernetes_secrets(&self, answer: &mut Answer) -> Result<(), CallError> {
        match answer {
            Answer::Object(Some(object)) => drop(self.capture_values(object).await?),
            Answer::Bytes(bytes) => {
                let text = std::str::from_utf8(&bytes.0).ok().filter(|text| text.contains("\"Secret\""));
                let Some(mut text) = text.map(str::to_owned) else { return Ok(()) };
                let mut list: Value = serde_json::from_str(&text).unwrap_or_default();
                for object in list.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten() {
                    for (value, token) in self.capture_values(object).await? {
                        text = text.replace(&format!("\"{value}\""), &format!("\"{token}\""));
                    }
                }
                bytes.0 = text.into_bytes();
            }
            _ => {}
        }
        Ok(())
    }

    /// Replaces such values in one object, and returns each with its token. Equal values get the same token.
    async fn capture_values(&self, object: &mut Value) -> Result<Vec<(String, String)>, CallError> {
        let is_secret = object["kind"] == "Secret";
        let data = object.get_mut("data").and_then(Value::as_object_mut).filter(|_| is_secret);
        let mut captured = Vec::new();
        for value in data.into_iter().flat_map(serde_json::Map::values_mut) {
            if let Value::String(text) = value
                && self.session.redactor().text(text) != *text
            {
                // The name has no step in it, because a step's name may contain a secret itself.
                let name = format!("#{}", self.session.vault().fingerprint(text.as_bytes()));
                let token = redact::token(&self.store(name, text).await?);
                captured.push((std::mem::replace(text, token.clone()), token));
            }
        }
        Ok(captured)
    }

    async fn capture_from_write(&self, op: &WriteOp, response: Response) -> Response {
        let name = match op {
            WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => pipeline.last().and_then(|it| it.secret_output.as_ref()),
            WriteOp::Ssh(SshWrite::Http { request, .. }) => request.secret_output.as_ref(),
            _ => None,
        };
        match (name, response) {
            (Some(name), Ok(Answer::Outcome(Outcome::Done(mut output)))) => {
                self.capture_output(name, &mut output).await?;
                Ok(Answer::Outcome(Outcome::Done(output)))
            }
            (_, response) => response,
        }
    }

    async fn capture_output(&self, name: &str, output: &mut Output) -> Result<(), CallError> {
        if !output.stderr.0.iter().all(u8::is_ascii_whitespace) {
            output.stderr = HIDDEN_STDERR.into();
        }
        output.stdout = match self.capture(name, &output.stdout.0).await {
            Ok(token) => token.into_bytes().into(),
            // Nobody needs the output of a failed command, so it's dropped.
            Err(_) if output.exit != Exit::Code(0) => Default::default(),
            Err(error) => return Err(error),
        };
        Ok(())
    }

    /// Stores printed bytes as a secret, and returns its token.
    async fn capture(&self, name: &str, printed: &[u8]) -> Result<String, CallError> {
        let refused = |why: String| CallError::Failed(format!("its output is to be a secret, and {why}"));
        let text = std::str::from_utf8(printed).map_err(|_| refused("is no text".to_owned()))?.trim_end();
        let characters = text.chars().count();
        if characters == 0 {
            return Ok(String::new());
        }
        if characters < MIN_CREATED_SECRET_CHARS {
            return Err(refused(format!(
                "has {characters} characters: with fewer than {MIN_CREATED_SECRET_CHARS} it cannot be kept out of what is written \
                 and shown"
            )));
        }
        Ok(redact::token(&self.store(full_name(&self.instance, name), text).await?))
    }

    /// Stores a secret of this step under its full name, and returns that.
    async fn store(&self, name: String, value: &str) -> Result<String, CallError> {
        let session = &self.session;
        session.redactor().learn(&name, value);

        if self.mode.is_apply() {
            let kept = session.vault().store(&value);
            let kept = kept.map_err(|error| CallError::Failed(format!("a secret cannot be kept: {error}")))?;
            // This record precedes the answer with the token, so a journal that has the token also has the value.
            self.record(Event::Secret { instance: self.instance.clone(), name: name.clone(), kept }).await?;
        }
        // A value seen during a check doesn't replace the one that later steps get.
        if self.mode.is_apply() || !session.keyring().all().0.contains_key(&name) {
            session.keyring().add(&name, value.to_owned());
        }

        self.hold([name.clone()].into());
        Ok(name)
    }
}
