//! Checks the backups and other receipts that a recovery needs from earlier runs.

use runbook_engine::receipts::Receipts;
use runbook_language::plan::{Runbook, Step};
use runbook_model::event::Receipt;
use runbook_model::grant::NeedsReceipt;
use runbook_model::words::age;
use serde_json::Value;

use super::practice::STALE_AFTER;
use super::{CLOCK_SKEW, Readiness, ReadyCheck};
use crate::error::ControllerError;
use crate::steps::walk;
use crate::{clock, dirs};

/// The `known_by` of a receipt for a backup that passed a test restore.
///
/// This is a format, although it reads like a message. `backup/prove` writes it, and the `receipts.jsonl` of released
/// versions contains it. A receipt has no other field that marks a test restore, so neither side may reword it.
const KNOWN_BY_TEST_RESTORE: &str = "restored on trial";

/// True if this step issues the receipt that is needed.
fn issues(step: &Step, needs: &NeedsReceipt) -> bool {
    let text = |key: &str| step.with.get(key).and_then(Value::as_str);
    let (kind, subject) = match step.uses.to_string().as_str() {
        "core/fence" => (Some("fence"), None),
        "backup/look" | "backup/prove" | "backup/save" => (Some("backup"), text("name")),
        "etcd/snapshot" | "zfs/replicate" => (Some("backup"), None),
        _ => (text("kind"), text("subject")),
    };
    // A subject that is a template could render to anything.
    let fits = |one: &str, other: &str| one == other || one.contains("{{") || other.contains("{{");
    kind == Some(needs.kind.as_str())
        && subject.is_none_or(|made| needs.subject.as_deref().is_none_or(|needed| fits(made, needed)))
}

/// Returns the receipts that the recovery doesn't issue itself, each with `true` if the recovery stops without it.
/// Backups that it restores are included with `false`.
fn wanted(runbook: &Runbook) -> Vec<(NeedsReceipt, bool)> {
    let mut steps = Vec::new();
    walk(runbook, &mut |step| steps.push(step.clone()));
    let mut wanted: Vec<(NeedsReceipt, bool)> = Vec::new();
    for needs in steps.iter().filter_map(|step| step.needs_receipt.as_ref()) {
        if !steps.iter().any(|step| issues(step, needs)) && !wanted.iter().any(|(known, _)| known == needs) {
            wanted.push((needs.clone(), true));
        }
    }

    for step in steps.iter().filter(|step| matches!(step.uses.to_string().as_str(), "backup/look" | "backup/restore")) {
        let name = step.with.get("name").and_then(Value::as_str).filter(|name| !name.contains("{{"));
        let is_known = wanted.iter().any(|(known, _)| known.kind == "backup" && known.subject.as_deref() == name);
        if name.is_some() && !is_known {
            let subject = name.map(str::to_owned);
            wanted
                .push((NeedsReceipt { kind: "backup".to_owned(), subject, max_age_ms: None, off_host: false }, false));
        }
    }
    wanted
}

/// Checks that each needed receipt exists, is recent enough, and that its backup had a test restore. Returns each check
/// with the newest receipt.
pub(super) fn check(runbook: &Runbook) -> Result<Vec<(ReadyCheck, Option<Receipt>)>, ControllerError> {
    let receipts = Receipts::at(dirs::receipts()?);
    let now = clock::now_ms();
    // A time in the future comes from a wrong clock, and must not count as a recent backup.
    let made_at = |receipt: &Receipt| if receipt.made_at > now + CLOCK_SKEW { 0 } else { receipt.made_at };
    let mut checks = Vec::new();
    for (needs, is_required) in wanted(runbook) {
        let subject = needs.subject.as_deref().filter(|subject| !subject.contains("{{"));
        let what = format!("{}{}", needs.kind, subject.map(|subject| format!(" of {subject}")).unwrap_or_default());
        let unreadable = |error| ControllerError::internal(format!("the receipts can't be read: {error}"));
        let all = receipts.of(&needs.kind, subject).map_err(unreadable)?;
        let issued = receipts.all().map_err(unreadable)?;
        let Some(newest) = all.iter().max_by_key(|receipt| made_at(receipt)) else {
            let state = if is_required { Readiness::Missing } else { Readiness::Doubtful };
            let advice = "make one, and run the step that issues its receipt";
            checks.push((ReadyCheck::bad(state, what, "none is known", advice), None));
            continue;
        };

        let old = now.saturating_sub(made_at(newest));
        // Test restores of older backups count, too.
        let trials = issued.iter().filter(|receipt| {
            let is_of = receipt.kind == needs.kind && subject.is_none_or(|subject| subject == receipt.subject);
            is_of && receipt.known_by.as_deref() == Some(KNOWN_BY_TEST_RESTORE)
        });
        let trial = trials.map(|receipt| now.saturating_sub(made_at(receipt))).min();
        let tried = match trial {
            Some(tried) if tried == old => ", with a test restore".to_owned(),
            Some(tried) => format!("; the last backup with a test restore is {} old", age(tried)),
            None => "; no test restore yet".to_owned(),
        };
        let found = format!("the last backup is {} old{tried}", age(old));

        let check = match needs.max_age_ms {
            Some(limit) if old > limit => {
                let advice = format!("make a new one: the recovery accepts {}", age(limit));
                ReadyCheck::bad(Readiness::Missing, what, found, advice)
            }
            _ if needs.kind == "backup" && trial.is_none_or(|tried| tried > STALE_AFTER) => {
                ReadyCheck::bad(Readiness::Doubtful, what, found, "make a test restore: `runbook explain backup/prove`")
            }
            _ => ReadyCheck::good(what, found),
        };
        checks.push((check, Some(newest.clone())));
    }
    Ok(checks)
}
