//! `runbook next`.

use std::collections::HashMap;
use std::io::Write;

use runbook_controller::error::ControllerError;
use runbook_controller::{run, run_folders};
use runbook_model::event::{Instance, RunOutcome, StepOutcome, Verb};
use runbook_model::exit_code;
use runbook_model::history::{History, StackEntry};
use runbook_model::words::count;

use crate::args;
use crate::display::{Styles, elapsed, safe};

/// Shows where a run stopped, what is unfinished, and which command continues it.
pub(crate) fn run(args: &args::Next) -> Result<u8, ControllerError> {
    let run = run_folders::find_open(args.run.as_deref())?;
    let history = run_folders::history(&run)?;
    let mut out = anstream::stdout().lock();
    let _ = write_next(&mut out, &run, &history, history.last_at.saturating_sub(history.began_at));
    Ok(exit_code::SUCCESS)
}

fn write_next(out: &mut impl Write, run: &str, history: &History, elapsed_ms: u64) -> std::io::Result<()> {
    let (bold, dim) = (Styles::BOLD, Styles::DIM);
    let state = &history.state;
    if history.records == 0 {
        return writeln!(out, "{bold}{run}{bold:#} never started, and changed nothing: start again with runbook exec");
    }
    let word = describe_state(history);
    writeln!(
        out,
        "{bold}{run}{bold:#} {word} {dim}after {}, session {}{dim:#}",
        elapsed(elapsed_ms),
        state.sessions()
    )?;
    write_steps(out, history)?;

    let open: Vec<String> = unfinished_items(history).collect();
    if !open.is_empty() {
        writeln!(out, "\n{bold}Still open:{bold:#}")?;
        for line in &open {
            writeln!(out, "  {line}")?;
        }
    }
    write_stuck(out, run, history)?;
    writeln!(out, "\n{bold}What continues it:{bold:#}")?;
    write_commands(out, run, history)
}

/// True if the last session was an undo or redo that didn't succeed.
fn is_undoing(history: &History) -> bool {
    matches!(history.verb, Some(Verb::Undo | Verb::Redo)) && history.state.finished() != Some(RunOutcome::Succeeded)
}

/// Describes the state of a run, in words that follow its name.
fn describe_state(history: &History) -> &'static str {
    let (state, undoing) = (&history.state, is_undoing(history));
    match history.exec_outcome.or(state.finished()) {
        _ if state.is_abandoned() => "was abandoned",
        _ if state.finished().is_none() => "is unfinished",
        _ if undoing && !history.stuck.is_empty() => "is stuck: its undo needs you",
        _ if undoing || (history.exec_outcome.is_none() && history.step.is_some()) => "is partly undone",
        _ if history.exec_outcome.is_none() && history.verb == Some(Verb::Redo) => "was redone",
        _ if history.exec_outcome.is_none() => "was undone",
        None => "is unfinished",
        Some(RunOutcome::Succeeded) => "is finished",
        Some(RunOutcome::Failed) => "failed",
        Some(RunOutcome::Stuck) => "is stuck: it needs you",
        Some(RunOutcome::Cancelled) => "was cancelled",
    }
}

/// Lists the steps, each with the worst outcome of its instances.
fn write_steps(out: &mut impl Write, history: &History) -> std::io::Result<()> {
    let (state, dim) = (&history.state, Styles::DIM);
    let mut outcomes: HashMap<&str, Option<StepOutcome>> = HashMap::new();
    for (instance, past) in &history.instances {
        let worst = outcomes.entry(instance.step.split(['/', '[']).next().unwrap_or_default()).or_default();
        *worst = (*worst).max(past.ended.as_ref().map(|ended| ended.outcome));
    }
    for step in &history.steps {
        let of_step = |instance: &Instance| instance.is_of(&step.id);
        let (sign, style) = match outcomes.get(step.id.as_str()).copied().flatten() {
            Some(outcome) => Styles::outcome(outcome),
            None => ("·", Styles::DIM),
        };
        let was_running = state.open().any(of_step);
        let note = if was_running { "  was running when it broke off" } else { "" };
        writeln!(out, "  {style}{sign}{style:#} {} {dim}{}{dim:#}{note}", step.id, step.uses)?;
    }
    Ok(())
}

/// Lists the steps that need the user, with their manual instructions.
fn write_stuck(out: &mut impl Write, run: &str, history: &History) -> std::io::Result<()> {
    let (state, bad) = (&history.state, Styles::BAD);
    for (instance, stuck) in &history.stuck {
        writeln!(out, "\n{bad}{instance} needs you:{bad:#} {}", safe(&stuck.why))?;
        for line in &stuck.manual {
            writeln!(out, "  {}", safe(line))?;
        }
        if let Some(call) = stuck.call {
            let on = instance.host.as_ref().map(|host| format!(" --host {host}")).unwrap_or_default();
            let step = &instance.step;
            if state.is_in_doubt(&(instance.clone(), call)) {
                writeln!(
                    out,
                    "  runbook resolve {run} {step}{on} --done | --not-done   once you know whether it was done"
                )?;
            } else {
                writeln!(out, "  runbook resolve {run} {step}{on} --done   once you have undone it by hand")?;
            }
        }
    }
    Ok(())
}

/// Lists the commands that continue or undo the run.
fn write_commands(out: &mut impl Write, run: &str, history: &History) -> std::io::Result<()> {
    if history.state.is_abandoned() {
        writeln!(out, "  nothing: it was abandoned")
    } else if is_undone(history) {
        match history.in_effect(false).count() {
            0 => writeln!(out, "  nothing is left to undo")?,
            left => writeln!(out, "  nothing is left to undo; {} stayed: runbook show {run}", count(left, "change"))?,
        }
        if !history.is_complete() {
            writeln!(out, "  runbook resume {run}   runs it again")?;
        }
        match history.in_effect(true).next() {
            Some(_) => writeln!(out, "  runbook undo {run} --redo   reverts the undo"),
            None => Ok(()),
        }
    } else if history.is_complete() {
        writeln!(out, "  nothing is left to do; runbook undo {run} undoes it")
    } else if is_undoing(history) {
        writeln!(out, "  {}", run::repeat_undo_command(run, history))
    } else {
        writeln!(out, "  runbook resume {run}   continues it")?;
        match history.in_effect(false).next() {
            Some(_) => writeln!(out, "  runbook undo {run}     undoes what it did"),
            None if history.in_effect(true).next().is_some() => {
                writeln!(out, "  runbook undo {run} --redo   reverts the undo")
            }
            None => Ok(()),
        }
    }
}

/// True if the last session was an undo of the whole run, and succeeded. Changes that it couldn't undo are still in
/// effect.
fn is_undone(history: &History) -> bool {
    let succeeded = history.state.finished() == Some(RunOutcome::Succeeded) && !history.state.holds_targets();
    history.verb == Some(Verb::Undo) && history.step.is_none() && succeeded
}

/// Describes the changes that are in doubt or deferred, and the blocks that haven't ended.
fn unfinished_items(history: &History) -> impl Iterator<Item = String> + '_ {
    let state = &history.state;
    let last = |id: &(Instance, u32)| history.stack.iter().rev().find(|entry| entry.id() == *id);
    let words = |entry: Option<&StackEntry>| match entry {
        Some(entry) => match entry.sent() {
            Some(made) => made.diff.summary.clone(),
            None => entry.change().map(|change| change.effect.summary.clone()).unwrap_or_default(),
        },
        None => "a change".to_owned(),
    };
    let doubt = state.in_doubt().map(move |id| {
        format!("in doubt: {} {}: there was no answer, so it may or may not have been done", id.0, words(last(id)))
    });
    let waits = history.pending_deferred().map(|entry| {
        let what = entry.change().map(|change| change.effect.summary.clone()).unwrap_or_default();
        format!("deferred: {} {what}", entry.instance)
    });
    let blocks = state.blocks().map(|block| format!("the block {block} hasn't ended"));
    doubt.chain(waits).chain(blocks)
}
