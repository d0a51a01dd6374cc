//! Reads untrusted files with a size limit.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

/// Reads at most `most + 1` bytes of a file, so that the caller can detect a file that is too large. Pipes and devices
/// are refused, because they may never end.
///
/// # Errors
///
/// Fails if the file can't be read, or isn't a regular file.
pub fn read_file(path: &Path, most: usize) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(most as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
