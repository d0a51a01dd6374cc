//! Notes that steps are due: "restart it, since its configuration changed". They lie beside the lease, are written before the change that
//! makes a step necessary, and stay until it has succeeded, whichever run does that, from whichever controller.
//!
//! `due` in the state folder of the user who changes files holds a file for each step and host, `STEP@HOST`, since a machine may stand in an
//! inventory under several names: the run and the record of the change, and the step that made it.

use std::collections::BTreeMap;
use std::sync::Arc;

use runbook_model::call::CallError;
use runbook_traits::backend::DueNote;
use runbook_traits::backend::{CallContext, ChangeMark};

use crate::command::{Item, Library};
use crate::lease::{FOLDER, ask};
use crate::machine::Machine;
use crate::shells::Lane;

/// Characters of a step's name in a note.
const LONGEST: usize = 200;

/// Answers `K`, then name and text of each note.
const LOOK: &str = include_str!("sh/due-look.sh");

/// Arguments: name and text of each note. Answers `K`, or `X` and why it cannot be written.
const OWE: &str = include_str!("sh/due-owe.sh");

/// Arguments: name and text of a note. One that says something else by now stays. Answers `K`.
const FULFIL: &str = include_str!("sh/due-fulfil.sh");

const NEEDS: &[Library] = &[FOLDER];

/// What this session knows of the notes of one machine.
#[derive(Default)]
pub(crate) struct Dues(tokio::sync::Mutex<Known>);

#[derive(Default)]
struct Known {
    /// As they were found; none: nobody has looked.
    found: Option<BTreeMap<String, DueNote>>,
    /// Those that this session wrote.
    written: BTreeMap<String, DueNote>,
}

/// Writes down which steps a change makes necessary, where that is not noted already.
pub(crate) async fn owe(machine: &Arc<Machine>, mark: &ChangeMark, ctx: &CallContext) -> Result<(), CallError> {
    let here = || mark.due.iter().filter(|owed| owed.is_at(&machine.target));
    if here().next().is_none() {
        return Ok(());
    }
    let mut known = machine.wait(machine.dues.0.lock(), ctx, "its notes").await?;
    let new: Vec<DueNote> = here()
        .filter(|owed| !known.written.contains_key(&owed.step))
        .map(|owed| DueNote {
            step: owed.step.clone(),
            after: plain(&owed.after),
            run: mark.run.clone(),
            record: mark.record,
        })
        .collect();
    if new.is_empty() {
        return Ok(());
    }
    let what = "noting what is due";
    let arguments: Vec<String> = new.iter().flat_map(|due| [file(machine, &due.step), text(due)]).collect();
    let answer = ask(machine, machine.privileged(), Lane::Change, || item(what, OWE, &arguments), ctx).await?;
    if let [refused, why] = answer.as_slice()
        && refused == "X"
    {
        return Err(CallError::Failed(format!("{what} on {}: {}", machine.name, plain(why))));
    }
    known.written.extend(new.into_iter().map(|due| (due.step.clone(), due)));
    Ok(())
}

/// The note of a step.
pub(crate) async fn read(machine: &Arc<Machine>, step: &str, ctx: &CallContext) -> Result<Option<DueNote>, CallError> {
    let mut known = machine.wait(machine.dues.0.lock(), ctx, "its notes").await?;
    if let Some(written) = known.written.get(step) {
        return Ok(Some(written.clone()));
    }
    if known.found.is_none() {
        let what = "looking for what is due";
        let answer = ask(machine, machine.privileged(), Lane::ReadOp, || item(what, LOOK, &[]), ctx).await?;
        let notes = answer.get(1..).unwrap_or_default().chunks_exact(2).filter_map(|note| {
            let (step, host) = note[0].rsplit_once('@')?;
            if host == machine.name { parse(step, &note[1]) } else { None }
        });
        known.found = Some(notes.map(|due| (due.step.clone(), due)).collect());
    }
    Ok(known.found.as_ref().and_then(|found| found.get(step).cloned()))
}

/// Removes the note of a step.
pub(crate) async fn fulfil(machine: &Arc<Machine>, due: &DueNote, ctx: &CallContext) -> Result<(), CallError> {
    let mut known = machine.wait(machine.dues.0.lock(), ctx, "its notes").await?;
    // Whatever becomes of it: the next change that makes the step necessary writes it again.
    known.written.remove(&due.step);
    let arguments = [file(machine, &due.step), text(due)];
    let what = "noting what is done";
    ask(machine, machine.privileged(), Lane::Change, || item(what, FULFIL, &arguments), ctx).await?;
    if let Some(found) = &mut known.found {
        found.remove(&due.step);
    }
    Ok(())
}

fn item(what: &str, text: &'static str, arguments: &[String]) -> Item {
    Item::script(what, text, arguments.iter().map(|argument| argument.clone().into_bytes()).collect()).with(NEEDS)
}

fn file(machine: &Machine, step: &str) -> String {
    format!("{step}@{}", machine.name)
}

fn text(due: &DueNote) -> String {
    format!("{} {} {}", due.run, due.record, due.after)
}

/// A note as it was found. What cannot be read says that something is due all the same.
fn parse(step: &str, text: &str) -> Option<DueNote> {
    let mut words = text.splitn(3, ' ');
    let (run, record, after) = (words.next()?, words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let after = if after.is_empty() { "something".to_owned() } else { plain(after) };
    Some(DueNote { step: step.to_owned(), after, run: plain(run), record: record.parse().unwrap_or(u64::MAX) })
}

/// On one line, and not too long.
fn plain(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(LONGEST).collect()
}
