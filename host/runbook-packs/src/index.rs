//! An index: a static file that lists packs, and says where they are.
//!
//! It isn't signed, and proves nothing. A pack that it leads to must match its entry, and have a trusted signature.

use std::collections::BTreeSet;

use semver::Version;
use serde::{Deserialize, Serialize};

use crate::config::{check_path, check_words};
use crate::image::{Digest, sanitize};
use crate::lock::as_text;
use crate::origin::Origin;

/// The name of the file.
pub const INDEX: &str = "index.json";

/// The maximum bytes of the file, which is enough for about 20,000 versions.
pub const MAX_INDEX: usize = 8 << 20;

/// The content of an index. Unknown keys are ignored, so that later versions can add some.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    schema: u32,
    /// The versions of all packs.
    pub packs: Vec<Entry>,
}

/// A version of a pack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The pack's name.
    pub name: String,
    /// Its version.
    #[serde(with = "as_text")]
    pub version: Version,
    /// Its digest.
    pub digest: Digest,
    /// Its one-line description.
    pub summary: String,
    /// The fingerprint of the key that has signed it.
    pub signer: String,
    /// Its actions and recoveries, for searches.
    #[serde(default)]
    pub has: Vec<String>,
    /// A path relative to the index, or a remote [`Origin`].
    pub source: String,
    /// The reason why nobody should use this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdrawn: Option<String>,
}

/// The reason why an index can't be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// The file is larger than [`MAX_INDEX`].
    #[error("it is larger than {} MiB", MAX_INDEX >> 20)]
    TooLarge,
    /// The file is malformed.
    #[error("it is no index of packs: {0}")]
    Shape(String),
    /// The file has a newer format.
    #[error("it was made for a newer version of runbook: its format is {0}, this version reads 1")]
    Newer(u32),
}

impl Default for Index {
    fn default() -> Self {
        Self { schema: 1, packs: Vec::new() }
    }
}

impl Index {
    /// Parses and checks an index.
    ///
    /// # Errors
    ///
    /// Returns the first mistake.
    pub fn parse(bytes: &[u8]) -> Result<Self, IndexError> {
        #[derive(Deserialize)]
        struct Head {
            schema: u32,
        }
        if bytes.len() > MAX_INDEX {
            return Err(IndexError::TooLarge);
        }
        let wrong = |why: &dyn std::fmt::Display| IndexError::Shape(sanitize(&why.to_string()));
        let text = runbook_model::text::read(bytes).map_err(|why| wrong(&why))?;
        let Head { schema } = serde_json::from_str(&text).map_err(|why| wrong(&why))?;
        if schema != 1 {
            return Err(IndexError::Newer(schema));
        }
        let index: Self = serde_json::from_str(&text).map_err(|why| wrong(&why))?;
        let mut seen = BTreeSet::new();
        for entry @ Entry { name, version, source, .. } in &index.packs {
            check_words(name, &version.to_string(), &entry.summary, None).map_err(|why| wrong(&why))?;
            if !seen.insert((name, version)) {
                return Err(wrong(&format!("it lists {name} {version} twice")));
            }
            if check_path(source).is_err() && entry.remote().is_none() {
                return Err(wrong(&format!("the source of {name} {version} leads out of the index: {source}")));
            }
        }
        Ok(index)
    }

    /// Returns the entry of a version.
    pub fn entry(&mut self, name: &str, version: &Version) -> Option<&mut Entry> {
        self.packs.iter_mut().find(|entry| entry.name == name && entry.version == *version)
    }

    /// Serialises the index, sorted by name, with the newest version first.
    pub fn to_text(&self) -> String {
        let mut sorted = self.clone();
        sorted.packs.sort_by(|a, b| (&a.name, &b.version).cmp(&(&b.name, &a.version)));
        // This can't fail: all keys are strings.
        serde_json::to_string_pretty(&sorted).unwrap_or_default() + "\n"
    }
}

impl Entry {
    /// Returns the pack's origin, unless its source is a path. An index never names a place on the reader's computer.
    pub fn remote(&self) -> Option<Origin> {
        Origin::parse(&self.source).ok().flatten().filter(|origin| !origin.is_local())
    }
}
