//! A pack that was fetched by its address or through an index, and the checks before it is installed.

use std::collections::BTreeSet;
use std::path::Path;

use runbook_model::pack_source::PackSource;
use runbook_model::words::safe;
use runbook_packs::index::Entry;
use runbook_packs::lock::{LOCK, LockedPack};
use runbook_packs::origin::Origin;
use runbook_packs::pack::Pack;
use runbook_packs::sshsig::SignerKey;
use runbook_packs::store::StoredPack;
use runbook_packs::trust::{self, TrustError, Trusted};
use semver::Version;

use super::fetch::{self, Located};
use super::registry::{RegistryOptions, known_versions, version};
use super::{list, read_valid};
use crate::error::ControllerError;
use crate::third_party::{self, KnownIndex, PluginLock, SignersFile, withdrawal};

/// The places that packs come from, and the keys that they may be signed with.
pub struct Sources {
    /// The user's indexes.
    pub indexes: Vec<KnownIndex>,
    /// The settings for connections.
    pub options: RegistryOptions,
    /// The trusted keys.
    pub signers: SignersFile,
}

/// A pack that is complete, but whose signer may be unknown.
pub struct Offer {
    /// The pack.
    pub pack: Pack,
    /// The place that it is from.
    pub origin: Origin,
    /// The versions that are known to be available.
    pub versions: BTreeSet<Version>,
    /// The reason why nobody should use it.
    pub withdrawn: Option<String>,
    is_floating: bool,
}

/// The doubts that the user has overruled.
#[derive(Debug, Clone, Copy, Default)]
pub struct Overruled {
    /// A newer version is known.
    pub older: bool,
    /// An index has withdrawn the version.
    pub withdrawn: bool,
    /// The installed version is signed by another key.
    pub signer: bool,
}

/// Splits `NAME[:VERSION]`.
pub(super) fn name_and_version(text: &str) -> Result<(&str, Option<Version>), ControllerError> {
    match text.split_once(':') {
        Some((name, wanted)) => {
            Ok((name, Some(version(wanted).map_err(|error| ControllerError::usage(error.message))?)))
        }
        None => Ok((text, None)),
    }
}

/// True if the user means this pack. Its owner may be left out.
pub(super) fn is_called(name: &str, typed: &str) -> bool {
    name == typed || name.split_once('/').is_some_and(|(_, short)| short == typed)
}

/// Returns the installed versions of `NAME[:VERSION]`, the newest first.
pub fn installed(typed: &str) -> Result<Vec<StoredPack>, ControllerError> {
    let (name, wanted) = name_and_version(typed)?;
    let mut found = list()?;
    let is_exact = found.iter().any(|kept| kept.name == name);
    found.retain(|kept| if is_exact { kept.name == name } else { is_called(&kept.name, name) });
    found.retain(|kept| wanted.as_ref().is_none_or(|wanted| kept.version == *wanted));
    refuse_several(name, found.iter().map(|kept| kept.name.clone()).collect())?;
    Ok(found)
}

fn refuse_several(typed: &str, names: BTreeSet<String>) -> Result<(), ControllerError> {
    if names.len() < 2 {
        return Ok(());
    }
    Err(ControllerError::usage(format!("{} may be {}", safe(typed), Vec::from_iter(names).join(" or "))))
}

impl Sources {
    /// Fetches a pack by its address, or by a name that an index lists. With `or_installed`, a name that none lists may
    /// be that of an installed pack.
    pub async fn offer(&self, source: &str, or_installed: bool) -> Result<Offer, ControllerError> {
        if let Some(origin) = fetch::parse(source)? {
            let Located { origin, is_floating, versions } = fetch::locate(origin, &self.options).await?;
            let pack = fetch::fetch(&origin, &self.options).await?;
            return self.describe(pack, origin, versions, is_floating);
        }
        let (name, wanted) = name_and_version(source)?;
        let listed = self.listed(&|entry| is_called(&entry.name, name));
        if let Some(kept) = installed(source)?.first().filter(|_| or_installed && listed.is_empty()) {
            let origin = kept.origin().unwrap_or_else(|| Origin::File(kept.path.clone()));
            return self.describe(read_valid(&kept.path)?.1, origin, Vec::new(), false);
        }
        refuse_several(name, listed.iter().map(|(_, entry)| entry.name.clone()).collect())?;

        let usable = listed.iter().filter(|(_, it)| withdrawal(&self.indexes, &it.name, &it.version).is_none());
        let newest = fetch::newest(usable.map(|(_, entry)| &entry.version));
        let chosen = wanted.as_ref().or(newest).or(fetch::newest(listed.iter().map(|(_, entry)| &entry.version)));
        let entries: Vec<_> = listed.iter().filter(|(_, entry)| Some(&entry.version) == chosen).collect();
        let Some((index, entry)) = entries.first() else {
            let advice = match self.indexes.is_empty() {
                true => "give its git or https address, or add an index with `runbook pack index add`",
                false => "`runbook pack search` shows what they list",
            };
            return Err(ControllerError::usage(format!("no index lists {}", safe(source))).hint(advice));
        };
        if let Some((other, _)) = entries.iter().find(|(_, other)| other.digest != entry.digest) {
            let (one, other, Entry { name, version, .. }) = (&index.name, &other.name, entry);
            return Err(ControllerError::refused(format!(
                "the indexes {one} and {other} disagree on {name} {version}"
            ))
            .hint("remove the one that you don't trust, or give the pack's address"));
        }
        let mut offer = self.offer_of(index, entry).await?;
        offer.is_floating = wanted.is_none();
        Ok(offer)
    }

    /// Returns the entries of all indexes that fit.
    pub(super) fn listed(&self, fits: &dyn Fn(&Entry) -> bool) -> Vec<(&KnownIndex, &Entry)> {
        let all = self.indexes.iter().flat_map(|known| known.index.packs.iter().map(move |entry| (known, entry)));
        all.filter(|(_, entry)| fits(entry)).collect()
    }

    /// Fetches a pack that an index lists, and checks that it is the listed one.
    pub(super) async fn offer_of(&self, index: &KnownIndex, entry: &Entry) -> Result<Offer, ControllerError> {
        let options = RegistryOptions { ca: self.options.ca.clone().or(index.ca.clone()), ..self.options.clone() };
        let origin = index.origin_of(entry);
        // A registry on this computer has no TLS, unless it's given an authority.
        let is_plain = matches!(&origin, Origin::Registry(place) if place.is_loopback());
        let pack = fetch::fetch(&origin, if is_plain { &self.options } else { &options }).await?;
        let (config, Entry { name, version, digest, .. }) = (&pack.config, entry);
        if (&config.name, &config.version, &pack.digest) != (name, &version.to_string(), digest) {
            return Err(ControllerError::refused(format!(
                "the index {} lists {name} {version} as {digest}, but leads to {} {} {}",
                index.name, config.name, config.version, pack.digest
            ))
            .hint("the index or the pack was altered; nothing was stored"));
        }
        self.describe(pack, origin, Vec::new(), false)
    }

    /// Fetches exactly the pack that a lock names.
    pub async fn offer_of_lock(&self, locked: &LockedPack) -> Result<Offer, ControllerError> {
        let origin = locked.origin.as_deref().map(fetch::parse).transpose()?.flatten();
        let at_origin = match origin.or(fetch::parse(&locked.source)?) {
            Some(origin) => Some(self.offer_at(origin).await),
            None => None,
        };
        let offer = match (at_origin, self.listed(&|entry| entry.digest == locked.digest).first()) {
            (Some(Ok(offer)), _) => offer,
            (_, Some((index, entry))) => self.offer_of(index, entry).await?,
            (Some(Err(error)), None) => return Err(error),
            (None, None) => {
                return Err(ControllerError::usage(format!(
                    "{LOCK} doesn't say where {} is from",
                    safe(&locked.source)
                ))
                .hint("install it by its address or file: runbook pack install SOURCE"));
            }
        };
        if offer.pack.digest != locked.digest {
            let (origin, found, digest) = (&offer.origin, &offer.pack.digest, &locked.digest);
            return Err(ControllerError::refused(format!("{origin} is {found} now, but {LOCK} has {digest}"))
                .hint("the tag or the file was replaced; nothing was stored"));
        }
        Ok(offer)
    }

    /// Fetches the pack at the place of one version.
    pub(super) async fn offer_at(&self, origin: Origin) -> Result<Offer, ControllerError> {
        self.describe(fetch::fetch(&origin, &self.options).await?, origin, Vec::new(), false)
    }

    fn describe(
        &self,
        pack: Pack,
        origin: Origin,
        seen: Vec<Version>,
        is_floating: bool,
    ) -> Result<Offer, ControllerError> {
        let (name, own) = (&pack.config.name, version(&pack.config.version)?);
        let withdrawn = withdrawal(&self.indexes, name, &own);
        let listed = self.listed(&|entry| entry.name == *name).into_iter().map(|(_, entry)| entry.version.clone());
        let versions = listed.chain(seen).chain([own]).collect();
        Ok(Offer { pack, origin, versions, withdrawn, is_floating })
    }

    /// Returns the pack with its trusted signer, or the keys that have signed it if none of them is known.
    pub fn signer_of(&self, offer: &Offer) -> Result<Result<Trusted, Vec<SignerKey>>, ControllerError> {
        let pack = &offer.pack;
        match trust::signer(pack, &self.signers.read()?, jiff::Timestamp::now()) {
            Ok((principals, fingerprint)) => Ok(Ok(Trusted { pack: pack.clone(), principals, fingerprint })),
            Err(TrustError::UnknownKey(_)) => Ok(Err(trust::keys(pack))),
            Err(error) => Err(self.signers.refusal(&offer.origin.to_string(), &pack.config.name, &error)),
        }
    }

    /// Refuses a pack that is withdrawn, or doesn't go with the installed versions.
    pub fn check(&self, offer: &Offer, overruled: Overruled) -> Result<(), ControllerError> {
        let (name, found) = (&offer.pack.config.name, version(&offer.pack.config.version)?);
        let refuse = |why: String, advice: &str| {
            Err(ControllerError::refused(format!("{name} {found} {why}")).hint(format!("nothing was stored; {advice}")))
        };
        if let Some(why) = offer.withdrawn.as_ref().filter(|_| !overruled.withdrawn) {
            return refuse(format!("is {why}"), "--allow-withdrawn accepts it");
        }
        let kept: Vec<StoredPack> = list()?.into_iter().filter(|kept| kept.name == *name).collect();
        if kept.iter().any(|kept| kept.digest == offer.pack.digest) && !offer.is_floating {
            return Ok(());
        }
        if kept.iter().any(|kept| kept.version == found && kept.digest != offer.pack.digest) {
            let advice = format!("if its author has replaced it, first: runbook pack remove {name}:{found}");
            return refuse("differs from the installed pack of that version".to_owned(), &advice);
        }
        let is_newer = |(known, _): &(Version, _)| *known > found && withdrawal(&self.indexes, name, known).is_none();
        let newer = known_versions(name)?.into_iter().find(is_newer);
        if let Some((known, place)) = newer.filter(|_| offer.is_floating && !overruled.older) {
            return refuse(format!("is offered as the newest, but {known} is {place}"), "--allow-older accepts it");
        }
        let Some(before) = kept.first().filter(|_| !overruled.signer) else { return Ok(()) };
        // Anybody can add a signature, so only a trusted one of the installed version counts.
        let signer = trust::signer(&read_valid(&before.path)?.1, &self.signers.read()?, jiff::Timestamp::now());
        match signer {
            Ok((_, key)) if !trust::keys(&offer.pack).iter().any(|other| other.fingerprint() == key) => refuse(
                format!("isn't signed by {key}, as the installed {} is", before.version),
                "if its author has told you of a new key: runbook pack install --new-signer",
            ),
            _ => Ok(()),
        }
    }
}

/// Stores a pack with its origin.
pub fn install(trusted: &Trusted, origin: &Origin) -> Result<(), ControllerError> {
    third_party::pack_store()?.keep_from(trusted, origin).map_err(ControllerError::internal)
}

/// Returns the packs of the lock beside a file that this computer lacks, each once. Fails if one is a lost file.
pub fn missing_of_lock(file: &Path) -> Result<Vec<LockedPack>, ControllerError> {
    let lock_file = PluginLock::of(file)?;
    if !lock_file.path.exists() {
        return Err(ControllerError::usage(format!("there is no {}", lock_file.path.display()))
            .hint("name a pack: its git or https address, its file, or its name in an index"));
    }
    let (mut missing, kept) = (Vec::<LockedPack>::new(), list()?);
    // A file's name proves nothing, so each pack is read.
    let is_at = |path: &Path, locked: &LockedPack| read_valid(path).is_ok_and(|(_, pack)| pack.digest == locked.digest);
    for locked in lock_file.lock.packs() {
        if let Ok(PackSource::Path(path)) = PackSource::parse(&locked.source) {
            if !is_at(&lock_file.path.with_file_name(third_party::expand_home(&path)), locked) {
                let message = format!("{} needs the file {path}, which is missing or another pack", locked.runbook);
                return Err(ControllerError::refused(safe(&message)).hint("copy it from where the runbook is from"));
            }
        } else if !kept.iter().any(|kept| kept.digest == locked.digest && is_at(&kept.path, locked))
            && missing.iter().all(|other| other.digest != locked.digest)
        {
            missing.push(locked.clone());
        }
    }
    Ok(missing)
}
