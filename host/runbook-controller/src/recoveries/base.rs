//! The base of a copy: the text of the recovery that it started from. An update finds the user's edits by comparing the
//! copy with it.
//!
//! Bases are stored in a folder beside the copy, and are named by their checksum. So a copy can be renamed, and several
//! copies share one. They only have the recovery's own text, and none of the user's.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use runbook_model::delta::sha256;
use serde::{Deserialize, Serialize};

use crate::error::ControllerError;
use crate::files;

/// The name of the folder with the bases.
const FOLDER: &str = "runbook.bases";

/// The number of hex digits in the id of a base.
const ID_LENGTH: usize = 12;

/// The files of one version of a recovery. It's stored as JSON, so a field may be added, but never renamed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecoveryText {
    /// The text of the runbook.
    pub(super) text: String,
    /// The other files that it needs, by their paths relative to the runbook's folder.
    pub(super) extra_files: BTreeMap<String, String>,
}

impl RecoveryText {
    pub(super) fn new(text: &str, extra_files: &[(&str, &str)]) -> Self {
        let extra_files = extra_files.iter().map(|&(path, text)| (path.to_owned(), text.to_owned()));
        Self { text: text.to_owned(), extra_files: extra_files.collect() }
    }

    /// Returns the id by which a copy's first line names this base.
    pub(super) fn id(&self) -> String {
        id_of(&self.to_json())
    }

    fn to_json(&self) -> String {
        format!("{:#}\n", serde_json::json!(self))
    }

    /// True if the two differ in nothing but the comments and the layout of their TOML files.
    pub(super) fn means_the_same_as(&self, other: &Self) -> bool {
        let is_same = |own: &String, others: &String| {
            own == others || own.parse::<toml::Table>().is_ok_and(|own| others.parse() == Ok(own))
        };
        is_same(&self.text, &other.text)
            && self.extra_files.keys().eq(other.extra_files.keys())
            && self.extra_files.values().zip(other.extra_files.values()).all(|(own, others)| is_same(own, others))
    }

    /// Stores this as the base of a copy. It's on the disk before the copy names it.
    pub(super) fn store_beside(&self, copy: &Path) -> Result<(), ControllerError> {
        let folder = copy.with_file_name(FOLDER);
        let path = folder.join(self.id()).with_extension("json");
        if read(&path).is_some() {
            return Ok(());
        }
        let write = || -> io::Result<()> {
            fs::create_dir_all(&folder)?;
            let mut file = File::create(&path)?;
            file.write_all(self.to_json().as_bytes())?;
            file.sync_all()?;
            File::open(&folder)?.sync_all()
        };
        write().map_err(|error| ControllerError::usage(format!("{} cannot be written: {error}", path.display())))
    }
}

/// Returns the files of the bases that are stored in a folder of runbooks.
pub(crate) fn base_files(folder: &Path) -> Vec<PathBuf> {
    let mut paths = files::named_like(&folder.join(FOLDER), "", ".json");
    paths.retain(|path| read(path).is_some());
    paths
}

/// Returns the bases that are stored beside a copy, by their ids.
pub(super) fn stored_beside(copy: &Path) -> BTreeMap<String, RecoveryText> {
    let paths = files::named_like(&copy.with_file_name(FOLDER), "", ".json");
    paths.iter().filter_map(|path| Some((path.file_stem()?.to_str()?.to_owned(), read(path)?))).collect()
}

/// Reads a base. One that was changed counts as lost, because the user's edits would look like the recovery's text.
fn read(path: &Path) -> Option<RecoveryText> {
    let json = files::read_text(path).ok()?;
    let is_whole = path.file_stem()?.to_str()? == id_of(&json);
    serde_json::from_str(&json).ok().filter(|_| is_whole)
}

fn id_of(json: &str) -> String {
    sha256(json.as_bytes())[..ID_LENGTH].to_owned()
}
