//! The short output of a plan or run, which is the default. `--verbose` chooses the full one.

use std::collections::BTreeSet;
use std::io::{stderr, stdout};
use std::sync::{Mutex, MutexGuard, PoisonError};

use runbook_controller::run_folders;
use runbook_model::event::{Record, RunOutcome, Verb};
use runbook_model::words::safe;

use super::closing::{self, INDENT};
use super::names::distinct;
use super::recap::Recap;
use super::rows::Rows;
use super::shorten::Ending;
use super::style::Styles;
use super::wrap::Width;
use super::{outline, print, status};

/// Formats the records of one session, and prints its end.
#[derive(Default)]
pub(crate) struct ShortOutput(Mutex<State>);

#[derive(Default)]
struct State {
    recap: Recap,
    rows: Rows,
}

impl ShortOutput {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a record, and returns the lines that a display prints for it.
    pub(super) fn lines(&self, record: &Record) -> Vec<String> {
        let State { recap, rows } = &mut *self.state();
        recap.read(&record.event);
        rows.lines(record, recap, Width::of(&stderr()))
    }

    /// Prints the rows that are held back, before a question or an error.
    pub(crate) fn flush(&self) {
        let State { recap, rows } = &mut *self.state();
        rows.flush(recap, Width::of(&stderr())).iter().for_each(|line| status(line));
    }

    /// True if the closing lines say what a person has to settle.
    pub(crate) fn names_obstacle(&self) -> bool {
        !self.state().recap.obstacles.is_empty()
    }

    /// Prints a finished plan on stdout, without its last line.
    pub(crate) fn print_plan(&self) {
        outline::lines(&self.state().recap, Width::of(&stdout())).iter().for_each(|line| print(line));
    }

    /// Prints the closing lines of a run or undo on stderr.
    pub(crate) fn print_closing(&self, run: &str) {
        let (recap, width) = (&mut self.state().recap, Width::of(&stderr()));
        if recap.verb == Some(Verb::Resume)
            && let Ok(records) = run_folders::read(run)
        {
            recap.recall_warnings(records.iter().map(|record| &record.event));
        }

        let mut matters = closing::matters(recap, width);
        if recap.outcome != Some(RunOutcome::Succeeded) && recap.verb != Some(Verb::Redo) {
            let text = in_effect(recap, run);
            matters.push(width.wrap(&closing::labelled("changes in effect", Styles::CHANGE, &text), INDENT));
        }
        let gap = (!matters.is_empty()).then(String::new);
        closing::folded(recap, width).into_iter().chain(gap).chain(matters).for_each(|line| status(&line));
    }
}

/// Names the steps whose changes are in effect or in doubt, from all sessions of a run.
fn in_effect(recap: &Recap, run: &str) -> String {
    let Ok(history) = run_folders::history(run) else { return "unknown, since the journal can't be read".to_owned() };
    let unchanged: BTreeSet<_> = recap.ended_as(Ending::Unchanged).map(|it| &it.instance).collect();
    let changed = history.in_effect(false).map(|entry| &entry.instance).filter(|it| !unchanged.contains(it));
    let mut steps = distinct(changed.map(|instance| instance.step.as_str()));
    steps.reverse();
    if steps.is_empty() { "none".to_owned() } else { safe(&steps.join(", ")) }
}

/// Prints a message on stderr, wrapped.
pub(crate) fn wrapped_status(text: &str) {
    status(&Width::of(&stderr()).wrap(text, INDENT));
}

/// Prints the commands that can follow on stderr, each with what it does. A command is never broken.
pub(crate) fn next_commands(commands: &[(String, &str)]) {
    let (width, bold, style) = (Width::of(&stderr()), Styles::BOLD, Styles::PERHAPS);
    let longest = commands.iter().map(|(command, _)| command.len()).max().unwrap_or(0);
    let in_one_line = |(command, effect): &(String, &str)| format!("  {bold}{command:longest$}{bold:#}  # {effect}");
    let fits = commands.iter().all(|entry| width.fits(&in_one_line(entry)));

    status(&format!("{style}next:{style:#}"));
    for entry @ (command, effect) in commands {
        if fits {
            status(&in_one_line(entry));
        } else {
            status(&format!("{}\n    {bold}{command}{bold:#}", width.wrap(&format!("  {effect}:"), 2)));
        }
    }
}
