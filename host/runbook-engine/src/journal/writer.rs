//! Takes batches of events from the queue, writes them, and passes them to the watchers.

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use runbook_model::event::{Event, Record};
use runbook_model::journal;
use runbook_model::redact::Redactor;
use runbook_model::state::State;

use super::queue::{Append, Queue};
use super::{JournalError, Start, Watcher};

pub(super) struct Writer {
    queue: Arc<Queue>,
    file: Option<(PathBuf, std::fs::File)>,
    redactor: Redactor,
    watchers: Vec<Arc<dyn Watcher>>,
    /// The number of the last record.
    seq: u64,
    state: State,
}

impl Writer {
    pub(super) fn new(
        queue: Arc<Queue>,
        file: Option<(PathBuf, std::fs::File)>,
        start: Start,
        redactor: Redactor,
        watchers: Vec<Arc<dyn Watcher>>,
    ) -> Self {
        Self { queue, file, redactor, watchers, seq: start.seq, state: start.state }
    }

    /// Writes until the queue is closed.
    pub(super) fn run(mut self) {
        while let Some(appends) = self.queue.next_batch() {
            self.write_batch(appends);
        }
    }

    pub(super) fn write_batch(&mut self, appends: Vec<Append>) {
        let durable = appends.iter().any(|append| append.durable);
        let ends_session = appends.iter().any(|it| it.durable && matches!(it.event, Some(Event::RunFinished { .. })));

        let mut lines = Vec::new();
        let mut batch = Vec::with_capacity(appends.len());
        let mut legal = Ok(());
        for Append { event, at, written, .. } in appends {
            let mut record = None;
            // The reader of a failed transfer may still report after the run's end.
            let event = event.filter(|it| !matches!(it, Event::Progress { .. }) || self.state.finished().is_none());
            if let (Some(event), Ok(())) = (event, &legal) {
                self.seq += 1;
                match self.advance(&event).and_then(|()| self.encode(Record { seq: self.seq, at, event }, &mut lines)) {
                    Ok(clean) => record = Some(clean),
                    Err(error) => legal = Err(error),
                }
            }
            batch.push((record, written));
        }

        let result = self.write(&lines, durable).and(legal).inspect_err(|error| self.queue.fail(error));
        self.queue.update_status(|status| {
            status.has_ended |= ends_session && result.is_ok();
            status.holds_targets = self.state.holds_targets();
        });

        // Watchers come before the waiting task, since the process exits right after the last event.
        for (record, written) in batch {
            if let Some(record) = &record {
                self.watchers.iter().for_each(|watcher| watcher.record(record));
            }
            if let Some(written) = written {
                let _ = written.send(result.clone());
            }
        }
    }

    /// Appends a record's line to `lines`, and returns the record without secrets.
    fn encode(&self, record: Record, lines: &mut Vec<u8>) -> Result<Record, JournalError> {
        let clean = match self.queue.cipher().filter(|_| self.file.is_some()) {
            Some(cipher) => journal::encode_encrypted(record, &self.redactor, cipher, lines),
            None => journal::encode_clean(record, &self.redactor, lines),
        };
        clean.ok_or_else(|| self.error("hiding a secret would damage a record: choose a longer secret".to_owned()))
    }

    /// Advances the state machine. An event that it rejects isn't written, since the journal couldn't be read again.
    fn advance(&mut self, event: &Event) -> Result<(), JournalError> {
        self.state =
            std::mem::take(&mut self.state).next(event).map_err(|why| self.error(format!("internal error: {why}")))?;
        Ok(())
    }

    fn error(&self, why: String) -> JournalError {
        JournalError { path: self.file.as_ref().map(|(path, _)| path.clone()).unwrap_or_default(), why }
    }

    fn write(&mut self, lines: &[u8], durable: bool) -> Result<(), JournalError> {
        let Some((path, file)) = &mut self.file else { return Ok(()) };
        if let Some(error) = self.queue.error() {
            return Err(error);
        }

        let written = file.write_all(lines).and_then(|()| {
            if durable {
                self.queue.update_status(|status| status.syncs += 1);
                file.sync_data()?;
            }
            Ok(())
        });
        written.map_err(|error| JournalError { path: path.clone(), why: error.to_string() })
    }
}

impl Drop for Writer {
    /// This also runs if a watcher panics, so that no task waits forever.
    fn drop(&mut self) {
        self.queue.end_writer();
    }
}
