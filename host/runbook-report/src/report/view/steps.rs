//! The formatted steps of a report, with their instances, changes and diffs.

use runbook_model::event::{StepOutcome, Verb};
use serde::Serialize;

use super::Label;
use crate::report::phrase::{self, Clock, Shade};
use crate::report::{Change, Note, NoteLevel, Report, Row, Step};

/// The maximum number of lines shown of a diff. The rest is only counted.
const MAX_DIFF_LINES: usize = 400;

/// The number of instances up to which a step shows each in full. With more, the uneventful ones are listed together.
const MAX_DETAILED_ROWS: usize = 12;

#[derive(Debug, Serialize)]
pub(super) struct StepView {
    id: String,
    uses: String,
    why: String,
    place: String,
    sign: &'static str,
    outcome: Label,
    /// The instances that are shown in full.
    rows: Vec<RowView>,
    /// The uneventful instances of a step that has many. Only their outcomes are shown.
    others: Vec<RowView>,
}

#[derive(Debug, Serialize)]
struct RowView {
    name: String,
    sign: &'static str,
    outcome: Label,
    undone: bool,
    span: String,
    attempts: u32,
    reason: Option<String>,
    by_hand: Option<String>,
    changes: Vec<ChangeView>,
    notes: Vec<NoteView>,
}

#[derive(Debug, Serialize)]
struct ChangeView {
    /// The label "undo" or "redo", or empty for an ordinary change.
    kind: &'static str,
    at: String,
    summary: String,
    status: Label,
    notes: Vec<String>,
    diff: Vec<Line>,
    /// The number of lines of the diff that aren't shown.
    left_out: usize,
    /// The number of added lines among those shown.
    added: usize,
    removed: usize,
}

#[derive(Debug, Serialize)]
struct Line {
    kind: &'static str,
    text: String,
}

#[derive(Debug, Serialize)]
struct NoteView {
    at: String,
    shade: Shade,
    text: String,
}

pub(super) fn step_view(report: &Report, step: &Step, clock: &Clock<'_>) -> StepView {
    let verb = report.verb.unwrap_or(Verb::Exec);
    let holds = |other: &Step| other.id.strip_prefix(step.id.as_str()).is_some_and(|rest| rest.starts_with(['/', '[']));
    let (sign, word, shade) = match (&step.outcome, step.rows.is_empty()) {
        // An include has no outcome of its own. The included steps show theirs.
        (None, true) if report.steps.iter().any(holds) => ("·", "", phrase::QUIET),
        (None, true) => ("·", "not begun", phrase::QUIET),
        (outcome, _) => phrase::outcome(*outcome, verb),
    };

    let place = match (&step.cluster, step.hosts.as_slice()) {
        (Some(cluster), []) => format!("cluster {cluster}"),
        (Some(cluster), hosts) => format!("{}, cluster {cluster}", hosts.join(", ")),
        (None, hosts) => hosts.join(", "),
    };
    let is_many = step.rows.len() > MAX_DETAILED_ROWS;
    let (others, rows): (Vec<&Row>, Vec<&Row>) = step.rows.iter().partition(|row| is_many && is_uneventful(row));
    StepView {
        id: step.id.clone(),
        uses: step.uses.clone(),
        why: step.why.clone().unwrap_or_default(),
        place,
        sign,
        outcome: Label::new(word, shade),
        rows: rows.into_iter().map(|row| row_view(verb, row, clock)).collect(),
        others: others.into_iter().map(|row| row_view(verb, row, clock)).collect(),
    }
}

/// True if an instance has nothing to show but its successful outcome.
fn is_uneventful(row: &Row) -> bool {
    let is_ok = row.outcome.is_some_and(StepOutcome::is_ok);
    let is_plain = row.changes.is_empty() && row.notes.is_empty() && row.reason.is_none() && row.by_hand.is_none();
    is_ok && is_plain && row.attempts <= 1
}

fn row_view(verb: Verb, row: &Row, clock: &Clock<'_>) -> RowView {
    let (sign, word, shade) = phrase::outcome(row.outcome, verb);
    let (sign, word, shade) = match (row.outcome, row.spans.last()) {
        (None, Some(span)) => {
            let (word, shade) = phrase::work(span.activity, verb);
            ("!", word, shade)
        }
        _ => (sign, word, shade),
    };

    RowView {
        name: phrase::within_step(&row.instance),
        sign,
        outcome: Label::new(word, shade),
        undone: row.is_undone(),
        span: if row.spans.is_empty() { String::new() } else { phrase::span(row.worked_ms()) },
        attempts: row.attempts,
        // For a step done by hand, the reason only repeats `by_hand`.
        reason: row.reason.clone().filter(|_| row.by_hand.is_none()),
        by_hand: row.by_hand.clone(),
        changes: row.changes.iter().map(|change| change_view(row, change, clock)).collect(),
        notes: row.notes.iter().map(|note| note_view(note, clock)).collect(),
    }
}

fn change_view(row: &Row, change: &Change, clock: &Clock<'_>) -> ChangeView {
    let undone = change.undoes.and_then(|call| row.changes.iter().find(|other| other.call == call));
    let (status, shade) = phrase::change_status(&change.status);
    let text = change.diff.as_deref().unwrap_or_default();
    // The two header lines only repeat the summary. Similar lines further down are part of the file.
    let named = text.starts_with("--- ") && text.lines().nth(1).is_some_and(|line| line.starts_with("+++ "));
    let mut lines = text.lines().skip(if named { 2 } else { 0 });
    let diff: Vec<Line> = lines.by_ref().take(MAX_DIFF_LINES).map(diff_line).collect();
    let of_kind = |kind: &str| diff.iter().filter(|line| line.kind == kind).count();
    ChangeView {
        kind: match (change.undoes, undone.and_then(|undone| undone.undoes)) {
            (None, _) => "",
            (Some(_), None) => "undo",
            (Some(_), Some(_)) => "redo",
        },
        at: clock.moment(change.at),
        summary: change.summary.clone(),
        status: Label::new(status, shade),
        notes: change.notes.clone(),
        left_out: lines.count(),
        added: of_kind("add"),
        removed: of_kind("del"),
        diff,
    }
}

fn diff_line(text: &str) -> Line {
    let kind = match text.as_bytes().first() {
        Some(b'+') => "add",
        Some(b'-') => "del",
        Some(b'@') => "at",
        _ => "same",
    };
    Line { kind, text: text.to_owned() }
}

fn note_view(note: &Note, clock: &Clock<'_>) -> NoteView {
    let shade = match note.level {
        NoteLevel::Quiet => phrase::QUIET,
        NoteLevel::Warning => phrase::CHANGE,
        NoteLevel::Bad => phrase::BAD,
    };
    NoteView { at: clock.moment(note.at), shade, text: note.text.clone() }
}
