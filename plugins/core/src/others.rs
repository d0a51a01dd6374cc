//! Packages of Alpine (apk), Arch (pacman), and of Fedora and its relatives (dnf).

use runbook_sdk::prelude::*;

use crate::package::{Input, State, join, removal_state, with_some};

/// What differs between the managers.
pub(crate) struct Manager {
    /// Prints which of the names are there, one a line. Its exit code is 0 where all are; as `removed`, where none is.
    pub(crate) look: &'static str,
    /// Where the system notes what is installed.
    database: &'static str,
    install: &'static [&'static str],
    /// Leaves out what a package only recommends, where it says such a thing.
    without_recommends: Option<&'static str>,
    remove: &'static [&'static str],
}

/// A version is written as `nginx=1.26.2-r0`.
pub(crate) const APK: Manager = Manager {
    look: include_str!("../scripts/apk-installed.sh"),
    database: "path:/lib/apk",
    install: &["apk", "add"],
    without_recommends: None,
    remove: &["apk", "del"],
};

/// A version is written as `nginx-1.26.2`. A name may also be one that another package provides.
pub(crate) const DNF: Manager = Manager {
    look: include_str!("../scripts/rpm-installed.sh"),
    database: "path:/var/lib/rpm",
    install: &["dnf", "--assumeyes", "install"],
    without_recommends: Some("--setopt=install_weak_deps=False"),
    remove: &["dnf", "--assumeyes", "remove"],
};

/// Arch has one version of each package.
pub(crate) const PACMAN: Manager = Manager {
    look: include_str!("../scripts/pacman-installed.sh"),
    database: "path:/var/lib/pacman",
    install: &["pacman", "--noconfirm", "--needed", "--sync"],
    without_recommends: None,
    remove: &["pacman", "--noconfirm", "--remove"],
};

/// Lets rpm say who needs those of the packages that are there.
const NEEDED: &str = include_str!("../scripts/rpm-needed.sh");

impl Manager {
    /// Gives the names that were there before.
    pub(crate) fn converge(&self, machine: &Machine, input: &Input) -> Result<Vec<String>> {
        let names = &input.names;
        let look = |which: &str| {
            let cmd = machine.cmd(["sh", "-c", self.look, which]).args(names);
            cmd.reads(["package", self.database])
        };
        let change = |words: &[&str]| machine.cmd(words.iter().copied()).args(names).privileged().follow();
        let with_some = |what: &str, some: &[&String]| {
            with_some(machine, [what, self.remove[0], ""], names, some).privileged().follow()
        };
        let (installed, is_seen) = match (look("installed").observe().if_known()?, input.state) {
            (Some(said), _) => (said.ok_if(&[0, 1])?.lines(), true),
            // In a plan, before somebody can look: all of it may be left to do.
            (None, State::Present | State::Latest) => (Vec::new(), false),
            (None, State::Absent) => (names.clone(), false),
        };
        let (there, missing): (Vec<&String>, Vec<&String>) = names.iter().partition(|name| installed.contains(name));
        let before = there.iter().map(|name| (*name).clone()).collect();
        match input.state {
            State::Present | State::Latest if missing.is_empty() => {}
            State::Present | State::Latest => {
                let words = match self.without_recommends.filter(|_| !input.recommends) {
                    Some(option) => [&self.install[..2], &[option], &self.install[2..]].concat(),
                    None => self.install.to_vec(),
                };
                let install = change(&words).change(format!("install {}", join(&missing)));
                let back = if there.is_empty() { change(self.remove) } else { with_some("remove", &missing) };
                // The others refuse to remove what another package needs.
                let install = match self.remove[0] {
                    "dnf" => install.guarded_by(removal_state(machine, "dnf", &missing)),
                    _ => install.checked_by(look("installed")),
                };
                install.undo(back).done_when(look("installed")).run()?;
            }
            State::Absent if there.is_empty() => {}
            State::Absent => {
                if is_seen {
                    self.ensure_alone(machine, names)?;
                }
                let (remove, back) = match missing.is_empty() {
                    true => (change(self.remove), change(self.install)),
                    false => (with_some("remove", &there), with_some("install", &there)),
                };
                let remove = remove.change(format!("remove {}", join(&there))).undo(back);
                remove.checked_by(look("installed")).done_when(look("removed")).run()?;
            }
        }
        Ok(before)
    }

    /// dnf removes what depends on a package along with it; apk and pacman then leave the package where it is.
    fn ensure_alone(&self, machine: &Machine, names: &[String]) -> Result<()> {
        if self.remove.first() != Some(&"dnf") {
            return Ok(());
        }
        let test = machine.cmd(["sh", "-c", NEEDED, "needed"]).args(names).privileged();
        let test = test.reads(["package", self.database]).observe()?;
        if has_dependents(&test.stderr_text()) {
            conflict!(
                "other packages need {} on {}, and would be removed, too. If you want that, add them to `names`: {}",
                names.join(", "),
                machine.name(),
                test.stderr_text()
            );
        }
        Ok(())
    }
}

/// True if rpm's test of a removal says `NAME is needed by (installed) OTHER`. Its exit code doesn't tell that from
/// other failures.
fn has_dependents(stderr: &str) -> bool {
    stderr.contains("is needed by (installed)")
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;
    use crate::package::{SOME, converge};

    fn node() -> fake::Machine {
        let (hostname, os_id, os_version, arch, boot_id) = Default::default();
        fake::Machine::new("node1").facts(runbook_sdk::Facts { hostname, os_id, os_version, arch, boot_id })
    }

    #[test]
    fn packages_come_and_go() {
        for (manager, name) in [(&APK, "apk"), (&DNF, "dnf"), (&PACMAN, "pacman")] {
            let look = |which: &'static str| ["sh", "-c", manager.look, which, "nginx"];
            let (install, remove) = ([manager.install, &["nginx"]].concat(), [manager.remove, &["nginx"]].concat());
            let node = node()
                .fails(look("installed"), 1, "")
                .answers(["sh", "-c", NEEDED, "needed", "nginx"], "")
                .changes(install, move |node| node.answers(look("installed"), "nginx\n").fails(look("removed"), 1, ""))
                .changes(remove, move |node| node.answers(look("removed"), "").fails(look("installed"), 1, ""));
            let mut world = World::new().machine(node);
            let with = |state: &str| json!({ "names": ["nginx"], "manager": name, "state": state });
            assert_eq!(world.converges(converge, with("present")).summaries(), ["install nginx"]);
            assert_eq!(world.converges(converge, with("absent")).summaries(), ["remove nginx"]);
        }
    }

    #[test]
    fn packages_go_that_are_there_in_part() {
        for (manager, name) in [(&APK, "apk"), (&DNF, "dnf"), (&PACMAN, "pacman")] {
            let look = |which: &'static str| ["sh", "-c", manager.look, which, "telnet", "rsh"];
            let node = node()
                .answers(look("installed"), "telnet\n")
                .fails(look("removed"), 1, "")
                .answers(["sh", "-c", NEEDED, "needed", "telnet", "rsh"], "")
                .changes(["sh", "-e", "-c", SOME, "remove", name, "10", "", "telnet", "rsh"], move |node| {
                    node.answers(look("removed"), "").fails(look("installed"), 1, "")
                });
            let inputs = json!({ "names": ["telnet", "rsh"], "manager": name, "state": "absent" });
            assert_eq!(World::new().machine(node).converges(converge, inputs).summaries(), ["remove telnet"]);
        }
    }
}
