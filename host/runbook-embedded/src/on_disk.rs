//! Finds the archive of a debug program that doesn't have it built in.

use std::fs::File;
use std::io;

use memmap2::Mmap;

use crate::index::MAGIC;

/// The file that `runbook-debug-files` writes.
const PATH: &str = env!("RUNBOOK_DEBUG_FILES");

/// Returns bytes that end with the archive. The tests append it to the program, which they copy to other hosts.
pub(crate) fn archive() -> io::Result<&'static [u8]> {
    let appended = map("/proc/self/exe").ok().filter(|program| program.ends_with(MAGIC));
    let mapped = appended.map_or_else(|| map(PATH), Ok).map_err(|error| {
        io::Error::other(format!(
            "this is a debug build, which reads its plugins from {PATH}: {error}. \
             `cargo build -p runbook-cli` builds a program that has them inside"
        ))
    })?;
    Ok(Box::leak(Box::new(mapped)))
}

#[allow(unsafe_code, reason = "each start would otherwise read all plugins, and most runs need few")]
fn map(path: &str) -> io::Result<Mmap> {
    // SAFETY: Neither file changes in place. Linux refuses to write a running program, and a build renames a new
    // archive over the old one.
    unsafe { Mmap::map(&File::open(path)?) }
}
