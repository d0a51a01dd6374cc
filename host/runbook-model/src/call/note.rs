//! Calls that go to the run itself instead of a target.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Command, SourceRef, Target};

/// A message or request to the run itself.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "note", rename_all = "snake_case")]
pub enum Note {
    /// Writes a message to the journal and the display.
    Log {
        /// The severity of the message.
        level: Level,
        /// The text of the message.
        message: String,
    },
    /// Reports the progress of the step.
    Progress {
        /// A description of the current activity.
        message: String,
        /// The amount that is done, in `unit`.
        done: u64,
        /// The total amount, if it is known.
        total: Option<u64>,
        /// The unit of both amounts, such as "bytes".
        unit: String,
    },
    /// Waits for some time.
    Pause {
        /// The length of the wait.
        milliseconds: u32,
    },
    /// Stores a value under a key, and returns the first value that this step stored under that key in this run.
    Baseline {
        /// The key, which is private to the step.
        key: String,
        /// The value to store if the key is new.
        value: Value,
    },
    /// Issues a receipt: evidence that a file such as a backup exists.
    Receipt {
        /// The kind of receipt, such as "backup".
        kind: String,
        /// The thing that the receipt is about, such as "pvc/home/chime".
        subject: String,
        /// The file that the receipt vouches for.
        place: SourceRef,
        /// The time at which the file was made, in milliseconds since 1970.
        made_at: u64,
        /// The source of that time, such as "by the file's time".
        #[serde(default, skip_serializing_if = "Option::is_none")]
        known_by: Option<String>,
    },
    /// Issues a receipt for something that isn't a file, such as a snapshot.
    Proof {
        /// The kind of receipt, such as "backup".
        kind: String,
        /// The thing that the receipt is about.
        subject: String,
        /// The machine that has the snapshot or other item.
        on: Target,
        /// A read-only command whose output stays the same as long as the item exists.
        #[serde(rename = "look")]
        read: Box<Command>,
        /// The time at which the item was made, in milliseconds since 1970.
        made_at: u64,
        /// The source of that time, such as "as stated".
        known_by: String,
    },
    /// Asks a person to make a change. Like any other change, it needs the receipts that its step demands.
    ByHand {
        /// The instructions for the person.
        instructions: String,
    },
}

/// The severity of a log message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// The message is for the plugin's author.
    Debug,
    /// The message is for readers of the journal.
    Info,
    /// The message is for the person who watches the run.
    Warn,
}
