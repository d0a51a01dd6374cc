//! Where runs are kept on the controller: one folder each, for the user alone.

mod begun;
mod order;
mod summary;

use std::path::{Path, PathBuf};

use directories::ProjectDirs;
use jiff::tz::TimeZone;
use runbook_model::event::Record;
use runbook_model::history::History;
use runbook_model::journal;

use crate::error::CliError;

pub(crate) use begun::{Begun, never_started, other_key, vault};
pub(crate) use order::make_newest;
pub(crate) use summary::{RunSummary, SummaryWriter, summaries};

fn project() -> Result<ProjectDirs, CliError> {
    ProjectDirs::from("", "", "runbook")
        .ok_or_else(|| CliError::internal("there is no home directory").hint("set HOME"))
}

/// The folder of all that is kept.
pub(crate) fn state() -> Result<PathBuf, CliError> {
    let project = project()?;
    Ok(project.state_dir().unwrap_or_else(|| project.data_dir()).to_owned())
}

/// The folder of what the user settles.
pub(crate) fn config() -> Result<PathBuf, CliError> {
    Ok(project()?.config_dir().to_owned())
}

/// The folder of what was fetched and is kept.
pub(crate) fn data() -> Result<PathBuf, CliError> {
    Ok(project()?.data_dir().to_owned())
}

/// The folder of all runs.
pub(crate) fn root() -> Result<PathBuf, CliError> {
    Ok(state()?.join("runs"))
}

/// The folder of all runs of rehearsals.
pub(crate) fn rehearsals() -> Result<PathBuf, CliError> {
    Ok(state()?.join("rehearsals/runbook/runs"))
}

/// The key under which previous contents are sealed.
pub(crate) fn key() -> Result<PathBuf, CliError> {
    Ok(state()?.join("key"))
}

/// The journal, or what belongs to it, cannot be kept.
pub(crate) fn cannot_keep(path: &Path, error: &std::io::Error) -> CliError {
    CliError::internal(format!("the journal can't be written: {}: {error}", path.display()))
        .hint("nothing runs without a journal; XDG_STATE_HOME sets where it is kept")
}

/// Makes a folder for the user alone, where it is not there.
pub(crate) fn make_private(folder: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Writes a file for the user alone, whole or not at all; its folder is made where it is not there.
pub(crate) fn write_private(path: &Path, text: &[u8]) -> std::io::Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let folder = path.parent().unwrap_or(Path::new("/"));
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    make_private(folder)?;
    let beside = folder.join(format!(".{name}"));
    let mut options = std::fs::OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&beside)?;
    file.write_all(text).and_then(|()| file.sync_data()).and_then(|()| std::fs::rename(&beside, path))
}

/// What a run did, as its journal tells.
pub(crate) fn history(run: &str) -> Result<History, CliError> {
    let path = root()?.join(run).join(journal::FILE);
    History::of_journal(&read_text(&path)?).map_err(|error| CliError::invalid(format!("{}: {error}", path.display())))
}

/// The run that is meant: the one whose name begins so; the newest that did not come to its end, or the newest of all, where nothing is
/// said.
pub(crate) fn find_open(beginning: Option<&str>) -> Result<String, CliError> {
    if beginning.is_some() {
        return find(beginning);
    }
    let names = names()?;
    let open = summaries(&names)?.iter().position(|summary| summary.as_ref().is_ok_and(|summary| summary.is_open));
    names.into_iter().nth(open.unwrap_or(0)).ok_or_else(no_runs)
}

fn no_runs() -> CliError {
    CliError::usage("nothing was run from this machine yet").hint("runbook exec FILE makes a first run")
}

/// True if this is the name of a run on this computer. It may be any text, such as a path.
pub(crate) fn exists(run: &str) -> bool {
    let is_name = !run.is_empty() && !run.starts_with('.') && !run.contains('/');
    is_name && root().is_ok_and(|root| root.join(run).join(journal::FILE).is_file())
}

/// The time by this computer's clock, in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default()
}

/// The folder of compiled plugins.
pub(crate) fn cache() -> Result<PathBuf, CliError> {
    Ok(project()?.cache_dir().join("components"))
}

/// The folder of file systems for rehearsals.
pub(crate) fn machines() -> Result<PathBuf, CliError> {
    Ok(project()?.cache_dir().join("machines"))
}

/// A name for a new run, with the local time: `20261121-014502123-homelab-dr-3fa9`. Names are for people; [`order`] sorts runs.
pub(crate) fn new_name(runbook: &str) -> String {
    let time = jiff::Timestamp::now().to_zoned(local_time()).strftime("%Y%m%d-%H%M%S%3f").to_string();
    let slug: String = runbook
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' })
        .take(32)
        .collect();
    let tail = rand::random::<u32>() & 0xffff;
    format!("{time}-{}-{tail:04x}", slug.trim_matches('-'))
}

/// The time zone of this machine. Where TZ says nothing, it is read from where the C library reads it: to look up its name,
/// the whole database would be listed, which takes milliseconds.
pub(crate) fn local_time() -> TimeZone {
    let unsaid = std::env::var_os("TZ").is_none();
    let rules = if unsaid { std::fs::read("/etc/localtime").ok() } else { None };
    rules.and_then(|rules| TimeZone::tzif("Local", &rules).ok()).unwrap_or_else(TimeZone::system)
}

/// Names of all runs, the newest first.
pub(crate) fn names() -> Result<Vec<String>, CliError> {
    names_in(&root()?)
}

/// The same in another folder of runs.
pub(crate) fn names_in(root: &Path) -> Result<Vec<String>, CliError> {
    let runs = order::newest_first(root).map_err(|error| CliError::internal(format!("{}: {error}", root.display())))?;
    Ok(runs.into_iter().map(|(_, name)| name).collect())
}

/// The run whose name begins so; the newest where nothing is said.
pub(crate) fn find(beginning: Option<&str>) -> Result<String, CliError> {
    let names = names()?;
    let Some(beginning) = beginning else {
        return names.into_iter().next().ok_or_else(no_runs);
    };
    let mut found = names.iter().filter(|name| name.starts_with(beginning));
    match (found.next(), found.next()) {
        (Some(name), None) => Ok(name.clone()),
        (Some(_), Some(_)) if names.iter().any(|name| name == beginning) => Ok(beginning.to_owned()),
        (Some(a), Some(b)) => Err(CliError::usage(format!("several runs begin with {beginning:?}: {a}, {b}, ..."))),
        (None, _) => Err(CliError::usage(format!("no run begins with {beginning:?}")).hint("runbook runs lists them")),
    }
}

/// The records of a run.
pub(crate) fn read(name: &str) -> Result<Vec<Record>, CliError> {
    read_in(&root()?, name)
}

/// The same in another folder of runs.
pub(crate) fn read_in(root: &Path, name: &str) -> Result<Vec<Record>, CliError> {
    let path = root.join(name).join(journal::FILE);
    let text = read_text(&path)?;
    journal::decode(&text).map_err(|error| CliError::invalid(format!("{}: {error}", path.display())))
}

/// Reads the records of a run with the contents of files, as far as this installation's key decrypts them.
pub(crate) fn read_with_contents(name: &str) -> Result<Vec<Record>, CliError> {
    let folder = root()?.join(name);
    let path = folder.join(journal::FILE);
    let records = journal::decode_with(&read_text(&path)?, Some(&vault(&folder)?));
    records.map_err(|error| CliError::invalid(format!("{}: {error}", path.display())))
}

fn read_text(path: &Path) -> Result<String, CliError> {
    // A torn tail may end in the middle of a character.
    match std::fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) => Err(CliError::invalid(format!("{}: {error}", path.display()))),
    }
}
