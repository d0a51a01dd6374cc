//! `package`: software from apt, dnf, apk, pacman or snap.

use runbook_sdk::prelude::*;

use crate::{apt, cut_off, latest, others, snap};

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Input {
    /// Names of the packages. You can ask for a version: "nginx=1.22.1-9" with apt and apk, "nginx=1.22*" with apt,
    /// "nginx-1.22.1" with dnf.
    #[input(min_items = 1, item_pattern = "^[A-Za-z0-9][A-Za-z0-9+._-]*(:[a-z0-9]+)?(=[A-Za-z0-9.+:~_-]+\\*?)?$")]
    pub(crate) names: Vec<String>,
    /// Whether they should be installed. "latest": in the newest version.
    #[input(default = "present")]
    pub(crate) state: State,
    /// The package manager. By default, the system's own: apt, dnf, apk or pacman.
    manager: Option<Manager>,
    /// snap: the channel to follow, such as "1.31/stable". By default, snap chooses one, and an installed snap keeps
    /// its channel. Only with a single name.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9._/-]*$")]
    pub(crate) channel: Option<String>,
    /// snap: installs it without confinement. Only with a single name.
    #[input(default = false)]
    pub(crate) classic: bool,
    /// apt: fetches the package lists first, if something has to be installed.
    #[input(default = true)]
    pub(crate) update: bool,
    /// apt, with `state = "absent"`: also removes their configuration files.
    #[input(default = false)]
    pub(crate) purge: bool,
    /// apt, with `state = "absent"`: also removes packages that were only installed for them.
    #[input(default = false)]
    pub(crate) autoremove: bool,
    /// apt and dnf: also installs the packages that they recommend.
    #[input(default = true)]
    pub(crate) recommends: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum State {
    Present,
    Latest,
    Absent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum Manager {
    Apt,
    Dnf,
    Apk,
    Pacman,
    Snap,
}

impl Manager {
    /// What a system installs its own packages with. Debian's family is all that is not known to be another.
    fn of(machine: &Machine) -> Result<Self> {
        Ok(match machine.facts()?.os_id.as_str() {
            "alpine" | "postmarketos" => Self::Apk,
            "arch" | "manjaro" | "endeavouros" | "archarm" => Self::Pacman,
            "fedora" | "rhel" | "centos" | "rocky" | "almalinux" | "ol" | "amzn" => Self::Dnf,
            _ => Self::Apt,
        })
    }
}

pub(crate) fn converge(input: Input) -> Result<()> {
    let machine = Machine::target("host")?;
    let manager = match input.manager {
        Some(manager) => manager,
        None => Manager::of(&machine)?,
    };
    if manager != Manager::Snap && (input.channel.is_some() || input.classic) {
        invalid!("`channel` and `classic` belong to `manager = \"snap\"`");
    }
    if input.autoremove && (manager != Manager::Apt || input.state != State::Absent) {
        invalid!("`autoremove` belongs to apt and `state = \"absent\"`: `system/clean` does that for dnf, too");
    }
    if input.purge && (manager != Manager::Apt || input.state != State::Absent) {
        invalid!("`purge` belongs to apt and `state = \"absent\"`");
    }
    let there = match manager {
        Manager::Apt => cut_off::repair_and_change(&machine, "apt", "", || apt::converge(&machine, &input)),
        Manager::Dnf => cut_off::repair_and_change(&machine, "dnf", "", || others::DNF.converge(&machine, &input)),
        Manager::Apk => cut_off::repair_and_change(&machine, "apk", "", || others::APK.converge(&machine, &input)),
        Manager::Pacman => {
            cut_off::repair_and_change(&machine, "pacman", "", || others::PACMAN.converge(&machine, &input))
        }
        Manager::Snap => snap::converge(&machine, &input).map(|()| Vec::new()),
    }?;
    if input.state == State::Latest && (!there.is_empty() || manager != Manager::Snap && input.update) {
        // What was installed just now has its newest version. The next run must still find the lists noted as fresh.
        latest::converge(&machine, manager, if there.is_empty() { &[] } else { &input.names })?;
    }
    Ok(())
}

/// Removes or installs only some of the packages.
pub(crate) const SOME: &str = include_str!("../scripts/packages-some.sh");

/// What a manager does with those of the names that are in `some`: it refuses all of them where it doesn't know one. `how` is what to do, the
/// manager, and an option without its dashes, or nothing.
pub(crate) fn with_some<'a>(machine: &'a Machine, how: [&str; 3], names: &[String], some: &[&String]) -> Cmd<'a> {
    let [what, manager, option] = how;
    let marks: String = names.iter().map(|name| if some.contains(&name) { '1' } else { '0' }).collect();
    machine.cmd(["sh", "-e", "-c", SOME, what, manager, &marks, option]).args(names)
}

const NEEDED_BY: &str = include_str!("../scripts/packages-needed.sh");

/// Reads all that removing these packages would remove: apt and dnf take along what depends on them.
pub(crate) fn removal_state<'a>(machine: &'a Machine, manager: &str, names: &[&String]) -> Cmd<'a> {
    machine.cmd(["sh", "-c", NEEDED_BY, manager]).args(names.iter().copied()).privileged()
}

/// "a, b".
pub(crate) fn join(names: &[&String]) -> String {
    names.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ")
}
