//! `runbook replay`.

use runbook_controller::error::ControllerError;
use runbook_controller::replay::{Replay, TracedCall, TracedResult};
use runbook_model::{consent, exit_code, words};

use crate::display::{Signs, Styles, print, safe};
use crate::{args, frontend};

/// Replays the plugins of a run, and prints where they act differently now.
pub(crate) async fn run(args: args::Replay) -> Result<u8, ControllerError> {
    let replay = Replay::open(args.run.as_deref(), args.step, &frontend::plain())?;
    if args.trace {
        replay.trace().iter().for_each(print_call);
    }

    let replay = replay.prepare().await?;
    let (mut calls, mut different) = (0, 0);
    for attempt in &replay.attempts {
        let compared = replay.compare(attempt).await;
        calls += compared.same;
        let name = &attempt.instance;
        let number = attempt.history.attempts;
        let which = if number > 1 { format!(" (attempt {number})") } else { String::new() };
        let (good, bad, same) = (Styles::GOOD, Styles::BAD, compared.same);
        match &compared.difference {
            None => print(&format!("{good}{}{good:#} {name}{which}  {same} calls", Signs::GOOD)),
            Some(difference) => {
                different += 1;
                let (sign, difference) = (Signs::BAD, safe(difference));
                print(&format!("{bad}{sign} {name}{which}{bad:#}  differs after {same} calls\n    {difference}"));
            }
        }
    }

    let attempts = replay.attempts.len();
    if different == 0 {
        print(&format!("same: {attempts} attempts, {calls} calls"));
        return Ok(exit_code::SUCCESS);
    }
    print(&format!("different: {different} of {attempts} attempts, {calls} calls are the same"));
    Ok(exit_code::CHANGES)
}

/// Prints a call with its time, its result, and the ask that allowed it.
fn print_call(traced: &TracedCall<'_>) {
    let TracedCall { at_ms, instance, call, request, result, ask } = traced;
    let result = match result {
        TracedResult::Read(micros) => took(*micros),
        TracedResult::Changed(micros) => format!("{}, a change", took(*micros)),
        TracedResult::Unchanged => "not needed".to_owned(),
        TracedResult::Deferred => "deferred".to_owned(),
        TracedResult::Denied(reason) => safe(reason),
        TracedResult::Lost => "its answer was lost".to_owned(),
    };
    let (dim, seconds, millis) = (Styles::DIM, at_ms / 1000, at_ms % 1000);
    let request = safe(&words::request(request));
    print(&format!("{dim}{seconds:>5}.{millis:03}{dim:#} {instance} #{call}  {request}  {dim}{result}{dim:#}"));

    let grant = match ask {
        Some(ask) => {
            format!("{} — {}", safe(&consent::describe_power(ask.call, &ask.on, ask.privileged)), safe(&ask.reason))
        }
        None => "no grant is needed, or none is left that gives it".to_owned(),
    };
    print(&format!("          {dim}{grant}{dim:#}"));
}

fn took(micros: u64) -> String {
    format!("{}.{} ms", micros / 1000, micros % 1000 / 100)
}
