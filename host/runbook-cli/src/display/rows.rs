//! The lines of the short output while a run goes on: one for each step that changed something, and what needs
//! attention.

use std::collections::{BTreeMap, BTreeSet};

use runbook_model::call::Level;
use runbook_model::event::{Event, Instance, Record, StepOutcome, Verb};
use runbook_model::words::{self, count};

use super::closing::{self, INDENT};
use super::names::{self, distinct};
use super::recap::Recap;
use super::shorten::{self, Ending};
use super::style::{Signs, Styles};
use super::throttle::Throttle;
use super::wrap::Width;

/// The time in milliseconds from which a step gets a row even if it changed nothing, and for which a row waits for the
/// other instances of its step.
const SLOW_MS: u64 = 10_000;

/// The number of a step's plain messages that are shown.
const MESSAGES_PER_STEP: usize = 2;

/// The number of lines that are shown of a cause while the run goes on.
const CAUSE_LINES: usize = 4;

/// Formats the records of a run. Rows are held back for a moment, so that the hosts and items of a step can share one.
#[derive(Default)]
pub(super) struct Rows {
    held: Vec<HeldRow>,
    throttle: Throttle,
    /// The number of plain messages of each step.
    messages: BTreeMap<String, usize>,
    retried: BTreeSet<Instance>,
}

struct HeldRow {
    kind: RowKind,
    /// The instances, one for each record that the row stands for.
    instances: Vec<Instance>,
    /// The times of the earliest start and the latest end, in milliseconds since 1970.
    began: u64,
    ended: u64,
    /// The time since which the row is held back.
    since: u64,
}

#[derive(PartialEq)]
enum RowKind {
    DoneBefore,
    Ended(StepOutcome),
    /// If the run stops here, its closing lines have the failure, and the row is never printed.
    Failed(StepOutcome, String),
    Undone,
}

impl Rows {
    /// Returns the lines to print for a record, which `recap` has read already.
    pub(super) fn lines(&mut self, record: &Record, recap: &Recap, width: Width) -> Vec<String> {
        let Record { event, at, .. } = record;
        if recap.is_plan() {
            return Vec::new();
        }
        if matches!(event, Event::RunFinished { .. }) {
            self.held.retain(|row| !matches!(row.kind, RowKind::Failed(..)));
            return self.flush(recap, width);
        }

        let notes = self.notes(event, recap.verb.unwrap_or(Verb::Exec));
        if !notes.is_empty() {
            let mut lines = self.flush(recap, width);
            lines.extend(notes.iter().map(|note| width.wrap(note, INDENT)));
            return lines;
        }

        self.hold(event, *at, recap);
        // Rows keep their order, so a row that is due takes those before it along.
        let due = self.held.iter().rposition(|row| row.is_due(event, *at, recap)).map_or(0, |index| index + 1);
        self.held.drain(..due).map(|row| row.format(recap, width)).collect()
    }

    /// Returns all rows that are held back.
    pub(super) fn flush(&mut self, recap: &Recap, width: Width) -> Vec<String> {
        self.held.drain(..).map(|row| row.format(recap, width)).collect()
    }

    /// Returns the lines for an event that is shown at once.
    fn notes(&mut self, event: &Event, verb: Verb) -> Vec<String> {
        let is_shown = match event {
            Event::Log { instance, level: Level::Info, .. } => {
                let number = self.messages.entry(instance.step.clone()).or_default();
                *number += 1;
                *number <= MESSAGES_PER_STEP
            }
            Event::Retrying { instance, .. } => self.retried.insert(instance.clone()),
            // These become rows, or are part of the closing lines.
            Event::Intended { .. }
            | Event::StepFinished { .. }
            | Event::Kept { .. }
            | Event::TakingBack { .. }
            | Event::Left { .. }
            | Event::UndoNote { .. }
            | Event::Stuck { .. } => false,
            _ => true,
        };
        let lines = if is_shown { self.throttle.lines(event, verb) } else { Vec::new() };
        // A warning may be an instruction with a script to type.
        let is_warning = matches!(event, Event::Log { level: Level::Warn, .. });
        lines.into_iter().map(|line| if is_warning { line } else { shorten::without_scripts(&line) }).collect()
    }

    fn hold(&mut self, event: &Event, at: u64, recap: &Recap) {
        let (instance, kind, elapsed_ms) = match event {
            Event::Kept { instance, .. } => (instance, RowKind::DoneBefore, 0),
            Event::TakenBack { instance, .. } => (instance, RowKind::Undone, 0),
            Event::StepFinished { instance, outcome, elapsed_ms, .. } => {
                let Some(ended) = recap.ended.last() else { return };
                let kind = match ended.ending {
                    Ending::Failed => RowKind::Failed(*outcome, shorten::message(&ended.reason, CAUSE_LINES)),
                    Ending::Changed => RowKind::Ended(*outcome),
                    Ending::Unchanged if *elapsed_ms >= SLOW_MS => RowKind::Ended(*outcome),
                    _ => return,
                };
                (instance, kind, *elapsed_ms)
            }
            _ => return,
        };

        let began = at.saturating_sub(elapsed_ms);
        let is_shared = |row: &&mut HeldRow| {
            row.kind == kind && (kind == RowKind::DoneBefore || row.instances[0].step == instance.step)
        };
        match self.held.iter_mut().find(is_shared) {
            Some(row) => {
                row.instances.push(instance.clone());
                (row.began, row.ended) = (row.began.min(began), at);
            }
            None => self.held.push(HeldRow { kind, instances: vec![instance.clone()], began, ended: at, since: at }),
        }
    }
}

impl HeldRow {
    /// True if the row must be printed after this event.
    fn is_due(&self, event: &Event, now: u64, recap: &Recap) -> bool {
        let first = &self.instances[0];
        let at_work = match event {
            Event::StepStarted { instance, .. }
            | Event::Intended { instance, .. }
            | Event::TakingBack { instance, .. } => Some(&instance.step),
            _ => None,
        };
        let has_moved_on =
            || at_work.is_some_and(|step| *step != first.step) && recap.running.iter().all(|it| it.step != first.step);
        let has_one_host = recap.sketches.get(&first.step).is_some_and(|sketch| sketch.hosts.len() == 1);
        let is_only_instance = first.item.is_none() && (first.host.is_none() || has_one_host);

        now.saturating_sub(self.since) >= SLOW_MS
            || match self.kind {
                RowKind::DoneBefore => at_work.is_some(),
                RowKind::Failed(..) => at_work.is_some() || !recap.running.is_empty(),
                RowKind::Ended(_) => is_only_instance || has_moved_on(),
                RowKind::Undone => at_work.is_some_and(|step| *step != first.step),
            }
    }

    fn format(&self, recap: &Recap, width: Width) -> String {
        let (verb, dim) = (recap.verb.unwrap_or(Verb::Exec), Styles::DIM);
        let row = |outcome: StepOutcome, name: String, text: &str| {
            let (sign, style) = Styles::outcome(outcome);
            format!("{style}{sign} {name}{style:#}  {text}")
        };
        let timed = |outcome: StepOutcome| {
            let elapsed = words::elapsed(self.ended.saturating_sub(self.began));
            format!("{} {dim}{elapsed}{dim:#}", words::outcome(outcome, verb))
        };

        let text = match &self.kind {
            RowKind::DoneBefore => {
                let steps = distinct(self.instances.iter().map(|it| it.step.as_str()));
                return closing::counted(Signs::GOOD, "done before", &steps, width).unwrap_or_default();
            }
            RowKind::Ended(outcome) => row(*outcome, names::few(&self.instances), &timed(*outcome)),
            RowKind::Failed(outcome, cause) => {
                format!("{}\n{cause}", row(*outcome, names::all(&self.instances), &timed(*outcome)))
            }
            RowKind::Undone => {
                let word = if verb == Verb::Redo { "redone" } else { "undone" };
                let text = format!("{} {word}", count(self.instances.len(), "change"));
                row(StepOutcome::Changed, names::few(&self.instances), &text)
            }
        };
        width.wrap(&text, INDENT)
    }
}
