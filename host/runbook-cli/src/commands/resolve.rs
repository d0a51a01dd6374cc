//! `runbook resolve`.

use runbook_controller::error::ControllerError;
use runbook_controller::run::{self, ResolveOptions};
use runbook_model::event::RunOutcome;
use runbook_model::exit_code;

use crate::display::{hint, print};
use crate::{args, frontend};

/// Records what the user found out about a change, or releases a held block.
pub(crate) async fn run(args: args::Resolve) -> Result<u8, ControllerError> {
    if args.release {
        let outcome = run::release_block(&args.run, &args.step, &frontend::with_progress(false)).await?;
        let word = if outcome == RunOutcome::Succeeded { "released" } else { "not released" };
        print(&format!("{}: {word}", args.step));
        return Ok(exit_code::of(outcome));
    }
    let options =
        ResolveOptions { run: args.run, step: args.step, host: args.host, done: args.done, because: args.because };
    let run = run::resolve(&options, &frontend::plain()).await?;
    print(&format!("recorded for {}", options.step));
    hint(&format!("runbook next {run} shows which command continues"));
    Ok(exit_code::SUCCESS)
}
