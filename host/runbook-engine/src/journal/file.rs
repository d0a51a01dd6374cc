//! Creates, reads and reopens the journal's file.

use std::fs::{DirBuilder, File, OpenOptions};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use runbook_model::history::History;
use runbook_model::journal::{self, Cipher};

use super::JournalError;

/// Creates the directory of a run, readable only by its owner, and an empty journal in it.
///
/// # Errors
///
/// The directory or the file can't be created, or the file exists.
pub fn create(folder: &Path) -> std::io::Result<(PathBuf, File)> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let path = folder.join(journal::FILE);
    let file = OpenOptions::new().create_new(true).append(true).mode(0o600).open(&path)?;

    // The directory entries that lead to the file must survive a power loss, too.
    for folder in [Some(folder), folder.parent()].into_iter().flatten() {
        File::open(folder)?.sync_all()?;
    }
    Ok((path, file))
}

/// Opens the journal of a run for another session, and removes a last line that a crash has cut off.
///
/// Without a cipher, the history has markers in place of the contents of files.
///
/// # Errors
///
/// The file can't be read or written, or is damaged.
pub fn reopen(folder: &Path, cipher: Option<&dyn Cipher>) -> Result<((PathBuf, File), History), JournalError> {
    let path = folder.join(journal::FILE);
    let (bytes, history) = read(&path, cipher)?;
    let failed = |error: std::io::Error| JournalError { path: path.clone(), why: error.to_string() };
    let file = OpenOptions::new().append(true).open(&path).map_err(failed)?;

    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    let intact: usize = lines.zip(0..history.records).map(|(line, _)| line.len()).sum();
    if intact < bytes.len() {
        file.set_len(intact as u64).and_then(|()| file.sync_all()).map_err(failed)?;
    }
    Ok(((path, file), history))
}

/// Returns the bytes of a journal, and the history in them.
pub(super) fn read(path: &Path, cipher: Option<&dyn Cipher>) -> Result<(Vec<u8>, History), JournalError> {
    let failed = |why: String| JournalError { path: path.to_owned(), why };
    let bytes = runbook_files::read_data(path).map_err(|error| failed(error.to_string()))?;
    let history = History::of_journal_with(&String::from_utf8_lossy(&bytes), cipher);
    let history = history.map_err(|error| failed(error.to_string()))?;
    Ok((bytes, history))
}
