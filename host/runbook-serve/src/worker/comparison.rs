//! Compares the plan that was shown with one that is made when the user starts it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use runbook_engine::journal::Watcher;
use runbook_model::call::Level;
use runbook_model::event::{Event, Record};

/// Passes the records of a plan on, and notes what it would do.
pub(super) struct Recorder {
    page: Arc<dyn Watcher>,
    outline: Mutex<PlanOutline>,
}

/// The changes, warnings and the outcome of each step instance, as lines of text.
#[derive(Default, PartialEq, Eq)]
pub(super) struct PlanOutline(BTreeMap<String, Vec<String>>);

impl Recorder {
    pub(super) fn new(page: Arc<dyn Watcher>) -> Arc<Self> {
        Arc::new(Self { page, outline: Mutex::default() })
    }

    pub(super) fn finish(&self) -> PlanOutline {
        std::mem::take(&mut self.outline.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Watcher for Recorder {
    fn record(&self, record: &Record) {
        self.page.record(record);
        let (instance, text) = match &record.event {
            Event::Planned { instance, request, diff, perhaps, .. } => {
                // The page shows only the beginning of a script, and nothing of a private file.
                let whole = serde_json::json!(request);
                let shown = diff.text.as_deref().unwrap_or_default();
                (instance, format!("{perhaps} {}\n{shown}\n{whole}", diff.summary))
            }
            Event::Log { instance, level: Level::Warn, message } => (instance, message.clone()),
            Event::StepFinished { instance, outcome, .. } => (instance, format!("{outcome:?}")),
            _ => return,
        };
        let mut outline = self.outline.lock().unwrap_or_else(PoisonError::into_inner);
        outline.0.entry(instance.to_string()).or_default().extend(text.lines().map(str::to_owned));
    }
}

impl PlanOutline {
    /// Returns the instances that differ in `now`. A word that is another one yet in `again`, a plan made right after
    /// that, doesn't count: it has the time or the name of the run in it.
    pub(super) fn differences<'a>(&'a self, now: &'a Self, again: &'a Self) -> Vec<&'a str> {
        let differs = |name: &&String| {
            let [shown, now, again] = [self, now, again].map(|plan| plan.words(name));
            let mut triples = shown.iter().zip(&now).zip(&again);
            shown.len() != now.len()
                || now.len() != again.len()
                || triples.any(|((shown, now), again)| shown != now && now == again)
        };
        let gone = self.0.keys().filter(|name| !again.0.contains_key(*name));
        again.0.keys().chain(gone).filter(differs).map(String::as_str).collect()
    }

    fn words(&self, instance: &str) -> Vec<&str> {
        self.0.get(instance).into_iter().flatten().flat_map(|line| line.split([' ', '\\', '"'])).collect()
    }
}
