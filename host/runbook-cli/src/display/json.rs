//! Prints journal records as JSON lines on stdout.

use std::io::Write as _;

use runbook_engine::journal::Watcher;
use runbook_model::contents;
use runbook_model::event::Record;

/// Prints each record as one line, without the contents of files.
pub(crate) struct JsonLines;

impl Watcher for JsonLines {
    fn record(&self, record: &Record) {
        let mut record = record.clone();
        contents::take(&mut record.event);
        if let Ok(line) = serde_json::to_string(&record) {
            // A reader that closes the pipe early is no error.
            let _ = writeln!(std::io::stdout().lock(), "{line}");
        }
    }
}
