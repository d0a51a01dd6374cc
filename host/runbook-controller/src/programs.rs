//! Identifies the `runbook` programs that are copied to other machines.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use crate::error::ControllerError;

/// Returns the beginning of a file.
fn head(file: &Path) -> Result<Vec<u8>, ControllerError> {
    let mut head = Vec::new();
    let read = std::fs::File::open(file).and_then(|file| file.take(4096).read_to_end(&mut head));
    read.map(|_| head).map_err(|error| ControllerError::usage(format!("{}: {error}", file.display())))
}

/// Returns each program with its architecture, as `uname -m` names it. Without any, that is the running program.
pub(crate) fn with_architectures(named: &[PathBuf]) -> Result<Vec<(&'static str, PathBuf)>, ControllerError> {
    let own = std::env::current_exe().map_err(ControllerError::internal)?;
    let identify = |file: &PathBuf| {
        let file = std::path::absolute(file).map_err(ControllerError::internal)?;
        let head = head(&file)?;
        match (head.starts_with(b"\x7fELF"), head.get(18)) {
            (true, Some(0x3e)) => Ok(("x86_64", file)),
            (true, Some(0xb7)) => Ok(("aarch64", file)),
            _ => Err(ControllerError::usage(format!("{} is no program for Linux on x86-64 or Arm", file.display()))),
        }
    };
    if named.is_empty() { std::slice::from_ref(&own) } else { named }.iter().map(identify).collect()
}

/// True if a program needs the C library of the system that it was built on.
pub(crate) fn is_dynamic(file: &Path) -> Result<bool, ControllerError> {
    Ok(head(file)?.windows(8).any(|window| window == b"/ld-linu"))
}
