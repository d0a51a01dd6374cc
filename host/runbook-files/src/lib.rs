//! Reads whole files of this computer, up to a limit. A wrong path, such as that of a disk image, gets a quick refusal.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use runbook_features as _;

/// The most bytes of a file that people write: a runbook, a configuration, a key or a password.
const MAX_DOCUMENT: u64 = 16 << 20;

/// The most bytes of a file that programs write, such as a journal.
const MAX_DATA: u64 = 1 << 30;

/// Reads a file that people write. It may be a pipe.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_up_to(path.as_ref(), MAX_DOCUMENT)
}

/// Reads such a file, which must be UTF-8.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    read(path).and_then(utf8)
}

/// Reads what a program prints in place of such a file.
pub fn read_stream(stream: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.take(MAX_DOCUMENT + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_DOCUMENT { Err(too_large(MAX_DOCUMENT)) } else { Ok(bytes) }
}

/// Reads a file that programs write.
pub fn read_data(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_up_to(path.as_ref(), MAX_DATA)
}

/// Reads such a file, which must be UTF-8.
pub fn read_data_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    read_data(path).and_then(utf8)
}

/// Fails if a file that a library is going to read is too large. Other faults are left to that library.
pub fn check_size(path: impl AsRef<Path>) -> io::Result<()> {
    let is_large = path.as_ref().metadata().is_ok_and(|found| found.len() > MAX_DOCUMENT);
    if is_large { Err(too_large(MAX_DOCUMENT)) } else { Ok(()) }
}

fn read_up_to(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    let mut bytes = Vec::new();
    if size <= limit {
        bytes.try_reserve_exact(size as usize)?;
        file.take(limit + 1).read_to_end(&mut bytes)?;
    }
    if size.max(bytes.len() as u64) > limit { Err(too_large(limit)) } else { Ok(bytes) }
}

fn too_large(limit: u64) -> io::Error {
    io::Error::new(ErrorKind::FileTooLarge, format!("it is larger than {} MiB", limit >> 20))
}

fn utf8(bytes: Vec<u8>) -> io::Result<String> {
    String::from_utf8(bytes).map_err(|_| io::Error::new(ErrorKind::InvalidData, "it isn't valid UTF-8"))
}
