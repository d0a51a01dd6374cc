//! Answers "could we recover today?" for a folder of runbooks, from stored results.
//!
//! [`gather`] collects the `evidence`, and then judges `items`, `jobs` and `lists`. Only [`refresh`] contacts anything.

mod coverage;
mod cronjobs;
mod digest;
mod evidence;
mod export;
mod fetch;
mod items;
mod jobs;
mod lists;
mod nights;
mod open;
mod outline;
mod receipts;
mod repositories;
mod schedules;
mod verdict;

use std::path::Path;

use jiff::Timestamp;
use runbook_report::status::{Fact, FactState, Status};

use crate::error::ControllerError;
use crate::freshness::AgeLimits;
use crate::{clock, status_store};
use evidence::Evidence;
use nights::Calendar;
use verdict::{Urgency, Verdict};

pub use coverage::waive;
pub(crate) use coverage::{SYSTEM, WAIVED_FILE};
pub use export::{export, leave_result};
pub use fetch::{job_log, refresh};
pub use open::export_repositories;
pub(crate) use open::{OpenedRepository, open, saves, uses};
pub use outline::runbooks_in;
pub(crate) use repositories::usual_inputs;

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
    let coverage = coverage::judge(folder, &evidence, &mut verdict);
    let runbooks = lists::runbooks(&evidence, &mut verdict);
    let runs = lists::runs(&evidence, &mut verdict);

    let repositories = repositories::judge(&evidence, &mut verdict);

    let attention = verdict.finish();
    let of_items = items.iter().flat_map(|item| [&item.backup, &item.restore]);
    let facts = of_items.chain(&unprotected).chain(repositories.iter().flat_map(|it| &it.facts).map(|(_, fact)| fact));
    let sentence = attention.first().map_or_else(|| all_is_well(facts), |first| first.text.clone());
    let (as_of, dates) =
        (Timestamp::now().to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M %Z").to_string(), calendar.dates);
    Ok(Status {
        sentence,
        at: now,
        as_of,
        attention,
        dates,
        items,
        unprotected,
        coverage,
        repositories,
        jobs,
        runbooks,
        runs,
    })
}

/// Stops expecting backups of these subjects, until they're saved again.
pub fn retire(folder: &Path, subjects: &[String]) -> Result<(), ControllerError> {
    let now = clock::now_ms();
    let verdict = &mut Verdict::new(folder, now);
    let evidence = Evidence::collect(folder, verdict)?;
    let (mut known, mut retired) = (items::subject_names(&evidence, verdict), evidence.retired.clone());
    known.extend(evidence.retired.keys().map(String::as_str));
    for subject in subjects {
        // A backup's name has a dot where people write a slash, as in NAMESPACE/NAME.
        let found = known.get(subject.as_str()).or_else(|| known.get(subject.replace('/', ".").as_str()));
        let unknown = || ControllerError::usage(format!("no backup is named {subject}: `runbook status` lists them"));
        let found = *found.ok_or_else(unknown)?;
        if items::has_open_fault(&evidence, found) {
            let advice =
                "Restore it, or accept the change. If you have removed it since, retire it after the next backup";
            return Err(ControllerError::usage(format!(
                "the last backup still had {subject}, and it was suspect. {advice}"
            )));
        }
        retired.insert(found.to_owned(), now);
    }
    let path = status_store::path(evidence::RETIRED, &outline::canonical(folder)?)?;
    status_store::try_write(&path, &retired)
        .map_err(|it| ControllerError::internal(format!("{}: {it}", path.display())))
}

/// Returns the limits that the jobs beside a runbook set. One that can't be read sets none.
pub fn age_limits(runbook: &Path) -> AgeLimits {
    let folder = runbook.parent().filter(|it| !it.is_empty()).unwrap_or(Path::new("."));
    let mut verdict = Verdict::new(folder, clock::now_ms());
    let jobs = outline::canonical(folder).and_then(|root| schedules::all(&root, &mut verdict));
    // Reading the journals takes time.
    let evidence = jobs.is_ok_and(|jobs| !jobs.is_empty()).then(|| Evidence::collect(folder, &mut verdict));
    evidence.and_then(Result::ok).map(|evidence| evidence.age_limits()).unwrap_or_default()
}

/// Returns the first sentence if nothing needs attention. It doesn't pass over unknown facts about the data.
fn all_is_well<'f>(facts: impl Iterator<Item = &'f Fact>) -> String {
    match facts.filter(|fact| fact.state == FactState::Unknown).count() {
        0 => "All is well.".to_owned(),
        1 => "All is well, except that 1 fact below isn't known.".to_owned(),
        unknown => format!("All is well, except that {unknown} facts below aren't known."),
    }
}
