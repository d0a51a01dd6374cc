//! Helpers for reading and writing files on this computer.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use runbook_model::text;

use crate::error::ControllerError;

/// The reason why a text file couldn't be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadTextError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0}")]
    NotText(String),
}

/// Reads a file that the user wrote, in whatever encoding their editor chose.
pub(crate) fn read_text(file: &Path) -> Result<String, ReadTextError> {
    text::read(&runbook_files::read(file)?).map_err(|why| ReadTextError::NotText(why.to_string()))
}

/// Writes a file at a path that the user chose, so a failure is a usage error.
pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<(), ControllerError> {
    std::fs::write(path, content).map_err(|error| ControllerError::usage(format!("{}: {error}", path.display())))
}

/// Creates a file and its folders. Fails if the file exists.
pub(crate) fn write_new(path: &str, text: &str) -> Result<(), ControllerError> {
    write_new_bytes(Path::new(path), text.as_bytes())
}

/// Creates a file and its folders, and makes a script executable. Fails if the file exists.
pub(crate) fn write_new_bytes(path: &Path, bytes: &[u8]) -> Result<(), ControllerError> {
    let failed = |error: io::Error| ControllerError::usage(format!("{} cannot be written: {error}", path.display()));
    if let Some(folder) = path.parent().filter(|folder| !folder.is_empty()) {
        std::fs::create_dir_all(folder).map_err(failed)?;
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode_for(bytes)).open(path).map_err(failed)?;
    file.write_all(bytes).map_err(failed)
}

/// Returns the mode for a new file, before the umask. A file that begins with `#!` is executable.
pub(crate) fn mode_for(content: &[u8]) -> u32 {
    if content.starts_with(b"#!") { 0o777 } else { 0o666 }
}

/// Creates a folder and its parents with mode 0700, unless they exist.
pub(crate) fn make_private(folder: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Writes a file atomically with mode 0600, and creates its folder if necessary.
pub(crate) fn write_private(path: &Path, text: &[u8]) -> std::io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("/"));
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    make_private(folder)?;
    let temporary = folder.join(format!(".{name}"));
    let mut options = std::fs::OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(text).and_then(|()| file.sync_data()).and_then(|()| std::fs::rename(&temporary, path))
}

/// True if a program of this name is in a folder of `$PATH`.
pub(crate) fn is_on_path(name: &str) -> bool {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths).any(|folder| folder.join(name).is_file())
}

/// Returns the entries of a folder whose names have this start and end, in order.
pub(crate) fn named_like(folder: &Path, start: &str, end: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let is_meant = |name: &str| name.starts_with(start) && name.ends_with(end);
    let mut paths =
        Vec::from_iter(entries.filter(|it| is_meant(&it.file_name().to_string_lossy())).map(|it| it.path()));
    paths.sort();
    paths
}
