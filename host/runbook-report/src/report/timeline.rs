//! Lays out the timeline of a report: its rows, bars, pauses and axis.
//!
//! Horizontal positions are percentages of the width, and vertical positions are pixels. So the drawing scales with the
//! page while its text keeps its size. Long pauses between sessions are shortened, because readers care about the work
//! around them.

use std::collections::BTreeMap;

use runbook_model::event::Verb;
use serde::Serialize;

use super::phrase::{self, Clock, Shade};
use super::{Activity, Report, Row};

/// The maximum width of a pause, as a fraction of the working time.
const MAX_PAUSE_FRACTION: f64 = 0.12;
/// The maximum distance of the target after the last record at which it is still drawn, as a fraction of the working
/// time.
const MAX_TARGET_OVERHANG: f64 = 0.35;
/// The minimum distance between two marks of the axis, in percent. With less, their labels overlap on a phone.
const MIN_MARK_GAP: f64 = 20.0;
/// The minimum distance after the mark at the left edge, in percent. Its label is left-aligned and needs more room.
const MIN_FIRST_MARK_GAP: f64 = 27.0;
/// The width of one character of a mark's label on a phone, in percent.
const MARK_CHARACTER_WIDTH: f64 = 2.6;
/// The minimum width of a bar, in percent. A thinner one would be invisible.
const MIN_BAR_WIDTH: f64 = 0.5;
/// The minimum width of a pause that has room for its label, in percent.
const MIN_LABELLED_PAUSE: f64 = 5.0;
/// The height in pixels of the bottom line, which has the labels of pauses.
const FOOTER_HEIGHT: u32 = 22;
/// The height in pixels of the axis above the first row.
const AXIS_HEIGHT: u32 = 44;
/// The height in pixels of a row that names a host.
const HEADING_HEIGHT: u32 = 34;
/// The height in pixels of an instance's row.
const ROW_HEIGHT: u32 = 38;
/// The maximum number of rows that are drawn. A page with more would be unreadable.
const MAX_ROWS: usize = 300;

/// A timeline, ready to be drawn.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) struct Timeline {
    /// The height in pixels.
    pub(super) height: u32,
    pub(super) groups: Vec<Heading>,
    pub(super) rows: Vec<Lane>,
    pub(super) marks: Vec<Mark>,
    pub(super) pauses: Vec<Pause>,
    /// The recovery time target, if it is within the drawing.
    pub(super) target: Option<Target>,
    /// The label of the recovery time target, if it is beyond the right edge.
    pub(super) target_beyond_edge: Option<String>,
    /// The number of rows that aren't drawn.
    pub(super) left_out: usize,
}

/// The name of a host above its rows.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Heading {
    pub(super) y: u32,
    pub(super) name: String,
}

/// The row of one step instance.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Lane {
    pub(super) y: u32,
    pub(super) label: String,
    pub(super) full: String,
    pub(super) note: String,
    pub(super) shade: Shade,
    pub(super) bars: Vec<Bar>,
}

/// A period of work within a row.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Bar {
    /// The left edge, in percent.
    pub(super) x: f64,
    /// The width, in percent.
    pub(super) width: f64,
    pub(super) shade: Shade,
    /// The tooltip.
    pub(super) title: String,
}

/// A labelled mark on the time axis.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Mark {
    /// The position, in percent.
    pub(super) x: f64,
    /// The time since the start of the run.
    pub(super) offset: String,
    /// The time of day, or empty if it equals that of the mark before.
    pub(super) clock: String,
    /// The SVG `text-anchor` of the label: "start" or "middle".
    pub(super) anchor: &'static str,
}

/// A pause between two sessions.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Pause {
    /// The left edge, in percent.
    pub(super) x: f64,
    /// The width, in percent.
    pub(super) width: f64,
    /// The centre, in percent.
    pub(super) middle: f64,
    /// The duration, or empty if there is no room for it.
    pub(super) label: String,
    /// The tooltip.
    pub(super) title: String,
    /// True if the session before the pause was killed.
    pub(super) died: bool,
}

/// The line that marks the recovery time target.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Target {
    /// The position, in percent.
    pub(super) x: f64,
    pub(super) label: String,
    /// The SVG `text-anchor` of the label.
    pub(super) anchor: &'static str,
}

/// A period of time and its place on the axis. `start` and `width` are in milliseconds of work.
#[derive(Debug, Clone, Copy)]
struct Segment {
    from: u64,
    to: u64,
    start: f64,
    width: f64,
    is_work: bool,
}

/// Maps times to horizontal positions.
#[derive(Debug)]
struct Scale {
    segments: Vec<Segment>,
    width: f64,
}

impl Scale {
    fn of(report: &Report, until: u64) -> Self {
        let duration = |from: u64, to: u64| to.saturating_sub(from) as f64;
        let work: f64 = report.sessions.iter().map(|session| duration(session.began_at, session.ended_at)).sum();
        let work = work.max(1.0);
        let (mut segments, mut end): (Vec<Segment>, f64) = (Vec::new(), 0.0);
        let mut push = |from: u64, to: u64, is_work: bool| {
            let width = if is_work { duration(from, to) } else { duration(from, to).min(work * MAX_PAUSE_FRACTION) };
            segments.push(Segment { from, to, start: end, width, is_work });
            end += width;
        };
        let mut last = report.began_at;

        for session in &report.sessions {
            if session.began_at > last {
                push(last, session.began_at, false);
            }
            push(session.began_at.max(last), session.ended_at.max(last), true);
            last = last.max(session.ended_at);
        }

        if until > last {
            push(last, until, true);
        }
        Self { segments, width: end.max(1.0) }
    }

    /// Returns the position of a time, in percent.
    fn position(&self, at: u64) -> f64 {
        let segment = self.segments.iter().find(|segment| at <= segment.to).or(self.segments.last());
        let Some(segment) = segment else { return 0.0 };
        let duration = segment.to.saturating_sub(segment.from).max(1) as f64;
        let part = (at.saturating_sub(segment.from) as f64 / duration).min(1.0);
        percent((segment.start + part * segment.width) / self.width)
    }
}

/// Converts a fraction to a percentage with two decimals. More would only make the page larger.
fn percent(part: f64) -> f64 {
    (part.clamp(0.0, 1.0) * 10_000.0).round() / 100.0
}

/// Lays out the timeline of a run.
pub(super) fn timeline(report: &Report, clock: &Clock<'_>) -> Timeline {
    let work: u64 = report.sessions.iter().map(|session| session.ended_at.saturating_sub(session.began_at)).sum();
    let target = report.recovery.target_ms.map(|ms| (report.began_at.saturating_add(ms), phrase::round(ms)));
    let reach = report.ended_at.saturating_add((work as f64 * MAX_TARGET_OVERHANG) as u64);
    let drawn = target.as_ref().filter(|(at, _)| *at <= reach);
    let scale = Scale::of(report, drawn.map_or(report.ended_at, |(at, _)| (*at).max(report.ended_at)));
    let mut timeline = Timeline {
        target: drawn.map(|(at, text)| {
            let x = scale.position(*at);
            let anchor = if x > 60.0 { "end" } else { "start" };
            Target { x, label: format!("target {text}"), anchor }
        }),
        target_beyond_edge: target.as_ref().filter(|(at, _)| *at > reach).map(|(_, text)| text.clone()),
        marks: marks(&scale, report.began_at, clock),
        pauses: pauses(report, &scale),
        ..Timeline::default()
    };
    lanes(report, &scale, clock, &mut timeline);
    timeline
}

fn pauses(report: &Report, scale: &Scale) -> Vec<Pause> {
    let pairs = report.sessions.windows(2).filter(|pair| pair[1].began_at > pair[0].ended_at);
    let pauses = pairs.map(|pair| {
        let (from, to) = (pair[0].ended_at, pair[1].began_at);
        let (x, died) = (scale.position(from), pair[0].end.is_none());
        let what = if died { "the run was cut off" } else { "the run was paused" };
        let title = format!("{what}, for {}", phrase::span(to - from));
        let width = percent((scale.position(to) - x) / 100.0);
        let label = if width < MIN_LABELLED_PAUSE { String::new() } else { phrase::span(to - from) };
        Pause { x, width, middle: percent((x + width / 2.0) / 100.0), label, title, died }
    });
    pauses.collect()
}

/// Places marks at round times since the start, as densely as their labels allow.
fn marks(scale: &Scale, began_at: u64, clock: &Clock<'_>) -> Vec<Mark> {
    const STEPS: [u64; 26] = [
        1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000, 20_000, 30_000, 60_000, 120_000, 300_000,
        600_000, 900_000, 1_800_000, 3_600_000, 7_200_000, 14_400_000, 43_200_000, 86_400_000,
    ];

    let wide = |step: u64| step as f64 / scale.width * 100.0 >= MIN_MARK_GAP;
    let step = STEPS.into_iter().find(|step| wide(*step)).unwrap_or((scale.width / 5.0) as u64).max(1);
    let mut marks: Vec<Mark> = Vec::new();
    let mut last_time = String::new();

    for segment in scale.segments.iter().filter(|segment| segment.is_work) {
        let (from, to) = (segment.from.saturating_sub(began_at), segment.to.saturating_sub(began_at));
        // A session after a pause begins with its own mark, because no round time may fall within it.
        let round = (from.div_ceil(step)..=to / step).map(|index| index * step);

        for offset in std::iter::once(from).chain(round) {
            let x = scale.position(began_at + offset);
            // The first mark after a pause belongs at the end of the pause, not at its start.
            let x = if offset == from { percent(segment.start / scale.width) } else { x };
            let is_free = marks.last().is_none_or(|last| {
                x - last.x >= if last.anchor == "start" { MIN_FIRST_MARK_GAP } else { MIN_MARK_GAP }
            });
            if !is_free || x > 92.0 {
                continue;
            }

            let at = began_at + offset;
            let time = if step >= 60_000 { clock.minute(at) } else { clock.second(at) };
            let offset = if offset == 0 {
                "start".to_owned()
            } else if offset % step == 0 {
                format!("+{}", phrase::round(offset))
            } else {
                format!("+{}", phrase::span(offset))
            };
            if x + offset.len() as f64 * MARK_CHARACTER_WIDTH / 2.0 > 100.0 {
                continue;
            }

            let clock = if time == last_time { String::new() } else { time.clone() };
            last_time = time;
            marks.push(Mark { x, offset, clock, anchor: if x < 6.0 { "start" } else { "middle" } });
        }
    }
    marks
}

/// Adds the rows to the timeline, grouped by host in order of appearance, and by step within a host.
fn lanes(report: &Report, scale: &Scale, clock: &Clock<'_>, timeline: &mut Timeline) {
    let mut order: Vec<String> = Vec::new();
    let mut groups: BTreeMap<String, Vec<&Row>> = BTreeMap::new();
    for step in &report.steps {
        for row in &step.rows {
            let place = match (&row.instance.host, &step.cluster) {
                (Some(host), _) => host.clone(),
                (None, Some(cluster)) => format!("cluster {cluster}"),
                (None, None) if !step.hosts.is_empty() => step.hosts.join(", "),
                (None, None) => "the run".to_owned(),
            };
            if !groups.contains_key(&place) {
                order.push(place.clone());
            }
            groups.entry(place).or_default().push(row);
        }
    }

    let mut y = AXIS_HEIGHT;
    for name in order {
        let rows = groups.remove(&name).unwrap_or_default();
        if timeline.rows.len() >= MAX_ROWS {
            timeline.left_out += rows.len();
            continue;
        }
        timeline.groups.push(Heading { y, name });
        y += HEADING_HEIGHT;
        let fit = rows.len().min(MAX_ROWS - timeline.rows.len());
        timeline.left_out += rows.len() - fit;
        for row in &rows[..fit] {
            timeline.rows.push(lane(report, row, y, scale, clock));
            y += ROW_HEIGHT;
        }
    }
    timeline.height = y + if timeline.pauses.is_empty() { 4 } else { FOOTER_HEIGHT };
}

fn lane(report: &Report, row: &Row, y: u32, scale: &Scale, clock: &Clock<'_>) -> Lane {
    let verb = report.verb.unwrap_or(Verb::Exec);
    let step = &row.instance.step;
    let full = row.instance.item.as_ref().map_or_else(|| step.clone(), |item| format!("{step}[{item}]"));
    let (_, word, shade) = phrase::outcome(row.outcome, verb);
    let (word, shade) = match (row.is_undone(), row.outcome) {
        (true, _) => ("undone", phrase::UNDO),
        (false, None) => row.spans.last().map_or((word, shade), |span| phrase::work(span.activity, verb)),
        (false, Some(_)) => (word, shade),
    };
    let worked = row.worked_ms();
    let note = if row.spans.is_empty() { word.to_owned() } else { format!("{word} · {}", phrase::span(worked)) };
    let bars = row.spans.iter().map(|span| {
        let (word, shade) = phrase::work(span.activity, verb);
        let x = scale.position(span.began_at).min(100.0 - MIN_BAR_WIDTH);
        let width = percent(((scale.position(span.ended_at) - x).max(MIN_BAR_WIDTH)).min(100.0 - x) / 100.0);
        let duration = phrase::span(span.ended_at.saturating_sub(span.began_at));
        let what = if span.activity == Activity::Undoing { "undoing" } else { word };
        let title = format!(
            "{}: {what}, {} to {}, {duration}",
            row.instance,
            clock.moment(span.began_at),
            clock.moment(span.ended_at)
        );
        Bar { x, width, shade, title }
    });
    Lane { y, label: shortened(&full, 28), full: row.instance.to_string(), note, shade, bars: bars.collect() }
}

/// Shortens a string to at most `most` characters.
fn shortened(text: &str, most: usize) -> String {
    if text.chars().count() <= most {
        return text.to_owned();
    }
    text.chars().take(most - 1).chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;
    use proptest::prelude::*;

    use super::*;
    use crate::report::Session;
    use runbook_model::summary::Counter;

    /// A run that was at work and paused for these milliseconds in turn.
    fn report(turns: &[(u64, u64)], rto_ms: Option<u64>) -> Report {
        let mut report = Report { began_at: 1_000_000, ..Report::default() };
        report.recovery.target_ms = rto_ms;
        let mut now = report.began_at;
        for (index, (work, pause)) in turns.iter().enumerate() {
            report.sessions.push(Session {
                number: index as u32 + 1,
                verb: Verb::Exec,
                is_note: false,
                program: String::new(),
                began_at: now,
                ended_at: now + work,
                end: None,
                summary: Counter::default().summary(),
                edits: Vec::new(),
                force: false,
            });
            report.ended_at = now + work;
            now += work + pause;
        }
        report
    }

    proptest! {
        #[test]
        fn time_runs_from_left_to_right(
            turns in prop::collection::vec((0_u64..10_000_000, 0_u64..1_000_000_000), 1..6),
            rto in prop::option::of(0_u64..100_000_000),
        ) {
            let report = report(&turns, rto);
            let scale = Scale::of(&report, report.ended_at);
            let moments = report.sessions.iter().flat_map(|session| [session.began_at, session.ended_at]);
            let places: Vec<f64> = moments.map(|at| scale.position(at)).collect();
            prop_assert!(places.is_sorted(), "{places:?}");
            prop_assert!(places.iter().all(|place| (0.0..=100.0).contains(place)), "{places:?}");
            let zone = TimeZone::UTC;
            let timeline = timeline(&report, &Clock::new(&zone, report.began_at));
            let marks: Vec<f64> = timeline.marks.iter().map(|mark| mark.x).collect();
            prop_assert!(marks.windows(2).all(|pair| pair[1] - pair[0] >= MIN_MARK_GAP), "{marks:?}");
            prop_assert!(marks.first() == Some(&0.0), "{marks:?}");
            for pause in &timeline.pauses {
                prop_assert!(pause.x >= 0.0 && pause.x + pause.width <= 100.01, "{pause:?}");
            }
            prop_assert_eq!(timeline.target.is_some() || timeline.target_beyond_edge.is_some(), rto.is_some());
        }
    }

    #[test]
    fn a_night_does_not_hide_the_work() {
        let report = report(&[(60_000, 36_000_000), (60_000, 0)], Some(30_000));
        let zone = TimeZone::UTC;
        let timeline = timeline(&report, &Clock::new(&zone, report.began_at));
        let pause = &timeline.pauses[0];
        assert!(pause.width < 12.0 && pause.label == "10h 00m", "{pause:?}");
        assert!(timeline.target.is_some_and(|target| (20.0..30.0).contains(&target.x)));
    }

    #[test]
    fn a_label_that_would_cross_the_right_edge_is_left_out() {
        let last_label = |ms| {
            let timeline = timeline(&report(&[(ms, 0)], None), &Clock::new(&TimeZone::UTC, 0));
            timeline.marks.last().map(|mark| mark.offset.clone())
        };
        assert_eq!(last_label(871).as_deref(), Some("+600 ms"));
        assert_eq!(last_label(900).as_deref(), Some("+800 ms"));
    }

    #[test]
    fn a_target_far_behind_is_only_told() {
        let timeline = timeline(&report(&[(60_000, 0)], Some(1_800_000)), &Clock::new(&TimeZone::UTC, 0));
        assert_eq!((timeline.target, timeline.target_beyond_edge.as_deref()), (None, Some("30m")));
    }
}
