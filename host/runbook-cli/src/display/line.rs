//! Prints a run as plain lines on stderr, for pipes and logs.

use std::io::Write as _;
use std::sync::{Arc, Mutex};

use anstyle::Style;
use runbook_engine::journal::Watcher;
use runbook_model::call::Level;
use runbook_model::event::{BlockEnd, Event, Instance, Record, Settlement, Verb};
use runbook_model::words;

use super::short::ShortOutput;
use super::style::Styles;
use super::throttle::Throttle;

/// The display for a stderr that isn't a terminal.
pub(crate) struct PlainLines {
    short: Option<Arc<ShortOutput>>,
    state: Mutex<State>,
}

impl PlainLines {
    pub(super) fn new(short: Option<Arc<ShortOutput>>) -> Self {
        Self { short, state: Mutex::default() }
    }
}

#[derive(Default)]
struct State {
    verb: Option<Verb>,
    throttle: Throttle,
}

impl Watcher for PlainLines {
    fn record(&self, record: &Record) {
        let mut state = self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Event::RunStarted { verb: started, .. } = &record.event {
            state.verb = Some(*started);
        }
        let verb = state.verb.unwrap_or(Verb::Exec);
        let lines = match &self.short {
            Some(short) => short.lines(record),
            None => state.throttle.lines(&record.event, verb),
        };
        for line in lines {
            let _ = writeln!(anstream::stderr().lock(), "{line}");
        }
    }
}

/// Formats an event as lines. Most events have none.
pub(super) fn lines(event: &Event, verb: Verb) -> Vec<String> {
    match event {
        Event::RunStarted { run, runbook, steps, verb: Verb::Exec, .. } => {
            vec![format!("{}{runbook}{:#}: {} steps, run {run}", Styles::BOLD, Styles::BOLD, steps.len())]
        }
        Event::Reopened { verb, session, steps, .. } => {
            let word = match verb {
                Verb::Undo => "undoing",
                Verb::Redo => "redoing",
                Verb::Done => "checking",
                Verb::Resume | Verb::Exec | Verb::Plan => "resuming",
            };
            let (bold, dim) = (Styles::BOLD, Styles::DIM);
            vec![format!("{bold}{word}{bold:#} {} steps {dim}(session {session}){dim:#}", steps.len())]
        }
        // A plan is printed as a page on stdout when it is complete.
        _ if verb == Verb::Plan => Vec::new(),
        Event::Kept { instance, outcome } => {
            let (sign, _) = Styles::outcome(*outcome);
            let dim = Styles::DIM;
            vec![format!("{dim}{sign} {instance}  {} before{dim:#}", words::outcome(*outcome, verb))]
        }
        Event::Lost { instance, error, .. } => {
            vec![note(instance, Styles::CHANGE, &format!("no answer, so it may or may not have been done: {error}"))]
        }
        Event::Settled { instance, finding, why, .. } => {
            let word = match finding {
                Settlement::Done => "was done",
                Settlement::NotDone => "was not done",
                Settlement::Again => "is repeated",
                Settlement::Unclear => "unclear",
            };
            let more = if repeats_finding(why) { String::new() } else { format!(": {why}") };
            vec![note(instance, Styles::CHANGE, &format!("{word}{more}"))]
        }
        Event::Diverged { instance, why, .. } => {
            vec![note(instance, Styles::CHANGE, &format!("starts again: {why}"))]
        }
        Event::Stuck { instance, why, manual, .. } => {
            let mut lines = vec![note(instance, Styles::BAD, &format!("needs you: {why}"))];
            lines.extend(manual.iter().map(|line| format!("      {}", words::safe(line))));
            lines
        }
        Event::TakingBack { instance, summary, .. } => {
            vec![note(instance, Styles::DIM, &format!("undo: {summary}"))]
        }
        Event::Left { instance, why, .. } => vec![note(instance, Styles::DIM, &format!("not undone: {why}"))],
        Event::UndoNote { instance, note: text, .. } => vec![note(instance, Styles::CHANGE, text)],
        Event::Overridden { instance, conflict, .. } => {
            vec![note(instance, Styles::CHANGE, &format!("overwritten: {conflict}"))]
        }
        Event::Exited { block, how } => {
            let word = match how {
                BlockEnd::Well => return Vec::new(),
                BlockEnd::Undone => "undone",
                BlockEnd::Released => "released",
            };
            vec![format!("  the block {block} was {word}")]
        }
        Event::Drilled { instance, fault, .. } => {
            vec![note(instance, Styles::CHANGE, &format!("drill: {fault}"))]
        }
        Event::TookOver { instance, target, run, .. } => {
            vec![note(
                instance,
                Styles::DIM,
                &format!("the lock of {target} was taken over from {run}, which has ended"),
            )]
        }
        Event::Intended { instance, diff, .. } => {
            vec![format!("  {}{instance}{:#}  {}", Styles::DIM, Styles::DIM, words::safe(&diff.summary))]
        }
        Event::Denied { instance, reason, .. } => {
            vec![format!("  {}{instance}  denied: {}{:#}", Styles::BAD, words::safe(reason), Styles::BAD)]
        }
        Event::Log { instance, level: Level::Warn, message } => {
            vec![format!("  {}{instance}  {}{:#}", Styles::CHANGE, words::safe(message), Styles::CHANGE)]
        }
        Event::Log { instance, level: Level::Info, message } => {
            vec![format!("  {}{instance}{:#}  {}", Styles::DIM, Styles::DIM, words::safe(message))]
        }
        Event::Retrying { instance, error, after_ms } => {
            vec![format!("  {instance}  {}; retry in {}", words::safe(&error.to_string()), words::elapsed(*after_ms))]
        }
        Event::StepFinished { instance, outcome, reason, elapsed_ms, .. } => {
            let (sign, style) = Styles::outcome(*outcome);
            let dim = Styles::DIM;
            let word = words::outcome(*outcome, verb);
            let mut lines =
                vec![format!("{style}{sign} {instance}{style:#}  {word} {dim}{}{dim:#}", words::elapsed(*elapsed_ms))];
            let reason_style = if outcome.is_ok() { dim } else { style };
            let reason = words::safe(reason.as_deref().unwrap_or_default());
            lines.extend(reason.lines().map(|line| format!("    {reason_style}{line}{reason_style:#}")));
            lines
        }
        Event::StepStarted { .. }
        | Event::RunStarted { .. }
        | Event::Abandoned { .. }
        | Event::Verifying { .. }
        | Event::Resolved { .. }
        | Event::Lapsed { .. }
        | Event::TakenBack { .. }
        | Event::StateRead { .. }
        | Event::Entered { .. }
        | Event::Receipt { .. }
        | Event::ByHand { .. }
        | Event::Looked { .. }
        | Event::Planned { .. }
        | Event::Changed { .. }
        | Event::Unchanged { .. }
        | Event::Deferred { .. }
        | Event::Baseline { .. }
        | Event::HostFacts { .. }
        | Event::Secret { .. }
        | Event::Log { .. }
        | Event::Progress { .. }
        | Event::Checked { .. }
        | Event::Verified { .. }
        | Event::Confirmed { .. }
        | Event::RunFinished { .. }
        | Event::Unknown => Vec::new(),
    }
}

fn note(instance: &Instance, style: Style, text: &str) -> String {
    format!("  {style}{instance}  {}{style:#}", words::safe(text))
}

/// True if the reason in a `Settled` record only repeats its finding, as in "it was carried out".
///
/// The record has no field that says so. If the engine rewords these reasons, they are merely printed in addition.
fn repeats_finding(why: &str) -> bool {
    why.starts_with("it was ")
}
