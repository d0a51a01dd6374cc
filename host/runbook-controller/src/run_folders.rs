//! Finds and reads the runs of this computer. Each run has a private folder with its journal.

mod order;
mod settings;
mod summary;

use std::path::{Path, PathBuf};

use runbook_engine::vault::Vault;
use runbook_model::call::Prior;
use runbook_model::event::Record;
use runbook_model::history::History;
use runbook_model::journal;

use crate::error::ControllerError;
use crate::{clock, dirs};

pub(crate) use order::make_newest;
pub(crate) use settings::{RunSettings, never_started, other_key, vault};
pub(crate) use summary::SummaryWriter;
pub use summary::{RunSummary, summaries};

/// Builds the error for a journal, or a file that belongs to it, that can't be written.
pub(crate) fn cannot_keep(path: &Path, error: &std::io::Error) -> ControllerError {
    ControllerError::internal(format!("the journal can't be written: {}: {error}", path.display()))
        .hint("nothing runs without a journal; XDG_STATE_HOME sets where it is kept")
}

/// Reads the history of a run from its journal.
pub fn history(run: &str) -> Result<History, ControllerError> {
    let path = dirs::runs()?.join(run).join(journal::FILE);
    History::of_journal(&read_journal_text(&path)?)
        .map_err(|error| ControllerError::invalid(format!("{}: {error}", path.display())))
}

/// Finds a run by the beginning of its name. Without one, returns the newest unfinished run, or else the newest run.
pub fn find_open(prefix: Option<&str>) -> Result<String, ControllerError> {
    if prefix.is_some() {
        return find(prefix);
    }
    let names = names()?;
    let open = summaries(&names)?.iter().position(|summary| summary.as_ref().is_ok_and(|summary| summary.is_open));
    names.into_iter().nth(open.unwrap_or(0)).ok_or_else(no_runs)
}

fn no_runs() -> ControllerError {
    ControllerError::usage("nothing was run from this machine yet").hint("runbook exec FILE makes a first run")
}

/// True if this computer has a run of this name. The name may be untrusted text, such as a path.
pub fn exists(run: &str) -> bool {
    let is_name = !run.is_empty() && !run.starts_with('.') && !run.contains('/');
    is_name && dirs::runs().is_ok_and(|root| root.join(run).join(journal::FILE).is_file())
}

/// Makes a name for a new run from the local time, such as `20261121-014502123-homelab-dr-3fa9`. Names aren't used for
/// sorting; see [`order`].
pub(crate) fn new_name(runbook: &str) -> String {
    let time = jiff::Timestamp::now().to_zoned_datetime(clock::local_time()).strftime("%Y%m%d-%H%M%S%3f").to_string();
    let slug: String = runbook
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' })
        .take(32)
        .collect();
    let tail = rand::random::<u32>() & 0xffff;
    format!("{time}-{}-{tail:04x}", slug.trim_matches('-'))
}

/// Returns the names of all runs, the newest first.
pub fn names() -> Result<Vec<String>, ControllerError> {
    names_in(&dirs::runs()?)
}

/// Returns the names of the runs in `root`, the newest first.
pub(crate) fn names_in(root: &Path) -> Result<Vec<String>, ControllerError> {
    let runs =
        order::newest_first(root).map_err(|error| ControllerError::internal(format!("{}: {error}", root.display())))?;
    Ok(runs.into_iter().map(|(_, name)| name).collect())
}

/// Finds a run by the beginning of its name. Without one, returns the newest run.
pub fn find(prefix: Option<&str>) -> Result<String, ControllerError> {
    let names = names()?;
    let Some(prefix) = prefix else {
        return names.into_iter().next().ok_or_else(no_runs);
    };
    let mut found = names.iter().filter(|name| name.starts_with(prefix));
    match (found.next(), found.next()) {
        (Some(name), None) => Ok(name.clone()),
        (Some(_), Some(_)) if names.iter().any(|name| name == prefix) => Ok(prefix.to_owned()),
        (Some(a), Some(b)) => Err(ControllerError::usage(format!("several runs begin with {prefix:?}: {a}, {b}, ..."))),
        (None, _) => {
            Err(ControllerError::usage(format!("no run begins with {prefix:?}")).hint("runbook runs lists them"))
        }
    }
}

/// Returns the absolute path of the runbook that a run was last started or resumed with.
pub fn runbook_path(run: &str) -> Result<PathBuf, ControllerError> {
    Ok(RunSettings::load(run)?.path)
}

/// Reads the journal records of a run.
pub fn read(name: &str) -> Result<Vec<Record>, ControllerError> {
    read_in(&dirs::runs()?, name)
}

/// Reads the journal records of a run in `root`.
pub(crate) fn read_in(root: &Path, name: &str) -> Result<Vec<Record>, ControllerError> {
    let path = root.join(name).join(journal::FILE);
    let text = read_journal_text(&path)?;
    journal::decode(&text).map_err(|error| ControllerError::invalid(format!("{}: {error}", path.display())))
}

/// Reads the journal records of a run, with the file contents that this computer's key can decrypt.
pub(crate) fn read_with_contents(name: &str) -> Result<Vec<Record>, ControllerError> {
    let folder = dirs::runs()?.join(name);
    let path = folder.join(journal::FILE);
    let records = journal::decode_with(&read_journal_text(&path)?, Some(&vault(&folder)?));
    records.map_err(|error| ControllerError::invalid(format!("{}: {error}", path.display())))
}

fn read_journal_text(path: &Path) -> Result<String, ControllerError> {
    // After a crash, the journal may end in the middle of a character.
    match runbook_files::read_data(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) => Err(ControllerError::invalid(format!("{}: {error}", path.display()))),
    }
}

/// Decrypts and returns the file content or object that the change with this record number replaced. It may contain
/// secrets: the user may need it to undo the change by hand.
pub fn previous_content(run: &str, record: u64) -> Result<Vec<u8>, ControllerError> {
    let history = history(run)?;
    let nothing = |why: &str| ControllerError::usage(format!("record {record} of the run {run} {why}"));
    let entry = history.stack.iter().find(|entry| entry.record == record).ok_or_else(|| nothing("is no change"))?;
    let kept = entry.kept.as_ref().filter(|_| entry.sent().is_some()).ok_or_else(|| nothing("kept nothing"))?;

    let sealed = |error| ControllerError::invalid(format!("record {record} of the run {run}: {error}"));
    let vault = Vault::open(&dirs::key()?, dirs::runs()?.join(run).join("blobs")).map_err(sealed)?;
    let bytes = match vault.load::<Prior>(kept).map_err(sealed)? {
        Prior::File(prior) => prior.content.map(|content| content.0),
        Prior::PodFile { content, .. } => content.map(|content| content.0),
        Prior::Object { live: Some(live), .. } => {
            Some(serde_json::to_vec_pretty(&live).map_err(ControllerError::internal)?)
        }
        Prior::Object { live: None, .. } | Prior::None | Prior::DoneWhen(_) | Prior::Process { .. } => None,
    };
    bytes.ok_or_else(|| nothing("kept nothing: there was nothing there, or it was too large"))
}
