//! The parts of events that describe changes: diffs, outcomes of changes in doubt, and receipts.

use serde::{Deserialize, Serialize};

use crate::call::{Command, SourceRef};

/// The difference that a change makes, described for a person.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diff {
    /// A summary of one line, such as "create /etc/foo (12 bytes, 0644)".
    pub summary: String,
    /// A unified diff, if there is text to compare. It never contains a secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// The outcome that was found for a change in doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Settlement {
    /// The change was carried out. Its answer follows in the journal.
    Done,
    /// The change wasn't carried out, and may be sent again.
    NotDone,
    /// The outcome is unknown, but repeating the change does no harm.
    Again,
    /// The outcome is unknown, and a person must state it.
    Unclear,
}

/// Evidence that something such as a backup exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The kind of receipt, such as "backup".
    pub kind: String,
    /// The thing that the receipt is about, such as "pvc/home/chime".
    pub subject: String,
    /// The location, size and digest of the backup or other item.
    pub place: SourceRef,
    /// The time at which the item was made, in milliseconds since 1970.
    pub made_at: u64,
    /// The source of that time: "as stated" or "by the file's time".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_by: Option<String>,
    /// For an item that isn't a file: a read-only command whose output stays the same as long as the item exists. The
    /// digest in `place` is then that of the output.
    #[serde(rename = "look", default, skip_serializing_if = "Option::is_none")]
    pub read: Option<Box<Command>>,
}
