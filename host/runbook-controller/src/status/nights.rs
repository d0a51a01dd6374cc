//! Sorts runs into the last 30 nights, and finds the nights on which a job was due and didn't run.

use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};
use runbook_report::status::Night;

use super::digest::RunDigest;
use super::evidence::Evidence;
use super::schedules::{GRACE, ScheduledJob};
use super::verdict::{CLOCK_SKEW, DAY};

pub(super) const NIGHTS: usize = 30;

/// The last 30 days in local time, the oldest first.
pub(super) struct Calendar {
    now: u64,
    pub(super) dates: Vec<String>,
    /// The start of each day, and that of tomorrow.
    starts: Vec<u64>,
}

impl Calendar {
    pub(super) fn new(now: u64, zone: &TimeZone) -> Self {
        let today = Timestamp::from_millisecond(i64::try_from(now).unwrap_or_default()).unwrap_or_default();
        let today = today.to_zoned_datetime(zone.clone()).date();
        let days = Vec::from_iter((1 - NIGHTS as i64..=1).map(|days| today.saturating_add(days.days())));
        let start = |day: &jiff::civil::Date| {
            u64::try_from(day.to_zoned_datetime(zone.clone()).map_or(0, |it| it.timestamp().as_millisecond()))
                .unwrap_or(0)
        };
        let dates = days.iter().take(NIGHTS).map(ToString::to_string).collect();
        Self { now, dates, starts: days.iter().map(start).collect() }
    }
}

/// The runs of one night, the oldest first, and its state if none of them counts.
struct NightSlot<'e> {
    runs: &'e [RunDigest],
    otherwise: Night,
}

/// The nights of one job, or of a runbook's runs by hand.
pub(super) struct NightSeries<'e> {
    pub(super) job: Option<&'e ScheduledJob>,
    slots: Vec<NightSlot<'e>>,
}

impl<'e> NightSeries<'e> {
    fn new(job: Option<&'e ScheduledJob>, runs: &'e [RunDigest], calendar: &Calendar) -> Self {
        let before = |at: u64| runs.partition_point(|run| run.started < at.min(calendar.now + CLOCK_SKEW));
        let between = |from: u64, until: u64| runs.get(before(from)..before(until)).unwrap_or_default();
        let slot = |day: &[u64]| {
            let job = job.filter(|job| job.stored.since < day[1]);
            let due = job.and_then(|job| job.due_after(day[0].saturating_sub(1).max(job.stored.since)));
            let Some((job, due)) = job.zip(due).filter(|(_, due)| *due < day[1] && due + GRACE <= calendar.now) else {
                return NightSlot { runs: between(day[0], day[1]), otherwise: Night::NotDue };
            };
            let covers = |(from, until): &(u64, u64)| *from <= due + CLOCK_SKEW && due + GRACE <= *until;
            let is_known = job.fetched.as_ref().is_none_or(|fetched| fetched.covered.iter().any(covers));
            // A timer catches up when its computer is switched on, which may be on the next day.
            let runs = between(due - CLOCK_SKEW, due - CLOCK_SKEW + DAY);
            NightSlot { runs, otherwise: if is_known { Night::Missed } else { Night::Unknown } }
        };
        Self { job, slots: calendar.starts.windows(2).map(slot).collect() }
    }

    /// Returns the state of each night, from its last run for which `judge` has one, together with that run.
    pub(super) fn states(&self, judge: impl Fn(&RunDigest) -> Option<Night>) -> Vec<(Night, Option<&'e RunDigest>)> {
        let state = |slot: &NightSlot<'e>| {
            let ended = slot.runs.iter().rev().filter(|run| !run.is_live);
            let judged = ended.into_iter().find_map(|run| Some((judge(run)?, Some(run))));
            judged.unwrap_or((
                if slot.runs.iter().any(|run| run.is_live) { Night::Unknown } else { slot.otherwise },
                None,
            ))
        };
        self.slots.iter().map(state).collect()
    }
}

/// Returns the series of each runbook, in the order of the evidence.
pub(super) fn of_runbooks<'e>(evidence: &'e Evidence, calendar: &Calendar) -> Vec<Vec<NightSeries<'e>>> {
    let of_runbooks = evidence.runbooks.iter().map(|runbook| {
        let jobs = || runbook.jobs.iter().filter(|job| job.stored.exec);
        let runs = |job: &'e ScheduledJob| job.fetched.as_ref().map_or(&runbook.runs, |it| &it.results.runs);
        let mut all: Vec<_> = jobs().map(|job| NightSeries::new(Some(job), runs(job), calendar)).collect();
        if jobs().all(|job| job.fetched.is_some()) {
            all.push(NightSeries::new(None, &runbook.runs, calendar));
        }
        all
    });
    of_runbooks.collect()
}
