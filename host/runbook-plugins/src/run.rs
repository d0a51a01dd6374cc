//! The adapter for `runbook:plugin/run`: logs, progress, pauses, baselines and receipts.

use runbook_model::call::{Answer, Call, Level, Note, SourceRef, Target};
use wasmtime::component::Resource;

use crate::bindings::runbook::plugin::run as guest;
use crate::convert::{self, capped, take};
use crate::state::{HostError, State};

/// The maximum bytes of one message.
const MAX_MESSAGE: usize = 8 << 10;

/// The maximum bytes of a baseline's key.
const MAX_KEY: usize = 256;

impl guest::Host for State {
    async fn log(&mut self, level: guest::Level, message: String) -> wasmtime::Result<()> {
        let message = capped(message, MAX_MESSAGE);
        self.meter.log(message.len())?;
        let level = match level {
            guest::Level::Debug => Level::Debug,
            guest::Level::Info => Level::Info,
            guest::Level::Warn => Level::Warn,
        };
        self.send_note_lossy(Note::Log { level, message }).await
    }

    async fn progress(&mut self, message: String, done: u64, total: Option<u64>, unit: String) -> wasmtime::Result<()> {
        let message = convert::line(&message);
        let unit = convert::line(&unit);
        self.meter.log(message.len() + unit.len())?;
        self.send_note_lossy(Note::Progress { message, done, total, unit }).await
    }

    async fn pause(&mut self, milliseconds: u32) -> Result<(), HostError> {
        let note = Note::Pause { milliseconds: convert::wait_ms(milliseconds) };
        match self.answer(Target::Run, Call::Note(note)).await? {
            Answer::Unit => Ok(()),
            _ => Err(convert::wrong_answer()),
        }
    }

    async fn baseline(&mut self, key: String, value: String) -> Result<String, HostError> {
        let note = Note::Baseline { key: capped(key, MAX_KEY), value: convert::json("the value", &value)? };
        let answer = self.answer(Target::Run, Call::Note(note)).await?;
        Ok(take!(answer, Answer::Value).to_string())
    }

    async fn receipt(
        &mut self,
        kind: String,
        subject: String,
        place: Resource<SourceRef>,
        made_at: u64,
    ) -> Result<(), HostError> {
        let note = Note::Receipt {
            kind: convert::name("the kind of a receipt", kind)?,
            subject: convert::name("the subject of a receipt", subject)?,
            place: self.table.get(&place)?.clone(),
            made_at,
            known_by: None,
        };
        self.send_note(note).await
    }

    async fn receipt_of(
        &mut self,
        kind: String,
        subject: String,
        place: Resource<SourceRef>,
        made: String,
        known_by: String,
    ) -> Result<(), HostError> {
        let note = Note::Receipt {
            kind: convert::name("the kind of a receipt", kind)?,
            subject: convert::name("the subject of a receipt", subject)?,
            place: self.table.get(&place)?.clone(),
            made_at: convert::made_at(&made)?,
            known_by: Some(convert::line(&known_by)),
        };
        self.send_note(note).await
    }

    async fn by_hand(&mut self, instructions: String) -> Result<(), HostError> {
        let instructions = capped(instructions, MAX_MESSAGE);
        self.meter.log(instructions.len()).map_err(wasmtime::Error::from)?;
        self.send_note(Note::ByHand { instructions }).await
    }
}

impl State {
    /// Sends a note to the broker, and returns its error to the plugin.
    pub(crate) async fn send_note(&mut self, note: Note) -> Result<(), HostError> {
        match self.answer(Target::Run, Call::Note(note)).await? {
            Answer::Unit => Ok(()),
            _ => Err(convert::wrong_answer()),
        }
    }

    /// Sends a note to the broker, and ignores its error. A lost log message must not change what a plugin does.
    async fn send_note_lossy(&mut self, note: Note) -> wasmtime::Result<()> {
        let _ = self.send(Target::Run, Call::Note(note)).await?;
        Ok(())
    }
}
