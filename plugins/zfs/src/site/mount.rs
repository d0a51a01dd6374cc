//! `site-mount`: mounts the datasets of a service, and proves that their folders show them.

use runbook_sdk::prelude::*;

use super::layout::{Entry, Layout, Side};
use super::pools::Pools;
use super::settings::Profile;
use super::{ALL, swap};

/// One of the two sites.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum Site {
    /// The datasets under `source`.
    Production,
    /// The datasets under `live`.
    Standby,
}

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The datasets of the service.
    #[input(min_items = 1)]
    data: Vec<Entry>,
    /// The site that the host is.
    site: Site,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let (machine, layout) = (Machine::target("host")?, Layout::new(&wanted.data)?);
    let side = if wanted.site == Site::Production { Side::Source } else { Side::Live };
    let pools = Pools::read(&machine, &layout.roots(side))?;
    pools.require_usable(&layout.roots(side))?;
    let folders = folders(layout, side, &pools)?;
    for (_, name) in &folders {
        if !pools.existing(name)?.is_mounted() {
            swap::mount(&machine, name)?;
        }
    }
    let looks = folders.iter().map(|(folder, _)| machine.cmd(["df", "-Pk", folder]).privileged().reads(ALL));
    for ((folder, name), output) in folders.iter().zip(machine.observe_all(looks)?) {
        let shown = output.ok()?.lines().pop().unwrap_or_default();
        ensure!(
            shown.starts_with(&format!("{name} ")),
            "{folder} on {} doesn't show the data of {name}. `df` says: {shown}",
            pools.host
        );
    }
    Ok(())
}

/// Returns the folders with their datasets, the outer ones first. Refuses if nothing of an entry can be mounted.
fn folders(layout: Layout<'_>, side: Side, pools: &Pools) -> Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    for member in layout.members(side, pools.in_use(&layout.roots(side))) {
        let name = member.at(side);
        let profile = Profile::of(pools.existing(&name)?);
        found.push((member, name, profile));
    }
    for entry in layout.0 {
        let (name, host) = (entry.at(side), &pools.host);
        let node = pools.existing(name)?;
        if !found.iter().any(|(member, _, profile)| member.entry.live == entry.live && profile.is_reachable()) {
            conflict!(
                "{name} on {host} can't be mounted, so the service would start without its data: set its mountpoint"
            );
        }
        if node.get("mountpoint") == "legacy" && !node.is_mounted() && entry.claim.is_none() {
            warn!("{name} on {host} has a legacy mountpoint, and isn't mounted. The service's `start` has to mount it");
        }
    }
    // A dataset with `canmount=noauto` may be an alternative to another one in the same folder.
    let is_spare = |name: &String, profile: &Profile| {
        let is_shared = found.iter().any(|(_, other, theirs)| other != name && theirs.folder() == profile.folder());
        is_shared && pools.get(name).is_some_and(|node| node.get("canmount") == "noauto" && !node.is_mounted())
    };
    let used = found.iter().filter(|(member, name, profile)| member.is_entry() || !is_spare(name, profile));
    let mut folders: Vec<(String, String)> =
        used.filter_map(|(_, name, profile)| Some((profile.folder()?.to_owned(), name.clone()))).collect();
    folders.sort();
    Ok(folders)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::layout::tests::entry;
    use crate::site::pools::tests::pools;

    #[test]
    fn outer_folders_are_mounted_first_and_no_entry_is_without_one() {
        let folders = |datasets: &[(&str, &str)]| {
            let found = folders(Layout(&[entry("t/a", "b/c", "b/l")]), Side::Source, &pools(datasets));
            found.map(|all| all.into_iter().map(|(_, name)| name).collect::<Vec<_>>().join(" "))
        };
        let tree = [
            ("t/a", "mountpoint=none"),
            ("t/a/db", "mountpoint=/srv/db"),
            ("t/a/old", "mountpoint=/srv/db !canmount=noauto"),
            ("t/a/unused", "mountpoint=/unused !canmount=off"),
            ("t/a/web", "mountpoint=/srv !canmount=noauto"),
        ];
        assert_eq!(folders(&tree).unwrap(), "t/a/web t/a/db");
        assert!(folders(&tree[..1]).unwrap_err().message().contains("would start without its data"));
        assert!(folders(&[]).unwrap_err().message().contains("there is no dataset t/a"));
    }
}
