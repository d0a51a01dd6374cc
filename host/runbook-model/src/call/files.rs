//! Calls that read and write files on a machine or the controller.

use serde::{Deserialize, Serialize};

use super::{SourceRef, Text};
use crate::bytes::Bytes;

/// A read of a file or directory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "look", rename_all = "snake_case")]
pub enum FilesRead {
    /// Reads the metadata of a path.
    Stat {
        /// The absolute path.
        path: String,
    },
    /// Reads the content of a file.
    Read {
        /// The absolute path.
        path: String,
        /// The maximum size in bytes. A larger file is an error.
        limit: u64,
    },
    /// Lists the entries of a directory.
    List {
        /// The absolute path.
        path: String,
    },
    /// Computes the SHA-256 of a file's content.
    Sha256 {
        /// The absolute path.
        path: String,
    },
    /// Opens a file as the source of a copy, and pins its size and SHA-256.
    Source {
        /// The absolute path.
        path: String,
    },
}

impl FilesRead {
    /// Returns the path that is read.
    pub fn path(&self) -> &str {
        match self {
            Self::Stat { path }
            | Self::Read { path, .. }
            | Self::List { path }
            | Self::Sha256 { path }
            | Self::Source { path } => path,
        }
    }
}

/// A write that brings a path into a wanted state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FilesWrite {
    /// The absolute path.
    pub path: String,
    /// The wanted state of the path.
    pub want: FileWant,
}

/// The wanted state of a path.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "want", rename_all = "snake_case")]
pub enum FileWant {
    /// A regular file.
    File {
        /// The content of the file.
        content: Content,
        /// The mode, owner and group.
        attributes: Attributes,
        /// A command that must accept the new file before it is moved into place, with `{}` for its path. Empty if
        /// there is no such command.
        validate: Vec<String>,
    },
    /// A directory. Missing parents are created too.
    Directory {
        /// The mode, owner and group.
        attributes: Attributes,
    },
    /// A symbolic link.
    Link {
        /// The path that the link points to, exactly as stored in it.
        target: String,
    },
    /// The path doesn't exist.
    Absent,
    /// The path doesn't exist, but only an empty directory is removed; one with entries is a conflict. Plugins can't
    /// ask for this: it undoes the creation of a directory.
    AbsentIfEmpty,
    /// A directory tree, restored from a tar archive. Plugins can't ask for this: it undoes the removal of a directory.
    Tree {
        /// The archive that was stored in [`FilePrior::content`](super::FilePrior::content).
        archive: Bytes,
    },
}

/// The wanted content of a file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    /// Literal bytes.
    Bytes(Bytes),
    /// A text whose secrets the host fills in.
    Text(Text),
    /// A copy of another file.
    CopyOf(SourceRef),
}

/// The wanted mode, owner and group. An attribute that is `None` stays as it is, or gets the system's default on a new
/// file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    /// The permission bits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
    /// The name or numeric id of the owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The name or numeric id of the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}
