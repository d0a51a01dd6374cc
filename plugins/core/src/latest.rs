//! `package` with `state = "latest"`: packages that are there get their newest versions.

use runbook_sdk::prelude::*;

use crate::package::Manager;

/// How a family of systems does it. The names of the packages follow.
struct Newest {
    /// Fetches the lists of packages.
    update: &'static [&'static str],
    /// Where these are.
    lists: &'static str,
    /// Says what would be done.
    look: &'static [&'static str],
    upgrade: &'static [&'static str],
}

const APT: Newest = Newest {
    update: &["apt-get", "--option", "DPkg::Lock::Timeout=300", "update"],
    lists: "/var/lib/apt/lists",
    look: &["apt-get", "--simulate", "--only-upgrade", "install"],
    upgrade: &[
        "apt-get",
        "--option",
        "DPkg::Lock::Timeout=300",
        "--yes",
        "--no-remove",
        "--option",
        "Dpkg::Options::=--force-confdef",
        "--option",
        "Dpkg::Options::=--force-confold",
        "--only-upgrade",
        "install",
    ],
};

const DNF: Newest = Newest {
    update: &["dnf", "--assumeyes", "makecache"],
    lists: "/var/cache/dnf",
    look: &["dnf", "--quiet", "check-update"],
    upgrade: &["dnf", "--assumeyes", "upgrade"],
};

const APK: Newest = Newest {
    update: &["apk", "update"],
    lists: "/lib/apk/db",
    look: &["apk", "--simulate", "add", "--upgrade"],
    upgrade: &["apk", "add", "--upgrade"],
};

const PACMAN: Newest = Newest {
    update: &["pacman", "--sync", "--refresh"],
    lists: "/var/lib/pacman/sync",
    look: &["pacman", "--query", "--upgrades"],
    upgrade: &["pacman", "--noconfirm", "--sync"],
};

/// Runs what follows `$1`, and notes there that the lists are new.
pub(crate) const UPDATE: &str = include_str!("../../system/scripts/lists-update.sh");

/// Whether they are younger than an hour.
pub(crate) const FRESH: &str = include_str!("../../system/scripts/lists-fresh.sh");

/// Whether the look that follows finds nothing newer.
pub(crate) const NEWEST: &str = include_str!("../../system/scripts/packages-newest.sh");

pub(crate) fn converge(machine: &Machine, manager: Manager, names: &[String]) -> Result<()> {
    let newest = match manager {
        Manager::Apt => APT,
        Manager::Dnf => DNF,
        Manager::Apk => APK,
        Manager::Pacman => PACMAN,
        Manager::Snap => {
            invalid!("a snap keeps itself up to date")
        }
    };
    let lists = [format!("path:{}", newest.lists)];
    let update = machine.cmd(["sh", "-e", "-c", UPDATE, "update", newest.lists]).args(newest.update.iter().copied());
    let is_fresh = machine.cmd(["sh", "-c", FRESH, "fresh", newest.lists]).reads(&lists);
    let update = update.privileged().change("fetch the lists of packages");
    update.harmless().repeats().done_when(is_fresh).alters(&lists).run()?;
    if names.is_empty() {
        return Ok(());
    }
    let look = machine.cmd(["sh", "-c", NEWEST, "newest"]).args(newest.look.iter().copied()).args(names).privileged();
    let upgrade = machine.cmd(newest.upgrade.iter().copied()).args(names).privileged().follow();
    let upgrade = upgrade.env("DEBIAN_FRONTEND", "noninteractive").env("NEEDRESTART_MODE", "l");
    let names = names.join(", ");
    let change = upgrade.change(format!("upgrade {names}")).done_when(look.reads(["package", "path:/var/lib/dpkg"]));
    change.undo_by_hand(format!("install the earlier versions of {names} on {}", machine.name())).run()?;
    Ok(())
}
