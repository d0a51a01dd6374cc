//! Current versions of the programs that Debian 12 has only old ones of.

use std::path::PathBuf;

use crate::tools::{must, tests_dir, text};

/// The folder of a set of `tests/conda/sets.toml`, with the programs in its `bin`. Installs the set if it's missing.
///
/// # Panics
///
/// When it can't be installed.
pub fn programs(set: &str) -> PathBuf {
    PathBuf::from(must(&[text(&tests_dir().join("programs")), set]).trim_end())
}
