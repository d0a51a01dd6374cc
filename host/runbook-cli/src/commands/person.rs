//! What a person asks and says of a run: `runbook next`, `done` and `resolve`.

use std::collections::HashMap;
use std::io::Write;

use runbook_engine::journal::{Journal, Start};
use runbook_engine::run::ByHand;
use runbook_model::event::{Event, Instance, RunOutcome, StepOutcome, Verb};
use runbook_model::exit_code;
use runbook_model::history::{History, StackEntry};
use runbook_model::redact::Redactor;
use runbook_model::words::count;

use crate::args;
use crate::commands::exec::{holds_targets, journal_broke};
use crate::commands::opened::Opened;
use crate::commands::undo;
use crate::display::{self, Styles, elapsed, hint, print};
use crate::error::CliError;
use crate::gate::Gatekeeper;
use crate::locks::{Locks, boot_id};
use crate::prompts::Terminal;
use crate::runs_dir;
use crate::session;

/// Tells where a run is, what of it is still open, and which command goes on.
pub(crate) fn next(args: &args::Next) -> Result<u8, CliError> {
    let run = runs_dir::find_open(args.run.as_deref())?;
    let history = runs_dir::history(&run)?;
    let mut out = anstream::stdout().lock();
    let _ = write_next(&mut out, &run, &history, history.last_at.saturating_sub(history.began_at));
    Ok(exit_code::SUCCESS)
}

fn write_next(out: &mut impl Write, run: &str, history: &History, elapsed_ms: u64) -> std::io::Result<()> {
    let (bold, dim, bad) = (Styles::BOLD, Styles::DIM, Styles::BAD);
    let state = &history.state;
    if history.records == 0 {
        return writeln!(out, "{bold}{run}{bold:#} never started, and changed nothing: start again with runbook exec");
    }
    let undoing =
        matches!(history.verb, Some(Verb::Undo | Verb::Redo)) && state.finished() != Some(RunOutcome::Succeeded);
    let word = match history.carried_out.or(state.finished()) {
        _ if state.is_abandoned() => "was abandoned",
        _ if state.finished().is_none() => "is unfinished",
        _ if undoing && !history.stuck.is_empty() => "is stuck: its undo needs you",
        _ if undoing || (history.carried_out.is_none() && history.step.is_some()) => "is partly undone",
        _ if history.carried_out.is_none() && history.verb == Some(Verb::Redo) => "was redone",
        _ if history.carried_out.is_none() => "was undone",
        None => "is unfinished",
        Some(RunOutcome::Succeeded) => "is finished",
        Some(RunOutcome::Failed) => "failed",
        Some(RunOutcome::Stuck) => "is stuck: it needs you",
        Some(RunOutcome::Cancelled) => "was cancelled",
    };
    writeln!(
        out,
        "{bold}{run}{bold:#} {word} {dim}after {}, session {}{dim:#}",
        elapsed(elapsed_ms),
        state.sessions()
    )?;
    let mut outcomes: HashMap<&str, Option<StepOutcome>> = HashMap::new();
    for (instance, past) in &history.past {
        let worst = outcomes.entry(instance.step.split(['/', '[']).next().unwrap_or_default()).or_default();
        *worst = (*worst).max(past.ended.as_ref().map(|ended| ended.outcome));
    }
    for step in &history.steps {
        let of_step = |instance: &Instance| instance.is_of(&step.id);
        let (sign, style) = match outcomes.get(step.id.as_str()).copied().flatten() {
            Some(outcome) => Styles::outcome(outcome),
            None => ("·", Styles::DIM),
        };
        let at_work = state.open().any(of_step);
        let note = if at_work { "  was running when it broke off" } else { "" };
        writeln!(out, "  {style}{sign}{style:#} {} {dim}{}{dim:#}{note}", step.id, step.uses)?;
    }
    let open: Vec<String> = open_things(history).collect();
    if !open.is_empty() {
        writeln!(out, "\n{bold}Still open:{bold:#}")?;
        for line in &open {
            writeln!(out, "  {line}")?;
        }
    }
    for (instance, stuck) in &history.stuck {
        writeln!(out, "\n{bad}{instance} needs you:{bad:#} {}", display::safe(&stuck.why))?;
        for line in &stuck.manual {
            writeln!(out, "  {}", display::safe(line))?;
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
    writeln!(out, "\n{bold}What continues it:{bold:#}")?;
    if state.is_abandoned() {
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
            Some(_) => writeln!(out, "  runbook undo {run} --redo   takes the undo back"),
            None => Ok(()),
        }
    } else if history.is_complete() {
        writeln!(out, "  nothing is left to do; runbook undo {run} undoes it")
    } else if undoing {
        writeln!(out, "  {}", undo_again(run, history))
    } else {
        writeln!(out, "  runbook resume {run}   continues it")?;
        match history.in_effect(false).next() {
            Some(_) => writeln!(out, "  runbook undo {run}     undoes what it did"),
            None if history.in_effect(true).next().is_some() => {
                writeln!(out, "  runbook undo {run} --redo   takes the undo back")
            }
            None => Ok(()),
        }
    }
}

/// True if the last session was an undo of the whole run, and succeeded. Changes that it couldn't undo are still in effect.
fn is_undone(history: &History) -> bool {
    let succeeded = history.state.finished() == Some(RunOutcome::Succeeded) && !history.state.holds_targets();
    history.verb == Some(Verb::Undo) && history.step.is_none() && succeeded
}

/// The command of the last undo: another one could undo more, or go the other way.
fn undo_again(run: &str, history: &History) -> String {
    undo::command(run, history.step.as_deref(), history.verb == Some(Verb::Redo))
}

fn open_things(history: &History) -> impl Iterator<Item = String> + '_ {
    let state = &history.state;
    let last = |id: &(Instance, u32)| history.stack.iter().rev().find(|entry| entry.id() == *id);
    let words = |entry: Option<&StackEntry>| match entry {
        Some(entry) => match entry.made() {
            Some(made) => made.diff.summary.clone(),
            None => entry.change().map(|change| change.effect.summary.clone()).unwrap_or_default(),
        },
        None => "a change".to_owned(),
    };
    let doubt = state.in_doubt().map(move |id| {
        format!("in doubt: {} {}: there was no answer, so it may or may not have been done", id.0, words(last(id)))
    });
    let waits = history.waiting().map(|entry| {
        let what = entry.change().map(|change| change.effect.summary.clone()).unwrap_or_default();
        format!("waiting for its time: {} {what}", entry.instance)
    });
    let blocks = state.blocks().map(|block| format!("the block {block} hasn't ended"));
    doubt.chain(waits).chain(blocks)
}

/// Records what a person did in place of a step.
pub(crate) async fn done(args: args::Done) -> Result<u8, CliError> {
    let mut opened = Opened::new(runs_dir::find_open(args.run.as_deref())?, &args.moved)?;
    let run = opened.run.clone();
    let of_step = |instance: &Instance| instance.step == args.step;
    if opened.past.state.in_doubt().any(|(instance, _)| of_step(instance)) {
        return Err(CliError::usage(format!("a change of {} is in doubt", args.step)).hint(format!(
            "first record whether it was done: runbook resolve {run} {} --done | --not-done",
            args.step
        )));
    }
    let session = opened.session(session::of_begun(&opened.begun)?, &[]).await?;
    if session.runbook.step(&args.step).is_none() {
        return Err(CliError::usage(format!("the runbook has no step `{}`", args.step)));
    }
    let (watcher, bars) = display::progress(false);
    let locks = Locks::take(&run, &session.inventory, &session.used(), false)?;
    // The step is recorded with the paths of this session.
    opened.begun.save(&opened.folder)?;
    let gate = Gatekeeper::new(false, &[], bars.clone());
    let mut launch = opened.launch(Verb::Done, gate, Terminal::new(bars));
    launch.watchers = vec![watcher];
    let mut launched = launch.start(session)?;
    let by_hand = ByHand { step: args.step.clone(), because: args.because };
    let inputs = std::mem::take(&mut launched.inputs);
    let result = launched.engine.done_by_hand(&launched.runbook, inputs, launched.header.clone(), &by_hand).await;
    launched.close().await;
    locks.give_back(holds_targets(&run, result.as_ref().ok().map(|(ended, _)| ended)));
    let (_, wrong) = result.map_err(journal_broke)?;
    if wrong.is_empty() {
        print(&format!("{}: done by hand, and the step agrees", args.step));
        hint(&format!("runbook resume {run} continues after it"));
        return Ok(exit_code::SUCCESS);
    }
    for wrong in &wrong {
        let bad = Styles::BAD;
        let _ = writeln!(anstream::stderr().lock(), "{bad}not yet:{bad:#} {}", display::safe(wrong));
    }
    print(&format!("{}: the step still finds something to do", args.step));
    Ok(exit_code::STEP_FAILED)
}

/// Records what a person knows of a change.
pub(crate) async fn resolve(args: args::Resolve) -> Result<u8, CliError> {
    let opened = Opened::new(runs_dir::find(Some(&args.run))?, &args::Moved::default())?;
    if args.release {
        return release(opened, &args.step).await;
    }
    let run = opened.run.clone();
    let is_meant = |instance: &Instance| {
        instance.step == args.step && args.host.as_ref().is_none_or(|host| instance.host.as_ref() == Some(host))
    };
    let doubts = opened.past.state.in_doubt().filter(|(instance, _)| is_meant(instance));
    let stuck = opened.past.stuck.iter().filter(|(instance, _)| is_meant(instance)).filter_map(|(instance, stuck)| {
        let id = (instance.clone(), stuck.call?);
        opened.past.state.is_in_effect(&id).then_some(id)
    });
    let calls: Vec<(Instance, u32)> = doubts.cloned().chain(stuck).collect();
    let [(instance, call)] = calls.as_slice() else {
        let error = match calls.is_empty() {
            true => format!("nothing of {} waits for you", args.step),
            false => format!("{} waits for you on several hosts", args.step),
        };
        let hosts: Vec<&str> = calls.iter().filter_map(|(instance, _)| instance.host.as_deref()).collect();
        let error = CliError::usage(error).hint(format!("runbook next {run} shows what does"));
        return Err(if hosts.is_empty() {
            error
        } else {
            error.hint(format!("name one: --host {}", hosts.join(" or ")))
        });
    };
    let (instance, call, because) = (instance.clone(), *call, args.because.clone());
    let event = match (opened.past.state.is_in_doubt(&(instance.clone(), call)), args.done) {
        (true, done) => Event::Resolved { instance, call, done, because },
        (false, true) => Event::TakenBack { instance, call, how: format!("by hand: {because}") },
        (false, false) => {
            return Err(CliError::usage("if it isn't undone, there is nothing to record")
                .hint(format!("{} tries again", undo_again(&run, &opened.past))));
        }
    };
    let outcome = opened.past.state.finished().unwrap_or(RunOutcome::Stuck);
    let reopened = Event::Reopened {
        verb: opened.past.verb.unwrap_or(Verb::Done),
        session: opened.past.state.sessions() + 1,
        program: env!("CARGO_PKG_VERSION").to_owned(),
        sha256: opened.past.sha256.clone(),
        steps: opened.past.steps.clone(),
        plugins: opened.past.plugins.clone(),
        edits: Vec::new(),
        force: false,
        step: opened.past.step.clone(),
        pid: std::process::id(),
        boot_id: boot_id(),
    };
    let finished = Event::RunFinished { outcome, summary: Default::default(), elapsed_ms: 0 };
    let start = Start::after(&opened.past);
    let journal = Journal::new(Some(opened.file), start, Redactor::default(), Vec::new());
    for event in [reopened, event, finished] {
        journal.append(event, true).await.map_err(journal_broke)?;
    }
    print(&format!("recorded for {}", args.step));
    hint(&format!("runbook next {run} shows which command continues"));
    Ok(exit_code::SUCCESS)
}

async fn release(opened: Opened, block: &str) -> Result<u8, CliError> {
    let run = opened.run.clone();
    if !opened.past.state.blocks().any(|open| open == block) {
        return Err(CliError::usage(format!("the block `{block}` is not open in the run {run}")));
    }
    let session = opened.session(session::of_begun_without_plugins(&opened.begun)?, &[]).await?;
    let (watcher, bars) = display::progress(false);
    let locks = Locks::take(&run, &session.inventory, &session.used(), false)?;
    let gate = Gatekeeper::new(false, &[], bars.clone());
    let mut launch = opened.launch(Verb::Done, gate, Terminal::new(bars));
    launch.watchers = vec![watcher];
    let launched = launch.start(session)?;
    let result = launched.engine.release(&launched.runbook, block, launched.header.clone()).await;
    launched.close().await;
    locks.give_back(holds_targets(&run, result.as_ref().ok()));
    let ended = result.map_err(journal_broke)?;
    print(&format!("{block}: {}", if ended.outcome == RunOutcome::Succeeded { "released" } else { "not released" }));
    Ok(exit_code::of(ended.outcome))
}
