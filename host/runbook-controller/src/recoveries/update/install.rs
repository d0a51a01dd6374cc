//! Writes an update. The old files are copied first, and each file is replaced in one step.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::FileChange;
use crate::error::ControllerError;
use crate::files;

const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Makes the changes, and returns the folder with the earlier files.
pub(super) fn install(file: &Path, changes: &[FileChange]) -> Result<PathBuf, ControllerError> {
    let untouched =
        |error| ControllerError::usage(format!("{} can't be updated: {error}; nothing was changed", file.display()));
    let backup = make_backup_folder(file).map_err(untouched)?;

    // Everything that needs room on the disk comes before the first file is replaced.
    let mut staged = Vec::new();
    let prepared = changes.iter().try_for_each(|change| {
        let path = file.with_file_name(&change.path);
        if change.old.is_some() {
            keep(&path, &backup.join(&change.path))?;
        }
        let Some(text) = &change.new else { return Ok(()) };
        // A link stays a link.
        let path = path.canonicalize().unwrap_or(path);
        let temporary = path.with_added_extension(format!("{}.new", std::process::id()));
        staged.push((temporary.clone(), path.clone()));
        stage(&temporary, &path, text)
    });
    if let Err(error) = prepared {
        staged.iter().for_each(|(temporary, _)| drop(fs::remove_file(temporary)));
        let _ = fs::remove_dir_all(&backup);
        return Err(untouched(error));
    }

    let halfway = |path: &Path, error: io::Error| {
        staged.iter().for_each(|(temporary, _)| drop(fs::remove_file(temporary)));
        ControllerError::usage(format!("the update stopped at {}: {error}", path.display()))
            .hint(format!("run it again to finish it; the earlier files are in {}", backup.display()))
    };
    for (temporary, path) in &staged {
        fs::rename(temporary, path).and_then(|()| sync_folder(path)).map_err(|error| halfway(path, error))?;
    }
    for change in changes.iter().filter(|change| change.new.is_none()) {
        let path = file.with_file_name(&change.path);
        fs::remove_file(&path).map_err(|error| halfway(&path, error))?;
        // This only removes a folder that is empty.
        if let Some((folder, _)) = change.path.rsplit_once('/') {
            let _ = fs::remove_dir(file.with_file_name(folder));
        }
    }
    Ok(backup)
}

/// Creates a folder such as `dr.before-update` next to the runbook. Those of earlier updates stay.
fn make_backup_folder(file: &Path) -> io::Result<PathBuf> {
    let mut folder = file.with_extension("before-update");
    let mut number = 1;
    loop {
        match fs::create_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            made => return made.and_then(|()| sync_folder(&folder)).map(|()| folder),
        }
        folder = file.with_extension(format!("before-update-{number}"));
    }
}

fn keep(path: &Path, copy: &Path) -> io::Result<()> {
    fs::create_dir_all(copy.with_file_name(""))?;
    fs::copy(path, copy)?;
    File::open(copy)?.sync_all()?;
    sync_folder(copy)
}

/// Writes the new text of `path` to `temporary`, with the owner, the mode and the line endings that `path` has.
fn stage(temporary: &Path, path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(path.with_file_name(""))?;
    let mut file =
        File::options().write(true).create_new(true).mode(files::mode_for(text.as_bytes())).open(temporary)?;
    if let Ok(old) = path.metadata() {
        // Only root may give a file away.
        let _ = std::os::unix::fs::fchown(&file, Some(old.uid()), Some(old.gid()));
        file.set_permissions(old.permissions())?;
    }

    let old = runbook_files::read_to_string(path).unwrap_or_default();
    let mark = if old.starts_with(BYTE_ORDER_MARK) { BYTE_ORDER_MARK } else { "" };
    let text = if old.contains("\r\n") { text.replace('\n', "\r\n") } else { text.to_owned() };
    file.write_all(format!("{mark}{text}").as_bytes())?;
    file.sync_all()
}

/// Waits until the name of a file is on the disk.
fn sync_folder(file: &Path) -> io::Result<()> {
    File::open(file.with_file_name("."))?.sync_all()
}
