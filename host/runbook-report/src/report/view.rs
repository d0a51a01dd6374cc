//! The formatted strings of a report, which both templates read. The templates only lay them out.

mod steps;

use runbook_model::event::{RunOutcome, Verb};
use serde::Serialize;
use serde_json::Value;

use super::phrase::{self, Clock, Shade};
use super::timeline::{self, Timeline};
use super::{Report, RtoVerdict, Session};
use steps::{StepView, step_view};

/// The number of hex digits shown of a digest.
const DIGEST_CHARS: usize = 12;

/// A label and its shade.
#[derive(Debug, Serialize)]
pub(super) struct Label {
    word: String,
    shade: Shade,
}

impl Label {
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
    status: Label,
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
    sessions: Vec<SessionView>,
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
struct SessionView {
    session: u32,
    what: &'static str,
    began: String,
    ended: String,
    span: String,
    end: Label,
    note: String,
    edits: Vec<String>,
    /// The length of the pause before the session, if there was one.
    pause: Option<String>,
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
        let (word, shade) = phrase::run_status(&report.status, report.verb);
        let mut programs: Vec<String> = report.sessions.iter().map(|session| session.program.clone()).collect();
        programs.dedup();
        Self {
            run: report.run.clone(),
            runbook: report.runbook.clone(),
            file: report.file.clone(),
            digest: short(&report.sha256),
            status: Label::new(word, shade),
            explained: phrase::explanation(report),
            commands: phrase::commands(&report.status, &report.run),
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
            sessions: sessions(report, clock),
            steps: report.steps.iter().map(|step| step_view(report, step, clock)).collect(),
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
    digest.chars().take(DIGEST_CHARS).collect()
}

fn recovery(report: &Report) -> RecoveryView {
    let recovery = &report.recovery;
    let (headline, detail, shade) = phrase::recovery(report);
    let taken = recovery.took_ms.unwrap_or(recovery.elapsed_ms);
    let meter = recovery.target_ms.filter(|target| *target > 0 && !recovery.is_idle).map(|target| {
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
        tiles.push(tile(back, "undone", phrase::UNDO));
    }
    tiles
}

fn sessions(report: &Report, clock: &Clock<'_>) -> Vec<SessionView> {
    let mut views = Vec::new();
    let mut before: Option<&Session> = None;
    for (index, session) in report.sessions.iter().enumerate() {
        let (word, shade) = phrase::end(session.end, index + 1 == report.sessions.len());
        let word = match (session.verb, session.end) {
            (Verb::Undo, Some(RunOutcome::Succeeded)) if !session.is_note => "undone",
            (Verb::Redo, Some(RunOutcome::Succeeded)) if !session.is_note => "redone",
            _ if session.is_note => "noted",
            _ => word,
        };

        let pause = before.filter(|last| session.began_at > last.ended_at).map(|last| {
            let what = if last.end.is_none() { "cut off" } else { "paused" };
            format!("{what} for {}", phrase::span(session.began_at - last.ended_at))
        });
        views.push(SessionView {
            session: session.number,
            what: phrase::session_purpose(session),
            began: clock.date(session.began_at),
            ended: clock.on_day_of(session.began_at).moment(session.ended_at),
            span: phrase::span(session.ended_at.saturating_sub(session.began_at)),
            end: Label::new(word, if session.is_note { phrase::QUIET } else { shade }),
            note: if session.force { "over conflicts (--force)".to_owned() } else { String::new() },
            edits: session.edits.clone(),
            pause,
        });
        before = Some(session);
    }
    views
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
