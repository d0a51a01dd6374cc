//! Extracts the runbooks, documents and cassettes of a pack.

use std::path::{Path, PathBuf};

use runbook_model::pack_source::PackSource;
use runbook_packs::lock::is_lock_path;
use runbook_packs::pack::Pack;
use runbook_packs::store::StoredPack;
use runbook_packs::trust::Trusted;

use super::{list, verify};
use crate::error::ControllerError;
use crate::files::write_new_bytes;
use crate::frontend::Frontend;
use crate::third_party::SignersFile;

/// A pack that was extracted.
pub struct UnpackedPack {
    /// The pack.
    pub pack: Pack,
    /// The new folder.
    pub folder: PathBuf,
    /// The number of files that were written.
    pub files: usize,
}

/// Verifies a pack, and writes its files into a new folder, which has the pack's name by default. `named` is a path, or
/// the name of a pack in the local store. `review` sees the pack before anything is written, and may refuse it.
pub fn unpack(
    named: &Path,
    output: Option<PathBuf>,
    signers: &SignersFile,
    frontend: &Frontend,
    review: impl FnOnce(&Pack) -> Result<(), ControllerError>,
) -> Result<UnpackedPack, ControllerError> {
    let Trusted { pack, .. } = verify(&locate(named)?, signers)?;
    review(&pack)?;
    let name = pack.config.name.rsplit('/').next().unwrap_or_default();
    let folder = output.unwrap_or_else(|| PathBuf::from(name));
    let broken = |path: &PathBuf, error: std::io::Error| ControllerError::usage(format!("{}: {error}", path.display()));
    std::fs::create_dir(&folder)
        .map_err(|error| broken(&folder, error).hint("-o DIR names a folder that is not there yet"))?;

    // Packs that earlier versions built can contain their author's lock file.
    let (locks, files): (Vec<_>, Vec<_>) = pack.config.files.iter().partition(|file| is_lock_path(&file.path));
    for lock in locks {
        frontend
            .hint(&format!("{} is left out: it has the author's grants; `runbook grant FILE` makes yours", lock.path));
    }
    for file in &files {
        // The pack's paths were checked not to leave the folder, and a new folder has no links.
        write_new_bytes(&folder.join(&file.path), pack.file(&file.path).unwrap_or_default())?;
    }
    let files = files.len();
    Ok(UnpackedPack { pack, folder, files })
}

/// Returns the path of a pack: `named` itself, or the newest pack in the local store that matches it.
fn locate(named: &Path) -> Result<PathBuf, ControllerError> {
    let source = named.to_string_lossy();
    if named.exists() {
        return Ok(named.to_owned());
    }
    let Ok(PackSource::Stored(reference)) = PackSource::parse(&source) else { return Ok(named.to_owned()) };
    let kept = list()?;
    let matches = |pack: &&StoredPack| {
        reference.is_of(&pack.name)
            && reference.version().is_none_or(|version| version == pack.version.to_string())
            && reference.digest.as_ref().is_none_or(|digest| digest == pack.digest.as_str())
    };
    let newest = kept.iter().filter(matches).max_by(|one, other| one.version.cmp(&other.version));
    newest.map(|pack| pack.path.clone()).ok_or_else(|| {
        ControllerError::usage(format!("{source} is neither a file nor a pack that is kept on this machine"))
            .hint("runbook pack list shows those; runbook pack pull fetches one")
    })
}
