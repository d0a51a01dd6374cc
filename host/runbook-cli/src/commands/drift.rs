//! `runbook drift`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::civil::{Date, Time};
use jiff::{Timestamp, ToSpan as _};
use runbook_model::delta::sha256;
use runbook_model::event::RunOutcome;
use runbook_model::exit_code;
use runbook_model::words::count;
use runbook_report::drift::{AcceptedDifference, DriftFindings, DriftState, lines};
use runbook_report::sheet::word;

use crate::args;
use crate::commands::exec::make_plan;
use crate::commands::notify;
use crate::display::{Records, ago, hint, print};
use crate::error::CliError;
use crate::runs_dir;
use crate::session;

/// Looks for what isn't as the runbook says, and tells what is new.
pub(crate) async fn run(args: args::Drift) -> Result<u8, CliError> {
    let until = match args.until {
        Some(day) => Some((day, end_of(day)?)),
        None => None,
    };
    if let Some((day, _)) = until.filter(|(_, end)| *end <= Timestamp::now()) {
        return Err(CliError::usage(format!("{day} is over")));
    }
    let place = place(&args.inputs)?;
    let mut known = load(&place)?;
    let session = session::prepare(&args.inputs).await?;
    let name = session.runbook.name.clone();
    let records = Arc::new(Records::default());
    let ended = make_plan(session, args.inputs.json, Arc::clone(&records) as _, false).await?;
    if ended.outcome == RunOutcome::Cancelled {
        return Ok(exit_code::CANCELLED);
    }
    let now = Timestamp::now();
    let found = DriftFindings::of(&records.take());
    let typed = typed(&args.inputs);
    if let (Some(step), Some((day, end))) = (&args.accept, until) {
        // What else is new is told by the next run.
        known.learn(found.only(step), milliseconds(now));
        let accepted = AcceptedDifference { until: milliseconds(end), because: args.because.clone() };
        let accepted = known.accept(step, &accepted);
        if accepted == 0 {
            let error = CliError::usage(format!("{step} has no difference now"));
            return Err(error.hint(format!("runbook drift {typed} --all lists them")));
        }
        save(&place, &known)?;
        print(&format!("accepted until {day}: {} of {step}", count(accepted, "difference")));
        return Ok(exit_code::SUCCESS);
    }
    let news = known.learn(found, milliseconds(now));
    if args.all && !args.inputs.json {
        list(&known, now);
    }
    if let Some(first) = news.first() {
        let is_shown = !args.all && !args.inputs.json;
        let message = format!(
            "{name}: {}\n{}runbook plan {typed} shows all of it\n",
            count(news.len(), "new difference"),
            lines(&news)
        );
        if is_shown {
            print(message.trim_end());
        }
        if let Some(to) = &args.notify {
            // Who wasn't told is told the next time.
            notify::send(to, message).await.map_err(|error| error.hint("the next run tells it again"))?;
        } else if is_shown {
            let soon = (now.to_zoned(runs_dir::local_time()).date()).saturating_add(1.month());
            let step = word(&first.instance.step);
            hint(&format!("runbook drift {typed} --accept {step} --until {soon} says nothing about it until then"));
        }
    }
    save(&place, &known)?;
    Ok(if news.is_empty() { exit_code::SUCCESS } else { exit_code::CHANGES })
}

/// The runbook with what selects and sets something in it, as a person types it: without that, it would be another question.
fn typed(inputs: &args::Inputs) -> String {
    let mut typed = word(&inputs.file.to_string_lossy());
    let vars = inputs.vars.iter().map(|(name, value)| ("--var", format!("{name}={value}")));
    let lists = [("--only", &inputs.only), ("--tags", &inputs.tags), ("--skip-tags", &inputs.skip_tags)];
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty()).map(|(option, list)| (option, list.join(",")));
    let from = inputs.from.iter().map(|from| ("--from", from.clone()));
    for (option, value) in vars.chain(lists).chain(from) {
        typed = format!("{typed} {option} {}", word(&value));
    }
    typed
}

fn milliseconds(time: Timestamp) -> u64 {
    u64::try_from(time.as_millisecond()).unwrap_or_default()
}

fn end_of(day: Date) -> Result<Timestamp, CliError> {
    let end = day.to_datetime(Time::MAX).to_zoned(runs_dir::local_time());
    end.map(|end| end.timestamp()).map_err(|error| CliError::usage(format!("{day}: {error}")))
}

fn list(known: &DriftState, now: Timestamp) {
    if known.differences.is_empty() {
        print("everything is as the runbook says");
    }
    for difference in &known.differences {
        let age = ago(milliseconds(now).saturating_sub(difference.since));
        let accepted = difference.accepted.as_ref().map(|accepted| {
            let until = Timestamp::from_millisecond(i64::try_from(accepted.until).unwrap_or(i64::MAX)).unwrap_or(now);
            let why = if accepted.because.is_empty() { String::new() } else { format!(": {}", accepted.because) };
            format!(", accepted until {}{why}", until.to_zoned(runs_dir::local_time()).date())
        });
        let text = lines(std::slice::from_ref(difference));
        print(&format!("{}\n    since {age}{}", text.trim_end(), accepted.unwrap_or_default()));
    }
}

/// The file with what is known of a house. Other inputs, or other steps, make it another question.
fn place(inputs: &args::Inputs) -> Result<PathBuf, CliError> {
    // Not where links lead: in a pod, that is another folder each time.
    let path = std::path::absolute(&inputs.file).map_err(CliError::internal)?;
    let asked = format!("{:?}", (&path, &inputs.vars, &inputs.only, &inputs.tags, &inputs.skip_tags, &inputs.from));
    let stem = path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
    Ok(runs_dir::state()?.join("drift").join(format!("{stem}-{}.json", &sha256(asked.as_bytes())[..12])))
}

fn load(place: &Path) -> Result<DriftState, CliError> {
    match std::fs::read(place) {
        Ok(text) => serde_json::from_slice(&text).map_err(|error| {
            CliError::invalid(format!("{}: {error}", place.display()))
                .hint("remove it: then all differences are told again")
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(DriftState::default()),
        Err(error) => Err(CliError::internal(format!("{}: {error}", place.display()))),
    }
}

fn save(place: &Path, known: &DriftState) -> Result<(), CliError> {
    let text = serde_json::to_vec(known).map_err(CliError::internal)?;
    runs_dir::write_private(place, &text).map_err(|error| CliError::internal(format!("{}: {error}", place.display())))
}
