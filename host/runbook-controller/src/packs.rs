//! Builds, signs, publishes, finds, installs, upgrades and unpacks packs.

mod build;
mod fetch;
mod index_folder;
mod offer;
mod publish;
mod registry;
mod unpack;
mod upgrade;

use std::path::Path;

use runbook_model::words::safe;
use runbook_packs::image::Image;
use runbook_packs::layout;
use runbook_packs::origin::Origin;
use runbook_packs::pack::Pack;
use runbook_packs::sshsig::{self, NAMESPACE};
use runbook_packs::store::StoredPack;
use runbook_packs::trust::{self, Trusted};

use crate::error::ControllerError;
use crate::third_party::{self, KnownIndex, SignersFile};

pub use build::build;
pub use index_folder::{build_index, withdraw};
pub use offer::{Offer, Overruled, Sources, install, installed, missing_of_lock};
pub use publish::{Publication, Published};
pub use registry::{PushedPack, RegistryOptions, push};
pub use unpack::{UnpackedPack, unpack};
pub use upgrade::{Difference, PackUser, Standing, remove};

/// Lists the packs in the local store.
pub fn list() -> Result<Vec<StoredPack>, ControllerError> {
    third_party::pack_store()?.list().map_err(ControllerError::internal)
}

/// Adds a verified pack to the local store.
pub fn keep(trusted: &Trusted) -> Result<(), ControllerError> {
    third_party::pack_store()?.keep(trusted).map(drop).map_err(ControllerError::internal)
}

/// Reads the pack at a path, and checks that an allowed signer has signed it.
pub fn verify(path: &Path, signers: &SignersFile) -> Result<Trusted, ControllerError> {
    let refused = |name: &str, error| signers.refusal(&path.display().to_string(), name, &error);
    let pack = Pack::read(read_image(path)?).map_err(|error| refused("", error.into()))?;
    let signer = trust::signer(&pack, &signers.read()?, jiff::Timestamp::now());
    let (principals, fingerprint) = signer.map_err(|error| refused(&pack.config.name, error))?;
    Ok(Trusted { pack, principals, fingerprint })
}

/// Fetches and verifies a pack, without storing it, and returns it with its origin. `allow_older` accepts a version
/// older than one that is known here.
pub async fn pull(
    source: &str,
    options: &RegistryOptions,
    signers: &SignersFile,
    allow_older: bool,
) -> Result<(Trusted, Origin), ControllerError> {
    if !matches!(Origin::parse(source), Ok(Some(Origin::Git { .. } | Origin::Download(_)))) {
        return registry::pull(source, options, signers, allow_older).await;
    }
    let sources = Sources { indexes: KnownIndex::all()?, options: options.clone(), signers: signers.clone() };
    let offer = sources.offer(source, false).await?;
    sources.check(&offer, Overruled { older: allow_older, ..Overruled::default() })?;
    let trusted = trust::verify(offer.pack.image().clone(), &signers.read()?, jiff::Timestamp::now());
    Ok((trusted.map_err(|error| signers.refusal(source, &offer.pack.config.name, &error))?, offer.origin))
}

/// A pack that was just signed.
pub struct SignedPack {
    /// The pack.
    pub pack: Pack,
    /// The fingerprint of the signing key.
    pub fingerprint: String,
    /// The line that others add to their allowed signers to trust this key.
    pub allowed_signers_line: String,
}

/// Signs the pack at a path with an SSH key, in place.
pub fn sign(path: &Path, key_file: &Path) -> Result<SignedPack, ControllerError> {
    let (mut image, pack) = read_valid(path)?;
    let (signature, key) = sshsig::sign(key_file, &image.manifest, NAMESPACE)
        .map_err(|error| ControllerError::usage(error).hint("--key names a key of yours, such as ~/.ssh/id_ed25519"))?;
    image.signatures.retain(|known| *known != signature);
    image.signatures.push(signature);
    let written = if path.is_dir() { layout::write_dir(&image, path) } else { layout::write_file(&image, path) };
    written.map_err(|error| ControllerError::internal(format!("{}: {error}", path.display())))?;

    let owner = pack.config.name.split('/').next().unwrap_or_default();
    let allowed_signers_line = format!("{owner} namespaces=\"{NAMESPACE}\" {key}");
    Ok(SignedPack { pack, fingerprint: key.fingerprint().to_string(), allowed_signers_line })
}

/// Writes a pack to a path that the user chose.
pub fn write(pack: &Pack, path: &Path) -> Result<(), ControllerError> {
    write_or_hint(pack, path, "-o PATH writes it elsewhere")
}

/// Writes a pack as an OCI layout if the path is a folder or ends in `/`, and as one file otherwise.
fn write_or_hint(pack: &Pack, path: &Path, hint: &str) -> Result<(), ControllerError> {
    let folder = path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/");
    let write = if folder { layout::write_dir } else { layout::write_file };
    write(pack.image(), path).map_err(|error| ControllerError::usage(error).hint(hint))
}

/// Reads the OCI image at a path.
fn read_image(path: &Path) -> Result<Image, ControllerError> {
    layout::read(path).map_err(|error| {
        let refused = ControllerError::refused(format!("{}: {}", path.display(), safe(&error.to_string())));
        if path.exists() { refused.hint("it is no pack, or was damaged or altered") } else { refused }
    })
}

/// Reads an image and checks that it is a valid pack, so that nobody signs or publishes one that others must refuse.
fn read_valid(path: &Path) -> Result<(Image, Pack), ControllerError> {
    let image = read_image(path)?;
    let pack = Pack::read(image.clone())
        .map_err(|error| ControllerError::refused(format!("{}: {}", path.display(), safe(&error.to_string()))))?;
    Ok((image, pack))
}
