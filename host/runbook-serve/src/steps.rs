//! The steps of a plan or run, as a page shows them. Nothing but summaries, diffs and messages is taken from records.

use runbook_model::call::Level;
use runbook_model::event::{Diff, Event, Instance, StepOutcome, Verb};
use runbook_model::summary::last_line;
use runbook_model::words;
use serde::{Deserialize, Serialize};

/// The number of lines that are shown of a diff. The rest are only counted.
const DIFF_LINES: usize = 200;

/// The steps, collected from events.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Steps {
    verb: Option<Verb>,
    steps: Vec<Step>,
    /// The last line of the session, once it has ended.
    pub(crate) last_line: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Step {
    id: String,
    uses: String,
    why: Option<String>,
    rows: Vec<Row>,
}

/// An instance of a step.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Row {
    name: String,
    /// The outcome and its colour. `None` until the instance has ended.
    outcome: Option<(String, String)>,
    reason: Option<String>,
    /// The thing that it's doing now.
    doing: String,
    /// The amounts that are done, and that there are in all.
    progress: Option<(u64, u64)>,
    changes: Vec<Change>,
    notes: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Change {
    summary: String,
    /// The lines of the diff, each after its class.
    lines: Vec<(String, String)>,
}

impl Steps {
    /// Adds an event.
    pub(crate) fn read(&mut self, event: &Event) {
        let verb = self.verb.unwrap_or(Verb::Exec);
        match event {
            Event::RunStarted { verb, steps, .. } | Event::Reopened { verb, steps, .. } => {
                (self.verb, self.last_line) = (Some(*verb), None);
                for sketch in steps {
                    let step = self.step(&sketch.id);
                    (step.uses, step.why) = (sketch.uses.clone(), sketch.why.clone());
                }
            }
            Event::StepStarted { instance, .. } => {
                let row = self.row(instance);
                (row.outcome, row.reason, row.progress) = (None, None, None);
            }
            Event::Planned { instance, diff, perhaps, .. } => self.row(instance).changes.push(change(diff, *perhaps)),
            Event::Intended { instance, diff, .. } => {
                let row = self.row(instance);
                (row.doing, row.progress) = (String::new(), None);
                row.changes.push(change(diff, false));
            }
            Event::Progress { instance, message, done, total, unit } => {
                let amount = |number: u64| match unit.as_str() {
                    "bytes" => format!("{:.1} MB", number as f64 / 1e6),
                    unit => format!("{number} {unit}"),
                };
                let row = self.row(instance);
                row.progress = total.map(|total| (*done, total));
                row.doing = match total {
                    Some(total) => format!("{message} {} of {}", amount(*done), amount(*total)),
                    None if *done == 0 => message.clone(),
                    None => format!("{message} {}", amount(*done)),
                };
            }
            Event::Retrying { instance, error, .. } => self.row(instance).doing = format!("trying again: {error}"),
            Event::StepFinished { instance, outcome, reason, .. } => {
                let shade = match outcome {
                    StepOutcome::Skipped => "quiet",
                    StepOutcome::Unchanged => "good",
                    other if other.is_ok() => "change",
                    _ => "bad",
                };
                let row = self.row(instance);
                row.outcome = Some((words::outcome(*outcome, verb).to_owned(), shade.to_owned()));
                row.reason.clone_from(reason);
            }
            // The counts of an undo aren't those of steps.
            Event::RunFinished { outcome, summary, .. } if !matches!(verb, Verb::Undo | Verb::Redo) => {
                self.last_line = Some(last_line(verb, *outcome, summary));
            }
            other => note(other).into_iter().for_each(|(instance, note)| self.row(instance).notes.push(note)),
        }
    }

    fn step(&mut self, id: &str) -> &mut Step {
        let at = self.steps.iter().position(|step| step.id == id).unwrap_or_else(|| {
            self.steps.push(Step { id: id.to_owned(), ..Step::default() });
            self.steps.len() - 1
        });
        &mut self.steps[at]
    }

    fn row(&mut self, instance: &Instance) -> &mut Row {
        let (name, top) = (instance.to_string(), instance.step.split(['/', '[']).next().unwrap_or_default());
        let rows = &mut self.step(top).rows;
        let at = rows.iter().rposition(|row| row.name == name).unwrap_or_else(|| {
            rows.push(Row { name, ..Row::default() });
            rows.len() - 1
        });
        &mut rows[at]
    }
}

/// Returns what an event has to tell the user about an instance.
fn note(event: &Event) -> Option<(&Instance, String)> {
    Some(match event {
        Event::Log { instance, level: Level::Warn, message } => (instance, message.clone()),
        Event::Denied { instance, reason, .. } => (instance, format!("denied: {reason}")),
        Event::Lost { instance, error, .. } => (instance, format!("in doubt: {error}")),
        Event::Settled { instance, why, .. } => (instance, format!("it was in doubt: {why}")),
        Event::Stuck { instance, why, manual, .. } => (instance, format!("it needs you: {why}\n{}", manual.join("\n"))),
        Event::TakenBack { instance, how, .. } => (instance, format!("undone: {how}")),
        Event::UndoNote { instance, note, .. } => (instance, note.clone()),
        Event::Left { instance, why, .. } => (instance, format!("left as it is: {why}")),
        Event::Overridden { instance, conflict, .. } => (instance, format!("overwritten: {conflict}")),
        Event::ByHand { instance, because } => (instance, format!("done by hand: {because}")),
        _ => return None,
    })
}

fn change(diff: &Diff, perhaps: bool) -> Change {
    let text = diff.text.as_deref().unwrap_or_default();
    let mut rest = text.lines().skip_while(|line| line.starts_with("--- ") || line.starts_with("+++ "));
    let class = |line: &str| match line.as_bytes().first() {
        Some(b'+') => "add",
        Some(b'-') => "del",
        _ => "at",
    };
    let mut lines = Vec::from_iter(rest.by_ref().take(DIFF_LINES).map(|it| (class(it).to_owned(), it.to_owned())));
    lines.extend(Some(rest.count()).filter(|more| *more > 0).map(|more| ("at".into(), format!("{more} more lines"))));
    Change { summary: format!("{}{}", if perhaps { "perhaps: " } else { "" }, diff.summary), lines }
}
