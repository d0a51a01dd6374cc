//! The formatted strings of a report, which both templates read. The templates only lay them out.

use runbook_model::event::{RunOutcome, StepOutcome, Verb};
use serde::Serialize;
use serde_json::Value;

use super::phrase::{self, Clock, Shade};
use super::timeline::{self, Timeline};
use super::{Change, Note, NoteLevel, Report, Row, RtoVerdict, Session, Step};

/// The maximum number of lines shown of a diff. The rest is only counted.
const DIFF_LINES: usize = 400;
/// The number of instances up to which a step shows each in full. With more, the uneventful ones are listed together.
const MANY: usize = 12;
/// The number of hex digits shown of a digest.
const DIGEST: usize = 12;

/// A label and its shade.
#[derive(Debug, Serialize)]
pub(super) struct Word {
    word: String,
    shade: Shade,
}

impl Word {
    fn new(word: impl Into<String>, shade: Shade) -> Self {
        Self { word: word.into(), shade }
    }
}

/// Everything that the templates show.
#[derive(Debug, Serialize)]
pub(super) struct View {
    run: String,
    runbook: String,
    file: String,
    digest: String,
    standing: Word,
    explained: String,
    /// The commands that continue the run, each with a description.
    commands: Vec<(String, &'static str)>,
    began: String,
    ended: String,
    zone: String,
    is_plan: bool,
    drill: Option<String>,
    recovery: RecoveryView,
    tiles: Vec<Tile>,
    needs: Vec<NeedView>,
    open: Vec<String>,
    timeline: Timeline,
    sittings: Vec<SittingView>,
    steps: Vec<StepView>,
    blocks: Vec<BlockView>,
    confirmed: Vec<String>,
    receipts: Vec<ReceiptView>,
    inputs: Vec<(String, String)>,
    plugins: Vec<PluginView>,
    programs: Vec<String>,
    unknown: usize,
}

#[derive(Debug, Serialize)]
struct RecoveryView {
    headline: String,
    detail: String,
    shade: Shade,
    /// The bar that compares the time with the target, if there is one. Its positions are percentages of the larger of
    /// the two.
    meter: Option<Meter>,
}

#[derive(Debug, Serialize)]
struct Meter {
    parts: Vec<MeterPart>,
    target: f64,
    label: String,
    text: String,
    anchor: &'static str,
}

#[derive(Debug, Serialize)]
struct MeterPart {
    x: f64,
    width: f64,
    is_pause: bool,
}

#[derive(Debug, Serialize)]
struct Tile {
    number: usize,
    what: &'static str,
    shade: Shade,
}

#[derive(Debug, Serialize)]
struct NeedView {
    instance: String,
    why: String,
    manual: Vec<String>,
}

#[derive(Debug, Serialize)]
struct SittingView {
    session: u32,
    what: &'static str,
    began: String,
    ended: String,
    span: String,
    end: Word,
    note: String,
    edits: Vec<String>,
    /// The length of the pause before the session, if there was one.
    pause: Option<String>,
}

#[derive(Debug, Serialize)]
struct StepView {
    id: String,
    uses: String,
    why: String,
    place: String,
    sign: &'static str,
    outcome: Word,
    /// The instances that are shown in full.
    rows: Vec<RowView>,
    /// The uneventful instances of a step that has many. Only their outcomes are shown.
    others: Vec<RowView>,
}

#[derive(Debug, Serialize)]
struct RowView {
    name: String,
    sign: &'static str,
    outcome: Word,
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
    fate: Word,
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

#[derive(Debug, Serialize)]
struct BlockView {
    id: String,
    entered: String,
    end: &'static str,
}

#[derive(Debug, Serialize)]
struct ReceiptView {
    kind: String,
    subject: String,
    by: String,
    place: String,
    size: u64,
    sha256: String,
    made: String,
}

#[derive(Debug, Serialize)]
struct PluginView {
    name: String,
    version: String,
    digest: String,
}

impl View {
    /// Formats a report for the templates.
    pub(super) fn of(report: &Report, clock: &Clock<'_>) -> Self {
        let (word, shade) = phrase::standing(&report.standing, report.verb);
        let mut programs: Vec<String> = report.sittings.iter().map(|sitting| sitting.program.clone()).collect();
        programs.dedup();
        Self {
            run: report.run.clone(),
            runbook: report.runbook.clone(),
            file: report.file.clone(),
            digest: short(&report.sha256),
            standing: Word::new(word, shade),
            explained: phrase::explained(report),
            commands: phrase::commands(&report.standing, &report.run),
            began: clock.date(report.began_at),
            ended: clock.date(report.ended_at),
            zone: clock.zone(report.began_at),
            is_plan: report.verb == Some(Verb::Plan),
            drill: (report.drilled > 0)
                .then(|| format!("This was a drill: {} on purpose.", phrase::count(report.drilled, "fault"))),
            recovery: recovery(report),
            tiles: tiles(report),
            needs: report
                .needs
                .iter()
                .map(|need| NeedView {
                    instance: need.instance.to_string(),
                    why: need.why.clone(),
                    manual: need.manual.clone(),
                })
                .collect(),
            open: report.open.iter().map(phrase::open).collect(),
            timeline: timeline::timeline(report, clock),
            sittings: sittings(report, clock),
            steps: report.steps.iter().map(|step| of_step(report, step, clock)).collect(),
            blocks: report
                .blocks
                .iter()
                .map(|block| BlockView {
                    id: block.id.clone(),
                    entered: clock.date(block.entered_at),
                    end: phrase::block(block.exited.map(|(_, how)| how)),
                })
                .collect(),
            confirmed: report
                .confirmed
                .iter()
                .map(|said| {
                    let word = match (&said.chosen, said.approved) {
                        (Some(chosen), _) => format!("picked {chosen}"),
                        (None, true) => "agreed".to_owned(),
                        (None, false) => "not agreed".to_owned(),
                    };
                    format!("{}: {word} ({}), {}", said.step, said.by, clock.moment(said.at))
                })
                .collect(),
            receipts: receipts(report, clock),
            inputs: inputs(&report.inputs),
            plugins: report
                .plugins
                .iter()
                .map(|pin| PluginView {
                    name: pin.name.clone(),
                    version: pin.version.clone(),
                    digest: short(&pin.sha256),
                })
                .collect(),
            programs,
            unknown: report.unknown,
        }
    }
}

fn short(digest: &str) -> String {
    digest.chars().take(DIGEST).collect()
}

fn recovery(report: &Report) -> RecoveryView {
    let recovery = &report.recovery;
    let (headline, detail, shade) = phrase::recovery(report);
    let taken = recovery.took_ms.unwrap_or(recovery.elapsed_ms);
    let meter = recovery.target_ms.filter(|target| *target > 0).map(|target| {
        let whole = taken.max(target) as f64;
        let part = |ms: u64| (ms as f64 / whole * 10_000.0).round() / 100.0;
        let x = part(target);
        Meter {
            parts: parts(report, taken)
                .into_iter()
                .map(|(from, to, is_pause)| MeterPart { x: part(from), width: part(to - from), is_pause })
                .collect(),
            target: x,
            label: format!("{} of {}", phrase::span(taken), phrase::round(target)),
            text: format!("target {}", phrase::round(target)),
            anchor: if x > 50.0 { "end" } else { "start" },
        }
    });
    let shade = match recovery.verdict() {
        // Without a failed step, the run was probably undone on purpose, so the missing recovery is no alarm.
        RtoVerdict::NotRecovered if shade == phrase::BAD && report.summary.failed == 0 => phrase::QUIET,
        _ => shade,
    };
    RecoveryView { headline, detail, shade, meter }
}

/// Splits the first `taken` milliseconds of the run into work and pauses, as (from, to, is a pause).
fn parts(report: &Report, taken: u64) -> Vec<(u64, u64, bool)> {
    let (mut parts, mut end) = (Vec::new(), 0);
    let pauses =
        report.pauses().map(|(from, to)| (from.saturating_sub(report.began_at), to.saturating_sub(report.began_at)));
    for (from, to) in pauses.filter(|(_, to)| *to <= taken) {
        parts.extend([(end, from, false), (from, to, true)]);
        end = to;
    }
    parts.push((end, taken.max(end), false));
    parts.retain(|(from, to, _)| to > from);
    parts
}

fn tiles(report: &Report) -> Vec<Tile> {
    let summary = &report.summary;
    let (begun, back) = report.changes();
    let tile = |number: usize, what: &'static str, shade: Shade| Tile { number, what, shade };
    let mut tiles = vec![
        tile(summary.steps, "steps", phrase::QUIET),
        tile(summary.changed, "changed", phrase::CHANGE),
        tile(summary.unchanged, "unchanged", phrase::GOOD),
        tile(summary.skipped, "skipped", phrase::QUIET),
        tile(summary.failed, "failed", phrase::BAD),
    ];
    if summary.may_change > 0 {
        tiles.insert(2, tile(summary.may_change, "may change", phrase::CHANGE));
    }
    if report.verb != Some(Verb::Plan) {
        tiles.push(tile(begun, "changes", phrase::CHANGE));
        tiles.push(tile(back, "taken back", phrase::UNDO));
    }
    tiles
}

fn sittings(report: &Report, clock: &Clock<'_>) -> Vec<SittingView> {
    let mut views = Vec::new();
    let mut before: Option<&Session> = None;
    for (index, sitting) in report.sittings.iter().enumerate() {
        let (word, shade) = phrase::end(sitting.end, index + 1 == report.sittings.len());
        let word = match (sitting.verb, sitting.end) {
            (Verb::Undo, Some(RunOutcome::Succeeded)) if !sitting.is_note => "undone",
            (Verb::Redo, Some(RunOutcome::Succeeded)) if !sitting.is_note => "redone",
            _ if sitting.is_note => "noted",
            _ => word,
        };
        let pause = before.filter(|last| sitting.began_at > last.ended_at).map(|last| {
            let what = if last.end.is_none() { "cut off" } else { "paused" };
            format!("{what} for {}", phrase::span(sitting.began_at - last.ended_at))
        });
        views.push(SittingView {
            session: sitting.session,
            what: phrase::sitting(sitting),
            began: clock.date(sitting.began_at),
            ended: clock.from(sitting.began_at).moment(sitting.ended_at),
            span: phrase::span(sitting.ended_at.saturating_sub(sitting.began_at)),
            end: Word::new(word, if sitting.is_note { phrase::QUIET } else { shade }),
            note: if sitting.force { "over conflicts (--force)".to_owned() } else { String::new() },
            edits: sitting.edits.clone(),
            pause,
        });
        before = Some(sitting);
    }
    views
}

fn of_step(report: &Report, step: &Step, clock: &Clock<'_>) -> StepView {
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
    let is_many = step.rows.len() > MANY;
    let (others, rows): (Vec<&Row>, Vec<&Row>) = step.rows.iter().partition(|row| is_many && is_uneventful(row));
    StepView {
        id: step.id.clone(),
        uses: step.uses.clone(),
        why: step.why.clone().unwrap_or_default(),
        place,
        sign,
        outcome: Word::new(word, shade),
        rows: rows.into_iter().map(|row| of_row(verb, row, clock)).collect(),
        others: others.into_iter().map(|row| of_row(verb, row, clock)).collect(),
    }
}

/// True if an instance has nothing to show but its successful outcome.
fn is_uneventful(row: &Row) -> bool {
    let is_well = row.outcome.is_some_and(StepOutcome::is_ok);
    let is_plain = row.changes.is_empty() && row.notes.is_empty() && row.reason.is_none() && row.by_hand.is_none();
    is_well && is_plain && row.attempts <= 1
}

fn of_row(verb: Verb, row: &Row, clock: &Clock<'_>) -> RowView {
    let (sign, word, shade) = phrase::outcome(row.outcome, verb);
    let (sign, word, shade) = match (row.outcome, row.spans.last()) {
        (None, Some(span)) => {
            let (word, shade) = phrase::work(span.what, verb);
            ("!", word, shade)
        }
        _ => (sign, word, shade),
    };
    RowView {
        name: phrase::within_step(&row.instance),
        sign,
        outcome: Word::new(word, shade),
        undone: row.is_undone(),
        span: if row.spans.is_empty() { String::new() } else { phrase::span(row.worked_ms()) },
        attempts: row.attempts,
        // For a step done by hand, the reason only repeats `by_hand`.
        reason: row.reason.clone().filter(|_| row.by_hand.is_none()),
        by_hand: row.by_hand.clone(),
        changes: row.changes.iter().map(|change| of_change(row, change, clock)).collect(),
        notes: row.notes.iter().map(|note| of_note(note, clock)).collect(),
    }
}

fn of_change(row: &Row, change: &Change, clock: &Clock<'_>) -> ChangeView {
    let undone = change.takes_back.and_then(|call| row.changes.iter().find(|other| other.call == call));
    let (fate, shade) = phrase::fate(&change.fate);
    let text = change.diff.as_deref().unwrap_or_default();
    // The two header lines only repeat the summary. Similar lines further down are part of the file.
    let named = text.starts_with("--- ") && text.lines().nth(1).is_some_and(|line| line.starts_with("+++ "));
    let mut lines = text.lines().skip(if named { 2 } else { 0 });
    let diff: Vec<Line> = lines.by_ref().take(DIFF_LINES).map(of_line).collect();
    let of_kind = |kind: &str| diff.iter().filter(|line| line.kind == kind).count();
    ChangeView {
        kind: match (change.takes_back, undone.and_then(|undone| undone.takes_back)) {
            (None, _) => "",
            (Some(_), None) => "undo",
            (Some(_), Some(_)) => "redo",
        },
        at: clock.moment(change.at),
        summary: change.summary.clone(),
        fate: Word::new(fate, shade),
        notes: change.notes.clone(),
        left_out: lines.count(),
        added: of_kind("add"),
        removed: of_kind("del"),
        diff,
    }
}

fn of_line(text: &str) -> Line {
    let kind = match text.as_bytes().first() {
        Some(b'+') => "add",
        Some(b'-') => "del",
        Some(b'@') => "at",
        _ => "same",
    };
    Line { kind, text: text.to_owned() }
}

fn of_note(note: &Note, clock: &Clock<'_>) -> NoteView {
    let shade = match note.tone {
        NoteLevel::Quiet => phrase::QUIET,
        NoteLevel::Warning => phrase::CHANGE,
        NoteLevel::Bad => phrase::BAD,
    };
    NoteView { at: clock.moment(note.at), shade, text: note.text.clone() }
}

fn receipts(report: &Report, clock: &Clock<'_>) -> Vec<ReceiptView> {
    let receipts = report.receipts.iter().map(|(instance, receipt)| ReceiptView {
        kind: receipt.kind.clone(),
        subject: receipt.subject.clone(),
        by: instance.to_string(),
        place: format!("{}:{}", receipt.place.target, receipt.place.path),
        size: receipt.place.size,
        sha256: short(&receipt.place.sha256),
        made: match &receipt.known_by {
            Some(how) => format!("{} ({how})", clock.date(receipt.made_at)),
            None => clock.date(receipt.made_at),
        },
    });
    receipts.collect()
}

fn inputs(inputs: &Value) -> Vec<(String, String)> {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Object(map) if map.len() == 1 && map.contains_key("$secret") => "(a secret)".to_owned(),
        other => other.to_string(),
    };
    let map = inputs.as_object();
    map.into_iter().flatten().map(|(name, value)| (name.clone(), text(value))).collect()
}
