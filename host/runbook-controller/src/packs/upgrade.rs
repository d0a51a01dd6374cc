//! Finds newer versions of installed packs, and compares them with those. Finds the runbooks that use a pack.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use runbook_model::consent::{GrantedPower, missing};
use runbook_model::words::safe;
use runbook_packs::config::FileKind;
use runbook_packs::lock::LOCK;
use runbook_packs::origin::Origin;
use runbook_packs::pack::Pack;
use runbook_packs::secret_files;
use runbook_packs::store::StoredPack;
use semver::Version;
use similar::TextDiff;

use super::offer::{Offer, Sources, installed};
use super::registry::RegistryOptions;
use super::{fetch, read_valid};
use crate::error::ControllerError;
use crate::third_party::{KnownIndex, PluginLock, withdrawal};
use crate::{files, recoveries};

/// The standing of an installed pack.
pub struct Standing {
    /// The newest installed version.
    pub installed: StoredPack,
    /// A newer version that isn't withdrawn.
    pub newer: Option<Version>,
    /// The reason why nobody should use the installed version.
    pub withdrawn: Option<String>,
    /// The reason why there may be a newer version that isn't known.
    pub unknown: Option<String>,
    /// The place of the newer version, unless an index lists it.
    place: Option<Origin>,
}

impl Sources {
    /// Looks for a newer version in the indexes, or at the pack's origin if none lists it.
    pub async fn standing(&self, installed: StoredPack) -> Standing {
        let name = &installed.name;
        let listed = self.listed(&|entry| entry.name == *name);
        let mut unknown = listed.iter().find_map(|(index, _)| index.failure());
        let mut all: BTreeMap<_, _> = listed.iter().map(|(_, entry)| (entry.version.clone(), None)).collect();
        if listed.is_empty() {
            match self.versions_at_origin(&installed).await {
                Ok(Some(found)) if !found.is_empty() => {
                    all.extend(found.into_iter().map(|(version, place)| (version, Some(place))));
                }
                Ok(_) => unknown = Some("no index, repository or registry lists its versions".to_owned()),
                Err(error) => unknown = Some(error.message),
            }
        }
        let is_upgrade = |version: &&Version| {
            **version > installed.version
                && (version.pre.is_empty() || !installed.version.pre.is_empty())
                && withdrawal(&self.indexes, name, version).is_none()
        };
        let newer = fetch::newest(all.keys().filter(is_upgrade)).cloned();
        let place = newer.as_ref().and_then(|newer| all.remove(newer)?);
        Standing { withdrawn: withdrawal(&self.indexes, name, &installed.version), installed, newer, unknown, place }
    }

    async fn versions_at_origin(
        &self,
        kept: &StoredPack,
    ) -> Result<Option<BTreeMap<Version, Origin>>, ControllerError> {
        let Some(origin) = kept.origin() else { return Ok(None) };
        fetch::versions(&origin, Some(&kept.name), &self.options).await
    }

    /// Fetches the newer version, and compares it with the installed one.
    pub async fn upgrade_of(&self, standing: &Standing) -> Result<Option<(Offer, Difference)>, ControllerError> {
        let Standing { installed, newer: Some(newer), place, .. } = standing else { return Ok(None) };
        let offer = match place {
            Some(place) => self.offer_at(place.clone()).await?,
            None => self.offer(&format!("{}:{newer}", installed.name), false).await?,
        };
        if offer.pack.config.name != installed.name {
            let (origin, found) = (&offer.origin, &offer.pack.config.name);
            return Err(ControllerError::refused(format!("{origin} is {found}, not {}", installed.name)));
        }
        let difference = Difference::between(&read_valid(&installed.path)?.1, &offer.pack);
        Ok(Some((offer, difference)))
    }

    /// Reads the user's indexes again. Each one that can't be read is reported to `warn`.
    pub async fn current(
        options: RegistryOptions,
        signers: crate::third_party::SignersFile,
        warn: fn(&str),
    ) -> Result<Self, ControllerError> {
        let indexes = KnownIndex::current().await?;
        indexes.iter().filter_map(KnownIndex::failure).for_each(|failure| warn(&failure));
        Ok(Self { indexes, options, signers })
    }
}

/// The changes from one version of a pack to another.
pub struct Difference {
    /// The permissions that only the new version asks for, each with its plugin.
    pub more: Vec<(String, GrantedPower)>,
    /// The permissions that only the old version asks for.
    pub fewer: Vec<(String, GrantedPower)>,
    /// The plugins whose code has changed.
    pub rebuilt: Vec<String>,
    /// A unified diff of the runbooks and the files that go with them.
    pub files: String,
}

impl Difference {
    fn between(old: &Pack, new: &Pack) -> Self {
        let powers = |pack: &Pack, name: &str| -> Vec<GrantedPower> {
            let actions = pack.config.plugins.iter().filter(|it| it.name == name).flat_map(|it| &it.actions);
            actions.flat_map(|action| action.asks.iter().map(|ask| GrantedPower::of(&action.name, ask))).collect()
        };
        let only_in = |one: &Pack, other: &Pack| {
            let of_plugin = |name: &String| -> Vec<_> {
                let (asked, known) = (powers(one, name), powers(other, name));
                missing(&asked, &known).into_iter().map(|power| (name.clone(), power.clone())).collect()
            };
            one.config.plugins.iter().flat_map(|plugin| of_plugin(&plugin.name)).collect()
        };
        let rebuilt = new.config.plugins.iter().filter(|it| old.config.plugins.iter().all(|o| o.digest != it.digest));

        // A runbook may use any file, whatever the author has listed it as. Recordings are long, and only matter then.
        let mentions_json = |path: &str| String::from_utf8_lossy(new.file(path).unwrap_or_default()).contains(".json");
        let uses_json = new.config.files.iter().any(|file| file.path.ends_with(".toml") && mentions_json(&file.path));
        let shown = old.config.files.iter().chain(&new.config.files).filter(|file| {
            let is_recording = file.kind == FileKind::Cassette || file.path == runbook_packs::laws::RESULTS;
            uses_json || !is_recording || !file.path.ends_with(".json")
        });
        let secrets = [old, new].map(secret_files::declared_in_pack);
        let diff = |path: &str| match [old, new].map(|pack| std::str::from_utf8(pack.file(path).unwrap_or_default())) {
            _ if old.file(path) == new.file(path) => String::new(),
            _ if secrets.iter().any(|sources| sources.contains(Path::new(path))) => {
                format!("{path} has changed, and isn't shown: a secret is read from it\n")
            }
            [Ok(before), Ok(after)] => {
                let diff = TextDiff::configure().timeout(std::time::Duration::from_secs(2)).diff_lines(before, after);
                diff.unified_diff().header(path, path).to_string()
            }
            _ => format!("{path} has changed, and isn't text\n"),
        };
        Self {
            more: only_in(new, old),
            fewer: only_in(old, new),
            rebuilt: rebuilt.map(|plugin| plugin.name.clone()).collect(),
            files: shown.map(|file| file.path.as_str()).collect::<BTreeSet<_>>().into_iter().map(diff).collect(),
        }
    }
}

/// Deletes installed packs. Without `force`, refuses those that a runbook in the current folder needs, to run or to be
/// updated.
pub fn remove(typed: &str, force: bool) -> Result<Vec<StoredPack>, ControllerError> {
    let found = installed(typed)?;
    let Some(StoredPack { name, .. }) = found.first() else {
        return Err(ControllerError::usage(format!("{} isn't installed", safe(typed))).hint("see `runbook pack list`"));
    };
    let user = PackUser::all(name)?.into_iter().find(|user| found.iter().any(|kept| kept.version == user.version));
    if let Some(PackUser { file, version, .. }) = user.filter(|_| !force) {
        let message = format!("{} needs {name} {version}; nothing was removed", file.display());
        return Err(ControllerError::refused(safe(&message)).hint("--force removes it anyway"));
    }
    found.iter().try_for_each(StoredPack::remove).map_err(ControllerError::internal)?;
    Ok(found)
}

/// A runbook in the current folder that uses a pack.
pub struct PackUser {
    /// Its file.
    pub file: PathBuf,
    /// The version that it uses.
    pub version: Version,
    /// The text under `[packs]` that names the pack. `None` for a copy of one of the pack's recoveries.
    pub source: Option<String>,
}

impl PackUser {
    /// Finds the runbooks in the current folder that use a pack.
    pub fn all(name: &str) -> Result<Vec<Self>, ControllerError> {
        let mut users = BTreeMap::new();
        let lock = PluginLock::of(Path::new(LOCK))?.lock;
        for locked in lock.packs().iter().filter(|locked| locked.is_of(name)) {
            // A lock only names files in its own folder.
            let file = PathBuf::from(Path::new(&locked.runbook).file_name().unwrap_or_default());
            let source = Some(locked.source.clone());
            users.insert(file.clone(), Self { file, version: locked.version.clone(), source });
        }
        for entry in std::fs::read_dir(".").map_err(ControllerError::internal)?.flatten() {
            let file = PathBuf::from(entry.file_name());
            let is_runbook = file.extension().is_some_and(|ending| ending == "toml") && file.is_file();
            let text = is_runbook.then(|| files::read_text(&file).ok()).flatten().unwrap_or_default();
            if let Some((_, version)) = recoveries::copied_from_pack(&text).filter(|(pack, _)| pack == name) {
                users.insert(file.clone(), Self { file, version, source: None });
            }
        }
        Ok(users.into_values().filter(|user| user.file.is_file()).collect())
    }

    /// Names another version under `[packs]`, and then calls `grant`. If that fails, the file is put back. Returns
    /// false if the version isn't written in the file itself.
    pub fn move_to(
        &self,
        version: &Version,
        grant: &dyn Fn() -> Result<(), ControllerError>,
    ) -> Result<bool, ControllerError> {
        let unreadable =
            |why: &dyn std::fmt::Display| ControllerError::usage(format!("{}: {why}", self.file.display()));
        let before = runbook_files::read(&self.file).map_err(|why| unreadable(&why))?;
        let source = self.source.as_deref().unwrap_or_default();
        let (Some(name), Ok(text)) = (source.strip_suffix(&format!(":{}", self.version)), str::from_utf8(&before))
        else {
            return Ok(false);
        };
        let replace = |text: String, quote: &str| {
            text.replace(&format!("{quote}{source}{quote}"), &format!("{quote}{name}:{version}{quote}"))
        };
        let after = ["\"", "'"].into_iter().fold(text.to_owned(), replace);
        if after == text {
            return Ok(false);
        }
        files::write(&self.file, after)?;
        grant().map(|()| true).or_else(|error| files::write(&self.file, &before).and(Err(error)))
    }
}
