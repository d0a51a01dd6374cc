//! Finds the versions of a pack at its origin, and fetches one. Signatures aren't checked here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use runbook_model::words::safe;
use runbook_packs::git::{Git, GitError};
use runbook_packs::layout::{self, MAX_ARCHIVE};
use runbook_packs::origin::{Origin, pack_of_tag, tag_of, version_of_tag};
use runbook_packs::pack::Pack;
use runbook_packs::registry::{Options, Reference, Why, download};
use semver::Version;

use super::registry::{RegistryOptions, client, registry_error};
use crate::error::ControllerError;
use crate::third_party::read_ca;

/// The time that git may take for a pack.
const GIT_PATIENCE: Duration = Duration::from_secs(30 * 60);

pub(super) fn git(options: &RegistryOptions) -> Git {
    Git { ca: options.ca.as_deref().and_then(|ca| std::path::absolute(ca).ok()), patience: GIT_PATIENCE }
}

pub(super) fn git_error(address: &str, error: &GitError) -> ControllerError {
    let message = format!("{}: {error}", safe(address));
    match error {
        GitError::TooLarge(_) | GitError::NotOne(_) => ControllerError::refused(message),
        GitError::Io(_) | GitError::Failed(_) | GitError::Slow(_) => ControllerError::failed(message),
    }
}

/// Parses an origin that the user has typed, and makes its path absolute. Returns `None` for a pack's name.
pub(super) fn parse(text: &str) -> Result<Option<Origin>, ControllerError> {
    let absolute = |path: &Path| std::path::absolute(path).map_err(ControllerError::usage);
    Ok(match Origin::parse(text).map_err(ControllerError::usage)? {
        Some(Origin::File(path)) => Some(Origin::File(absolute(&path)?)),
        Some(Origin::Git { address, tag, path }) if Path::new(&address).exists() => {
            Some(Origin::Git { address: absolute(Path::new(&address))?.display().to_string(), tag, path })
        }
        other => other,
    })
}

/// Returns the versions that a repository or registry has, each with its place. `name` chooses among several packs in
/// one repository. Returns `None` for a single file, which says nothing about other versions.
pub(super) async fn versions(
    origin: &Origin,
    name: Option<&str>,
    options: &RegistryOptions,
) -> Result<Option<BTreeMap<Version, Origin>>, ControllerError> {
    let list = |tags: Vec<String>, at: &dyn Fn(String) -> Origin| {
        Some(tags.into_iter().filter_map(|tag| Some((version_of_tag(&tag)?, at(tag)))).collect())
    };
    match origin {
        Origin::File(_) | Origin::Download(_) | Origin::Git { path: Some(_), .. } => Ok(None),
        Origin::Registry(place) => {
            let tags = client(place, false, options).await?.tags().await.map_err(|error| registry_error(&error))?;
            Ok(list(tags, &|tag| Origin::Registry(Reference { tag: Some(tag), digest: None, ..place.clone() })))
        }
        Origin::Git { address, .. } => {
            let mut tags = git(options).tags(address, None).await.map_err(|error| git_error(address, &error))?;
            let packs: BTreeSet<String> = tags.iter().filter_map(|tag| pack_of_tag(tag)).map(str::to_owned).collect();
            let wanted = name.map(|name| name.replace('/', "-"));
            if packs.len() > 1 && wanted.is_none() {
                let error = ControllerError::usage(format!("{} has several packs", safe(address)));
                return Err(packs.iter().fold(error, |error, pack| error.hint(safe(&format!("{address}#{pack}")))));
            }
            // Without published packs, the author may have committed one at each version's tag.
            if !packs.is_empty() {
                tags.retain(|tag| pack_of_tag(tag).is_some_and(|pack| wanted.as_ref().is_none_or(|name| name == pack)));
            }
            Ok(list(tags, &|tag| Origin::Git { address: address.clone(), tag: Some(tag), path: None }))
        }
    }
}

/// Returns the newest version. A pre-release only counts if there is nothing else.
pub(super) fn newest<'a>(versions: impl IntoIterator<Item = &'a Version>) -> Option<&'a Version> {
    versions.into_iter().max_by_key(|version| (version.pre.is_empty(), *version))
}

/// The place of one version.
pub(super) struct Located {
    pub(super) origin: Origin,
    /// True if the user hasn't named the version, so that a server could offer an old one.
    pub(super) is_floating: bool,
    /// All versions there, if they were listed.
    pub(super) versions: Vec<Version>,
}

/// Chooses the version that an origin means.
pub(super) async fn locate(origin: Origin, options: &RegistryOptions) -> Result<Located, ControllerError> {
    let exact = |origin, is_floating| Ok(Located { origin, is_floating, versions: Vec::new() });
    let (name, wanted) = match &origin {
        Origin::Registry(Reference { tag: None, digest: None, .. }) | Origin::Git { tag: None, .. } => (None, None),
        Origin::Registry(Reference { tag, digest, .. }) => {
            let is_floating = digest.is_none() && tag.as_deref().and_then(version_of_tag).is_none();
            return exact(origin, is_floating);
        }
        Origin::Git { tag: Some(tag), path: None, .. } if pack_of_tag(tag).is_none() => match version_of_tag(tag) {
            Some(version) => (None, Some(version)),
            None => (Some(tag.as_str()), None),
        },
        Origin::File(_) | Origin::Download(_) | Origin::Git { .. } => return exact(origin, false),
    };
    let all = versions(&origin, name, options).await?.unwrap_or_default();
    let is_of_name = |found: &&Origin| {
        name.is_none() || matches!(found, Origin::Git { tag: Some(tag), .. } if pack_of_tag(tag).is_some())
    };
    match wanted.as_ref().or(newest(all.keys())).and_then(|version| all.get(version)).filter(is_of_name) {
        Some(found) => {
            Ok(Located { origin: found.clone(), is_floating: wanted.is_none(), versions: all.into_keys().collect() })
        }
        // It's an ordinary tag.
        None if name.is_some() => exact(origin, true),
        None if all.is_empty() => Err(ControllerError::usage(format!("{origin} has no published version"))
            .hint("its author makes one with `runbook pack publish`")),
        None => Err(ControllerError::usage(format!("{origin}: there is no such version"))
            .hint(format!("it has {}", Vec::from_iter(all.keys().map(Version::to_string)).join(", ")))),
    }
}

/// Fetches the pack at the place of one version, and checks that it is what its tag says.
pub(super) async fn fetch(origin: &Origin, options: &RegistryOptions) -> Result<Pack, ControllerError> {
    let damaged = |why: &dyn std::fmt::Display| {
        ControllerError::refused(safe(&format!("{origin}: {why}"))).hint("it is no pack, or was damaged or altered")
    };
    let of_archive = |bytes: Vec<u8>| layout::read_archive(bytes.as_slice()).map_err(|why| damaged(&why));
    let (image, tag) = match origin {
        Origin::File(path) => (super::read_image(path)?, None),
        Origin::Download(address) => {
            let options = Options { ca: read_ca(options.ca.as_deref())?, ..Options::default() };
            let bytes = download(address, MAX_ARCHIVE, options).await.map_err(|why| match why {
                Why::TooLong(_) | Why::Redirect(_) => damaged(&why),
                Why::Connect(_) => ControllerError::failed(safe(&format!("{address}: {why}")))
                    .hint("--ca FILE names the authority of a server with a certificate of its own"),
                _ => ControllerError::failed(safe(&format!("{address}: {why}"))),
            })?;
            (of_archive(bytes)?, None)
        }
        Origin::Git { address, tag, path } => {
            let bytes =
                git(options).read(address, tag.as_deref().unwrap_or("HEAD"), path.as_deref(), MAX_ARCHIVE).await;
            (of_archive(bytes.map_err(|error| git_error(&origin.to_string(), &error))?)?, tag.as_deref())
        }
        Origin::Registry(place) => {
            let image = client(place, false, options).await?.pull().await.map_err(|error| registry_error(&error))?;
            (image, place.tag.as_deref().filter(|_| place.digest.is_none()))
        }
    };
    let pack = Pack::read(image).map_err(|why| damaged(&why))?;
    let (name, version) = (&pack.config.name, &pack.config.version);
    let is_other = |tag: &&str| match pack_of_tag(tag) {
        Some(_) => *tag != tag_of(name, version),
        None => version_of_tag(tag).is_some_and(|said| said.to_string() != *version),
    };
    match tag.filter(is_other) {
        Some(tag) => {
            Err(ControllerError::refused(format!("{origin}: the tag is {tag}, but the pack is {name} {version}"))
                .hint("the tag was moved to another pack; nothing was stored"))
        }
        None => Ok(pack),
    }
}
