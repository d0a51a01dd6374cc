//! The layout of the archive with the program's files. The build scripts share this module.
//!
//! The archive has the contents of the files, then the index as JSON, and then a footer: the size of the contents and
//! that of the index, each as 8 bytes in little-endian order, and [`MAGIC`]. So it can be read from its end.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The last bytes of an archive.
pub(crate) const MAGIC: &[u8] = b"runbook files\n";

/// The place of a file among the contents.
pub(crate) type Span = Range<usize>;

/// The fields are those of `runbook_plugins::embedded::Embedded`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) plugins: Vec<PluginEntry>,
    pub(crate) former_names: Span,
    pub(crate) recoveries: Vec<RecoveryEntry>,
    pub(crate) recoveries_of_0_4: Vec<RecoveryEntry>,
    pub(crate) rust: ProjectEntry,
    pub(crate) python: ProjectEntry,
    pub(crate) js: ProjectEntry,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PluginEntry {
    pub(crate) name: String,
    pub(crate) outline: Span,
    pub(crate) deflated: Span,
    pub(crate) size: usize,
    pub(crate) sha256: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RecoveryEntry {
    pub(crate) name: String,
    pub(crate) tested_against: String,
    pub(crate) text: Span,
    pub(crate) extra_files: Vec<FileEntry>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ProjectEntry {
    pub(crate) template: Vec<FileEntry>,
    pub(crate) vendor: Vec<FileEntry>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FileEntry {
    pub(crate) path: String,
    pub(crate) content: Span,
}
