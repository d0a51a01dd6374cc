//! Writes the events of a run to the journal on disk, and passes them to watchers such as the display.
//!
//! One thread writes. It takes all waiting events at once, so that the intents of concurrent steps share one
//! `fdatasync`. A durable append returns when its record and all earlier ones are on disk. Other appends return at
//! once, and their events are written in batches.

mod file;
mod queue;
mod writer;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use runbook_model::call::CallError;
use runbook_model::event::{Event, Record};
use runbook_model::history::History;
use runbook_model::journal::Cipher;
use runbook_model::redact::Redactor;
use runbook_model::state::State;

use crate::clock::Clock;
use crate::sync::lock;
use queue::{CloseOnDrop, Pushed, Queue};
use writer::Writer;

pub use file::{create, reopen};

/// Receives every event of a run, in order. The display and the `--json` stream are watchers.
pub trait Watcher: Send + Sync {
    /// Receives a record. It has no secrets, but it does have the contents of files: see [`runbook_model::contents`]
    /// before you write it anywhere.
    fn record(&self, record: &Record);
}

/// The journal can't be written or read.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the journal {path} cannot be written: {why}", path = .path.display())]
pub struct JournalError {
    /// The journal's file.
    pub path: PathBuf,
    /// The cause.
    pub why: String,
}

impl JournalError {
    fn writer_ended() -> Self {
        Self { path: PathBuf::new(), why: "its writer has ended".to_owned() }
    }
}

impl From<JournalError> for CallError {
    fn from(error: JournalError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// The number and time of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The number of the record.
    pub seq: u64,
    /// The time in milliseconds since 1970.
    pub at: u64,
}

/// The point from which a session continues a journal. The default is an empty journal.
#[derive(Debug, Clone, Default)]
pub struct Start {
    /// The number of the last existing record.
    pub seq: u64,
    /// The time of that record, in milliseconds since 1970.
    pub at: u64,
    /// The state of the run after that record.
    pub state: State,
}

impl Start {
    /// Continues after the earlier sessions.
    pub fn after(past: &History) -> Self {
        Self { seq: past.records, at: past.last_at, state: past.state.clone() }
    }
}

/// A handle to the event stream of one run.
#[derive(Clone)]
pub struct Journal {
    queue: Arc<Queue>,
    path: Option<PathBuf>,
    /// In a simulation: the writer, which each append drives directly. It's `None` inside after a watcher's panic.
    inline_writer: Option<Arc<Mutex<Option<Writer>>>>,
    /// Ends the writer when the last handle is dropped.
    _close: Arc<CloseOnDrop>,
}

impl Journal {
    /// Starts the writer thread. Without a file, as in a plan, events only go to the watchers.
    pub fn new(
        file: Option<(PathBuf, std::fs::File)>,
        start: Start,
        redactor: Redactor,
        watchers: Vec<Arc<dyn Watcher>>,
    ) -> Self {
        let (journal, writer) = Self::with_writer(file, start, redactor, watchers, Clock::default());
        std::thread::spawn(move || writer.run());
        journal
    }

    /// Creates a journal without a writer thread, on a simulated clock, so that a simulated run is deterministic.
    pub fn simulated(
        file: Option<(PathBuf, std::fs::File)>,
        start: Start,
        redactor: Redactor,
        watchers: Vec<Arc<dyn Watcher>>,
        clock: Clock,
    ) -> Self {
        let (journal, writer) = Self::with_writer(file, start, redactor, watchers, clock);
        Self { inline_writer: Some(Arc::new(Mutex::new(Some(writer)))), ..journal }
    }

    fn with_writer(
        file: Option<(PathBuf, std::fs::File)>,
        start: Start,
        redactor: Redactor,
        watchers: Vec<Arc<dyn Watcher>>,
        clock: Clock,
    ) -> (Self, Writer) {
        let queue = Arc::new(Queue::new(&start, clock));
        let path = file.as_ref().map(|(path, _)| path.clone());
        let writer = Writer::new(Arc::clone(&queue), file, start, redactor, watchers);
        (Self { _close: Arc::new(CloseOnDrop(Arc::clone(&queue))), queue, path, inline_writer: None }, writer)
    }

    /// Encrypts the contents of files in all events from now on.
    pub(crate) fn encrypt_with(&self, cipher: Arc<dyn Cipher>) {
        self.queue.set_cipher(cipher);
    }

    /// Returns the wall clock that the timestamps come from.
    pub fn clock(&self) -> &Clock {
        self.queue.clock()
    }

    /// Returns the timestamp that an event would get now, in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        self.queue.now_ms()
    }

    /// Reads the history of the run from the file.
    ///
    /// # Errors
    ///
    /// The journal has no file, or the file can't be read.
    pub fn read(&self) -> Result<History, JournalError> {
        let Some(path) = &self.path else {
            return Err(JournalError { path: PathBuf::new(), why: "nothing is kept of this run".to_owned() });
        };
        file::read(path, self.queue.cipher()).map(|(_, history)| history)
    }

    /// True if the written events leave something unfinished: see [`State::holds_targets`].
    pub fn holds_targets(&self) -> bool {
        self.queue.status().holds_targets
    }

    /// True if the last event of this session is on disk, and with it all earlier ones.
    pub fn has_ended(&self) -> bool {
        self.queue.status().has_ended
    }

    /// Returns the number of `fdatasync` calls so far.
    pub fn syncs(&self) -> u64 {
        self.queue.status().syncs
    }

    /// Appends an event. If `durable` is set, this returns when the event and all earlier ones are on disk. Otherwise
    /// the event is written soon, and before any later one.
    ///
    /// # Errors
    ///
    /// This event or an earlier one couldn't be written. Nothing that depends on it may be done.
    pub async fn append(&self, event: Event, durable: bool) -> Result<Position, JournalError> {
        let Pushed { position, earlier_error, written } = self.push(Some(event), durable);
        if let Some(error) = earlier_error {
            // The error ends the run, so the watchers must first see the events that led to it.
            self.flush().await;
            return Err(error);
        }
        if let Some(written) = written {
            written.await.map_err(|_| JournalError::writer_ended())??;
        }
        Ok(position)
    }

    /// Appends an event from code that can't wait, such as a progress callback. The next append reports any error.
    pub fn append_nowait(&self, event: Event) {
        self.push(Some(event), false);
    }

    /// Waits until all events so far are written, and the watchers have seen them.
    pub async fn flush(&self) {
        if let Some(written) = self.push(None, false).written {
            let _ = written.await;
        }
    }

    fn push(&self, event: Option<Event>, durable: bool) -> Pushed {
        let pushed = self.queue.push(event, durable);
        if let Some(writer) = &self.inline_writer {
            let mut writer = lock(writer);
            let appends = self.queue.take_now();
            // As with the thread, a watcher's panic ends the writer and not the task that appends.
            let write = || writer.as_mut().map(|writer| writer.write_batch(appends));
            if std::panic::catch_unwind(std::panic::AssertUnwindSafe(write)).is_err() {
                *writer = None;
            }
        }
        pushed
    }
}
