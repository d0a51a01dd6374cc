//! `runbook undo`.

use runbook_controller::error::ControllerError;
use runbook_controller::run::{self, UndoOptions, UndoResult};
use runbook_model::event::RunOutcome;
use runbook_model::exit_code;

use crate::display::{Styles, hint, print, safe, status};
use crate::{args, frontend};

/// Undoes a run, and prints what was undone.
pub(crate) async fn run(args: args::Undo) -> Result<u8, ControllerError> {
    let options = UndoOptions {
        faults: args.drill.faults()?,
        run: args.run.clone(),
        moved_runbook: args.moved.file,
        step: args.step.clone(),
        force: args.force,
        redo: args.redo,
    };
    let UndoResult { run, session } = run::undo(options, &frontend::with_progress(args.json)).await?;
    let Some((ended, unwound)) = session else {
        let what = if args.redo { "it has no undo to revert" } else { "nothing that it changed is left" };
        print(&format!("nothing to undo in the run {run}: {what}"));
        if args.run.is_none() {
            hint("runbook runs lists earlier ones; runbook undo RUN undoes one of them");
        }
        return Ok(exit_code::SUCCESS);
    };

    let word = match (ended.outcome, args.redo) {
        (RunOutcome::Succeeded, false) => "undone",
        (RunOutcome::Succeeded, true) => "redone",
        _ if unwound.cancelled => "cancelled",
        _ => "stuck",
    };
    if unwound.cancelled {
        hint(&format!("{} continues", run::undo_command(&run, args.step.as_deref(), args.redo)));
    } else if let Some(why) = &unwound.stuck {
        let bad = Styles::BAD;
        status(&format!("{bad}stuck:{bad:#} {why}"));
        hint(&format!("runbook next {run} shows what to do by hand, and which command continues"));
    }
    if !args.json {
        unwound.notes.iter().for_each(|note| print(&format!("note: {}", safe(note))));
        // Scripts read this last line, so its wording stays.
        print(&format!("{word}: {} changes taken back, {} left as they are", unwound.undone, unwound.left));
    }
    Ok(if unwound.cancelled { exit_code::CANCELLED } else { exit_code::of(ended.outcome) })
}
