//! `runbook pack unpack`.

use std::path::{Path, PathBuf};

use runbook_model::exit_code;
use runbook_model::pack_source::PackSource;
use runbook_packs::lock::is_lock_path;
use runbook_packs::store::Kept;
use runbook_packs::trust::Trusted;

use super::verify::trusted;
use crate::args;
use crate::display::{hint, print};
use crate::elsewhere;
use crate::error::CliError;

/// A file or folder, or the newest pack of this name, or version, that is kept on this machine.
fn place(named: &Path) -> Result<PathBuf, CliError> {
    let source = named.to_string_lossy();
    if named.exists() {
        return Ok(named.to_owned());
    }
    let Ok(PackSource::Stored(reference)) = PackSource::parse(&source) else { return Ok(named.to_owned()) };
    let kept = elsewhere::store()?.list().map_err(CliError::internal)?;
    let is_meant = |pack: &&Kept| {
        reference.is_of(&pack.name)
            && reference.version().is_none_or(|version| version == pack.version.to_string())
            && reference.digest.as_ref().is_none_or(|digest| digest == pack.digest.as_str())
    };
    let newest = kept.iter().filter(is_meant).max_by(|one, other| one.version.cmp(&other.version));
    newest.map(|pack| pack.path.clone()).ok_or_else(|| {
        CliError::usage(format!("{source} is neither a file nor a pack that is kept on this machine"))
            .hint("runbook pack list shows those; runbook pack pull fetches one")
    })
}

/// Writes the files of a pack into a fresh folder.
pub(crate) fn run(args: &args::PackUnpack) -> Result<u8, CliError> {
    let Trusted { pack, .. } = trusted(&place(&args.pack)?, &args.signers)?;
    let name = pack.config.name.rsplit('/').next().unwrap_or_default();
    let folder = args.output.clone().unwrap_or_else(|| PathBuf::from(name));
    let broken = |path: &PathBuf, error: std::io::Error| CliError::usage(format!("{}: {error}", path.display()));
    std::fs::create_dir(&folder)
        .map_err(|error| broken(&folder, error).hint("-o DIR names a folder that is not there yet"))?;
    // Packs of earlier versions can contain their author's lock.
    let (locks, files): (Vec<_>, Vec<_>) = pack.config.files.iter().partition(|file| is_lock_path(&file.path));
    for lock in locks {
        hint(&format!("{} is left out: it has the author's grants; `runbook grant FILE` makes yours", lock.path));
    }
    for file in &files {
        // Paths were checked: none leads out of the folder, and in a fresh one there are no links.
        let path = folder.join(&file.path);
        let parent = path.parent().map(std::fs::create_dir_all).unwrap_or(Ok(()));
        parent
            .and_then(|()| std::fs::write(&path, pack.file(&file.path).unwrap_or_default()))
            .map_err(|error| broken(&path, error))?;
    }
    print(&format!("{}: {} files of {} {}", folder.display(), files.len(), pack.config.name, pack.config.version));
    Ok(exit_code::SUCCESS)
}
