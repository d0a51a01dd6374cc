//! Answers "could we recover today?" for a folder of runbooks, from stored results.
//!
//! [`gather`] collects the `evidence`, and then judges `items`, `jobs` and `lists`. Only [`refresh`] contacts anything.

mod cronjobs;
mod digest;
mod evidence;
mod export;
mod fetch;
mod items;
mod jobs;
mod lists;
mod nights;
mod outline;
mod receipts;
mod schedules;
mod verdict;

use std::path::Path;

use jiff::Timestamp;
use runbook_report::status::Status;

use crate::clock;
use crate::error::ControllerError;
use evidence::Evidence;
use nights::Calendar;
use verdict::{Urgency, Verdict};

pub use export::{export, leave_result};
pub use fetch::refresh;
pub use outline::runbooks_in;

/// Gathers the status from stored results. It contacts nothing, and doesn't change the current folder.
pub fn gather(folder: &Path) -> Result<Status, ControllerError> {
    let (now, zone) = (clock::now_ms(), clock::local_time());
    let mut verdict = Verdict::new(folder, now);
    let evidence = Evidence::collect(folder, &mut verdict)?;
    if evidence.runbooks.is_empty() {
        verdict.add(Urgency::Unreadable, "This folder has no runbooks.", Some("runbook init".to_owned()));
    }
    let calendar = Calendar::new(now, &zone);
    let nights = nights::of_runbooks(&evidence, &calendar);

    let jobs = jobs::judge(&evidence, &nights, &mut verdict);
    let (items, unprotected) = items::judge(&evidence, &nights, &mut verdict);
    let runbooks = lists::runbooks(&evidence, &mut verdict);
    let runs = lists::runs(&evidence, &mut verdict);

    let attention = verdict.finish();
    let sentence = attention.first().map_or_else(|| "All is well.".to_owned(), |first| first.text.clone());
    let as_of = Timestamp::now().to_zoned(zone).strftime("%Y-%m-%d %H:%M %Z").to_string();
    Ok(Status { sentence, at: now, as_of, attention, dates: calendar.dates, items, unprotected, jobs, runbooks, runs })
}
