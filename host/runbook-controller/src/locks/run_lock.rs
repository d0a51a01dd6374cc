//! The lock that allows one process at a time to work on a run.

use std::fs::File;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::error::ControllerError;

/// An exclusive `flock` on a run's folder. The system releases it when the process ends, even by a crash.
pub(crate) struct RunLock {
    _folder: File,
}

impl RunLock {
    /// Locks the run in this folder, or fails at once if another process has it.
    pub(crate) fn take(folder: &Path) -> Result<Self, ControllerError> {
        let file =
            File::open(folder).map_err(|error| ControllerError::invalid(format!("{}: {error}", folder.display())))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => {
                let run = folder.file_name().unwrap_or_default().to_string_lossy();
                Err(ControllerError::refused(format!(
                    "another process is working on the run {run}; nothing was touched"
                ))
                .hint("wait until it has finished, or stop it with Ctrl-C where it runs"))
            }
            // On a file system without `flock`, the target locks are the only protection.
            Ok(()) | Err(_) => Ok(Self { _folder: file }),
        }
    }
}

/// True if a process holds the lock of the run in this folder.
pub(super) fn is_locked(folder: &Path) -> bool {
    let Ok(file) = File::open(folder) else { return false };
    flock(&file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK)
}
