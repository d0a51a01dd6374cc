//! Secrets that a run makes: a join token, a new password.
//!
//! Whoever asks for a command says that its output is one. The broker takes it out of the answer before anybody else has seen it: the
//! journal gets it sealed, the redactor looks for it from then on, and the guest gets a token that stands for it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use runbook_language::expr::secret_reference;
use runbook_language::secret_outputs::full_name;
use runbook_model::call::{
    Answer, CallError, Command, Exit, Outcome, Output, ReadOp, Response, SshRead, SshWrite, WriteOp,
};
use runbook_model::event::Event;
use runbook_model::history::History;
use runbook_model::redact::{self, Redactor, SHORTEST_MADE};
use runbook_traits::backend::Secrets;
use serde_json::Value;

use crate::broker::{Mode, StepBroker};
use crate::shared::lock;
use crate::vault::Vault;

/// The secrets of a run: those that it was given, and those that it has made.
#[derive(Default)]
pub struct Keyring(Mutex<Arc<Secrets>>);

impl From<Secrets> for Keyring {
    fn from(secrets: Secrets) -> Self {
        Self(Mutex::new(Arc::new(secrets)))
    }
}

impl Keyring {
    /// The secrets of a session: what it was given, and what earlier sessions made. The redactor learns those, too. What was sealed under
    /// another key stays unknown: a step that needs it says so.
    pub fn of_session(given: Secrets, past: &History, vault: &Vault, redactor: &Redactor) -> Self {
        let keyring = Self::from(given);
        for (name, kept) in &past.secrets {
            if let Ok(value) = vault.recall::<String>(kept) {
                redactor.learn(name, &value);
                keyring.add(name, value);
            }
        }
        keyring
    }

    /// All of them, as they are now.
    pub fn all(&self) -> Arc<Secrets> {
        Arc::clone(&lock(&self.0))
    }

    fn add(&self, name: &str, value: String) {
        let mut all = lock(&self.0);
        let mut more = all.0.clone();
        more.insert(name.to_owned(), value);
        *all = Arc::new(Secrets(more));
    }
}

/// What stands for standard error beside an output that is secret: traces of a shell and the like may hold it in pieces.
const UNSHOWN: &str = "(what it wrote to standard error is not shown, since its output is a secret)";

impl StepBroker {
    /// Takes the secrets out of what a look answered.
    pub(crate) async fn secrets_of_look(&self, read: &ReadOp, response: Response) -> Response {
        match (read, response) {
            (ReadOp::Ssh(SshRead::Observe { commands }), Ok(Answer::Outputs(mut outputs))) => {
                for (command, output) in commands.iter().zip(&mut outputs) {
                    if let Some(name) = &command.secret_output {
                        self.take_output(name, output).await?;
                    }
                }
                Ok(Answer::Outputs(outputs))
            }
            (ReadOp::Ssh(SshRead::Http { request }), Ok(Answer::Http(mut answer))) => {
                if let Some(name) = &request.secret_output {
                    answer.body = self.take(name, &answer.body.0).await?.into_bytes().into();
                }
                Ok(Answer::Http(answer))
            }
            (_, response) => response,
        }
    }

    /// The same for a change.
    pub(crate) async fn secrets_of_act(&self, op: &WriteOp, response: Response) -> Response {
        let name = match op {
            WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => {
                pipeline.last().and_then(|last: &Command| last.secret_output.as_ref())
            }
            WriteOp::Ssh(SshWrite::Http { request, .. }) => request.secret_output.as_ref(),
            _ => None,
        };
        match (name, response) {
            (Some(name), Ok(Answer::Outcome(Outcome::Done(mut output)))) => {
                self.take_output(name, &mut output).await?;
                Ok(Answer::Outcome(Outcome::Done(output)))
            }
            (_, response) => response,
        }
    }

    async fn take_output(&self, name: &str, output: &mut Output) -> Result<(), CallError> {
        if !output.stderr.0.iter().all(u8::is_ascii_whitespace) {
            output.stderr = UNSHOWN.into();
        }
        output.stdout = match self.take(name, &output.stdout.0).await {
            Ok(token) => token.into_bytes().into(),
            // A command that failed has no output that anybody could use.
            Err(_) if output.exit != Exit::Code(0) => Default::default(),
            Err(error) => return Err(error),
        };
        Ok(())
    }

    /// Keeps a secret that was printed. Gives what stands for it.
    async fn take(&self, name: &str, printed: &[u8]) -> Result<String, CallError> {
        let refused = |why: String| CallError::Failed(format!("its output is to be a secret, and {why}"));
        let text = std::str::from_utf8(printed).map_err(|_| refused("is no text".to_owned()))?.trim_end();
        let characters = text.chars().count();
        if characters == 0 {
            return Ok(String::new());
        }
        if characters < SHORTEST_MADE {
            return Err(refused(format!(
                "has {characters} characters: with fewer than {SHORTEST_MADE} it cannot be kept out of what is written and shown"
            )));
        }
        Ok(redact::token(&self.learn(name, text).await?))
    }

    /// Keeps a secret of this step. Gives its full name.
    async fn learn(&self, name: &str, value: &str) -> Result<String, CallError> {
        let name = full_name(&self.instance, name);
        self.shared.redactor.learn(&name, value);
        if matches!(self.mode, Mode::Apply) {
            let kept = self.shared.vault.keep(&value);
            let kept = kept.map_err(|error| CallError::Failed(format!("a secret cannot be kept: {error}")))?;
            // Before the answer that it stands in: who has the one has the other.
            let event = Event::Secret { instance: self.instance.clone(), name: name.clone(), kept };
            self.note(event, false).await?;
        }
        // A value seen during a check doesn't replace the one that later steps get.
        if matches!(self.mode, Mode::Apply) || !self.shared.secrets.all().0.contains_key(&name) {
            self.shared.secrets.add(&name, value.to_owned());
        }
        self.hold([name.clone()].into());
        Ok(name)
    }

    /// The outputs of the step, with references in place of those that are secret.
    ///
    /// # Errors
    ///
    /// One that is to be a secret is no text, or too short for one.
    pub(crate) async fn with_references(
        &self,
        secret: &BTreeSet<String>,
        mut outputs: Value,
    ) -> Result<Value, CallError> {
        for name in secret {
            let Some(output) = outputs.get_mut(name) else { continue };
            let text = match output {
                Value::Null => continue,
                Value::String(text) if text.is_empty() => continue,
                Value::String(text) => std::mem::take(text),
                _ => return Err(CallError::Failed(format!("the output `{name}` is to be a secret, and is no text"))),
            };
            let held = self.held();
            let known = redact::names(&text).into_iter().find(|known| redact::token(known) == text);
            let full = match known.filter(|known| held.0.contains_key(known)) {
                Some(known) => known,
                // The plugin has seen it, or put it together.
                None => {
                    let value = redact::put_back(text.as_bytes(), |name| held.0.get(name).map(String::as_str));
                    let token = self.take(name, &value).await?;
                    redact::names(&token).pop_first().unwrap_or_default()
                }
            };
            *output = secret_reference(&full);
        }
        Ok(outputs)
    }
}
