//! `runbook undo`.

use runbook_engine::run::Undo;
use runbook_model::event::{RunOutcome, Verb};
use runbook_model::exit_code;
use runbook_model::history::History;

use crate::args;
use crate::commands::drill;
use crate::commands::exec::{holds_targets, journal_broke};
use crate::commands::opened::Opened;
use crate::display::{self, Styles, hint, print};
use crate::error::CliError;
use crate::gate::Gatekeeper;
use crate::locks::Locks;
use crate::prompts::Terminal;
use crate::runs_dir::{self, Begun};
use crate::session;

/// Takes back what a run did.
pub(crate) async fn undo(args: args::Undo) -> Result<u8, CliError> {
    let faults = drill::faults(&args.drill)?;
    let opened = Opened::new(runs_dir::find_open(args.run.as_deref())?, &args.moved)?;
    let run = opened.run.clone();
    // A run that broke off before it changed anything holds its targets until somebody says that it is over.
    let is_open = !args.redo && args.step.is_none() && opened.past.state.holds_targets();
    if !is_open && opened.past.in_effect(args.redo).next().is_none() && opened.past.waiting().next().is_none() {
        let what = if args.redo { "it has no undo to take back" } else { "nothing that it changed is left" };
        print(&format!("nothing to undo in the run {run}: {what}"));
        if args.run.is_none() {
            hint("runbook runs lists earlier ones; runbook undo RUN undoes one of them");
        }
        return Ok(exit_code::SUCCESS);
    }
    if let Some(step) = args.step.as_deref().filter(|step| !knows(&opened.past, &opened.begun, step)) {
        return Err(CliError::usage(format!("the run {run} has no step `{step}`"))
            .hint(format!("runbook show {run} lists them")));
    }
    let session = opened.session(session::of_begun_without_plugins(&opened.begun)?, &[]).await?;
    let (watcher, bars) = display::progress(args.json);
    let gate = Gatekeeper::new(false, &[], bars.clone());
    let locks = Locks::take(&run, &session.inventory, &session.used(), false)?;
    let verb = if args.redo { Verb::Redo } else { Verb::Undo };
    let mut launch = opened.launch(verb, gate, Terminal::new(bars));
    launch.watchers = vec![watcher];
    launch.force = args.force;
    launch.faults = faults;
    let launched = launch.start(session)?;
    let what = Undo { step: args.step.clone(), force: args.force, redo: args.redo };
    let result = launched.engine.undo(&launched.runbook, &what, launched.header.clone()).await;
    launched.close().await;
    locks.give_back(holds_targets(&run, result.as_ref().ok().map(|(ended, _)| ended)));
    let (ended, unwound) = result.map_err(journal_broke)?;
    let word = match (ended.outcome, args.redo) {
        (RunOutcome::Succeeded, false) => "undone",
        (RunOutcome::Succeeded, true) => "redone",
        _ if unwound.cancelled => "cancelled",
        _ => "stuck",
    };
    if unwound.cancelled {
        hint(&format!("{} continues", command(&run, args.step.as_deref(), args.redo)));
    } else if let Some(why) = &unwound.stuck {
        use std::io::Write as _;
        let bad = Styles::BAD;
        let _ = writeln!(anstream::stderr().lock(), "{bad}stuck:{bad:#} {why}");
        hint(&format!("runbook next {run} shows what to do by hand, and which command continues"));
    }
    if !args.json {
        unwound.notes.iter().for_each(|note| print(&format!("note: {}", display::safe(note))));
        print(&format!("{word}: {} changes taken back, {} left as they are", unwound.taken_back, unwound.left));
    }
    Ok(if unwound.cancelled { exit_code::CANCELLED } else { exit_code::of(ended.outcome) })
}

/// The command that undoes this of a run.
pub(super) fn command(run: &str, step: Option<&str>, redo: bool) -> String {
    let step = step.map(|step| format!(" --step {step}")).unwrap_or_default();
    format!("runbook undo {run}{step}{}", if redo { " --redo" } else { "" })
}

fn knows(past: &History, begun: &Begun, step: &str) -> bool {
    past.past.keys().any(|instance| instance.is_of(step)) || begun.runbook.block(step).is_some()
}
