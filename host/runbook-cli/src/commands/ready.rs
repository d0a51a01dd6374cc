//! `runbook ready`: everything that a recovery will need, looked at today.

mod images;
mod past;
mod targets;

use std::io::Write as _;
use std::path::Path;

use runbook_engine::receipts::Receipts;
use runbook_language::plan::{InputFrom, InputType, Runbook, Step};
use runbook_model::event::Receipt;
use runbook_model::exit_code;
use runbook_model::grant::NeedsReceipt;
use runbook_model::words::{age, safe};
use serde::Serialize;
use serde_json::Value;

use crate::args;
use crate::display::{Styles, print};
use crate::error::CliError;
use crate::gate::can_ask;
use crate::inputs::{self, Values};
use crate::runs_dir;
use crate::session::{self, Loaded, ReadOp, Selection, walk};

/// How far the clocks of two computers may differ, in milliseconds.
const SKEW: u64 = 5 * 60 * 1000;

/// How something stands that the recovery needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    /// As it should be.
    Good,
    /// The recovery can begin, but may stop there.
    Doubtful,
    /// The recovery will fail.
    Missing,
}

/// One thing that was looked at.
#[derive(Debug, Serialize)]
struct Check {
    what: String,
    state: State,
    found: String,
    /// What to do about it.
    #[serde(rename = "do", skip_serializing_if = "Option::is_none")]
    cure: Option<String>,
}

impl Check {
    fn good(what: impl Into<String>, found: impl Into<String>) -> Self {
        Self { what: what.into(), state: State::Good, found: found.into(), cure: None }
    }

    fn bad(state: State, what: impl Into<String>, found: impl Into<String>, cure: impl Into<String>) -> Self {
        Self { what: what.into(), state, found: found.into(), cure: Some(cure.into()) }
    }
}

/// Looks at everything, and says what to do first.
pub(crate) async fn run(args: args::Ready) -> Result<u8, CliError> {
    let file = &args.given.file;
    // The runbook itself, its files and its plugins: mistakes are shown as `validate` shows them.
    let loaded = session::load(file, ReadOp::Strictly)?;
    let (name, runbook) = (loaded.runbook.name.clone(), loaded.runbook.clone());
    let mut values = Values { given: args.given.vars.iter().cloned().collect(), ..Values::default() };
    let mut checks = vec![Check::good("runbook", "no mistakes")];
    checks.extend(secrets(&loaded, &mut values)?);
    let stand_ins = values.secrets.iter().filter(|(name, value)| **value == stand_in(name));
    let stand_ins: Vec<String> = stand_ins.map(|(_, value)| value.clone()).collect();
    let (of_backups, receipts): (Vec<Check>, Vec<Option<Receipt>>) = receipts(&runbook)?.into_iter().unzip();
    let session = session::prepare_given(loaded, &values, Selection::default(), file).await?;
    let (of_targets, gone) = targets::looked_at(session, &stand_ins, &receipts).await;
    checks.extend(of_targets);
    checks.extend(of_backups.into_iter().zip(gone).map(|(check, is_gone)| match is_gone {
        true => Check::bad(State::Missing, check.what, "the newest that is known of is gone", "make a new one"),
        false => check,
    }));
    checks.push(past::steps(&runbook, &name, file)?);
    let missing = checks.iter().filter(|check| check.state == State::Missing).count();
    if args.json {
        for check in &checks {
            print(&serde_json::to_string(check).map_err(CliError::internal)?);
        }
    } else {
        show(&checks);
    }
    Ok(if missing == 0 { exit_code::SUCCESS } else { exit_code::CHANGES })
}

/// Opens each secret once. What can't be opened gets a name in its place, so that the rest can be looked at all the same.
fn secrets(loaded: &Loaded, values: &mut Values) -> Result<Vec<Check>, CliError> {
    let Loaded { runbook, folder, home, .. } = loaded;
    let logins = session::secrets_of_logins(runbook)?;
    let all: Vec<_> = runbook.inputs.iter().filter(|input| input.kind == InputType::Secret).collect();
    let mut checks = Vec::new();
    for input in all {
        let what = format!("secret {}", input.name);
        let stand_in = stand_in(&input.name);
        let is_typed = matches!(input.from, Some(InputFrom::Prompt(_)));
        if is_typed && can_ask() && logins.contains(&input.name) {
            // It's asked for below, and hosts are entered with it.
            checks.push(Check::good(what, "typed"));
            continue;
        }
        if is_typed || input.from.is_none() {
            values.secrets.insert(input.name.clone(), stand_in);
            let cure = format!("check that you know it: {}", input.description.as_deref().unwrap_or(&input.name));
            checks.push(Check::bad(State::Doubtful, what, "asked for at the terminal", cure));
            continue;
        }
        // One at a time: the others are read later.
        let only = Runbook { inputs: vec![input.clone()], ..runbook.clone() };
        match inputs::read(&only, values, folder, home).remove(&input.name) {
            Some(Ok(value)) if value.is_empty() => {
                checks.push(Check::bad(State::Missing, what, "empty", "write it where the runbook reads it"));
                values.secrets.insert(input.name.clone(), stand_in);
            }
            Some(Ok(value)) => {
                checks.push(Check::good(what, "opens"));
                values.secrets.insert(input.name.clone(), value);
            }
            Some(Err(why)) => {
                checks.push(Check::bad(State::Missing, what, why, "without it, the recovery can't begin"));
                values.secrets.insert(input.name.clone(), stand_in);
            }
            None if input.default.is_some() => checks.push(Check::good(what, "left out")),
            None => {
                checks.push(Check::bad(State::Missing, what, "not there", "without it, the recovery can't begin"));
                values.secrets.insert(input.name.clone(), stand_in);
            }
        }
    }
    Ok(checks)
}

/// What stands in the place of a secret that nobody has opened.
fn stand_in(name: &str) -> String {
    format!("the secret {name}")
}

/// Whether a step of the recovery makes this proof itself.
fn makes(step: &Step, needs: &NeedsReceipt) -> bool {
    let text = |key: &str| step.with.get(key).and_then(Value::as_str);
    let (kind, subject) = match step.uses.to_string().as_str() {
        "core/fence" => (Some("fence"), None),
        "backup/look" | "backup/prove" | "backup/save" => (Some("backup"), text("name")),
        "etcd/snapshot" | "zfs/replicate" => (Some("backup"), None),
        _ => (text("kind"), text("subject")),
    };
    // A subject that is computed can be any.
    let fits = |one: &str, other: &str| one == other || one.contains("{{") || other.contains("{{");
    kind == Some(needs.kind.as_str())
        && subject.is_none_or(|made| needs.subject.as_deref().is_none_or(|needed| fits(made, needed)))
}

/// The proofs that the recovery needs from before, and whether it stops without them. Backups that it restores count as well.
fn wanted(runbook: &Runbook) -> Vec<(NeedsReceipt, bool)> {
    let mut steps = Vec::new();
    walk(runbook, &mut |step| steps.push(step.clone()));
    let mut wanted: Vec<(NeedsReceipt, bool)> = Vec::new();
    for needs in steps.iter().filter_map(|step| step.needs_receipt.as_ref()) {
        if !steps.iter().any(|step| makes(step, needs)) && !wanted.iter().any(|(known, _)| known == needs) {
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

/// The proofs that are wanted: whether they are known, how old the data are, and whether they were restored on trial.
fn receipts(runbook: &Runbook) -> Result<Vec<(Check, Option<Receipt>)>, CliError> {
    let receipts = Receipts::at(runs_dir::state()?.join("receipts.jsonl"));
    let now = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default();
    // One from the future tells of a clock that was wrong, and not of a new backup.
    let made_at = |receipt: &Receipt| if receipt.made_at > now + SKEW { 0 } else { receipt.made_at };
    let mut checks = Vec::new();
    for (needs, is_must) in wanted(runbook) {
        let subject = needs.subject.as_deref().filter(|subject| !subject.contains("{{"));
        let what = format!("{}{}", needs.kind, subject.map(|subject| format!(" of {subject}")).unwrap_or_default());
        let unreadable = |error| CliError::internal(format!("the receipts can't be read: {error}"));
        let all = receipts.of(&needs.kind, subject).map_err(unreadable)?;
        let issued = receipts.all().map_err(unreadable)?;
        let Some(newest) = all.iter().max_by_key(|receipt| made_at(receipt)) else {
            let state = if is_must { State::Missing } else { State::Doubtful };
            let cure = "make one, and run the step that issues its receipt";
            checks.push((Check::bad(state, what, "none is known", cure), None));
            continue;
        };
        let old = now.saturating_sub(made_at(newest));
        // Also trials of backups that have been replaced since.
        let trials = issued.iter().filter(|receipt| {
            let is_of = receipt.kind == needs.kind && subject.is_none_or(|subject| subject == receipt.subject);
            is_of && receipt.known_by.as_deref() == Some("restored on trial")
        });
        let trial = trials.map(|receipt| now.saturating_sub(made_at(receipt))).min();
        let tried = match trial {
            Some(tried) if tried == old => ", and were restored on trial".to_owned(),
            Some(tried) => format!("; the last that were restored on trial are {} old", age(tried)),
            None => "; never restored on trial".to_owned(),
        };
        let found = format!("its data are {} old{tried}", age(old));
        let check = match needs.max_age_ms {
            Some(limit) if old > limit => {
                let cure = format!("make a new one: the recovery accepts {}", age(limit));
                Check::bad(State::Missing, what, found, cure)
            }
            _ if needs.kind == "backup" && trial.is_none_or(|tried| tried > past::OLD) => {
                Check::bad(State::Doubtful, what, found, "restore it on trial: `runbook explain backup/prove`")
            }
            _ => Check::good(what, found),
        };
        checks.push((check, Some(newest.clone())));
    }
    Ok(checks)
}

fn show(checks: &[Check]) {
    let width = checks.iter().map(|check| check.what.chars().count()).max().unwrap_or_default().min(40);
    let mut out = anstream::stdout().lock();
    for check in checks {
        let (sign, style) = match check.state {
            State::Good => ("=", Styles::GOOD),
            State::Doubtful => ("?", Styles::PERHAPS),
            State::Missing => ("x", Styles::BAD),
        };
        let _ = writeln!(out, "{style}{sign}{style:#} {:width$}  {}", check.what, safe(&check.found));
    }
    let of = |state| checks.iter().filter(move |check: &&Check| check.state == state);
    let word = match (of(State::Missing).count(), of(State::Doubtful).count()) {
        (0, 0) => "ready".to_owned(),
        (0, doubtful) => format!("ready, with {doubtful} to look at"),
        (missing, _) => format!("not ready: {missing} missing"),
    };
    let first = of(State::Missing).chain(of(State::Doubtful)).next();
    if let Some((check, cure)) = first.and_then(|check| Some((check, check.cure.as_ref()?))) {
        let _ = writeln!(out, "first, {}: {}", check.what, safe(cure));
    }
    let _ = writeln!(out, "{word}");
}

/// A path as a person gave it, for commands to paste.
fn shown(file: &Path) -> String {
    file.display().to_string()
}
