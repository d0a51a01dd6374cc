//! The results of `runbook plugin verify`, which `runbook pack publish` puts into a pack. The author's signature covers
//! them, and nobody else has checked them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::{FileKind, PackedFile};
use crate::image::Digest;
use crate::pack::{Pack, PackError};
use crate::source::assemble;

/// The path of the results in a pack.
pub const RESULTS: &str = "law-results.json";

/// The laws that a plugin has kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptLaws {
    /// The number of its cases.
    pub cases: usize,
    /// The numbers of the laws that held in each case that could judge them, and in at least one.
    pub kept: Vec<usize>,
    /// The numbers of the other laws.
    pub not_judged: Vec<usize>,
    /// The actions that no case uses.
    pub without_case: Vec<String>,
}

/// Returns the results in a pack, by the names of its plugins.
pub fn of(pack: &Pack) -> BTreeMap<String, KeptLaws> {
    pack.file(RESULTS).and_then(|text| serde_json::from_slice(text).ok()).unwrap_or_default()
}

/// Returns an unsigned pack with these results.
///
/// # Errors
///
/// Fails if the pack has such a file already.
pub fn add(pack: &Pack, results: &BTreeMap<String, KeptLaws>) -> Result<Pack, PackError> {
    let text = serde_json::to_vec_pretty(results).unwrap_or_default();
    let (mut config, mut blobs) = (pack.config.clone(), pack.image().blobs.clone());
    blobs.remove(&pack.image().check()?.config.digest);
    config.files.push(PackedFile { path: RESULTS.to_owned(), kind: FileKind::Doc, digest: Digest::of(&text) });
    blobs.insert(Digest::of(&text), text);
    Pack::read(assemble(&config, blobs))
}
