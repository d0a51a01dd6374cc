//! Words to the run itself.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Command, SourceRef, Target};

/// A word to the run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "note", rename_all = "snake_case")]
pub enum Note {
    /// A message for journal and display.
    Log {
        /// How much it matters.
        level: Level,
        /// The message.
        message: String,
    },
    /// What the step is doing, and how far it is.
    Progress {
        /// What it is doing.
        message: String,
        /// How much is done, in `unit`.
        done: u64,
        /// How much there is, where that is known.
        total: Option<u64>,
        /// Such as "bytes".
        unit: String,
    },
    /// Wait.
    Pause {
        /// How long.
        milliseconds: u32,
    },
    /// The first value under this key for this step of this run.
    Baseline {
        /// The key.
        key: String,
        /// The value, where it is the first.
        value: Value,
    },
    /// Issues a proof that something lies somewhere, such as a backup.
    Receipt {
        /// Of what sort: "backup".
        kind: String,
        /// Of what: "pvc/home/chime".
        subject: String,
        /// Where it lies.
        place: SourceRef,
        /// When it was made, in milliseconds since 1970.
        made_at: u64,
        /// How that is known.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        known_by: Option<String>,
    },
    /// The same for what is no file, such as a snapshot.
    Proof {
        /// Of what sort.
        kind: String,
        /// Of what.
        subject: String,
        /// The machine that it is on.
        on: Target,
        /// Only looks, and prints the same as long as the thing is there.
        #[serde(rename = "look")]
        read: Box<Command>,
        /// When it was made, in milliseconds since 1970.
        made_at: u64,
        /// How that is known.
        known_by: String,
    },
    /// Asks a person to change something. It is a change as others are: it needs the receipts of its step.
    ByHand {
        /// What to do, in words.
        instructions: String,
    },
}

/// How much a message matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// For the plugin's author.
    Debug,
    /// For whoever reads the journal.
    Info,
    /// For the person who watches.
    Warn,
}
