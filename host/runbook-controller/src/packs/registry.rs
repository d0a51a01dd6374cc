//! Pushes packs to OCI registries, and pulls them.

use std::path::{Path, PathBuf};

use runbook_model::words::safe;
use runbook_packs::lock::{LOCK, not_older};
use runbook_packs::origin::Origin;
use runbook_packs::pack::Pack;
use runbook_packs::registry::{Client, Credentials, Options, Reference, RegistryError, Why};
use runbook_packs::trust::{self, Trusted};

use super::{list, read_valid};
use crate::error::ControllerError;
use crate::third_party::{PluginLock, SignersFile, read_ca};

/// Says how to reach a registry.
#[derive(Clone)]
pub struct RegistryOptions {
    /// True to connect without TLS.
    pub plain_http: bool,
    /// A file of CA certificates to trust instead of the system's.
    pub ca: Option<PathBuf>,
    /// A file of logins. The default is that of Docker or Podman.
    pub auth_file: Option<PathBuf>,
}

/// A pack that was pushed.
pub struct PushedPack {
    /// The pack.
    pub pack: Pack,
    /// Its location in the registry, with its digest.
    pub reference: Reference,
    /// The number of blobs that were uploaded.
    pub sent: usize,
    /// The number of blobs that the registry had already.
    pub present: usize,
    /// True if the pack has a signature.
    pub is_signed: bool,
}

/// Pushes the pack at a path, with its signatures.
pub async fn push(path: &Path, target: &str, options: &RegistryOptions) -> Result<PushedPack, ControllerError> {
    let mut place = reference(target)?;
    let (image, pack) = read_valid(path)?;
    if place.tag.is_none() && place.digest.is_none() {
        place.tag = Some(pack.config.version.clone());
    }
    let pushed = client(&place, true, options).await?.push(&image).await.map_err(|error| registry_error(&error))?;
    place.digest = Some(pushed.digest);
    let is_signed = !image.signatures.is_empty();
    Ok(PushedPack { pack, reference: place, sent: pushed.sent, present: pushed.there, is_signed })
}

/// Does the work of [`super::pull`] for a registry.
pub(super) async fn pull(
    source: &str,
    options: &RegistryOptions,
    signers: &SignersFile,
    allow_older: bool,
) -> Result<(Trusted, Origin), ControllerError> {
    let place = reference(source)?;
    let allowed = signers.read()?;
    let image = client(&place, false, options).await?.pull().await.map_err(|error| registry_error(&error))?;
    // The name is unverified. It only appears in the line that the user may add to the allowed signers.
    let name = Pack::read(image.clone()).map(|pack| pack.config.name).unwrap_or_default();
    let trusted = trust::verify(image, &allowed, jiff::Timestamp::now())
        .map_err(|error| signers.refusal(source, &name, &error))?;
    refuse_rollback(&place, &trusted.pack, allow_older)?;
    Ok((trusted, Origin::Registry(place)))
}

/// Refuses an old pack that a registry serves in place of the current one. Signatures don't expire, so an old pack with
/// a known flaw is still validly signed. A request by digest needs no such check.
fn refuse_rollback(place: &Reference, pack: &Pack, allow_older: bool) -> Result<(), ControllerError> {
    if place.digest.is_some() || allow_older {
        return Ok(());
    }
    let found = version(&pack.config.version)?;
    let tag = place.tag.as_deref().and_then(|tag| semver::Version::parse(tag.trim_prefix('v')).ok());
    if let Some(tag) = tag {
        // A tag that is a version asks for exactly that version, even if newer ones are known.
        if tag.cmp_precedence(&found).is_eq() {
            return Ok(());
        }
        return Err(ControllerError::refused(format!("{place}: the tag says {tag}, but the pack in it is {found}"))
            .hint("the tag was moved, or the registry serves an old pack under it; nothing was stored"));
    }
    let name = &pack.config.name;
    for (known, origin) in known_versions(name)? {
        if not_older(name, &found, &known).is_err() {
            return Err(ControllerError::refused(format!(
                "{place}: {name} {found} lies there, and {known} is {origin}"
            ))
            .hint("the registry may be serving old packs; nothing was stored. --allow-older accepts it anyway"));
        }
    }
    Ok(())
}

/// Returns the versions of a pack that this computer knows, each with the place where it is known from.
pub(super) fn known_versions(name: &str) -> Result<Vec<(semver::Version, &'static str)>, ControllerError> {
    let kept = list()?;
    let kept = kept.into_iter().filter(|pack| pack.name == name).map(|pack| (pack.version, "kept on this machine"));
    let lock = PluginLock::of(Path::new(LOCK))?.lock;
    let locked = lock.versions(name).map(|version| (version.clone(), "locked in ./runbook.lock"));
    Ok(kept.chain(locked).collect())
}

pub(super) fn version(text: &str) -> Result<semver::Version, ControllerError> {
    semver::Version::parse(text).map_err(|_| ControllerError::refused(format!("`{}` is no version", safe(text))))
}

/// Parses a reference that the user typed.
fn reference(text: &str) -> Result<Reference, ControllerError> {
    Reference::parse(text).map_err(|error| {
        ControllerError::usage(error)
            .hint("for example registry.home.example/bob/zfs:1.2.0, or localhost:5000/bob/zfs:1.2.0")
    })
}

/// Creates a client for a registry, with the user's credentials.
pub(super) async fn client(
    place: &Reference,
    push: bool,
    options: &RegistryOptions,
) -> Result<Client, ControllerError> {
    let ca = read_ca(options.ca.as_deref())?;
    let credentials = Credentials::kept(place, options.auth_file.as_deref()).await.map_err(ControllerError::usage)?;
    let client_options = Options { plain_http: options.plain_http, ca, credentials, ..Options::default() };
    Client::new(place, push, client_options).map_err(|error| registry_error(&error))
}

/// Converts a registry's error, and adds advice.
pub(super) fn registry_error(error: &RegistryError) -> ControllerError {
    let host = &error.registry;
    match &error.why {
        Why::Connect(_) | Why::Broken(_) => ControllerError::internal(error).hint(
            "--ca FILE names the authority of a registry with a certificate of its own; --plain-http is for one \
             without TLS",
        ),
        Why::NoAnswer(_) | Why::Silent(_) | Why::Slow(_) | Why::Truncated | Why::Status { .. } => {
            ControllerError::internal(error).hint("nothing was stored; try again later")
        }
        Why::Denied(_) | Why::Token(_) => {
            ControllerError::usage(error).hint(format!("log in first: docker login {host}, or podman login {host}"))
        }
        Why::NotFound => ControllerError::usage(error).hint("is the name right, and is the tag there?"),
        Why::Which => {
            ControllerError::usage(error).hint("`runbook pack show` lists the versions; `install` takes the newest")
        }
        Why::Setup(_) => ControllerError::usage(error),
        Why::MediaType(_) => ControllerError::refused(error).hint("a pack is pushed there by `runbook pack push`"),
        Why::TooLong(_)
        | Why::Redirect(_)
        | Why::Digest { .. }
        | Why::Header { .. }
        | Why::Image(_)
        | Why::Referrers(_) => ControllerError::refused(error)
            .hint("the registry, or a proxy before it, gave a wrong answer; nothing was stored"),
    }
}
