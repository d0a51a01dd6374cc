//! Decides the settings of a dataset that takes another one's place, above all where it's mounted.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use super::layout::{Member, Side};
use super::pools::{Node, Pools};
use crate::dataset::parent;

/// The property of a copy that has production's [`Profile`].
pub(super) const STORED: &str = "runbook:settings";

/// The longest value that a user property can have.
const LONGEST: usize = 8191;

const MOUNTPOINT: &str = "mountpoint";

/// Settings that belong to one dataset only. The old one keeps its reserved room, and there may be none for two.
const NOT_CARRIED: [&str; 8] = [
    "volsize",
    "volblocksize",
    "reservation",
    "refreservation",
    "encryption",
    "keyformat",
    "keylocation",
    "pbkdf2iters",
];

/// Production's settings that a new dataset at the standby gets. Others, such as shares and quotas, belong to a host.
const SHARED: [&str; 5] = ["acltype", "canmount", "compression", "recordsize", "xattr"];

pub(super) type Settings = BTreeMap<String, String>;

/// The settings of a dataset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Profile {
    /// The settings that are made on the dataset itself.
    pub(super) settings: Settings,
    /// Its mountpoint, which may be inherited. It's empty for a volume.
    pub(super) mountpoint: String,
    pub(super) is_encrypted: bool,
}

impl Profile {
    pub(super) fn of(node: &Node) -> Self {
        let mut settings = node.own.clone();
        if let Some(earlier) = settings.remove("runbook:canmount") {
            settings.insert("canmount".into(), earlier);
        }
        // `zfs get -p` prints 0 for no quota, which `zfs set` refuses.
        settings.retain(|key, value| {
            !(NOT_CARRIED.contains(&key.as_str())
                || key.starts_with("runbook:")
                || key.ends_with("quota") && value == "0")
        });
        let is_encrypted = !matches!(node.get("encryption"), "" | "off");
        Self { settings, mountpoint: node.get(MOUNTPOINT).to_owned(), is_encrypted }
    }

    /// Returns the profile that production had at the last refresh of this copy.
    pub(super) fn stored(copy: Option<&Node>) -> Option<Self> {
        serde_json::from_str(copy?.own.get(STORED)?).ok()
    }

    /// Returns the text for [`STORED`]. If it would be too long, user properties are left out.
    pub(super) fn to_text(&self) -> Result<String> {
        let mut profile = self.clone();
        if serde_json::to_string(self)?.len() > LONGEST {
            profile.settings.retain(|key, _| !key.contains(':'));
        }
        Ok(serde_json::to_string(&profile)?)
    }

    /// Returns the folder that ZFS mounts it on.
    pub(super) fn folder(&self) -> Option<&str> {
        let can_mount = self.settings.get("canmount").is_none_or(|value| value != "off");
        Some(self.mountpoint.as_str()).filter(|path| can_mount && path.starts_with('/'))
    }

    /// True if a service can get at its data: it has a folder or a legacy mountpoint, or is a volume.
    pub(super) fn is_reachable(&self) -> bool {
        self.folder().is_some() || matches!(self.mountpoint.as_str(), "legacy" | "")
    }
}

/// The profiles that the datasets of one side will have. Add each dataset after the one above it.
pub(super) struct Profiles<'p> {
    pools: &'p Pools,
    decided: BTreeMap<String, Profile>,
}

impl<'p> Profiles<'p> {
    pub(super) fn new(pools: &'p Pools) -> Self {
        Self { pools, decided: BTreeMap::new() }
    }

    /// Returns the mountpoint and the encryption that a new dataset inherits.
    fn inherited(&self, name: &str) -> Profile {
        let above = parent(name);
        let profile = self.decided.get(above).cloned().or_else(|| self.pools.get(above).map(Profile::of));
        let Profile { mountpoint, is_encrypted, .. } = profile.unwrap_or_default();
        let mountpoint = match mountpoint.as_str() {
            "" => "none".to_owned(),
            "none" | "legacy" => mountpoint,
            path => format!("{}{}", path.trim_end_matches('/'), &name[above.len()..]),
        };
        Profile { settings: Settings::new(), mountpoint, is_encrypted }
    }

    /// Translates the mountpoint of a dataset on the other side, if it's below `top`, that of its entry there.
    fn translate(&self, entry: &str, path: &str, top: Option<&Profile>) -> Option<String> {
        let rest = path.strip_prefix(&top?.mountpoint).filter(|rest| rest.starts_with('/'))?;
        Some(format!("{}{rest}", self.decided.get(entry).filter(|it| it.mountpoint.starts_with('/'))?.mountpoint))
    }

    fn decide(&mut self, name: String, settings: Settings, is_volume: bool) -> Profile {
        let inherited = self.inherited(&name);
        let mountpoint =
            if is_volume { String::new() } else { settings.get(MOUNTPOINT).cloned().unwrap_or(inherited.mountpoint) };
        let profile = Profile { settings, mountpoint, is_encrypted: inherited.is_encrypted };
        self.decided.insert(name, profile.clone());
        profile
    }

    /// Decides the profile of a live dataset. It keeps that of the `earlier` one. A new one follows `production`, but is
    /// never mounted outside of its entry's folder, where it could hide the standby's own files.
    pub(super) fn live(
        &mut self,
        member: &Member<'_>,
        earlier: Option<Profile>,
        production: Option<&Profile>,
        top: Option<&Profile>,
    ) -> Profile {
        let is_volume = earlier.as_ref().or(production).is_some_and(|profile| profile.mountpoint.is_empty());
        let settings = earlier.map(|earlier| earlier.settings).unwrap_or_else(|| {
            let mut settings = production.map(|it| it.settings.clone()).unwrap_or_default();
            let mountpoint = match settings.get(MOUNTPOINT) {
                Some(path) if path.starts_with('/') && member.is_entry() => None,
                Some(path) if path.starts_with('/') => {
                    Some(self.translate(&member.entry.live, path, top).unwrap_or("none".into()))
                }
                other => other.cloned(),
            };
            settings.retain(|key, _| SHARED.contains(&key.as_str()));
            settings.extend(mountpoint.map(|path| (MOUNTPOINT.to_owned(), path)));
            settings
        });
        self.decide(member.at(Side::Live), settings, is_volume)
    }

    /// Decides the profile of a dataset in production: its present settings, then those that are `stored` from the last
    /// refresh. A dataset that has neither follows the `live` one.
    pub(super) fn source(
        &mut self,
        member: &Member<'_>,
        stored: Option<&Profile>,
        live: &Profile,
        top: Option<&Profile>,
    ) -> Profile {
        let name = member.at(Side::Source);
        let present = self.pools.get(&name).map(Profile::of);
        let mut settings = stored.map(|stored| stored.settings.clone()).unwrap_or_default();
        if let Some(present) = &present {
            settings.extend(present.settings.clone());
        } else if stored.is_none() {
            settings.clone_from(&live.settings);
            if let Some(path) = settings.get_mut(MOUNTPOINT).filter(|_| !member.is_entry()) {
                *path = self.translate(&member.entry.source, path, top).unwrap_or(path.clone());
            }
        }
        // A new pool may have another mountpoint than the lost one.
        if member.is_entry() && !settings.contains_key(MOUNTPOINT) && !live.mountpoint.is_empty() {
            let inherited = self.inherited(&name).mountpoint;
            let wanted = stored.or((present.is_none() || inherited == "none").then_some(live));
            let wanted = wanted.map(|wanted| wanted.mountpoint.clone()).filter(|path| *path != inherited);
            settings.extend(wanted.map(|path| (MOUNTPOINT.to_owned(), path)));
        }
        self.decide(name, settings, live.mountpoint.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::layout::tests::entry;
    use crate::site::pools::tests::pools;

    fn profile(properties: &str) -> Profile {
        Profile::of(pools(&[("x", properties)]).get("x").unwrap())
    }

    #[test]
    fn only_settings_that_another_dataset_can_have_are_carried() {
        let found = profile(
            "!canmount=noauto !runbook:canmount=on !runbook:active=yes !keylocation=prompt !quota=0 !a:b=c xattr=on",
        );
        assert_eq!(
            found.settings.into_iter().collect::<Vec<_>>(),
            [("a:b".into(), "c".into()), ("canmount".into(), "on".into())]
        );
        let long = profile(&format!("!mountpoint=/srv !a:b={}", "x".repeat(LONGEST)));
        assert_eq!(serde_json::from_str::<Profile>(&long.to_text().unwrap()).unwrap(), profile("!mountpoint=/srv"));
    }

    #[test]
    fn a_new_child_at_the_standby_stays_within_the_folder_of_its_entry() {
        let (entry, standby) = (entry("t/blog", "b/blog", "b/live/blog"), pools(&[("b/live", "mountpoint=none")]));
        let (mut profiles, top) = (Profiles::new(&standby), profile("!mountpoint=/srv/blog"));
        let mut live = |rest: &str, earlier: Option<&str>, production: &str| {
            let member = Member { entry: &entry, rest: rest.into() };
            profiles.live(&member, earlier.map(profile), Some(&profile(production)), Some(&top))
        };
        assert_eq!(live("", Some("!mountpoint=/dr/blog"), "!mountpoint=/srv/blog").mountpoint, "/dr/blog");
        assert_eq!(live("/a", None, "mountpoint=/srv/blog/a").mountpoint, "/dr/blog/a");
        assert_eq!(live("/b", None, "!mountpoint=/srv/blog/var/b !sharenfs=on"), profile("!mountpoint=/dr/blog/var/b"));
        assert!(!live("/c", None, "!mountpoint=/var/lib/c").is_reachable());
        assert_eq!(live("/d", Some("!mountpoint=/var/lib/d"), "!mountpoint=/var/lib/d").mountpoint, "/var/lib/d");
        assert_eq!(live("/disk", None, "").mountpoint, "");
    }

    #[test]
    fn new_disks_get_the_settings_that_production_had() {
        let entry = entry("t/blog", "b/blog", "b/live/blog");
        let source = |datasets: &[(&str, &str)], stored: Option<&str>| {
            let (member, live) = (Member { entry: &entry, rest: String::new() }, profile("!mountpoint=/dr/blog"));
            Profiles::new(&pools(datasets)).source(&member, stored.map(profile).as_ref(), &live, None)
        };
        let (bare, mounted) = (("t", "mountpoint=none"), ("t", "mountpoint=/t"));
        let stored = "!mountpoint=/srv/blog !recordsize=1048576";
        assert_eq!(source(&[bare], Some(stored)), profile(stored));
        assert_eq!(source(&[mounted, ("t/blog", "mountpoint=/t/blog")], Some(stored)), profile(stored));
        assert_eq!(source(&[bare, ("t/blog", "!mountpoint=/new")], Some(stored)).mountpoint, "/new");
        assert_eq!(source(&[bare], Some("mountpoint=/t/blog")), profile("!mountpoint=/t/blog"));
        assert_eq!(source(&[mounted], Some("mountpoint=/t/blog")), profile("mountpoint=/t/blog"));
        // An older refresh has stored nothing.
        assert_eq!(source(&[bare], None).mountpoint, "/dr/blog");
        assert_eq!(source(&[bare, ("t/blog", "mountpoint=none")], None).mountpoint, "/dr/blog");
        assert_eq!(source(&[mounted, ("t/blog", "mountpoint=/t/blog")], None).mountpoint, "/t/blog");
    }
}
