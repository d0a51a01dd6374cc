//! Checks the backups and other receipts that a recovery needs from earlier runs. Manifests say which receipts an
//! action issues, needs and wants.

use runbook_engine::receipts::Receipts;
use runbook_language::plan::{Runbook, Step, Uses};
use runbook_language::prepare;
use runbook_model::duration;
use runbook_model::event::Receipt;
use runbook_model::grant::NeedsReceipt;
use runbook_model::manifest::template::{Piece, pieces};
use runbook_model::manifest::{Action, AskReceipt, condition};
use runbook_model::words::age;
use serde_json::Value;

use super::{Readiness, ReadyCheck};
use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::freshness::{AgeLimits, Aging, CLOCK_SKEW};
use crate::steps::walk;
use crate::{clock, dirs};

/// The kind of the receipts of backups and of their test restores.
pub(crate) const BACKUP_KIND: &str = "backup";

/// The `known_by` of a receipt for a backup that passed a test restore.
///
/// This is a format, although it reads like a message. The SDKs have it as `TEST_RESTORE`, and the receipts of released
/// versions contain it. A receipt has no other field that marks a test restore, so neither side may reword it.
pub(crate) const KNOWN_BY_TEST_RESTORE: &str = "restored on trial";

/// A step with its action, and with its inputs as they are written, including defaults.
struct ActionStep<'a> {
    action: &'a Action,
    inputs: Value,
    is_third_party: bool,
}

impl<'a> ActionStep<'a> {
    fn of(step: &Step, catalog: &'a Catalog) -> Option<Self> {
        let Uses::Action { plugin, action } = &step.uses else { return None };
        let (action, mut inputs) = (catalog.find(plugin, action)?, step.with.clone());
        prepare::fill_defaults(&action.inputs, &mut inputs);
        Some(Self { action, inputs, is_third_party: catalog.is_third_party(plugin) })
    }

    /// Fills the inputs into a pattern. Returns `None` if it refers to an input that is left out.
    fn fill(&self, pattern: &str) -> Option<String> {
        let filled = pieces(pattern).into_iter().map(|piece| match piece {
            Piece::Text(text) => Some(text.to_owned()),
            Piece::Input(name) => {
                let value = condition::input(&self.inputs, name)?;
                Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
            }
            Piece::Elements(_) | Piece::Role(_) | Piece::Unclosed(_) => None,
        });
        filled.collect()
    }

    /// Returns the kind and subject of a receipt. Without a subject, it can be any.
    fn receipt(&self, kind: &str, subject: Option<&str>) -> Option<(String, Option<String>)> {
        Some((self.fill(kind)?, subject.and_then(|subject| self.fill(subject))))
    }

    /// Returns the kinds and subjects of the receipts that the step issues.
    fn issued(&self) -> Vec<(String, Option<String>)> {
        match &self.action.issues_receipts {
            Some(all) => all.iter().filter_map(|it| self.receipt(&it.kind, it.subject.as_deref())).collect(),
            // A plugin from before `issues_receipts` is taken to issue the receipt that its inputs name.
            None if self.is_third_party => Vec::from_iter(self.receipt("${input.kind}", Some("${input.subject}"))),
            None => Vec::new(),
        }
    }

    /// Returns the receipt that a pattern demands, or `None` if it refers to an input that is left out.
    fn demanded(&self, kind: &str, subject: Option<&str>) -> Option<NeedsReceipt> {
        let (kind, filled) = self.receipt(kind, subject)?;
        let is_complete = filled.is_some() == subject.is_some();
        is_complete.then_some(NeedsReceipt { kind, subject: filled, max_age_ms: None, off_host: false })
    }

    /// Returns the receipts of the backups that the step reads, unless their names are templates. The receipt of any
    /// other backup would say nothing about them.
    fn backups_read(&self) -> Vec<NeedsReceipt> {
        // An action that describes its backup knows better than this computer's receipts.
        let all = self.action.wants_receipts.iter().filter(|_| self.action.describes.is_none());
        let all = all.filter_map(|it| self.demanded(&it.kind, it.subject.as_deref()));
        all.filter(|it| !is_template(&it.kind) && !it.subject.as_deref().is_some_and(is_template)).collect()
    }

    /// Returns the receipts that single calls of the action need. The step may not have to make those calls.
    fn needed_by_calls(&self) -> Vec<NeedsReceipt> {
        let of_ask = |ask: &AskReceipt| {
            let max_age_ms = ask.max_age.as_ref().map(|age| duration::parse(age).unwrap_or(0));
            let needs = self.demanded(&ask.kind, ask.subject.as_deref())?;
            Some(NeedsReceipt { max_age_ms, off_host: ask.off_host, ..needs })
        };
        self.action.asks.iter().filter_map(|ask| of_ask(ask.needs_receipt.as_ref()?)).collect()
    }
}

fn is_template(text: &str) -> bool {
    text.contains("{{")
}

/// Returns the receipts that a recovery needs from earlier runs, each with `true` if it certainly stops without it.
fn wanted(runbook: &Runbook, catalog: &Catalog) -> Vec<(NeedsReceipt, bool)> {
    let (mut steps, mut required) = (Vec::new(), Vec::new());
    walk(runbook, &mut |step| {
        steps.extend(ActionStep::of(step, catalog));
        required.extend(step.needs_receipt.clone());
    });
    let issued: Vec<(String, Option<String>)> = steps.iter().flat_map(ActionStep::issued).collect();
    let is_issued = |needs: &NeedsReceipt| {
        // A subject that is a template could render to anything.
        let fits = |(one, other): (&str, &str)| one == other || is_template(one) || is_template(other);
        let fits = |subject: &Option<String>| subject.as_deref().zip(needs.subject.as_deref()).is_none_or(fits);
        issued.iter().any(|(kind, subject)| *kind == needs.kind && fits(subject))
    };

    let mut wanted: Vec<(NeedsReceipt, bool)> = Vec::new();
    for needs in required {
        if !is_issued(&needs) && !wanted.iter().any(|(known, _)| *known == needs) {
            wanted.push((needs, true));
        }
    }
    let read = steps.iter().flat_map(ActionStep::backups_read);
    let of_calls = steps.iter().flat_map(ActionStep::needed_by_calls).filter(|needs| !is_issued(needs));
    for needs in read.chain(of_calls) {
        if !wanted.iter().any(|(known, _)| known.kind == needs.kind && known.subject == needs.subject) {
            wanted.push((needs, false));
        }
    }
    wanted
}

/// Checks that each needed receipt exists, is recent enough, and that its backup had a test restore. Returns each check
/// with the newest receipt.
pub(super) fn check(
    runbook: &Runbook,
    catalog: &Catalog,
    limits: &AgeLimits,
) -> Result<Vec<(ReadyCheck, Option<Receipt>)>, ControllerError> {
    let receipts = Receipts::at(dirs::receipts()?);
    let now = clock::now_ms();
    // A time in the future comes from a wrong clock, and must not count as a recent backup.
    let made_at = |receipt: &Receipt| if receipt.made_at > now + CLOCK_SKEW { 0 } else { receipt.made_at };
    let mut checks = Vec::new();
    for (needs, is_required) in wanted(runbook, catalog) {
        let state = if is_required { Readiness::Missing } else { Readiness::Doubtful };
        let subject = needs.subject.as_deref().filter(|subject| !is_template(subject));
        let what = format!("{}{}", needs.kind, subject.map(|subject| format!(" of {subject}")).unwrap_or_default());
        let unreadable = |error| ControllerError::internal(format!("the receipts can't be read: {error}"));
        let all = receipts.of(&needs.kind, subject).map_err(unreadable)?;
        let issued = receipts.all().map_err(unreadable)?;
        let Some(newest) = all.iter().max_by_key(|receipt| made_at(receipt)) else {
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

        let is_backup = needs.kind == BACKUP_KIND;
        let check = match needs.max_age_ms {
            Some(limit) if old > limit => {
                let advice = format!("make a new one: the recovery accepts {}", age(limit));
                ReadyCheck::bad(state, what, found, advice)
            }
            None if is_backup && !limits.is_fresh(Aging::Backup(&newest.subject), newest.made_at, now) => {
                ReadyCheck::bad(Readiness::Doubtful, what, found, "make a new one")
            }
            _ if is_backup && !trial.is_some_and(|age| limits.is_fresh(Aging::TestRestore, now - age, now)) => {
                ReadyCheck::bad(Readiness::Doubtful, what, found, "make a test restore: `runbook explain backup/prove`")
            }
            _ => ReadyCheck::good(what, found),
        };
        checks.push((check, Some(newest.clone())));
    }
    Ok(checks)
}
