//! The end of the short output. It counts the folded steps, and repeats what matters, with the failures last.

use std::collections::{BTreeMap, BTreeSet};

use anstyle::Style;
use runbook_engine::dropped::DROPPED;
use runbook_model::event::{Instance, RunOutcome, StepOutcome, Verb};
use runbook_model::words::{self, count, safe};

use super::names::{self, distinct, grouped};
use super::recap::{EndedInstance, Obstacle, Recap};
use super::shorten::{self, Ending};
use super::style::{Signs, Styles};
use super::wrap::{USUAL_COLUMNS, Width};

/// The indent of the later lines of an entry.
pub(super) const INDENT: usize = 4;

/// The number of lines that are shown of the cause of a failure.
const CAUSE_LINES: usize = 16;

/// The number of lines that are repeated of a warning or note.
const NOTE_LINES: usize = 6;

/// The number of a step's warnings that are repeated after a run.
const WARNINGS_PER_STEP: usize = 8;

/// Returns one line each for the steps that are unchanged, skipped or not started.
pub(super) fn folded(recap: &Recap, width: Width) -> Vec<String> {
    let by_step = grouped(recap.ended.iter().map(|it| (it.instance.step.as_str(), it.ending)));
    let kinds = [
        (Ending::Unchanged, Signs::GOOD, "unchanged"),
        (Ending::Skipped, Signs::SKIPPED, "skipped"),
        (Ending::NotStarted, Signs::SKIPPED, "not started"),
    ];
    let mut lines = Vec::new();
    for (ending, sign, word) in kinds {
        let steps = by_step.iter().filter(|(_, endings)| endings.iter().max() == Some(&ending));
        lines.extend(counted(sign, word, &steps.map(|(step, _)| *step).collect::<Vec<_>>(), width));
    }

    // A step that has stopped halfway through its hosts or items isn't counted above.
    let has_begun = |(_, endings): &&(&str, Vec<Ending>)| endings.iter().any(|it| *it > Ending::NotStarted);
    let begun: BTreeSet<&str> = by_step.iter().filter(has_begun).map(|(step, _)| *step).collect();
    let rest = recap.ended_as(Ending::NotStarted).map(|it| &it.instance).filter(|it| begun.contains(it.step.as_str()));
    let rest = names::all(rest);
    if !rest.is_empty() {
        lines.push(width.wrap(&format!("{} not started: {rest}", Signs::SKIPPED), INDENT));
    }
    lines
}

/// Counts steps in one line, and names as many as fit. `None` if there are no steps.
pub(super) fn counted(sign: &str, word: &str, steps: &[&str], width: Width) -> Option<String> {
    let width = Width(width.0.or(Some(USUAL_COLUMNS)));
    // The last line counts an included runbook as one step.
    let inner = if steps.iter().any(|step| step.contains('/')) { " (inner steps counted)" } else { "" };
    let mut line = format!("{sign} {} {word}{inner}", count(steps.len(), "step"));

    for (index, step) in steps.iter().enumerate() {
        let longer = format!("{line}{} {}", if index == 0 { ":" } else { "," }, safe(step));
        let more = if index + 1 < steps.len() { ", ..." } else { "" };
        if !width.fits(&format!("{longer}{more}")) {
            line.push_str(if index == 0 { "" } else { ", ..." });
            break;
        }
        line = longer;
    }
    let dim = Styles::DIM;
    (!steps.is_empty()).then(|| width.wrap(&format!("{dim}{line}{dim:#}"), INDENT))
}

/// Returns the warnings, what was left out or kept, and the failures.
pub(super) fn matters(recap: &Recap, width: Width) -> Vec<String> {
    let mut entries = warnings(recap);
    entries.extend(accepted(recap));
    entries.extend(by_text("left out", recap.ended_as(Ending::LeftOut).map(|it| (&it.instance, it.reason.as_str()))));
    entries.extend(dropped(recap));
    entries.extend(by_text("not undone", recap.not_undone.iter().map(|(instance, why)| (instance, why.as_str()))));
    // `runbook undo` prints its notes with its result.
    if !matches!(recap.verb, Some(Verb::Undo | Verb::Redo)) {
        entries.extend(by_text("note", recap.undo_notes.iter().map(|(instance, note)| (instance, note.as_str()))));
    }
    entries.extend(failures(recap));

    let mut lines: Vec<String> = entries.iter().map(|entry| width.wrap(entry, INDENT)).collect();
    for Obstacle { instance, why, manual } in &recap.obstacles {
        let text = format!("{}\n{}", failure_heading(&names::all([instance]), "needs you"), safe(why));
        lines.push(width.wrap(&text, INDENT));
        // These are mostly commands to copy, so they aren't wrapped.
        lines.extend(manual.iter().map(|line| format!("      {}", safe(line))));
    }
    lines
}

/// Formats an entry such as "warning: TEXT".
pub(super) fn labelled(label: &str, style: Style, text: &str) -> String {
    format!("{style}{label}:{style:#} {text}")
}

/// Returns one entry for each text, with the instances that have it.
fn by_text<'a>(label: &str, texts: impl Iterator<Item = (&'a Instance, &'a str)>) -> Vec<String> {
    let entry = |(text, instances): (&str, Vec<&Instance>)| {
        labelled(label, Styles::CHANGE, &format!("{}: {}", names::all(instances), shorten::message(text, NOTE_LINES)))
    };
    grouped(texts.map(|(instance, text)| (text, instance))).into_iter().map(entry).collect()
}

/// Returns all warnings of a plan in full. A run has shown its warnings before, so long ones are cut.
fn warnings(recap: &Recap) -> Vec<String> {
    let denied: BTreeMap<_, _> = recap.ended_as(Ending::Failed).map(|it| (&it.instance, it.reason.as_str())).collect();
    let is_cause = |instance, text: &str| denied.get(instance).is_some_and(|reason| shorten::repeats(reason, text));
    let warnings = recap.warnings.iter().filter(|(instance, text)| !is_cause(instance, text));
    let (most, lines) = if recap.is_plan() { (usize::MAX, usize::MAX) } else { (WARNINGS_PER_STEP, NOTE_LINES) };

    let (mut entries, mut counts) = (Vec::new(), BTreeMap::<&str, usize>::new());
    for (text, instances) in grouped(warnings.map(|(instance, text)| (text, instance))) {
        let number = counts.entry(&instances[0].step).or_default();
        *number += 1;
        if *number <= most {
            let text = format!("{}: {}", names::all(instances), shorten::message(text, lines));
            entries.push(labelled("warning", Styles::CHANGE, &text));
        }
    }
    for step in counts.into_iter().filter(|(_, number)| *number > most).map(|(step, _)| safe(step)) {
        let text = format!("{step} has more warnings; `runbook show` has them all");
        entries.push(labelled("warning", Styles::CHANGE, &text));
    }
    entries
}

/// Names the accepted failures. Most are the answers of checks, so a cause is only given if a host was unreachable, or
/// if it may explain why the run didn't succeed.
fn accepted(recap: &Recap) -> Vec<String> {
    let has_succeeded = recap.outcome == Some(RunOutcome::Succeeded);
    let all = recap.ended_as(Ending::Accepted).map(|it| (&it.instance, shorten::accepted(&it.reason)));
    let (plain, explained): (Vec<_>, Vec<_>) = all.partition(|(_, (outcome, _))| has_succeeded && *outcome == "failed");

    let label = "accepted failure";
    let mut entries = by_text(label, explained.into_iter().map(|(instance, (_, cause))| (instance, cause)));
    if !plain.is_empty() {
        entries.push(labelled(label, Styles::DIM, &names::all(plain.into_iter().map(|(instance, _)| instance))));
    }
    entries
}

/// Names each dropped host or item, with the reason and the steps that it didn't get.
fn dropped(recap: &Recap) -> Vec<String> {
    let by_reason = grouped(recap.ended_as(Ending::Dropped).map(|it| (it.reason.as_str(), &it.instance)));
    let entry = |(reason, instances): (&str, Vec<&Instance>)| {
        let reason = shorten::message(reason.trim_prefix(DROPPED), NOTE_LINES);
        labelled("dropped", Styles::BAD, &format!("{reason}; left out: {}", names::all(instances)))
    };
    by_reason.into_iter().map(entry).collect()
}

fn failures(recap: &Recap) -> Vec<String> {
    let verb = recap.verb.unwrap_or(Verb::Exec);
    let is_obstacle = |it: &EndedInstance| {
        let is_same = |obstacle: &Obstacle| obstacle.instance == it.instance && it.reason.ends_with(&obstacle.why);
        it.outcome == StepOutcome::Stuck && recap.obstacles.iter().any(is_same)
    };
    let failed = recap.ended_as(Ending::Failed).filter(|it| !is_obstacle(it));
    let rescued = if recap.outcome == Some(RunOutcome::Succeeded) { ", and the run went on" } else { "" };

    let entry = |((outcome, reason), instances): ((StepOutcome, &String), Vec<&Instance>)| {
        let word = format!("{}{rescued}", words::outcome(outcome, verb));
        let cause = shorten::message(reason, if recap.is_plan() { usize::MAX } else { CAUSE_LINES });
        format!("{}\n{cause}", failure_heading(&names::all(distinct(instances)), &word))
    };
    grouped(failed.map(|it| ((it.outcome, &it.reason), &it.instance))).into_iter().map(entry).collect()
}

fn failure_heading(name: &str, word: &str) -> String {
    let bad = Styles::BAD;
    format!("{bad}{} {name}{bad:#}  {word}", Signs::BAD)
}
