//! Every version of every recovery. The earlier ones are the bases from which copies are updated.
//!
//! They are in the crate's folder `history/`, whose README says how to add one.

#[cfg(test)]
mod checks;
#[cfg(test)]
mod released;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Deserialize;

use super::Recovery;

/// The contents of files, by their paths relative to the runbook's folder.
pub(super) type FileTexts = BTreeMap<String, String>;

/// The files below `history/`.
static FILES: LazyLock<FileTexts> = LazyLock::new(|| {
    let json = miniz_oxide::inflate::decompress_to_vec(crate::embedded::files().history).unwrap_or_default();
    serde_json::from_slice(&json).unwrap_or_default()
});

/// One version of a recovery.
#[derive(Debug, Clone)]
pub(super) struct Version {
    /// The number of the version, from 1.
    pub(super) number: usize,
    /// The fault of the earlier versions that this one corrects.
    pub(super) corrects: Option<String>,
    /// The text of the runbook.
    pub(super) text: String,
    /// The other files that it needs.
    pub(super) extra_files: FileTexts,
}

/// A recovery's `versions.toml`.
#[derive(Default, Deserialize)]
struct VersionList {
    version: Vec<VersionEntry>,
}

#[derive(Deserialize)]
struct VersionEntry {
    number: usize,
    /// A sentence, or `false`.
    corrects: toml::Value,
}

impl Recovery {
    /// Returns the version that `runbook new` copies.
    pub(super) fn newest(&self) -> Version {
        let mut versions = self.versions();
        versions.swap_remove(versions.len() - 1)
    }

    /// Returns all versions, the oldest first. The last one is always the shipped text, even if a maintainer hasn't
    /// added it to the history yet.
    pub(super) fn versions(&self) -> Vec<Version> {
        let list = FILES.get(&format!("{}/versions.toml", self.name));
        let list: VersionList = list.and_then(|text| toml::from_str(text).ok()).unwrap_or_default();
        let mut versions: Vec<Version> = list.version.iter().map(|entry| self.stored(entry)).collect();

        let extra_files: FileTexts =
            self.extra_files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
        if versions.last().is_none_or(|last| last.text != self.text || last.extra_files != extra_files) {
            let number = versions.len() + 1;
            versions.push(Version { number, corrects: None, text: self.text.to_owned(), extra_files });
        }
        versions
    }

    fn stored(&self, entry: &VersionEntry) -> Version {
        let folder = format!("{}/{}/", self.name, entry.number);
        let files =
            FILES.iter().filter_map(|(path, text)| Some((path.strip_prefix(&folder)?.to_owned(), text.clone())));
        let mut extra_files: FileTexts = files.collect();
        let text = extra_files.remove(&format!("{}.toml", self.name)).unwrap_or_default();
        Version { number: entry.number, corrects: entry.corrects.as_str().map(str::to_owned), text, extra_files }
    }
}
