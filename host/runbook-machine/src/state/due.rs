//! Notes that a step is due, such as "restart the service, because its configuration changed". A note is written before
//! the change that makes the step necessary. It stays until the step has succeeded, in any run and from any controller.
//!
//! The notes are in the folder `due`, next to the lease, in the state folder of the user who writes files. There is one
//! file for each step and host, `STEP@HOST`, because an inventory may list a machine under several names. It holds the
//! run and journal record of the change, and the step that made it.

use std::collections::BTreeMap;
use std::sync::Arc;

use runbook_model::call::CallError;
use runbook_traits::backend::{CallContext, ChangeMark, DueNote};

use crate::machine::Machine;
use crate::protocol::item::{JobItem, Library};
use crate::shell::pool::Lane;
use crate::state::lease::{STATE_FOLDER, script_fields};

/// The most characters of a step's name in a note.
const MAX_CHARS: usize = 200;

/// Lists the notes. It answers `K`, and then the name and text of each note.
const READ: &str = include_str!("../sh/due-read.sh");

/// Writes notes. The arguments are the name and text of each. It answers `K`, or `X` and the reason for a failure.
const WRITE: &str = include_str!("../sh/due-write.sh");

/// Removes a note, unless its text has changed. The arguments are the name and the expected text. It answers `K`.
const CLEAR: &str = include_str!("../sh/due-clear.sh");

const LIBRARIES: &[Library] = &[STATE_FOLDER];

/// This session's cache of the due notes on one machine.
#[derive(Default)]
pub(crate) struct DueNoteCache(tokio::sync::Mutex<CachedNotes>);

#[derive(Default)]
struct CachedNotes {
    /// The notes that were read from the machine. `None` until the first read.
    found: Option<BTreeMap<String, DueNote>>,
    /// The notes that this session has written.
    written: BTreeMap<String, DueNote>,
}

/// Writes a note for each step that a change makes necessary, unless this session has already written it.
pub(crate) async fn write(
    machine: &Arc<Machine>,
    notes: &DueNoteCache,
    mark: &ChangeMark,
    ctx: &CallContext,
) -> Result<(), CallError> {
    let here = || mark.due.iter().filter(|follow_up| follow_up.is_at(&machine.target));
    if here().next().is_none() {
        return Ok(());
    }

    let mut cache = machine.wait(notes.0.lock(), ctx, "its notes").await?;
    let new: Vec<DueNote> = here()
        .filter(|follow_up| !cache.written.contains_key(&follow_up.step))
        .map(|follow_up| DueNote {
            step: follow_up.step.clone(),
            after: sanitise(&follow_up.after),
            run: mark.run.clone(),
            record: mark.record,
        })
        .collect();

    if new.is_empty() {
        return Ok(());
    }
    let what = "noting what is due";
    let arguments: Vec<String> = new.iter().flat_map(|due| [file_name(machine, &due.step), note_text(due)]).collect();
    let answer =
        script_fields(machine, machine.privileged(), Lane::Write, || item(what, WRITE, &arguments), ctx).await?;
    if let [refused, why] = answer.as_slice()
        && refused == "X"
    {
        return Err(CallError::Failed(format!("{what} on {}: {}", machine.name, sanitise(why))));
    }
    cache.written.extend(new.into_iter().map(|due| (due.step.clone(), due)));
    Ok(())
}

/// Returns the note of a step, if there is one.
pub(crate) async fn read(
    machine: &Arc<Machine>,
    notes: &DueNoteCache,
    step: &str,
    ctx: &CallContext,
) -> Result<Option<DueNote>, CallError> {
    let mut cache = machine.wait(notes.0.lock(), ctx, "its notes").await?;
    if let Some(written) = cache.written.get(step) {
        return Ok(Some(written.clone()));
    }
    if cache.found.is_none() {
        let what = "looking for what is due";
        let answer = script_fields(machine, machine.privileged(), Lane::Read, || item(what, READ, &[]), ctx).await?;
        let listed = answer.get(1..).unwrap_or_default().as_chunks().0.iter().filter_map(|[name, note]| {
            let (step, host) = name.rsplit_once('@')?;
            if host == machine.name { parse(step, note) } else { None }
        });
        cache.found = Some(listed.map(|due| (due.step.clone(), due)).collect());
    }
    Ok(cache.found.as_ref().and_then(|found| found.get(step).cloned()))
}

/// Removes the note of a step.
pub(crate) async fn clear(
    machine: &Arc<Machine>,
    notes: &DueNoteCache,
    due: &DueNote,
    ctx: &CallContext,
) -> Result<(), CallError> {
    let mut cache = machine.wait(notes.0.lock(), ctx, "its notes").await?;
    // Even if the removal fails, the next change that makes the step necessary must write the note again.
    cache.written.remove(&due.step);
    let arguments = [file_name(machine, &due.step), note_text(due)];
    let what = "noting what is done";
    script_fields(machine, machine.privileged(), Lane::Write, || item(what, CLEAR, &arguments), ctx).await?;
    if let Some(found) = &mut cache.found {
        found.remove(&due.step);
    }
    Ok(())
}

fn item(what: &str, text: &'static str, arguments: &[String]) -> JobItem {
    JobItem::script(what, text, arguments.iter().map(|argument| argument.clone().into_bytes()).collect())
        .with_libraries(LIBRARIES)
}

fn file_name(machine: &Machine, step: &str) -> String {
    format!("{step}@{}", machine.name)
}

fn note_text(due: &DueNote) -> String {
    format!("{} {} {}", due.run, due.record, due.after)
}

/// Parses a note. A garbled note still means that the step is due.
fn parse(step: &str, text: &str) -> Option<DueNote> {
    let mut words = text.splitn(3, ' ');
    let (run, record, after) = (words.next()?, words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let after = if after.is_empty() { "something".to_owned() } else { sanitise(after) };
    Some(DueNote { step: step.to_owned(), after, run: sanitise(run), record: record.parse().unwrap_or(u64::MAX) })
}

/// Replaces control characters, and shortens the text.
fn sanitise(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(MAX_CHARS).collect()
}
