//! `runbook undo`.

use runbook_controller::error::ControllerError;
use runbook_controller::run::{self, UndoOptions, UndoResult};
use runbook_model::event::RunOutcome;
use runbook_model::exit_code;

use crate::display::{Styles, Width, hint, next_commands, print, safe, status, wrapped_status};
use crate::{args, frontend};

const EARLIER: &str = "runbook runs lists earlier ones; runbook undo RUN undoes one of them";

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
    let (frontend, short) = frontend::with_output(args.json, args.detail.verbose);
    let result = run::undo(options, &frontend).await;
    short.iter().for_each(|short| short.flush());
    let UndoResult { run, session } = result?;
    let Some((ended, unwound)) = session else {
        let what = if args.redo { "it has no undo to revert" } else { "nothing that it changed is left" };
        print(&format!("nothing to undo in the run {run}: {what}"));
        if args.run.is_none() {
            hint(EARLIER);
        }
        return Ok(exit_code::SUCCESS);
    };

    let word = match (ended.outcome, args.redo) {
        (RunOutcome::Succeeded, false) => "undone",
        (RunOutcome::Succeeded, true) => "redone",
        _ if unwound.cancelled => "cancelled",
        _ => "stuck",
    };
    if let Some(short) = &short {
        short.print_closing(&run);
        if unwound.cancelled {
            next_commands(&[(run::undo_command(&run, args.step.as_deref(), args.redo), "continues")]);
        } else if let Some(why) = &unwound.stuck {
            if !short.names_obstacle() {
                wrapped_status(&format!("stuck: {}", safe(why)));
            }
            next_commands(&[(format!("runbook next {run}"), "shows how to continue")]);
        }
    } else if unwound.cancelled {
        hint(&format!("{} continues", run::undo_command(&run, args.step.as_deref(), args.redo)));
    } else if let Some(why) = &unwound.stuck {
        let bad = Styles::BAD;
        status(&format!("{bad}stuck:{bad:#} {why}"));
        hint(&format!("runbook next {run} shows what to do by hand, and which command continues"));
    }
    if word == "undone" && unwound.undone == 0 && args.run.is_none() {
        hint(&format!("nothing has changed: the last run, {run}, had nothing to take back"));
        hint(EARLIER);
    }
    if !args.json {
        for note in unwound.notes.iter().map(|note| format!("note: {}", safe(note))) {
            print(&if short.is_some() { Width::of(&std::io::stdout()).wrap(&note, 4) } else { note });
        }
        // Scripts read this last line, so its wording stays.
        print(&format!("{word}: {} changes taken back, {} left as they are", unwound.undone, unwound.left));
    }
    Ok(if unwound.cancelled { exit_code::CANCELLED } else { exit_code::of(ended.outcome) })
}
