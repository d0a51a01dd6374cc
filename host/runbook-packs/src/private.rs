//! Decides which files of an author's folder are private: those that git ignores, and the sources of secrets.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use ignore::WalkBuilder;

use crate::file::read_file;
use crate::secret_files;

/// The bytes of a TOML file that are searched for declarations.
const MAX_DOCUMENT: usize = 16 << 20;

/// Returns the names in a folder that git doesn't ignore. A `.gitignore` also counts outside of a repository.
pub(crate) fn not_ignored(folder: &Path) -> BTreeSet<String> {
    let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    // In a repository, the rules of folders above it don't apply.
    let is_in_repository = folder.ancestors().any(|above| above.join(".git").exists());
    let mut walk = WalkBuilder::new(&folder);
    walk.hidden(false).ignore(false).require_git(is_in_repository).max_depth(Some(1));
    let entries = walk.build().flatten().filter(|entry| entry.depth() == 1);
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// The files that the runbooks and inventories of a folder read secrets from, with links resolved.
pub(crate) struct SecretSources(BTreeSet<PathBuf>);

impl SecretSources {
    /// Reads the TOML files beside and above these paths of `root`, including those that aren't packed.
    pub(crate) fn around<'a>(root: &Path, paths: impl Iterator<Item = &'a str>) -> Self {
        let folders: BTreeSet<&Path> = paths.flat_map(|path| Path::new(path).ancestors().skip(1)).collect();
        let entries = folders.iter().filter_map(|folder| fs::read_dir(root.join(folder)).ok()).flatten().flatten();
        let is_document = |path: &PathBuf| path.extension().is_some_and(|it| it.eq_ignore_ascii_case("toml"));
        let documents = entries.map(|entry| entry.path()).filter(|path| is_document(path) && path.is_file());
        let declared =
            |path: PathBuf| secret_files::declared_in(&path, &read_file(&path, MAX_DOCUMENT).unwrap_or_default());
        Self(documents.flat_map(declared).filter_map(|path| path.canonicalize().ok()).collect())
    }

    /// True if a file is such a source, a copy of one, or a private SSH key, such as the one that signs the pack.
    pub(crate) fn contains(&self, path: &Path, content: &[u8]) -> bool {
        let is_copy =
            |source: &PathBuf| source.is_file() && read_file(source, content.len()).is_ok_and(|it| it == content);
        content.starts_with(b"-----BEGIN OPENSSH PRIVATE KEY-----")
            || path.canonicalize().is_ok_and(|path| self.0.contains(&path))
            || !content.is_empty() && self.0.iter().any(is_copy)
    }
}
