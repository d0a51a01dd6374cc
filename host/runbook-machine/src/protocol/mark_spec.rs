//! Describes the marks that a command writes on the machine. `state/marks.rs` has their format, and reads them back.

use crate::protocol::flush::{self, Flush};
use crate::protocol::item::Library;

/// The shell's file descriptors for standard output and standard error while the output is being saved.
pub(crate) const SAVE_DESCRIPTORS: [u8; 2] = [7, 9];

/// The placeholder for a missing boot id in a mark, because a shell drops empty words.
pub(crate) const NO_BOOT_ID: &str = "-";

/// The shell functions that write marks. `RB_M` holds the run's folder followed by `RECORD.SESSION`.
///
/// `rb_start` writes the start mark, and then checks that its session still holds the lease. So a command that arrives
/// late is either seen by the next session, or refuses to run. On failure, `RB_F` has the reason.
///
/// `rb_keep` opens the descriptors 7 and 9 for saving standard output and standard error. Each leads to a `tee` that
/// ends when the last writer has closed it. Its argument limits the saved size, in blocks of 512 bytes; beyond that,
/// the `tee` still forwards the output. Nobody waits for these processes: the shell's end marker passes through them
/// after all output, and a daemon that the command started may hold them open for ever. They survive a lost connection,
/// which would kill a command that wrote to it directly.
const MARKS: Library = include_str!("../sh/marks.sh");

pub(crate) const LIBRARIES: &[Library] = &[MARKS, flush::FUNCTIONS];

/// The most bytes that frame markers add to a stream.
pub(crate) const MARKER_BYTES: u64 = 64 << 10;

/// Tells a command which marks to write on the machine, and whether to save its output there.
#[derive(Debug, Clone)]
pub(crate) struct MarkSpec {
    /// The run's folder on the machine.
    pub(crate) folder: String,
    pub(crate) session: u32,
    pub(crate) record: u64,
    /// The machine's present boot id.
    pub(crate) boot_id: String,
    /// The number of bytes to save of each output stream, if the exit code alone couldn't replace a lost answer.
    pub(crate) keep: Option<u64>,
    /// The data that must be on disk before the end mark is written.
    pub(crate) flush: Flush,
}

impl MarkSpec {
    /// Returns the number of bytes to save of each stream, including the frame markers.
    pub(crate) fn saved_bytes(&self) -> Option<u64> {
        self.keep.map(|most| most + MARKER_BYTES)
    }

    /// Returns the size to save of each stream, in blocks of 512 bytes.
    pub(crate) fn blocks(&self) -> Option<u64> {
        self.saved_bytes().map(|bytes| bytes / 512)
    }

    /// Returns the path `FOLDER/RECORD.SESSION`, which the names of the saved output files begin with.
    pub(crate) fn path(&self) -> String {
        format!("{}/{}.{}", self.folder, self.record, self.session)
    }

    /// Returns the boot id as it is written in a mark.
    pub(crate) fn boot_id(&self) -> &str {
        if self.boot_id.is_empty() { NO_BOOT_ID } else { &self.boot_id }
    }
}
