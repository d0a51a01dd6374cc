//! Tells whether a runbook, or any local file that it names, has changed.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use runbook_packs::lock::LOCK;

use super::FileCheck;
use crate::error::ControllerError;
use crate::frontend::Frontend;

/// A runbook with its includes and inventory, and the inode, size and change time of each of its files.
#[derive(Debug, PartialEq)]
pub struct FileStamps {
    runbook: serde_json::Value,
    files: BTreeMap<PathBuf, Option<(u64, u64, i64, i64)>>,
}

impl FileStamps {
    /// Loads a runbook, and looks at its files.
    pub fn of(file: &Path, frontend: &Frontend) -> Result<Self, ControllerError> {
        let loaded = super::load(file, FileCheck::Exists, frontend)?;
        let runbook = serde_json::to_value(&loaded.runbook).map_err(ControllerError::internal)?;
        let in_home = |path: &String| path.strip_prefix("~/").map(|rest| Path::new(&loaded.home).join(rest));
        let mut waiting = Vec::from_iter(loaded.files.iter().map(|path| in_home(path).unwrap_or_else(|| path.into())));
        let (named, mut files) = (waiting.clone(), BTreeMap::new());
        waiting.push(file.with_file_name(LOCK));
        while let Some(path) = waiting.pop() {
            // Links inside folders aren't descended into, since they may form a cycle.
            if named.contains(&path) || !path.is_symlink() {
                waiting.extend(path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()));
            }
            let stamp = path.metadata().ok().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()));
            files.insert(path, stamp);
        }
        Ok(Self { runbook, files })
    }
}
