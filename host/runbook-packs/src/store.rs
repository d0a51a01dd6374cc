//! The local store of packs. Each pack is one file, whose path has its name, version and digest:
//!
//! ```text
//! bob/zfs/1.2.0/9f86d081....pack
//! ```
//!
//! The paths only help to find a pack, and prove nothing. A pack from the store is verified like any other.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use semver::Version;

use crate::image::Digest;
use crate::layout::{self, LayoutError};
use crate::origin::Origin;
use crate::trust::Trusted;

/// The ending of the file beside a pack that has its origin.
const ORIGIN: &str = "origin";

/// The folder in which packs are stored.
#[derive(Debug, Clone)]
pub struct Store(PathBuf);

/// A pack in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredPack {
    /// The pack's name.
    pub name: String,
    /// The pack's version.
    pub version: Version,
    /// The pack's digest.
    pub digest: Digest,
    /// The path of its file.
    pub path: PathBuf,
}

impl Store {
    /// Returns the store in this folder, which needn't exist yet.
    pub fn at(folder: PathBuf) -> Self {
        Self(folder)
    }

    /// Stores a verified pack. An existing file is rewritten, because the pack may have more signatures now.
    ///
    /// # Errors
    ///
    /// Fails if the file can't be written.
    pub fn keep(&self, trusted: &Trusted) -> Result<PathBuf, LayoutError> {
        let config = &trusted.pack.config;
        let folder = self.0.join(&config.name).join(&config.version);
        let path = folder.join(format!("{}.pack", trusted.pack.digest.hex()));
        fs::create_dir_all(&folder).map_err(|error| LayoutError::Io { path: folder.clone(), error })?;
        layout::write_file(trusted.pack.image(), &path)?;
        Ok(path)
    }

    /// Stores a verified pack, and notes where it is from.
    ///
    /// # Errors
    ///
    /// Fails if the files can't be written.
    pub fn keep_from(&self, trusted: &Trusted, origin: &Origin) -> Result<(), LayoutError> {
        let path = self.keep(trusted)?.with_extension(ORIGIN);
        fs::write(&path, format!("{origin}\n")).map_err(|error| LayoutError::Io { path, error })
    }

    /// Lists all packs by name, with the newest version first.
    ///
    /// # Errors
    ///
    /// Fails if the folder exists but can't be read.
    pub fn list(&self) -> io::Result<Vec<StoredPack>> {
        let mut found = Vec::new();
        for top in folders(&self.0)? {
            for inner in folders(&top)? {
                // A pack's name has one or two path components.
                versions(&self.0, &top, &inner, &mut found)?;
                for version in folders(&inner)? {
                    versions(&self.0, &inner, &version, &mut found)?;
                }
            }
        }
        found.sort_by(|a, b| (&a.name, &b.version, &a.digest).cmp(&(&b.name, &a.version, &b.digest)));
        Ok(found)
    }
}

impl StoredPack {
    /// Returns the place that the pack was fetched from, if that was noted.
    pub fn origin(&self) -> Option<Origin> {
        Origin::parse(runbook_files::read_to_string(self.path.with_extension(ORIGIN)).ok()?.trim_end()).ok()?
    }

    /// Deletes the pack.
    ///
    /// # Errors
    ///
    /// Fails if its file can't be deleted.
    pub fn remove(&self) -> io::Result<()> {
        fs::remove_file(&self.path)?;
        // There may be no origin, and the folder may have another pack.
        let _ = fs::remove_file(self.path.with_extension(ORIGIN));
        let _ = self.path.parent().map(fs::remove_dir);
        Ok(())
    }
}

/// Adds the packs in the folder of one version to `found`.
fn versions(root: &Path, name: &Path, folder: &Path, found: &mut Vec<StoredPack>) -> io::Result<()> {
    let text = |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let Ok(version) = Version::parse(&text(folder)) else { return Ok(()) };
    let Ok(name) = name.strip_prefix(root) else { return Ok(()) };
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let digest = text(&path).strip_suffix(".pack").and_then(|hex| Digest::parse(&format!("sha256:{hex}")).ok());
        let Some(digest) = digest else { continue };
        found.push(StoredPack { name: name.to_string_lossy().into_owned(), version: version.clone(), digest, path });
    }
    Ok(())
}

/// Returns the subfolders of a folder. The list is empty if the folder doesn't exist.
fn folders(path: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut folders = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            folders.push(path);
        }
    }
    Ok(folders)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packs_are_listed_by_name_the_newest_first() {
        let dir = tempfile::tempdir().expect("a folder");
        let hex = |digit: &str| digit.repeat(64);
        for path in [
            format!("bob/zfs/1.9.0/{}.pack", hex("a")),
            format!("bob/zfs/1.10.0/{}.pack", hex("b")),
            format!("zfs/1.0.0/{}.pack", hex("c")),
            format!("zfs/1.0.0/{}.pack", hex("d")),
            "zfs/1.0.0/notes.txt".to_owned(),
            "zfs/1.0.0/short.pack".to_owned(),
            format!("bob/zfs/newest/{}.pack", hex("e")),
        ] {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("our own folder");
            fs::write(path, "").expect("our own folder");
        }
        let listed = Store::at(dir.path().to_owned()).list().expect("our own folder");
        let listed: Vec<String> =
            listed.iter().map(|kept| format!("{} {} {}", kept.name, kept.version, &kept.digest.hex()[..1])).collect();
        assert_eq!(listed, ["bob/zfs 1.10.0 b", "bob/zfs 1.9.0 a", "zfs 1.0.0 c", "zfs 1.0.0 d"]);
        assert_eq!(Store::at(dir.path().join("none")).list().expect("nothing there"), []);
    }
}
