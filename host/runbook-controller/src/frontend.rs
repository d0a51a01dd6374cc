//! The traits through which the controller reaches the user. The CLI implements them for a terminal.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use runbook_engine::gate::Choice;
use runbook_engine::journal::Watcher;
use runbook_language::diagnostic::Diagnostic;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::credentials::Credentials;
use crate::error::ControllerError;

/// Everything that the controller needs from a user interface.
#[derive(Clone)]
pub struct Frontend {
    /// Receives messages.
    pub notices: Arc<dyn Notices>,
    /// Asks questions.
    pub prompts: Arc<dyn Prompts>,
    /// Tells when the user wants to stop.
    pub interrupts: Arc<dyn Interrupts>,
    /// Shows the progress of a run or plan. It receives every journal record.
    pub watcher: Option<Arc<dyn Watcher>>,
    /// Called with the name of a plugin that takes more than a second to compile: first with a time of zero, and then
    /// every half minute with the time so far. It must return at once.
    pub on_slow_compile: Option<fn(&str, Duration)>,
    /// The passwords that the user has typed so far.
    pub credentials: Arc<Credentials>,
}

impl Frontend {
    /// Creates a frontend that shows nothing, answers no question and never interrupts.
    pub fn unattended() -> Self {
        let nobody = Arc::new(Unattended);
        Self {
            notices: nobody.clone(),
            prompts: nobody.clone(),
            interrupts: nobody,
            watcher: None,
            on_slow_compile: None,
            credentials: Arc::new(Credentials::of_timer()),
        }
    }

    /// Returns the same frontend, without its display of progress.
    pub(crate) fn hidden(&self) -> Self {
        Self { watcher: None, ..self.clone() }
    }

    /// Asks a question, and returns the trimmed answer. Without an answer, the operation ends.
    pub fn ask(&self, question: &str) -> Result<String, ControllerError> {
        let line = self.prompts.ask(question, true);
        Ok(line.ok_or_else(|| ControllerError::usage("stopped: there is no answer"))?.trim().to_owned())
    }

    /// Asks a yes-or-no question until the answer is clear. An empty answer means `default`.
    pub fn agrees(&self, question: &str, default: bool) -> Result<bool, ControllerError> {
        loop {
            let answer = self.ask(&format!("{question} [{}] ", if default { "Y/n" } else { "y/N" }))?;
            match answer.to_lowercase().as_str() {
                "" => return Ok(default),
                "y" | "yes" => return Ok(true),
                "n" | "no" => return Ok(false),
                _ => {}
            }
        }
    }

    /// Shorthand for [`Notices::hint`].
    pub(crate) fn hint(&self, text: &str) {
        self.notices.hint(text);
    }
}

/// Receives the messages that an operation has for the user before it returns.
pub trait Notices: Send + Sync {
    /// Shows advice or a warning.
    fn hint(&self, text: &str);

    /// Shows the mistakes and warnings of a runbook or its inputs. The list may be empty.
    fn diagnostics(&self, diagnostics: &[Diagnostic]);

    /// Shows how the runbook of a resumed run has changed since the run started. The list may be empty.
    fn runbook_edits(&self, edits: &[String]);

    /// Shows the text that an SSH server sends before the login.
    fn banner(&self, host: &str, text: &str);
}

/// Asks the user. The async methods are called during a run, and their futures are dropped if it is cancelled.
#[async_trait]
pub trait Prompts: Send + Sync {
    /// True if the user sees the program's messages and can answer questions about them.
    fn is_interactive(&self) -> bool;

    /// True if [`Prompts::ask`] can get an answer. On a terminal, that also works while messages go to a file.
    fn can_read_input(&self) -> bool;

    /// Asks for a line of text before a run, and blocks until there is one. `echo` is false for secrets.
    fn ask(&self, question: &str, echo: bool) -> Option<String>;

    /// Asks whether to start a run that may make these changes, and blocks until there is an answer.
    fn confirm_irreversible(&self, changes: &[IrreversibleChange]) -> bool;

    /// Asks whether a step may continue. With `typed`, only that exact word counts as a yes.
    async fn confirm(&self, question: &str, typed: Option<&str>) -> bool;

    /// Lets the user pick one of the choices, and returns its value.
    async fn choose(&self, question: &str, choices: &[Choice]) -> Option<String>;

    /// Asks for a passphrase, password or code for SSH, sudo or su. Gives up after showing the question for `limit`.
    async fn ask_for_login(&self, question: &str, echo: bool, limit: Duration) -> Option<String>;

    /// Cleans up after a session, which may have ended while a login question was still open.
    fn session_ended(&self);
}

/// A change that can't be undone.
pub struct IrreversibleChange {
    /// The path of the step that may make it.
    pub step: String,
    /// The consequence, as the plugin's manifest describes it.
    pub consequence: String,
}

/// Tells the controller that the user wants to stop, for example with Ctrl-C.
#[async_trait]
pub trait Interrupts: Send + Sync {
    /// Starts a task that cancels the token on an interrupt. The controller aborts the task when the session ends.
    fn forward_to(&self, cancel: CancellationToken) -> JoinHandle<()>;

    /// Waits for an interrupt.
    async fn wait(&self);
}

/// Implements the traits for [`Frontend::unattended`].
struct Unattended;

impl Notices for Unattended {
    fn hint(&self, _: &str) {}
    fn diagnostics(&self, _: &[Diagnostic]) {}
    fn runbook_edits(&self, _: &[String]) {}
    fn banner(&self, _: &str, _: &str) {}
}

#[async_trait]
impl Prompts for Unattended {
    fn is_interactive(&self) -> bool {
        false
    }

    fn can_read_input(&self) -> bool {
        false
    }

    fn ask(&self, _: &str, _: bool) -> Option<String> {
        None
    }

    fn confirm_irreversible(&self, _: &[IrreversibleChange]) -> bool {
        false
    }

    async fn confirm(&self, _: &str, _: Option<&str>) -> bool {
        false
    }

    async fn choose(&self, _: &str, _: &[Choice]) -> Option<String> {
        None
    }

    async fn ask_for_login(&self, _: &str, _: bool, _: Duration) -> Option<String> {
        None
    }

    fn session_ended(&self) {}
}

#[async_trait]
impl Interrupts for Unattended {
    fn forward_to(&self, _: CancellationToken) -> JoinHandle<()> {
        tokio::spawn(async {})
    }

    async fn wait(&self) {
        std::future::pending().await
    }
}
