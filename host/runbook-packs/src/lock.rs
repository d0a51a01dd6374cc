//! `runbook.lock` pins the third-party packs and plugins of a folder's runbooks by digest, and records the permissions
//! that the user granted them.
//!
//! The file is kept beside the runbooks. Every such plugin must pass [`Lock::check`] before it runs.

use std::collections::BTreeSet;

use runbook_model::consent::{self, GrantedPower};
use runbook_model::pack_source::PackSource;
use semver::Version;
use serde::{Deserialize, Serialize};

use crate::image::Digest;

/// The name of the lock file.
pub const LOCK: &str = "runbook.lock";

/// True if a path in a pack could become a lock file when it is unpacked. Only the user decides about grants, so no
/// pack may contain one.
///
/// Some file systems ignore letter case, and dots and blanks at the end of a name.
pub fn is_lock_path(path: &str) -> bool {
    path.split('/').any(|name| name.trim_end_matches(['.', ' ']).eq_ignore_ascii_case(LOCK))
}

/// The maximum bytes of a lock file. That of a plugin with 200 asks has about 30 KiB.
pub const MAX_LOCK: usize = 8 << 20;

/// The format that is written. Format 1 only lacks the origins of packs, and is read, too.
const FORMAT: u32 = 2;

const HEAD: &str = "\
# Packs and plugins that are not part of the program: which ones the runbooks of this folder use, and what they may do.
# `runbook grant` writes it after it has shown what they ask for. Keep it with the runbooks.
";

/// The content of a lock file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lock {
    packs: Vec<LockedPack>,
    plugins: Vec<LockedPlugin>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(rename = "version")]
    _version: u32,
    #[serde(default, rename = "pack")]
    packs: Vec<LockedPack>,
    #[serde(default, rename = "plugin")]
    plugins: Vec<LockedPlugin>,
}

/// A pack that a runbook uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockedPack {
    /// The file name of the runbook, in the folder of the lock file.
    pub runbook: String,
    /// The pack's name in the runbook.
    pub name: String,
    /// The pack's source, as it is written in the runbook.
    pub source: String,
    /// The pack's version.
    #[serde(with = "as_text")]
    pub version: Version,
    /// The pack's digest.
    pub digest: Digest,
    /// The fingerprint of the key that signed the pack.
    pub signer: String,
    /// The place that the pack was fetched from, as an [`Origin`](crate::origin::Origin).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
}

impl LockedPack {
    /// True if the runbook takes the installed pack of this name. A path doesn't reveal a name.
    pub fn is_of(&self, name: &str) -> bool {
        matches!(PackSource::parse(&self.source), Ok(PackSource::Stored(known)) if known.is_of(name))
    }
}

/// A plugin that a runbook uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockedPlugin {
    /// The file name of the runbook, in the folder of the lock file.
    pub runbook: String,
    /// The plugin's name in the runbook.
    pub name: String,
    /// The pack that contains the plugin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pack: Option<String>,
    /// The plugin's name in the pack, if the runbook uses an alias.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_pack: Option<String>,
    /// The path of the component, if the plugin isn't in a pack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The plugin's version.
    #[serde(with = "as_text")]
    pub version: Version,
    /// The digest of its component.
    pub digest: Digest,
    /// The permissions that the user granted.
    #[serde(default)]
    pub granted: Vec<GrantedPower>,
}

impl LockedPlugin {
    /// True if both entries are the same plugin, possibly in two versions: they have the same component, or the same
    /// place in the same pack. The name alone proves nothing, because a runbook can give it to another plugin.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.digest == other.digest || (&self.pack, &self.in_pack) == (&other.pack, &other.in_pack)
    }

    /// Describes the plugin's origin, such as "`zfs` of the pack `bob`".
    fn origin(&self) -> String {
        match &self.pack {
            Some(pack) => format!("`{}` of the pack `{pack}`", self.in_pack.as_ref().unwrap_or(&self.name)),
            None => format!("the file {}", self.source.as_deref().unwrap_or_default()),
        }
    }
}

/// A third-party plugin as a runbook is about to use it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Use {
    /// The lock entry that it would get. `granted` has the permissions that the used actions ask for.
    pub plugin: LockedPlugin,
    /// The lock entry that its pack would get.
    pub pack: Option<LockedPack>,
}

/// The reason why a lock file can't be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LockError {
    /// The file is larger than [`MAX_LOCK`].
    #[error("it is larger than {} MiB", MAX_LOCK >> 20)]
    TooLarge,
    /// The file isn't TOML of the right shape.
    #[error("{0}")]
    Shape(String),
    /// The file has a newer format.
    #[error("it was written by a newer version of runbook (version {0})")]
    Newer(u32),
    /// A pack or plugin has two entries, as can happen in a merge.
    #[error("it has two entries for `{name}` in {runbook}")]
    Twice {
        /// The file name of the runbook.
        runbook: String,
        /// The name of the pack or plugin.
        name: String,
    },
}

/// The reason why the lock file doesn't allow a plugin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The lock file has no entry for the plugin.
    #[error("the plugin `{plugin}` is from elsewhere, and nothing was granted to it in {runbook}")]
    Unknown {
        /// The plugin's name.
        plugin: String,
        /// The file name of the runbook.
        runbook: String,
    },
    /// The name now refers to a different plugin than the one that got the grant.
    #[error("the plugin `{plugin}` is {found} here, and what was granted in {runbook} was granted to {locked}")]
    Another {
        /// The plugin's name.
        plugin: String,
        /// The file name of the runbook.
        runbook: String,
        /// The origin of the plugin that has the name now.
        found: String,
        /// The origin of the plugin that got the grant.
        locked: String,
    },
    /// The content differs from the locked one.
    #[error("{what} is not what was granted: the lock has {locked}, this is {found}")]
    Digest {
        /// The pack or plugin, such as "the pack `zfs`".
        what: String,
        /// The locked digest.
        locked: Digest,
        /// The actual digest.
        found: Digest,
    },
    /// The version is older than the locked one. Somebody may be serving old packs.
    #[error("{what} has the version {found}, which is older than {locked}, which the lock has")]
    Older {
        /// The pack or plugin, such as "the pack `zfs`".
        what: String,
        /// The locked version.
        locked: Box<Version>,
        /// The actual version.
        found: Box<Version>,
    },
    /// The pack is signed by a different key than the locked version.
    #[error("{what} {found} is signed by {by}, and {locked}, which the lock has, was signed by {before}")]
    Signer {
        /// The pack, such as "the pack `zfs`".
        what: String,
        /// The actual version.
        found: Box<Version>,
        /// The fingerprint of the key that signed it.
        by: String,
        /// The locked version.
        locked: Box<Version>,
        /// The fingerprint of the key that signed the locked version.
        before: String,
    },
    /// The plugin asks for more than was granted.
    #[error("the plugin `{plugin}` {found} asks for more than was granted to {locked}{}", lines(.more))]
    More {
        /// The plugin's name.
        plugin: String,
        /// The locked version.
        locked: Box<Version>,
        /// The actual version.
        found: Box<Version>,
        /// The permissions that weren't granted.
        more: Vec<GrantedPower>,
    },
}

fn lines(powers: &[GrantedPower]) -> String {
    powers.iter().map(|power| format!("\n  + {power}")).collect()
}

/// The relation between an allowed plugin and its lock entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockStatus {
    /// The plugin is exactly the locked one.
    Locked,
    /// The runbook names a newer pack than the locked one, and it asks for no more permissions.
    Newer,
}

impl Lock {
    /// Parses a lock file.
    ///
    /// # Errors
    ///
    /// Fails if the text isn't a valid lock file.
    pub fn parse(text: &str) -> Result<Self, LockError> {
        if text.len() > MAX_LOCK {
            return Err(LockError::TooLarge);
        }
        #[derive(Deserialize)]
        struct Head {
            version: u32,
        }
        let shape = |error: toml::de::Error| LockError::Shape(error.to_string());
        let Head { version } = toml::from_str(text).map_err(shape)?;
        if !(1..=FORMAT).contains(&version) {
            return Err(LockError::Newer(version));
        }
        let File { packs, plugins, .. } = toml::from_str(text).map_err(shape)?;
        check_unique(packs.iter().map(|pack| (&pack.runbook, &pack.name)))?;
        check_unique(plugins.iter().map(|plugin| (&plugin.runbook, &plugin.name)))?;
        Ok(Self { packs, plugins })
    }

    /// Returns the entry of the pack that has this name in a runbook.
    pub fn pack(&self, runbook: &str, name: &str) -> Option<&LockedPack> {
        self.packs.iter().find(|pack| pack.runbook == runbook && pack.name == name)
    }

    /// Returns the entries of all packs.
    pub fn packs(&self) -> &[LockedPack] {
        &self.packs
    }

    /// Returns the versions of a pack that any runbook has locked. `name` is the pack's own name. Packs whose source is
    /// a path are skipped, since a path doesn't reveal the name.
    pub fn versions(&self, name: &str) -> impl Iterator<Item = &Version> {
        self.packs.iter().filter(move |pack| pack.is_of(name)).map(|pack| &pack.version)
    }

    /// Returns the entry of the plugin that has this name in a runbook.
    pub fn plugin(&self, runbook: &str, name: &str) -> Option<&LockedPlugin> {
        self.plugins.iter().find(|plugin| plugin.runbook == runbook && plugin.name == name)
    }

    /// Returns the runbook and the name of each plugin.
    pub fn names(&self) -> impl Iterator<Item = (&str, &str)> {
        self.plugins.iter().map(|plugin| (plugin.runbook.as_str(), plugin.name.as_str()))
    }

    /// Replaces the entries of one runbook with `uses`. The entries of other runbooks stay.
    pub fn grant(&mut self, runbook: &str, uses: &[Use]) {
        self.packs.retain(|pack| pack.runbook != runbook);
        self.plugins.retain(|plugin| plugin.runbook != runbook);
        for Use { plugin, pack } in uses {
            self.plugins.push(plugin.clone());
            if let Some(pack) = pack {
                self.packs.retain(|known| known != pack);
                self.packs.push(pack.clone());
            }
        }
    }

    /// Checks that a plugin may be used.
    ///
    /// # Errors
    ///
    /// Returns the reason for refusing it.
    pub fn check(&self, wanted: &Use) -> Result<LockStatus, Refusal> {
        let Use { plugin, pack } = wanted;
        let Some(locked) = self.plugin(&plugin.runbook, &plugin.name) else {
            return Err(Refusal::Unknown { plugin: plugin.name.clone(), runbook: plugin.runbook.clone() });
        };
        if pack.is_some() && !locked.is_same_as(plugin) {
            let (found, locked) = (plugin.origin(), locked.origin());
            let (plugin, runbook) = (plugin.name.clone(), plugin.runbook.clone());
            return Err(Refusal::Another { plugin, runbook, found, locked });
        }

        let status = match pack {
            Some(pack) => self.check_pack(pack, plugin)?,
            None => {
                let what = format!("the plugin `{}`", plugin.name);
                not_older(&what, &plugin.version, &locked.version)?;
                // An unsigned component can only be recognised by its digest.
                check_same_digest(&what, &plugin.digest, &locked.digest)?;
                LockStatus::Locked
            }
        };

        let more: Vec<GrantedPower> = consent::missing(&plugin.granted, &locked.granted).into_iter().cloned().collect();
        if more.is_empty() {
            return Ok(status);
        }
        let (found, locked) = (Box::new(plugin.version.clone()), Box::new(locked.version.clone()));
        Err(Refusal::More { plugin: plugin.name.clone(), locked, found, more })
    }

    fn check_pack(&self, pack: &LockedPack, plugin: &LockedPlugin) -> Result<LockStatus, Refusal> {
        let Some(locked) = self.pack(&pack.runbook, &pack.name) else {
            return Err(Refusal::Unknown { plugin: plugin.name.clone(), runbook: pack.runbook.clone() });
        };
        if locked.digest == pack.digest {
            return Ok(LockStatus::Locked);
        }
        let what = format!("the pack `{}`", pack.name);
        not_older(&what, &pack.version, &locked.version)?;
        // The digest may only change if the user has changed the source in the runbook, and the version differs too.
        if locked.source == pack.source || locked.version == pack.version {
            check_same_digest(&what, &pack.digest, &locked.digest)?;
        }
        if locked.signer == pack.signer {
            return Ok(LockStatus::Newer);
        }
        let (by, before) = (pack.signer.clone(), locked.signer.clone());
        let (found, locked) = (Box::new(pack.version.clone()), Box::new(locked.version.clone()));
        Err(Refusal::Signer { what, found, by, locked, before })
    }

    /// Serialises the lock file. Entries are sorted, so the text doesn't depend on the order of grants.
    pub fn to_text(&self) -> String {
        let (mut packs, mut plugins) = (self.packs.clone(), self.plugins.clone());
        packs.sort_by(|a, b| (&a.runbook, &a.name).cmp(&(&b.runbook, &b.name)));
        plugins.sort_by(|a, b| (&a.runbook, &a.name).cmp(&(&b.runbook, &b.name)));
        let mut text = format!("{HEAD}version = {FORMAT}\n");
        for pack in &packs {
            text += "\n[[pack]]\n";
            text += &toml::to_string(pack).unwrap_or_default();
        }
        for plugin in &plugins {
            let mut granted: Vec<String> = plugin.granted.iter().map(inline).collect();
            granted.sort_unstable();
            granted.dedup();
            let head = LockedPlugin { granted: Vec::new(), ..plugin.clone() };
            text += "\n[[plugin]]\n";
            // Only replace the last line, because a name could contain the same text.
            let head = toml::to_string(&head).unwrap_or_default();
            text += head.trim_suffix("granted = []\n");
            text += "granted = [\n";
            text += &granted.iter().map(|line| format!("    {line},\n")).collect::<String>();
            text += "]\n";
        }
        text
    }
}

fn check_unique<'a>(names: impl Iterator<Item = (&'a String, &'a String)>) -> Result<(), LockError> {
    let mut seen = BTreeSet::new();
    for (runbook, name) in names {
        if !seen.insert((runbook, name)) {
            return Err(LockError::Twice { runbook: runbook.clone(), name: name.clone() });
        }
    }
    Ok(())
}

/// Serialises versions as strings.
pub(crate) mod as_text {
    use semver::Version;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(crate) fn serialize<S: Serializer>(version: &Version, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(version)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Version, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

/// Formats a permission on one line, so that a diff shows whole permissions.
fn inline(power: &GrantedPower) -> String {
    let mut text = String::new();
    // Serialising a struct of strings can't fail.
    let _ = power.serialize(toml::ser::ValueSerializer::new(&mut text));
    text
}

fn check_same_digest(what: &str, found: &Digest, locked: &Digest) -> Result<(), Refusal> {
    if found == locked {
        return Ok(());
    }
    Err(Refusal::Digest { what: what.to_owned(), locked: locked.clone(), found: found.clone() })
}

/// Refuses a version that is older than one that was already granted or seen. Otherwise, replaying an old index would
/// bring back bugs that were fixed since.
///
/// # Errors
///
/// Fails with [`Refusal::Older`].
pub fn not_older(what: &str, found: &Version, known: &Version) -> Result<(), Refusal> {
    if found >= known {
        return Ok(());
    }
    let (locked, found) = (Box::new(known.clone()), Box::new(found.clone()));
    Err(Refusal::Older { what: what.to_owned(), locked, found })
}
