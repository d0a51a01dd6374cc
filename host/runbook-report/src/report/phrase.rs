//! The wording of a report, which Markdown and HTML share.

use std::fmt::Write as _;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use runbook_model::event::{BlockEnd, Instance, RunOutcome, StepOutcome, Verb};
use runbook_model::words;
pub(super) use runbook_model::words::count;

use super::{Activity, ChangeStatus, OpenItem, Report, RtoVerdict, RunStatus, Session};

/// The CSS class that colours a part of the report. The text always says the same, for readers who see no colours.
pub(super) type Shade = &'static str;

/// The shade for success, and for targets that needed no change.
pub(super) const GOOD: Shade = "good";
/// The shade for changes.
pub(super) const CHANGE: Shade = "change";
/// The shade for failures.
pub(super) const BAD: Shade = "bad";
/// The shade for undone changes.
pub(super) const UNDO: Shade = "undo";
/// The shade for pauses and things that didn't run.
pub(super) const QUIET: Shade = "quiet";

/// Formats times in one time zone.
#[derive(Clone, Copy)]
pub(super) struct Clock<'a> {
    zone: &'a TimeZone,
    /// A time on the reference day. Times on that day are shown without a date.
    day: u64,
}

impl<'a> Clock<'a> {
    /// Creates a clock whose reference day is that of `began_at`.
    pub(super) fn new(zone: &'a TimeZone, began_at: u64) -> Self {
        Self { zone, day: began_at }
    }

    /// Returns this clock with the day of `began_at` as its reference day.
    pub(super) fn on_day_of(self, began_at: u64) -> Self {
        Self { day: began_at, ..self }
    }

    fn format(&self, at: u64, how: &str) -> String {
        let stamp = i64::try_from(at).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        stamp.map_or_else(
            || at.to_string(),
            |stamp| stamp.to_zoned_datetime(self.zone.clone()).strftime(how).to_string(),
        )
    }

    /// Formats a time as "14:02:11", with the date if it isn't on the reference day.
    pub(super) fn moment(&self, at: u64) -> String {
        let day = |at| self.format(at, "%Y-%m-%d");
        if day(at) == day(self.day) { self.second(at) } else { self.date(at) }
    }

    /// Formats a time as "2026-11-21 14:02:11".
    pub(super) fn date(&self, at: u64) -> String {
        self.format(at, "%Y-%m-%d %H:%M:%S")
    }

    /// Formats a time as "14:02:11".
    pub(super) fn second(&self, at: u64) -> String {
        self.format(at, "%H:%M:%S")
    }

    /// Formats a time as "14:02".
    pub(super) fn minute(&self, at: u64) -> String {
        self.format(at, "%H:%M")
    }

    /// Formats the zone's offset at a time as "UTC+01:00".
    pub(super) fn zone(&self, at: u64) -> String {
        self.format(at, "UTC%:z")
    }
}

/// Formats a duration, which may be below a second: "12 ms", "3m 20s".
pub(super) fn span(ms: u64) -> String {
    if ms < 1000 { format!("{ms} ms") } else { words::elapsed(ms) }
}

/// Formats a round duration without its zero parts: "30m", "1h 30m", "10s", "200 ms".
pub(super) fn round(ms: u64) -> String {
    let parts = [(ms / 3_600_000, "h"), (ms / 60_000 % 60, "m"), (ms / 1000 % 60, "s")];
    let parts: Vec<String> = parts.iter().filter(|(n, _)| *n > 0).map(|(n, unit)| format!("{n}{unit}")).collect();
    if parts.is_empty() || !ms.is_multiple_of(1000) { span(ms) } else { parts.join(" ") }
}

/// Formats a number with a noun and a verb: "1 change is", "3 changes are".
fn count_are(number: usize, one: &str) -> String {
    format!("{} {}", count(number, one), if number == 1 { "is" } else { "are" })
}

/// Returns the label of an instance within its step: its item and its host.
pub(super) fn within_step(instance: &Instance) -> String {
    match (&instance.item, &instance.host) {
        (Some(item), Some(host)) => format!("{item} on {host}"),
        (Some(only), None) | (None, Some(only)) => only.clone(),
        (None, None) => String::new(),
    }
}

/// Returns the status of a run in a word or two, and its shade.
pub(super) fn run_status(status: &RunStatus, verb: Option<Verb>) -> (&'static str, Shade) {
    match status {
        RunStatus::Unfinished => ("unfinished", BAD),
        RunStatus::Succeeded if verb == Some(Verb::Plan) => ("planned", GOOD),
        RunStatus::Succeeded => ("succeeded", GOOD),
        RunStatus::Failed => ("failed", BAD),
        RunStatus::FailedUndone { .. } => ("failed, undone", UNDO),
        RunStatus::Cancelled => ("cancelled", BAD),
        RunStatus::CancelledUndone { .. } => ("cancelled, undone", UNDO),
        RunStatus::Stuck => ("stuck", BAD),
        RunStatus::Undone { .. } => ("undone", UNDO),
        RunStatus::PartlyUndone { .. } => ("undone in part", UNDO),
        RunStatus::Redone => ("redone", CHANGE),
        RunStatus::Abandoned { .. } => ("abandoned", QUIET),
    }
}

/// Explains the status of a run in a sentence.
pub(super) fn explanation(report: &Report) -> String {
    let (begun, back) = report.changes();
    let stays = match (begun, back) {
        (0, _) => "nothing was changed".to_owned(),
        (_, 0) => "what was done stays".to_owned(),
        (begun, back) => format!("{back} of {} were undone, the others stay", count(begun, "change")),
    };
    let was_undone = |left: usize| match left {
        0 => "what was done was undone, and nothing of it is in effect".to_owned(),
        1 => "what was done was undone; 1 change was left as it is".to_owned(),
        left => format!("what was done was undone; {left} changes were left as they are"),
    };

    match &report.status {
        RunStatus::Unfinished => "The run is unfinished: it was interrupted, or is still running.".to_owned(),
        RunStatus::Succeeded => "All steps succeeded.".to_owned(),
        RunStatus::Failed => format!("A step failed; {stays}."),
        RunStatus::FailedUndone { left } => format!("A step failed; {}.", was_undone(*left)),
        RunStatus::Cancelled => format!("It was cancelled; {stays}."),
        RunStatus::CancelledUndone { left } => format!("It was cancelled; {}.", was_undone(*left)),
        RunStatus::Stuck => "It is stuck until you decide how it continues.".to_owned(),
        RunStatus::Undone { left } => format!("It was undone: {}.", was_undone(*left)),
        RunStatus::PartlyUndone { stay } => {
            format!("A part of what it did was undone; {} still in effect.", count_are(*stay, "change"))
        }
        RunStatus::Redone => "It was undone, and that undo was reverted.".to_owned(),
        RunStatus::Abandoned { because } if because.is_empty() => "It was given up.".to_owned(),
        RunStatus::Abandoned { because } => format!("It was given up: {because}"),
    }
}

/// Returns the commands that continue a run, each with a description.
pub(super) fn commands(status: &RunStatus, run: &str) -> Vec<(String, &'static str)> {
    let next = (format!("runbook next {run}"), "shows what to do by hand");
    let resume = (format!("runbook resume {run}"), "continues where it stopped");
    let undo = (format!("runbook undo {run}"), "undoes what it did");
    match status {
        RunStatus::Unfinished | RunStatus::Failed | RunStatus::Cancelled => vec![resume, undo],
        RunStatus::FailedUndone { .. } | RunStatus::CancelledUndone { .. } => vec![resume],
        RunStatus::Stuck => vec![next],
        RunStatus::Succeeded
        | RunStatus::Undone { .. }
        | RunStatus::PartlyUndone { .. }
        | RunStatus::Redone
        | RunStatus::Abandoned { .. } => Vec::new(),
    }
}

/// Returns the headline, the details and the shade for the recovery time.
pub(super) fn recovery(report: &Report) -> (String, String, Shade) {
    let recovery = &report.recovery;
    if recovery.is_idle {
        let advice = match recovery.target_ms {
            Some(_) => "To go back to an earlier night, use `runbook restore`.",
            None => "The runbook states no target.",
        };
        return ("Nothing was restored".to_owned(), advice.to_owned(), QUIET);
    }
    let target = recovery.target_ms.map(round).unwrap_or_default();
    let took = recovery.took_ms.map(span).unwrap_or_default();
    let elapsed = span(recovery.elapsed_ms);
    let (headline, detail, shade) = match recovery.verdict() {
        RtoVerdict::Met(spare) => {
            (format!("Recovered in {took}"), format!("Target {target} met, with {} to spare.", span(spare)), GOOD)
        }
        RtoVerdict::Missed(over) => {
            (format!("Recovered in {took}"), format!("Target {target} missed by {}.", span(over)), BAD)
        }
        RtoVerdict::Untargeted => (format!("Recovered in {took}"), "The runbook states no target.".to_owned(), GOOD),
        RtoVerdict::Overdue(over) => (
            "Not recovered".to_owned(),
            format!(
                "Target {target} missed: {elapsed} from the start until the last attempt ended, {} over it.",
                span(over)
            ),
            BAD,
        ),
        RtoVerdict::NotRecovered => {
            let target = if target.is_empty() { "no target is stated".to_owned() } else { format!("target {target}") };
            (
                "Not recovered".to_owned(),
                format!("{elapsed} from the start until the last attempt ended; {target}."),
                BAD,
            )
        }
    };

    let mut detail = detail;
    if recovery.paused_ms > 0 {
        let _ = write!(detail, " The run was paused for {} of that.", span(recovery.paused_ms));
    }

    // If steps were skipped, the recovery may be incomplete.
    if recovery.took_ms.is_some() && report.summary.skipped > 0 {
        let were = if report.summary.skipped == 1 { "was" } else { "were" };
        let _ = write!(detail, " {} {were} skipped.", count(report.summary.skipped, "step"));
    }

    if recovery.took_ms.is_some() && matches!(report.status, RunStatus::Undone { .. } | RunStatus::PartlyUndone { .. })
    {
        detail.push_str(" It was undone later.");
    }
    (headline, detail, shade)
}

/// Returns the label for the purpose of a session.
pub(super) fn session_purpose(session: &Session) -> &'static str {
    match session.verb {
        _ if session.is_note => "a person's word",
        Verb::Plan => "plan",
        Verb::Exec => "exec",
        Verb::Resume => "resume",
        Verb::Undo => "undo",
        Verb::Redo => "redo",
        Verb::Done => "done by hand",
    }
}

/// Returns the label and shade for the outcome of a session. `is_last` is true if no session follows it.
pub(super) fn end(end: Option<RunOutcome>, is_last: bool) -> (&'static str, Shade) {
    match end {
        Some(RunOutcome::Succeeded) => ("succeeded", GOOD),
        Some(RunOutcome::Failed) => ("failed", BAD),
        Some(RunOutcome::Stuck) => ("stuck", BAD),
        Some(RunOutcome::Cancelled) => ("cancelled", BAD),
        None if is_last => ("cut off, or still at work", BAD),
        None => ("cut off", BAD),
    }
}

/// Returns the sign, the word and the shade of a step's outcome.
pub(super) fn outcome(outcome: Option<StepOutcome>, verb: Verb) -> (&'static str, &'static str, Shade) {
    let Some(outcome) = outcome else { return ("·", "not ended", QUIET) };
    let word = words::outcome(outcome, verb);
    match outcome {
        StepOutcome::Unchanged => ("=", word, GOOD),
        StepOutcome::Changed => ("~", word, CHANGE),
        StepOutcome::MayChange => ("?", word, CHANGE),
        StepOutcome::Skipped => ("–", word, QUIET),
        StepOutcome::Cancelled
        | StepOutcome::Unreachable
        | StepOutcome::Denied
        | StepOutcome::Failed
        | StepOutcome::Stuck => ("×", word, BAD),
    }
}

/// Returns the label and shade of an activity.
pub(super) fn work(work: Activity, verb: Verb) -> (&'static str, Shade) {
    match work {
        Activity::Ended(ended) => {
            let (_, word, shade) = outcome(Some(ended), verb);
            (word, shade)
        }
        Activity::CutOff => ("cut off", "cut"),
        Activity::Undoing => ("undone", UNDO),
    }
}

/// Returns the label and shade for the status of a change.
pub(super) fn change_status(status: &ChangeStatus) -> (String, Shade) {
    match status {
        ChangeStatus::Made => ("done".to_owned(), CHANGE),
        ChangeStatus::Already => ("not needed".to_owned(), GOOD),
        ChangeStatus::Failed(why) => (format!("failed: {why}"), BAD),
        ChangeStatus::InDoubt => ("in doubt: it is not known whether this was done".to_owned(), BAD),
        ChangeStatus::NeverMade(why) => (format!("not made: {why}"), QUIET),
        ChangeStatus::Waiting => ("still deferred".to_owned(), BAD),
        ChangeStatus::Lapsed => ("waited, and was not needed".to_owned(), QUIET),
        ChangeStatus::Undone { how, .. } if how.is_empty() => ("undone".to_owned(), UNDO),
        ChangeStatus::Undone { how, .. } => (format!("undone: {how}"), UNDO),
        ChangeStatus::Left(why) => (format!("left as it is: {why}"), CHANGE),
        ChangeStatus::Planned { perhaps: false } => ("would be made".to_owned(), CHANGE),
        ChangeStatus::Planned { perhaps: true } => ("would perhaps be made".to_owned(), CHANGE),
    }
}

/// Describes an unfinished change or block.
pub(super) fn open(open: &OpenItem) -> String {
    match open {
        OpenItem::Doubt(instance, what) => {
            format!("{instance}: {what}: it is not known whether this was done")
        }
        OpenItem::Waits(instance, what) => format!("{instance}: {what}: it is still deferred"),
        OpenItem::Block(block) => format!("the block {block} was entered and has not ended"),
    }
}

/// Returns the label for the end of a block.
pub(super) fn block(how: Option<BlockEnd>) -> &'static str {
    match how {
        Some(BlockEnd::Well) => "succeeded",
        Some(BlockEnd::Undone) => "undone",
        Some(BlockEnd::Released) => "released",
        None => "still open",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_in_words() {
        let zone = TimeZone::UTC;
        let clock = Clock::new(&zone, 1_700_000_000_000);
        assert_eq!(clock.moment(1_700_000_001_000), "22:13:21");
        assert_eq!(clock.moment(1_700_100_000_000), "2023-11-16 02:00:00");
        assert_eq!(clock.date(1_700_000_000_000), "2023-11-14 22:13:20");
        assert_eq!(clock.zone(1_700_000_000_000), "UTC+00:00");
        assert_eq!(clock.date(u64::MAX), u64::MAX.to_string());
        for (ms, text) in [(0, "0 ms"), (200, "200 ms"), (90_000, "1m 30s"), (1_800_000, "30m"), (3_600_000, "1h")] {
            assert_eq!(round(ms), text);
        }
    }
}
