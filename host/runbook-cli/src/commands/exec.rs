//! `runbook exec`.

use runbook_controller::error::ControllerError;
use runbook_controller::gate::Approvals;
use runbook_controller::grants::UnusedGrants;
use runbook_controller::monitoring::MonitoredJob;
use runbook_controller::prune::ScheduledRuns;
use runbook_controller::run::{self, RunResult, StartOptions};
use runbook_controller::schedule::JobAttempt;
use runbook_controller::session;
use runbook_controller::setup::Setup;
use runbook_model::event::RunOutcome;
use runbook_model::exit_code;
use runbook_model::summary::last_line;

use crate::display::{ShortOutput, Styles, hint, next_commands, print, status, wrapped_status};
use crate::{args, error, frontend};

/// Starts a new run, and reports it to those who watch it.
pub(crate) async fn run(args: args::Exec) -> Result<u8, ControllerError> {
    let (monitoring, plain) = (args.monitors.with_notify(args.notify.as_ref()), frontend::plain());
    let attempt = args.prune_after.as_ref().and_then(|_| JobAttempt::begin(&args.inputs.file).ok());
    monitoring.check()?;
    let job = MonitoredJob::start(monitoring, "exec", &args.inputs.file, &plain).await;
    let (file, began) = (args.inputs.file.clone(), runbook_controller::clock::now_ms());
    let result = start(args).await;
    if let Some(attempt) = attempt {
        let code = result.as_ref().map_or_else(error::code_of, |(code, _)| *code);
        attempt.end(code, result.as_ref().map(|(_, result)| result.run.as_str()));
    }
    runbook_controller::status::leave_result(&file, began);
    match &result {
        Ok((code, RunResult { run, verb, ended, .. })) => {
            let summary = last_line(*verb, ended.outcome, &ended.summary);
            job.end(*code, *code != exit_code::SUCCESS, &summary, Some(run), &plain).await;
        }
        Err(error) => job.end(error::code_of(error), true, &error.message, None, &plain).await,
    }
    result.map(|(code, _)| code)
}

async fn start(args: args::Exec) -> Result<(u8, RunResult), ControllerError> {
    let faults = args.drill.faults()?;
    let should_die = !faults.kill.is_empty();
    let scheduled = args.prune_after.map(|age| ScheduledRuns::of(&args.inputs.file, &age)).transpose()?;
    let (frontend, short) = frontend::with_output(args.inputs.json, args.detail.verbose);
    let session = session::prepare(&args.inputs.request(), &frontend).await?;
    name_repositories(&session);

    let approvals = Approvals { all: args.yes, steps: args.approve };
    let options = StartOptions { approvals, abandon: args.abandon, faults, scheduled: scheduled.clone() };
    let result = run::start(session, &args.inputs.file, options, &frontend).await;
    short.iter().for_each(|short| short.flush());
    if should_die && result.is_ok() {
        crate::display::status("warning: the run never reached the place of --drill-kill; name a step without [items]");
    }
    let shown = result.map(|result| (show_result(&result, args.inputs.json, short.as_deref()), result));
    // Old runs are also pruned after an error, which may have been a full disk.
    scheduled.inspect(ScheduledRuns::prune);
    shown
}

/// Says which repositories a plan or run uses, since the inventory and the command line can both choose them.
pub(super) fn name_repositories(session: &session::Session) {
    session.repositories().iter().for_each(|it| wrapped_status(&format!("repository: {it}")));
}

/// Runs a runbook as one part of another command, whose questions the user has answered. Returns the exit code.
pub(super) async fn run_part(setup: Setup, verbose: bool) -> Result<u8, ControllerError> {
    run_setup(setup, true, verbose, show_next_commands).await
}

/// Runs a runbook as one part of another command. It asks its own questions.
pub(super) async fn run_asking(setup: Setup, verbose: bool) -> Result<u8, ControllerError> {
    name_repositories(&setup.session);
    run_setup(setup, false, verbose, show_next_commands).await
}

/// Runs the installation of a job. It isn't for `resume`, which would ask for the contents of its secret files.
pub(super) async fn run_installation(setup: Setup) -> Result<u8, ControllerError> {
    let advise = |RunResult { run, ended, .. }: &RunResult, _: Option<&ShortOutput>| match ended.outcome {
        RunOutcome::Succeeded => {}
        _ if ended.holds_targets => hint(&format!("run `runbook undo {run}`, and then repeat this command")),
        _ => hint(&format!("correct the cause, and repeat this command; or `runbook undo {run}`")),
    };
    run_setup(setup, true, false, advise).await
}

async fn run_setup(
    Setup { session, file }: Setup,
    is_approved: bool,
    verbose: bool,
    advise: fn(&RunResult, Option<&ShortOutput>),
) -> Result<u8, ControllerError> {
    let (frontend, short) = frontend::with_output(false, verbose);
    let options =
        StartOptions { approvals: Approvals { all: is_approved, steps: Vec::new() }, ..StartOptions::default() };
    let result = run::start(session, &file, options, &frontend).await;
    short.iter().for_each(|short| short.flush());
    let result = result?;
    show_findings(&result, short.as_deref());
    advise(&result, short.as_deref());
    Ok(show_last_line(&result, false))
}

/// Prints how a run ended and what the user can do next, and returns the exit code.
pub(super) fn show_result(result: &RunResult, json: bool, short: Option<&ShortOutput>) -> u8 {
    show_findings(result, short);
    show_next_commands(result, short);
    show_last_line(result, json)
}

/// Prints what a run has to say at its end.
pub(super) fn show_findings(result: &RunResult, short: Option<&ShortOutput>) {
    let RunResult { run, recovery_line, unused_grants, unanswered, .. } = result;
    if let Some(short) = short {
        short.print_closing(run);
    }
    if let Some(line) = recovery_line {
        if short.is_some() { wrapped_status(line) } else { status(line) }
    }
    if !unused_grants.is_empty() {
        let describe =
            |plugin: &UnusedGrants| format!("{} of {} of `{}`", plugin.unused.len(), plugin.granted, plugin.plugin);
        let list = unused_grants.iter().map(describe).collect::<Vec<_>>().join(", ");
        let (unused, style) = (format!("grants that this run did not use: {list}"), Styles::PERHAPS);
        match short {
            Some(_) => {
                wrapped_status(&format!("{style}hint:{style:#} {unused}; `runbook grant --unused {run}` lists them"))
            }
            None => hint(&format!("{unused}; runbook grant --unused {run} lists them")),
        }
    }
    if let Some(error) = unanswered {
        error::report(error);
    }
}

fn show_next_commands(RunResult { run, ended, .. }: &RunResult, short: Option<&ShortOutput>) {
    match ended.outcome {
        RunOutcome::Succeeded => {}
        _ if short.is_some() && ended.holds_targets => {
            next_commands(&[(format!("runbook next {run}"), "shows how to continue")]);
        }
        _ if short.is_some() => next_commands(&[
            (format!("runbook resume {run}"), "once the cause is corrected"),
            (format!("runbook undo {run}"), "undoes the run"),
            (format!("runbook show {run}"), "every step in full"),
        ]),
        _ if ended.holds_targets => {
            hint(&format!("unfinished: runbook next {run} shows what is still open, and which command continues"));
        }
        RunOutcome::Failed | RunOutcome::Cancelled | RunOutcome::Stuck => {
            hint(&format!(
                "runbook show {run} shows what was done; once you have corrected the cause, runbook resume {run} \
                 continues; runbook undo {run} undoes it"
            ));
        }
    }
}

/// Prints the last line of a run, and returns its exit code.
pub(super) fn show_last_line(RunResult { verb, ended, unanswered, .. }: &RunResult, json: bool) -> u8 {
    if !json {
        print(&last_line(*verb, ended.outcome, &ended.summary));
    }
    unanswered.as_ref().map_or(exit_code::of(ended.outcome), error::code_of)
}
