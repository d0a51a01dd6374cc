//! Limits how much is shown of each step: a plugin that talks without end must not bury what a person has to see.

use std::collections::BTreeMap;

use runbook_model::event::{Event, Instance, Verb};

use super::line;

/// Bytes that are shown of the messages and denials of one instance: some screens full.
const MOST: usize = 16 << 10;

/// What was shown.
#[derive(Default)]
pub(super) struct Told {
    /// How much each instance was heard.
    heard: BTreeMap<Instance, usize>,
    /// Notes about what the run has undone by itself, which are repeated at its end.
    undo_notes: Vec<String>,
    /// True in `runbook undo`, which prints its notes with its result.
    is_undo: bool,
}

impl Told {
    /// [`line::lines`], as long as an instance does not talk too much.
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
        let told = self.heard.entry(instance.clone()).or_default();
        let before = *told;
        *told = before.saturating_add(length);
        if before >= MOST {
            return Vec::new();
        }
        if *told >= MOST {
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
        let mut told = Told::default();
        let shown: Vec<String> = (0..1000).flat_map(|_| told.lines(&log("a"), Verb::Exec)).collect();
        assert!(shown.len() < 20, "{}", shown.len());
        assert!(shown.last().is_some_and(|last| last.contains("has more messages")), "{shown:?}");
        assert_eq!(told.lines(&log("b"), Verb::Exec).len(), 1);
    }
}
