//! Turns the progress that a backend reports into events.

use runbook_model::call::Level;
use runbook_model::event::{Event, Instance};
use runbook_traits::backend::Progress;

use crate::journal::Journal;

/// Appends a call's progress to the journal, from where the display gets it.
pub(super) struct JournalProgress {
    pub(super) journal: Journal,
    pub(super) instance: Instance,
}

impl Progress for JournalProgress {
    fn progress(&self, message: &str, done: u64, total: Option<u64>, unit: &str) {
        let (instance, message, unit) = (self.instance.clone(), message.to_owned(), unit.to_owned());
        self.journal.append_nowait(Event::Progress { instance, message, done, total, unit });
    }

    fn line(&self, line: &str) {
        self.progress(line, 0, None, "");
    }

    fn warning(&self, message: &str) {
        let (instance, message) = (self.instance.clone(), message.to_owned());
        self.journal.append_nowait(Event::Log { instance, level: Level::Warn, message });
    }

    fn took_over(&self, target: &str, run: &str, session: u32) {
        let (target, run) = (target.to_owned(), run.to_owned());
        self.journal.append_nowait(Event::TookOver { instance: self.instance.clone(), target, run, session });
    }
}
