//! `runbook drift`.

use jiff::{Timestamp, ToSpan as _};
use runbook_controller::drift::{Acceptance, DriftCheck};
use runbook_controller::error::ControllerError;
use runbook_controller::monitoring::MonitoredJob;
use runbook_controller::notify::Message;
use runbook_controller::{clock, notify, status};
use runbook_model::exit_code;
use runbook_model::words::count;
use runbook_report::drift::{DriftState, lines};
use runbook_report::sheet::shell_quote;

use crate::display::{ago, hint, print};
use crate::{args, error, frontend};

/// Reports the new differences between a runbook and its targets, or accepts those of a step.
pub(crate) async fn run(args: args::Drift) -> Result<u8, ControllerError> {
    let (monitoring, plain) = (args.monitors.with_notify(args.notify.as_ref()), frontend::plain());
    monitoring.check()?;
    let job = MonitoredJob::start(monitoring, "drift", &args.inputs.file, &plain).await;
    let result = check(&args).await;
    status::leave_result(&args.inputs.file, clock::now_ms());
    let (code, is_failure, summary) = match &result {
        Ok(exit_code::SUCCESS) => (exit_code::SUCCESS, false, "nothing new differs"),
        // If somebody was told, the check has done its work.
        Ok(exit_code::CHANGES) => (exit_code::CHANGES, args.notify.is_none(), "something new differs"),
        Ok(code) => (*code, true, "it was cancelled"),
        Err(error) => (error::code_of(error), true, error.message.as_str()),
    };
    job.end(code, is_failure, summary, None, &plain).await;
    result
}

async fn check(args: &args::Drift) -> Result<u8, ControllerError> {
    let accepted = args.accept.as_ref().zip(args.until);
    let acceptance =
        accepted.map(|(step, day)| Acceptance::new(step.clone(), day, args.because.clone())).transpose()?;
    let frontend = frontend::for_drift(args.inputs.json);
    let Some(mut check) = DriftCheck::run(&args.inputs.request(), &frontend).await? else {
        return Ok(exit_code::CANCELLED);
    };
    let arguments = arguments(&args.inputs);

    if let Some(((step, day), acceptance)) = accepted.zip(acceptance) {
        let accepted = check.accept(&acceptance);
        if accepted == 0 {
            let error = ControllerError::usage(format!("{step} has no difference now"));
            return Err(error.hint(format!("runbook drift {arguments} --all lists them")));
        }
        check.save()?;
        print(&format!("accepted until {day}: {} of {step}", count(accepted, "difference")));
        return Ok(exit_code::SUCCESS);
    }

    let news = check.learn();
    let (name, now) = (&check.name, check.now);
    if args.all && !args.inputs.json {
        list(&check.state, now);
    }
    if let Some(first) = news.first() {
        let is_shown = !args.all && !args.inputs.json;
        let message = format!(
            "{name}: {}\n{}runbook plan {arguments} shows all of it\n",
            count(news.len(), "new difference"),
            lines(&news)
        );
        if is_shown {
            print(message.trim_end());
        }
        if let Some(to) = &args.notify {
            // A failure returns before the state is saved, so the next check reports the differences again.
            let message = Message { title: format!("{name} has drifted"), is_urgent: false, text: message };
            notify::send(to, message).await.map_err(|error| error.hint("the next run tells it again"))?;
        } else if is_shown {
            let soon = (now.to_zoned_datetime(clock::local_time()).date()).saturating_add(1.month());
            let step = shell_quote(&first.instance.step);
            hint(&format!("runbook drift {arguments} --accept {step} --until {soon} says nothing about it until then"));
        }
    }
    check.save()?;
    Ok(if news.is_empty() { exit_code::SUCCESS } else { exit_code::CHANGES })
}

/// Formats the runbook, inputs and selection as arguments. Each combination has its own known differences, so a
/// suggested command must repeat all of them.
fn arguments(inputs: &args::Inputs) -> String {
    let mut arguments = shell_quote(&inputs.file.to_string_lossy());
    let vars = inputs.vars.iter().map(|(name, value)| ("--var", format!("{name}={value}")));
    let lists = [("--only", &inputs.only), ("--tags", &inputs.tags), ("--skip-tags", &inputs.skip_tags)];
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty()).map(|(option, list)| (option, list.join(",")));
    let from = inputs.from.iter().map(|from| ("--from", from.clone()));
    for (option, value) in vars.chain(lists).chain(from) {
        arguments = format!("{arguments} {option} {}", shell_quote(&value));
    }
    arguments
}

fn list(known: &DriftState, now: Timestamp) {
    if known.differences.is_empty() {
        print("everything is as the runbook says");
    }
    for difference in &known.differences {
        let age = ago(u64::try_from(now.as_millisecond()).unwrap_or_default().saturating_sub(difference.since));
        let accepted = difference.accepted.as_ref().map(|accepted| {
            let until = Timestamp::from_millisecond(i64::try_from(accepted.until).unwrap_or(i64::MAX)).unwrap_or(now);
            let why = if accepted.because.is_empty() { String::new() } else { format!(": {}", accepted.because) };
            format!(", accepted until {}{why}", until.to_zoned_datetime(clock::local_time()).date())
        });
        let text = lines(std::slice::from_ref(difference));
        print(&format!("{}\n    since {age}{}", text.trim_end(), accepted.unwrap_or_default()));
    }
}
