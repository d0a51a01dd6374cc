//! Reads the packs in the local store, for commands that use them without a runbook that names them.

use runbook_language::parse::Mentions;
use runbook_model::words::safe;
use runbook_packs::layout;
use runbook_packs::pack::Pack;
use runbook_packs::store::StoredPack;
use semver::Version;

use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::third_party::{self, KnownIndex, SignersFile, withdrawal};

/// An installed pack whose signer is still trusted.
#[derive(Clone)]
pub struct KeptPack {
    /// The pack.
    pub pack: Pack,
    /// The fingerprint of the key that signed it.
    pub signer: String,
    /// The index that has withdrawn this version, and its reason.
    pub withdrawn: Option<String>,
}

fn list() -> Result<Vec<StoredPack>, ControllerError> {
    third_party::pack_store()?.list().map_err(ControllerError::internal)
}

/// Returns the newest version of each installed pack. Damaged and untrusted packs are left out, with a hint.
pub fn all(frontend: &Frontend) -> Vec<KeptPack> {
    let stored = list().inspect_err(|error| frontend.hint(&format!("packs are left out: {}", error.message)));
    let mut names: Vec<String> = stored.unwrap_or_default().into_iter().map(|pack| pack.name).collect();
    names.dedup();
    let left_out = |name: &str, error: &ControllerError| {
        frontend.hint(&safe(&format!("the pack {name} is left out: {}", error.message)));
    };
    names.iter().filter_map(|name| newest(name).inspect_err(|error| left_out(name, error)).ok()?).collect()
}

/// Returns the newest installed version of a pack, or `None` if there is none. A withdrawn one is only taken if all
/// are. Fails if its signer isn't trusted.
pub(crate) fn newest(name: &str) -> Result<Option<KeptPack>, ControllerError> {
    let indexes = KnownIndex::all()?;
    let versions = list()?.into_iter().filter(|pack| pack.name == name);
    let versions = versions.map(|stored| (withdrawal(&indexes, name, &stored.version), stored));
    let Some((withdrawn, stored)) = versions.min_by_key(|(withdrawn, _)| withdrawn.is_some()) else { return Ok(None) };
    let Some(pack) = version(name, &stored.version)? else { return Ok(None) };
    let signers = SignersFile::from_env();
    let signer = signers.signer_of(&signers.read()?, name, &pack)?;
    Ok(Some(KeptPack { pack, signer, withdrawn }))
}

/// Reads one version of a pack, without checking its signature. `None` if it isn't installed.
pub(crate) fn version(name: &str, version: &Version) -> Result<Option<Pack>, ControllerError> {
    let mut found = list()?;
    found.retain(|pack| pack.name == name && pack.version == *version);
    let stored = match found.as_slice() {
        [] => return Ok(None),
        [one] => one,
        several => {
            let error = ControllerError::refused(format!("several packs on this machine are {name}:{version}"));
            let paths: Vec<String> = several.iter().map(|pack| pack.path.display().to_string()).collect();
            return Err(error.hint(format!("remove all but one of these files:\n{}", paths.join("\n"))));
        }
    };
    let damaged = |why: String| {
        ControllerError::refused(format!("{}: {}", stored.path.display(), safe(&why)))
            .hint("it was damaged or altered: get it again from its author")
    };
    let image = layout::read(&stored.path).map_err(|error| damaged(error.to_string()))?;
    let pack = Pack::read(image).map_err(|error| damaged(error.to_string()))?;
    // The store's file names prove nothing.
    if pack.config.name != name || pack.config.version != version.to_string() {
        return Err(damaged(format!("it is {} {}", pack.config.name, pack.config.version)));
    }
    Ok(Some(pack))
}

/// Loads the plugins of each installed pack, to describe them. Returns each pack's name with its plugins.
pub fn plugins(frontend: &Frontend) -> Vec<(String, Catalog)> {
    let load = |KeptPack { pack, .. }: KeptPack| {
        let catalog = Catalog::of_pack(&Mentions::default(), &pack, frontend);
        let name = pack.config.name;
        let left_out = |error: &ControllerError| safe(&format!("the pack {name} is left out: {}", error.message));
        let catalog = catalog.inspect_err(|error| frontend.hint(&left_out(error))).ok()?;
        Some((name, catalog))
    };
    all(frontend).into_iter().filter(|kept| !kept.pack.config.plugins.is_empty()).filter_map(load).collect()
}
