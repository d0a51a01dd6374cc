//! Changes in events: what one alters, what was found of one in doubt, and the receipts that one may need.

use serde::{Deserialize, Serialize};

use crate::call::{Command, SourceRef};

/// What a change alters, for a person.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diff {
    /// One line: "create /etc/foo (12 bytes, 0644)".
    pub summary: String,
    /// A unified diff, where there is text to compare. Never holds a secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// What was found of a change in doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Settlement {
    /// It was carried out; its answer follows.
    Done,
    /// It was not; it may be intended again.
    NotDone,
    /// Nobody can tell, and doing it again does no harm.
    Again,
    /// Nobody can tell: a person must say.
    Unclear,
}

/// A proof that something lies somewhere, such as a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// Of what sort: "backup".
    pub kind: String,
    /// Of what: "pvc/home/chime".
    pub subject: String,
    /// Where it lies, with its size and digest.
    pub place: SourceRef,
    /// When it was made, in milliseconds since 1970.
    pub made_at: u64,
    /// How that is known: "as stated", "by the file's time".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_by: Option<String>,
    /// Where it is no file: a command that only looks, and prints the same as long as the thing is there. The digest of `place` is that of
    /// what it prints.
    #[serde(rename = "look", default, skip_serializing_if = "Option::is_none")]
    pub read: Option<Box<Command>>,
}
