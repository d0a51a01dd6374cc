//! Checks today everything that a recovery will need: secrets, hosts, clusters, images, backups and practice.
//! It also makes a plan, which runs each read-only step that can run today.
//!
//! To add a check, write a function that returns a [`ReadyCheck`], and call it in `run_checks`.

mod dependencies;
mod images;
mod packs;
mod practice;
mod receipts;
mod remember;
mod steps;
mod targets;

use std::path::Path;

use runbook_language::plan::{InputFrom, InputType, Runbook};
use runbook_model::event::Receipt;
use serde::{Deserialize, Serialize};

use crate::error::ControllerError;
use crate::freshness::AgeLimits;
use crate::frontend::Frontend;
use crate::inputs::{self, InputValues};
use crate::load::{self, FileCheck, LoadedRunbook};
use crate::recoveries::Corrections;
use crate::session::{self, StepSelection};

pub(crate) use receipts::{BACKUP_KIND, KNOWN_BY_TEST_RESTORE};

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    /// Nothing needs to be done.
    Good,
    /// The recovery can start, but may stop at this point.
    Doubtful,
    /// The recovery will fail.
    Missing,
}

/// One requirement of a recovery, and its state. The serialised form is the output of `ready --json`.
#[derive(Debug, Serialize)]
pub struct ReadyCheck {
    /// The thing that was checked, such as "host nas".
    pub what: String,
    /// The result.
    pub state: Readiness,
    /// A description of what was found.
    pub found: String,
    /// Advice on what to do about it.
    #[serde(rename = "do", skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

impl ReadyCheck {
    fn good(what: impl Into<String>, found: impl Into<String>) -> Self {
        Self { what: what.into(), state: Readiness::Good, found: found.into(), advice: None }
    }

    fn bad(state: Readiness, what: impl Into<String>, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { what: what.into(), state, found: found.into(), advice: Some(advice.into()) }
    }

    /// Lists something that couldn't be checked today.
    fn unchecked(found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self::bad(Readiness::Doubtful, "unchecked", found, advice)
    }
}

/// Runs all checks for a runbook, and stores the result for `status`. Nothing else is changed.
pub async fn check(
    file: &Path,
    vars: &[(String, String)],
    limits: &AgeLimits,
    frontend: &Frontend,
) -> Result<Vec<ReadyCheck>, ControllerError> {
    let result = run_checks(file, vars, limits, frontend).await;
    remember::store(file, &result);
    result
}

async fn run_checks(
    file: &Path,
    vars: &[(String, String)],
    limits: &AgeLimits,
    frontend: &Frontend,
) -> Result<Vec<ReadyCheck>, ControllerError> {
    let mut loaded = load::load(file, FileCheck::Strict, frontend)?;
    let mut values = InputValues { given: vars.iter().cloned().collect(), ..InputValues::default() };
    loaded.runbook.use_repositories(&mut values.given);
    let (name, runbook) = (loaded.runbook.name.clone(), loaded.runbook.clone());
    let mut checks = vec![ReadyCheck::good("runbook", "no mistakes")];
    if let Some(corrections) = Corrections::missing_in(file) {
        checks.push(ReadyCheck::bad(Readiness::Doubtful, "recovery", corrections.message(), corrections.advice()));
    }
    checks.extend(packs::check(file, &loaded.catalog).await?);
    checks.extend(check_secrets(&loaded, &mut values, frontend)?);
    let placeholders = values.secrets.iter().filter(|(name, value)| **value == inputs::placeholder(name));
    let placeholders: Vec<String> = placeholders.map(|(_, value)| value.clone()).collect();
    let (of_backups, receipts): (Vec<ReadyCheck>, Vec<Option<Receipt>>) =
        receipts::check(&runbook, &loaded.catalog, limits)?.into_iter().unzip();

    let mut session = session::prepare_loaded(loaded, &values, StepSelection::default(), file, frontend).await?;
    let (mut of_targets, gone) = targets::check(&session, &placeholders, &receipts, frontend).await;
    let without_login =
        of_targets.iter().filter(|it| matches!(it.advice.as_deref(), Some(targets::NO_LOGIN | targets::NO_ROOT)));
    session.inventory.given_up.extend(without_login.filter_map(|it| Some(it.what.strip_prefix("host ")?.to_owned())));
    let is_missing = |what: &str| of_targets.iter().any(|it| it.what == what && it.state == Readiness::Missing);
    let of_steps = match placeholders.is_empty() {
        true => steps::check(&session, &is_missing, limits, frontend).await?,
        // A made-up password would only prove that it is wrong.
        false => vec![ReadyCheck::unchecked("all steps and backups, since a secret isn't known", "make it readable")],
    };
    of_targets.extend(of_steps);
    checks.extend(of_targets);
    checks.extend(of_backups.into_iter().zip(gone).map(|(check, is_gone)| match is_gone {
        true => {
            ReadyCheck::bad(Readiness::Missing, check.what, "the newest that is known of is gone", "make a new one")
        }
        false => check,
    }));
    checks.push(practice::check(&runbook, &name, file)?);
    Ok(checks)
}

/// Reads each secret once, and stores it in `values`. A secret that can't be read gets a placeholder, so that the other
/// checks can still run.
fn check_secrets(
    loaded: &LoadedRunbook,
    values: &mut InputValues,
    frontend: &Frontend,
) -> Result<Vec<ReadyCheck>, ControllerError> {
    let LoadedRunbook { runbook, folder, home, .. } = loaded;
    let logins = load::secrets_of_logins(runbook)?;
    let all: Vec<_> = runbook.inputs.iter().filter(|input| input.kind == InputType::Secret).collect();
    let mut checks = Vec::new();
    for input in all {
        let what = format!("secret {}", input.name);
        let placeholder = inputs::placeholder(&input.name);
        let is_typed = matches!(input.from, Some(InputFrom::Prompt(_)));
        if is_typed && frontend.prompts.is_interactive() && logins.contains(&input.name) {
            // Logins need this secret, so the user is asked for it when the session is prepared.
            checks.push(ReadyCheck::good(what, "typed"));
            continue;
        }
        if is_typed || input.from.is_none() {
            values.secrets.insert(input.name.clone(), placeholder);
            let advice = format!("check that you know it: {}", input.description.as_deref().unwrap_or(&input.name));
            checks.push(ReadyCheck::bad(Readiness::Doubtful, what, "asked for at the terminal", advice));
            continue;
        }
        // Only this one input is read now. Inputs that aren't secrets are read with the session.
        let only = Runbook { inputs: vec![input.clone()], ..runbook.clone() };
        match inputs::read(&only, values, folder, home, frontend).remove(&input.name) {
            Some(Ok(value)) if value.is_empty() => {
                checks.push(ReadyCheck::bad(Readiness::Missing, what, "empty", "write it where the runbook reads it"));
                values.secrets.insert(input.name.clone(), placeholder);
            }
            Some(Ok(value)) => {
                checks.push(ReadyCheck::good(what, "can be read"));
                values.secrets.insert(input.name.clone(), value);
            }
            Some(Err(why)) => {
                checks.push(ReadyCheck::bad(
                    Readiness::Missing,
                    what,
                    why.to_string(),
                    "without it, the recovery can't begin",
                ));
                values.secrets.insert(input.name.clone(), placeholder);
            }
            None if input.default.is_some() => checks.push(ReadyCheck::good(what, "left out")),
            None => {
                checks.push(ReadyCheck::bad(
                    Readiness::Missing,
                    what,
                    "not there",
                    "without it, the recovery can't begin",
                ));
                values.secrets.insert(input.name.clone(), placeholder);
            }
        }
    }
    Ok(checks)
}
