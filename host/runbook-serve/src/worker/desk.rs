//! Implements the controller's frontend traits for a task: what a terminal would show goes into the task's state, and
//! answers come from its pipe.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use runbook_controller::clock;
use runbook_controller::error::ControllerError;
use runbook_controller::frontend::{Frontend, Interrupts, IrreversibleChange, Notices, Prompts};
use runbook_engine::gate::Choice;
use runbook_engine::journal::Watcher;
use runbook_language::diagnostic::Diagnostic;
use runbook_model::event::{Event, Record, Verb};
use rustix::fs::{CWD, FileType, Mode};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::task::{Field, Message, PIPE, Question, STATE, TaskState};

/// The time between two writes of the state.
const SAVE_EVERY: Duration = Duration::from_millis(100);

/// The most notices that are kept. Hosts can cause any number of them.
const MAX_NOTICES: usize = 50;

/// The number of a question, and its answer. `None` declines it.
type Answer = (u64, Option<String>);

/// The task's side of its folder.
pub(super) struct Desk {
    folder: PathBuf,
    state: Mutex<TaskState>,
    is_changed: AtomicBool,
    /// The number of the last question, and the answers. Holding it is the right to ask.
    answers: tokio::sync::Mutex<(u64, mpsc::Receiver<Answer>)>,
    cancel: CancellationToken,
}

/// Takes a question off the page, also if nobody waits for its answer any more.
struct OpenQuestion<'a>(&'a Desk);

impl Drop for OpenQuestion<'_> {
    fn drop(&mut self) {
        self.0.update(|state| state.question = None);
    }
}

impl Desk {
    /// Makes the pipe and the first state, and starts to listen for messages and signals.
    pub(super) fn open(folder: &Path, title: String, run: Option<String>) -> io::Result<Arc<Self>> {
        rustix::fs::mknodat(CWD, folder.join(PIPE), FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
        // With a writer of its own, the pipe doesn't end when a server closes it.
        let pipe = File::options().read(true).write(true).open(folder.join(PIPE))?;
        let (sender, receiver) = mpsc::channel(16);
        let state = TaskState { title, run, folder: std::env::current_dir()?, ..TaskState::default() };
        let desk = Arc::new(Self {
            folder: folder.to_owned(),
            state: Mutex::new(state),
            is_changed: AtomicBool::new(false),
            answers: tokio::sync::Mutex::new((0, receiver)),
            cancel: CancellationToken::new(),
        });
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            let (mut signal, cancel) = (signal(kind)?, desk.cancel.clone());
            tokio::spawn(async move { signal.recv().await.inspect(|()| cancel.cancel()) });
        }
        let cancel = desk.cancel.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(pipe).lines().map_while(Result::ok) {
                match serde_json::from_str(&line) {
                    Ok(Message::Answer { number, text }) => drop(sender.try_send((number, text))),
                    Ok(Message::Cancel) => cancel.cancel(),
                    Err(_) => {}
                }
            }
        });
        desk.save()?;
        let writer = Arc::clone(&desk);
        std::thread::spawn(move || {
            loop {
                std::thread::sleep(SAVE_EVERY);
                // A full disk must not end a run here. The write is tried again.
                if writer.is_changed.swap(false, Ordering::Relaxed) && writer.save().is_err() {
                    writer.is_changed.store(true, Ordering::Relaxed);
                }
            }
        });
        Ok(desk)
    }

    pub(super) fn frontend(self: &Arc<Self>) -> Frontend {
        Frontend {
            notices: Arc::clone(self) as _,
            prompts: Arc::clone(self) as _,
            interrupts: Arc::clone(self) as _,
            watcher: None,
            on_slow_compile: None,
            credentials: Arc::default(),
        }
    }

    /// Changes the state. It's written soon afterwards.
    pub(super) fn update(&self, change: impl FnOnce(&mut TaskState)) {
        change(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner));
        self.is_changed.store(true, Ordering::Relaxed);
    }

    /// Replaces the state's file.
    pub(super) fn save(&self) -> io::Result<()> {
        let (mut state, temporary) =
            (self.state.lock().unwrap_or_else(PoisonError::into_inner), self.folder.join("new"));
        state.at = clock::now_ms();
        std::fs::write(&temporary, serde_json::to_vec(&*state)?)?;
        std::fs::rename(temporary, self.folder.join(STATE))
    }

    /// Abandons work that changes nothing when the task is cancelled.
    pub(super) async fn until_cancelled<T>(
        &self,
        work: impl Future<Output = Result<T, ControllerError>>,
    ) -> Result<T, ControllerError> {
        let result = self.cancel.run_until_cancelled(work).await;
        result.unwrap_or_else(|| Err(ControllerError::cancelled("Cancelled; nothing was touched.")))
    }

    /// Asks until there is an answer that fits the field. Returns `None` if the user declines or cancels.
    pub(super) async fn ask_for(&self, text: &str, details: Vec<String>, field: Field, yes: &str) -> Option<String> {
        let mut answers = self.answers.lock().await;
        let (last, receiver) = &mut *answers;
        let mut question = Question { number: 0, text: text.trim().to_owned(), details, field, yes: yes.to_owned() };
        let (_open, own_details) = (OpenQuestion(self), question.details.len());
        loop {
            *last += 1;
            question.number = *last;
            self.update(|state| state.question = Some(question.clone()));
            let answer = loop {
                let (number, answer) = self.cancel.run_until_cancelled(receiver.recv()).await??;
                if number == question.number {
                    break answer?;
                }
            };
            let complaint = match &question.field {
                Field::Typed { word } if answer.trim() != word => "That wasn't the word.",
                Field::Choice { choices } if choices.iter().all(|(value, _)| *value != answer) => "Choose one.",
                _ => return Some(answer),
            };
            question.details.truncate(own_details);
            question.details.push(complaint.to_owned());
        }
    }

    fn ask_and_block(&self, text: &str, details: Vec<String>, field: Field) -> Option<String> {
        let asked = self.ask_for(text, details, field, "Continue");
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(asked))
    }
}

fn text_field(echo: bool) -> Field {
    if echo { Field::Text } else { Field::Secret }
}

impl Watcher for Desk {
    fn record(&self, record: &Record) {
        self.update(|state| match (&mut state.plan, &record.event) {
            (Some(plan), event) => plan.read(event),
            (None, Event::RunStarted { run, verb: Verb::Exec, .. }) => state.run = Some(run.clone()),
            (None, _) => {}
        });
    }
}

impl Notices for Desk {
    fn hint(&self, text: &str) {
        self.update(|TaskState { notices, .. }| {
            if notices.len() < MAX_NOTICES && !notices.iter().any(|known| known == text) {
                notices.push(text.to_owned());
            }
        });
    }

    /// Shows only the messages, since a line of the runbook may have a password.
    fn diagnostics(&self, diagnostics: &[Diagnostic]) {
        diagnostics.iter().for_each(|diagnostic| self.hint(&diagnostic.message));
    }

    fn runbook_edits(&self, edits: &[String]) {
        edits.iter().for_each(|edit| self.hint(&format!("changed in the runbook: {edit}")));
    }

    fn banner(&self, host: &str, text: &str) {
        self.hint(&format!("{host} says: {text}"));
    }
}

#[async_trait]
impl Prompts for Desk {
    fn is_interactive(&self) -> bool {
        true
    }

    fn can_read_input(&self) -> bool {
        true
    }

    fn ask(&self, question: &str, echo: bool) -> Option<String> {
        self.ask_and_block(question, Vec::new(), text_field(echo))
    }

    fn confirm_irreversible(&self, changes: &[IrreversibleChange]) -> bool {
        let details = changes.iter().map(|change| format!("{}: {}", change.step, change.consequence)).collect();
        self.ask_and_block("This run may make changes that can't be undone.", details, Field::Button).is_some()
    }

    async fn confirm(&self, question: &str, typed: Option<&str>) -> bool {
        let field = typed.map_or(Field::Button, |word| Field::Typed { word: word.to_owned() });
        self.ask_for(question, Vec::new(), field, "Continue").await.is_some()
    }

    async fn choose(&self, question: &str, choices: &[Choice]) -> Option<String> {
        let choices = choices.iter().map(|choice| (choice.value.clone(), choice.about.clone())).collect();
        self.ask_for(question, Vec::new(), Field::Choice { choices }, "Continue").await
    }

    async fn ask_for_login(&self, question: &str, echo: bool, limit: Duration) -> Option<String> {
        tokio::time::timeout(limit, self.ask_for(question, Vec::new(), text_field(echo), "Log in")).await.ok()?
    }

    fn session_ended(&self) {}
}

#[async_trait]
impl Interrupts for Desk {
    fn forward_to(&self, cancel: CancellationToken) -> JoinHandle<()> {
        let own = self.cancel.clone();
        if own.is_cancelled() {
            cancel.cancel();
        }
        tokio::spawn(async move {
            own.cancelled().await;
            cancel.cancel();
        })
    }

    async fn wait(&self) {
        self.cancel.cancelled().await;
    }
}
