//! `upgrade`: all packages in their newest versions.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

use crate::{clean, cut_off};

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// apt: also upgrades packages that need new ones, or the removal of others, such as a new kernel. The other package managers always do.
    #[input(default = true)]
    full: bool,
    /// Removes packages that were only installed for others, which are gone by now.
    #[input(default = false)]
    autoremove: bool,
    /// Removes the downloaded package files.
    #[input(default = false)]
    clean: bool,
    /// Only fetches the package lists, and names the packages that have newer versions.
    #[input(default = false)]
    list_only: bool,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Upgraded {
    /// The packages that had newer versions.
    packages: Vec<String>,
}

/// How a family of systems does it.
struct Manager {
    /// Fetches the lists of packages.
    update: &'static [&'static str],
    /// Where these are.
    lists: &'static str,
    /// Says what would be done.
    look: &'static [&'static str],
    /// Exit codes of that.
    codes: &'static [i32],
    upgrade: &'static [&'static str],
}

const APT: Manager = Manager {
    update: &["apt-get", "--option", "DPkg::Lock::Timeout=300", "update"],
    lists: "/var/lib/apt/lists",
    look: &["apt-get", "--simulate"],
    codes: &[0],
    upgrade: &[
        "apt-get",
        "--option",
        "DPkg::Lock::Timeout=300",
        "--yes",
        "--option",
        "Dpkg::Options::=--force-confdef",
        "--option",
        "Dpkg::Options::=--force-confold",
    ],
};

const DNF: Manager = Manager {
    update: &["dnf", "--assumeyes", "makecache"],
    lists: "/var/cache/dnf",
    look: &["dnf", "--quiet", "check-update"],
    // 100: there are some.
    codes: &[0, 100],
    upgrade: &["dnf", "--assumeyes", "upgrade"],
};

const APK: Manager = Manager {
    update: &["apk", "update"],
    lists: "/lib/apk/db",
    look: &["apk", "--simulate", "upgrade"],
    codes: &[0],
    upgrade: &["apk", "upgrade"],
};

const PACMAN: Manager = Manager {
    update: &["pacman", "--sync", "--refresh"],
    lists: "/var/lib/pacman/sync",
    look: &["pacman", "--query", "--upgrades"],
    // 1: there are none.
    codes: &[0, 1],
    upgrade: &["pacman", "--noconfirm", "--sync", "--sysupgrade"],
};

/// Runs what follows `$1`, and notes there that the lists are new.
pub(crate) const UPDATE: &str = include_str!("../scripts/lists-update.sh");

/// Whether they are younger than an hour.
pub(crate) const FRESH: &str = include_str!("../scripts/lists-fresh.sh");

/// Whether the look that follows finds nothing newer.
pub(crate) const NEWEST: &str = include_str!("../scripts/packages-newest.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<Upgraded> {
    let machine = Machine::target("host")?;
    // The last word of apt's commands: whether packages may come and go.
    let (manager, how): (Manager, &[&str]) = match machine.facts()?.os_id.as_str() {
        "alpine" | "postmarketos" => (APK, &[]),
        "fedora" | "rhel" | "centos" | "rocky" | "almalinux" | "ol" | "amzn" => (DNF, &[]),
        "arch" | "manjaro" | "endeavouros" | "archarm" => (PACMAN, &[]),
        _ if wanted.full => (APT, &["dist-upgrade"]),
        _ => (APT, &["upgrade"]),
    };
    let upgrade = || upgrade(&machine, &manager, how, &wanted);
    if wanted.list_only {
        upgrade()
    } else {
        cut_off::repair_and_change(&machine, manager.upgrade[0].trim_end_matches("-get"), "", upgrade)
    }
}

fn upgrade(machine: &Machine, manager: &Manager, how: &[&str], wanted: &Wanted) -> Result<Upgraded> {
    let run = |argv: &[&str]| machine.cmd(argv.iter().copied()).privileged().follow();
    let lists = format!("path:{}", manager.lists);
    let update = run(&["sh", "-e", "-c", UPDATE, "update", manager.lists]).args(manager.update.iter().copied());
    let is_fresh = machine.cmd(["sh", "-c", FRESH, "fresh", manager.lists]).reads([&lists]);
    update.change("fetch the lists of packages").harmless().repeats().done_when(is_fresh).alters([&lists]).run()?;
    // In a plan: by the lists that are there.
    let look = machine.cmd(manager.look.iter().chain(how).copied()).privileged().reads(["package"]).observe()?;
    let packages = newer(&look.ok_if(manager.codes)?.text());
    if wanted.list_only {
        if !packages.is_empty() {
            warn!("updates are available for {}", packages.join(", "));
        }
        return Ok(Upgraded { packages });
    }
    if !packages.is_empty() {
        let change =
            quiet(run(manager.upgrade).args(how.iter().copied())).change(format!("upgrade {}", packages.join(", ")));
        let undo = format!("install the earlier versions of {} on {}", packages.join(", "), machine.name());
        // Cut off, it goes on where something is left to do.
        let done = machine.cmd(["sh", "-c", NEWEST, "newest"]).args(manager.look.iter().chain(how).copied());
        let change = change.done_when(done.privileged().reads(["package"]));
        change.undo_by_hand(undo).alters(["package", "service", "path:/"]).run()?;
    }
    if wanted.autoremove {
        clean::surplus(machine)?;
    }
    if wanted.clean {
        clean::cache(machine)?;
    }
    Ok(Upgraded { packages })
}

/// Installs packages that an action needs for its own work. An undo leaves them.
pub(crate) fn install(machine: &Machine, packages: &[&str]) -> Result<()> {
    if packages.is_empty() {
        return Ok(());
    }
    let cmd = machine.cmd(["sh", "-e", "-c", include_str!("../scripts/install.sh"), "install"]);
    let cmd = cmd.args(packages.iter().copied()).privileged().follow();
    cut_off::repair_and_change(machine, "apt", "", || {
        cmd.change(format!("install {}", packages.join(", "))).harmless().run().map(drop)
    })
}

/// Refuses a system whose packages don't come from apt. `instead` is what to do there.
pub(crate) fn ensure_apt(machine: &Machine, instead: &str) -> Result<()> {
    const OTHERS: &str =
        "alpine postmarketos fedora rhel centos rocky almalinux ol amzn arch manjaro endeavouros archarm";
    if let Some(facts) = machine.facts().if_known()?
        && OTHERS.split(' ').any(|other| other == facts.os_id)
    {
        invalid!("{} runs {}, which has no apt: {instead}", machine.name(), facts.os_id);
    }
    Ok(())
}

/// Asks nothing, and restarts nothing but what the packages themselves restart.
pub(crate) fn quiet(cmd: Cmd<'_>) -> Cmd<'_> {
    cmd.env("DEBIAN_FRONTEND", "noninteractive").env("NEEDRESTART_MODE", "l")
}

/// The packages that a manager would upgrade or add, as it says that.
fn newer(text: &str) -> Vec<String> {
    let name = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            // apt: Inst curl [7.88.1-10] (7.88.1-12 Debian:12)
            ["Inst", name, ..] => Some((*name).to_owned()),
            // apk: (1/2) Upgrading curl (8.9.0-r0 -> 8.9.1-r1)
            [number, "Upgrading" | "Installing", name, ..] if number.starts_with('(') => Some((*name).to_owned()),
            // pacman: curl 8.9.0-1 -> 8.9.1-1
            [name, _, "->", _] => Some((*name).to_owned()),
            // dnf: curl.x86_64  8.9.1-2.fc41  updates
            [name, version, _] if name.contains('.') && version.starts_with(|c: char| c.is_ascii_digit()) => {
                name.rsplit_once('.').map(|(name, _)| name.to_owned())
            }
            _ => None,
        }
    };
    // dnf lists what it takes the place of behind this line.
    text.lines().take_while(|line| !line.starts_with("Obsoleting")).filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_newer_is_read_of_each_manager() {
        let apt = "Reading package lists...\nInst curl [7.88.1-10] (7.88.1-12 Debian:12 [amd64])\nConf curl (7)\n";
        let apk = "(1/1) Upgrading curl (8.9.0-r0 -> 8.9.1-r1)\nOK: 9 MiB in 30 packages\n";
        let dnf = "\ncurl.x86_64    8.9.1-2.fc41    updates\nObsoleting Packages\nold.noarch 1.0 updates\n";
        let pacman = "curl 8.9.0-1 -> 8.9.1-1\n";
        for text in [apt, apk, dnf, pacman] {
            assert_eq!(newer(text), ["curl"], "{text}");
        }
    }
}
