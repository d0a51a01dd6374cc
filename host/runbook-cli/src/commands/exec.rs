//! `runbook exec`.

use runbook_controller::error::ControllerError;
use runbook_controller::gate::Approvals;
use runbook_controller::grants::UnusedGrants;
use runbook_controller::prune::ScheduledRuns;
use runbook_controller::run::{self, RunResult, StartOptions};
use runbook_controller::session;
use runbook_model::event::RunOutcome;
use runbook_model::exit_code;
use runbook_model::summary::last_line;

use crate::display::{hint, print, status};
use crate::{args, error, frontend};

/// Starts a new run.
pub(crate) async fn run(args: args::Exec) -> Result<u8, ControllerError> {
    let faults = args.drill.faults()?;
    let scheduled = args.prune_after.map(|age| ScheduledRuns::of(&args.inputs.file, &age)).transpose()?;
    let frontend = frontend::with_progress(args.inputs.json);
    let session = session::prepare(&args.inputs.request(), &frontend).await?;

    let approvals = Approvals { all: args.yes, steps: args.approve };
    let options = StartOptions { approvals, abandon: args.abandon, faults, scheduled: scheduled.clone() };
    let result = run::start(session, &args.inputs.file, options, &frontend).await;
    let code = result.map(|result| show_result(&result, args.inputs.json));
    // Old runs are also pruned after an error, which may have been a full disk.
    scheduled.inspect(ScheduledRuns::prune);
    code
}

/// Prints how a run ended and what the user can do next, and returns the exit code.
pub(super) fn show_result(result: &RunResult, json: bool) -> u8 {
    let RunResult { run, verb, ended, recovery_line, unused_grants, unanswered } = result;
    if let Some(line) = recovery_line {
        status(line);
    }
    if !unused_grants.is_empty() {
        let describe =
            |plugin: &UnusedGrants| format!("{} of {} of `{}`", plugin.unused.len(), plugin.granted, plugin.plugin);
        let list = unused_grants.iter().map(describe).collect::<Vec<_>>().join(", ");
        hint(&format!("grants that this run did not use: {list}; runbook grant --unused {run} lists them"));
    }
    if let Some(error) = unanswered {
        error::report(error);
    }

    match ended.outcome {
        RunOutcome::Succeeded => {}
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
    if !json {
        print(&last_line(*verb, ended.outcome, &ended.summary));
    }
    unanswered.as_ref().map_or(exit_code::of(ended.outcome), error::code_of)
}
