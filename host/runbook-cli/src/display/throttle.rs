//! Limits the output of each step, so that a plugin which logs without end can't bury what the user has to see.

use std::collections::BTreeMap;

use runbook_model::event::{Event, Instance, Verb};

use super::line;

/// The bytes of log messages and denials that are shown of one step instance. That is a few screens.
const MAX_BYTES: usize = 16 << 10;

/// Formats events, and counts how much was shown.
#[derive(Default)]
pub(super) struct Throttle {
    /// The bytes that each instance has logged.
    logged: BTreeMap<Instance, usize>,
    /// Notes about the run's automatic undos, which are repeated at its end.
    undo_notes: Vec<String>,
    /// True in `runbook undo`, which prints its notes with its result.
    is_undo: bool,
}

impl Throttle {
    /// Formats an event with [`line::lines`], unless its instance has reached the limit.
    pub(super) fn lines(&mut self, event: &Event, verb: Verb) -> Vec<String> {
        let mut lines = line::lines(event, verb);
        match event {
            Event::Reopened { verb, .. } => self.is_undo = matches!(verb, Verb::Undo | Verb::Redo),
            Event::UndoNote { instance, note, .. } if !self.is_undo => {
                self.undo_notes.push(super::safe(&format!("note: {instance}: {note}")).to_string());
            }
            Event::RunFinished { .. } => lines.append(&mut self.undo_notes),
            _ => {}
        }
        let (Event::Log { instance, .. } | Event::Denied { instance, .. }) = event else { return lines };
        let length: usize = lines.iter().map(String::len).sum();
        if length == 0 {
            return lines;
        }
        let total = self.logged.entry(instance.clone()).or_default();
        let before = *total;
        *total = before.saturating_add(length);
        if before >= MAX_BYTES {
            return Vec::new();
        }
        if *total >= MAX_BYTES {
            lines.push(format!("  {instance}  has more messages than fit here; `runbook show` has them all"));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use runbook_model::call::Level;

    use super::*;

    #[test]
    fn one_that_talks_too_much_is_heard_no_more_and_others_are() {
        let log = |step: &str| Event::Log {
            instance: Instance { step: step.to_owned(), host: None, item: None },
            level: Level::Info,
            message: "x".repeat(1000),
        };
        let mut throttle = Throttle::default();
        let shown: Vec<String> = (0..1000).flat_map(|_| throttle.lines(&log("a"), Verb::Exec)).collect();
        assert!(shown.len() < 20, "{}", shown.len());
        assert!(shown.last().is_some_and(|last| last.contains("has more messages")), "{shown:?}");
        assert_eq!(throttle.lines(&log("b"), Verb::Exec).len(), 1);
    }
}
