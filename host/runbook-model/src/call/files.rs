//! Calls to a tree of files.

use serde::{Deserialize, Serialize};

use super::{SourceRef, Text};
use crate::bytes::Bytes;

/// An observation in a tree of files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "look", rename_all = "snake_case")]
pub enum FilesRead {
    /// What lies at a path.
    Stat {
        /// Absolute path.
        path: String,
    },
    /// A file's content.
    Read {
        /// Absolute path.
        path: String,
        /// More bytes are an error.
        limit: u64,
    },
    /// A directory's entries.
    List {
        /// Absolute path.
        path: String,
    },
    /// SHA-256 of a file's content.
    Sha256 {
        /// Absolute path.
        path: String,
    },
    /// Opens a file as a source: pins size and SHA-256.
    Source {
        /// Absolute path.
        path: String,
    },
}

impl FilesRead {
    /// The path that is looked at.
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

/// A change in a tree of files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FilesWrite {
    /// Absolute path.
    pub path: String,
    /// What is to be there.
    pub want: FileWant,
}

/// What is to be at a path.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "want", rename_all = "snake_case")]
pub enum FileWant {
    /// A regular file.
    File {
        /// What it contains.
        content: Content,
        /// Mode and owner.
        attributes: Attributes,
        /// Run on the new file before it takes its place, `{}` standing for its path; empty: nothing is run.
        validate: Vec<String>,
    },
    /// A directory, its parents included.
    Directory {
        /// Mode and owner.
        attributes: Attributes,
    },
    /// A symbolic link.
    Link {
        /// Where it points, as written in it.
        target: String,
    },
    /// Nothing.
    Absent,
    /// Nothing, where what is there is an empty directory; a directory that holds something is a conflict. No plugin can ask for it: it
    /// takes back the making of a directory.
    AbsentIfEmpty,
    /// A directory with all that is below it, as a tar archive has it. No plugin can ask for it: it takes back the removal of one.
    Tree {
        /// What [`FilePrior::content`](super::FilePrior::content) kept.
        archive: Bytes,
    },
}

/// What a file is to contain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    /// Bytes.
    Bytes(Bytes),
    /// A text, with secrets put in by the host.
    Text(Text),
    /// The same as that source.
    CopyOf(SourceRef),
}

/// Left out means: as it is, or the system's default for a new one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    /// Permission bits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
    /// Name or number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Name or number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}
