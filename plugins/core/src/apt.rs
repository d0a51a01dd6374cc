//! Packages of Debian and its descendants.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

use crate::package::{Input, State, join, removal_state, with_some};

/// Somebody else's apt-get (unattended-upgrades) is waited out for five minutes; lock files are never removed.
const WAIT: [&str; 2] = ["--option", "DPkg::Lock::Timeout=300"];

/// Configuration files that a person changed are kept; nothing else is removed to make room.
const INSTALL: [&str; 6] = [
    "--yes",
    "--no-remove",
    "--option",
    "Dpkg::Options::=--force-confdef",
    "--option",
    "Dpkg::Options::=--force-confold",
];

/// Who names a version means it, also where a newer one is installed.
const PINNED: &str = "--allow-downgrades";

/// How often the lists are fetched while another program has them.
const UPDATES: u32 = 60;

/// Which of the names are satisfied, one a line: by an installed package of that name (and version, `=1.22*`), or by one that provides it.
pub(crate) const SATISFIED: &str = include_str!("../scripts/apt-satisfied.sh");

pub(crate) const REMOVED: &str = include_str!("../scripts/apt-removed.sh");

/// Gives the names that were there before.
pub(crate) fn converge(machine: &Machine, input: &Input) -> Result<Vec<String>> {
    let names = &input.names;
    let is_pinned = names.iter().any(|name| name.contains('='));
    if input.state != State::Present && is_pinned {
        invalid!("names: a version needs `state = \"present\"`");
    }
    if let Some(name) = names.iter().find(|name| name.ends_with('-')) {
        invalid!("names: {name:?} isn't a package. To apt, the `-` at its end means \"remove\"");
    }
    let Some(there) = find(machine, input, is_pinned).if_known()? else { return unseen(machine, input, is_pinned) };
    let (there, missing): (Vec<&String>, Vec<&String>) = names.iter().partition(|name| there.contains(name));
    let before = there.iter().map(|name| (*name).clone()).collect();
    match input.state {
        State::Present | State::Latest if missing.is_empty() => {}
        State::Present | State::Latest => {
            if input.update {
                update(machine)?;
            }
            let how = match is_pinned {
                true => Some(PINNED),
                // Else apt would upgrade those that are there, or refuse all of it because one of them is held.
                false => (!there.is_empty()).then_some("--no-upgrade"),
            };
            let change = install(machine, input, how).change(format!("install {}", join(&missing)));
            let change = match is_pinned {
                // Another version may have been there.
                true => change.undo_by_hand(format!("apt-get remove {} on {}", join(&missing), machine.name())),
                false if there.is_empty() => change.undo(remove(machine, names)),
                false => change.undo(quiet(with_some(machine, ["remove", "apt", ""], names, &missing))),
            };
            change.guarded_by(removal_state(machine, "apt", &missing)).done_when(satisfied(machine, names)).run()?;
        }
        State::Absent if there.is_empty() => {}
        State::Absent => {
            ensure_alone(machine, names, &there)?;
            let verb = if input.purge { "purge" } else { "remove" };
            let (taken, back) = if missing.is_empty() {
                let also = input.autoremove.then_some("--auto-remove");
                let taken = machine.cmd(["apt-get"]).args(WAIT).arg("--yes").args(also).arg(verb).args(names);
                (quiet(taken), install(machine, input, None))
            } else {
                let some = |what: &str, option: &str| quiet(with_some(machine, [what, "apt", option], names, &there));
                let also = if input.autoremove { "auto-remove" } else { "" };
                (some(verb, also), some("install", if input.recommends { "" } else { "no-install-recommends" }))
            };
            let change = taken.change(format!("remove {}", join(&there))).undo(back);
            let change = change.checked_by(satisfied(machine, names));
            let change = match input.purge {
                true => {
                    change.undo_loses(format!("the configuration and data that purging {} has deleted", join(&there)))
                }
                false if input.autoremove => {
                    change.undo_loses(format!("other packages that were removed with {}", join(&there)))
                }
                false => change,
            };
            change.done_when(gone(machine, input)).run()?;
        }
    }
    Ok(before)
}

/// In a plan, before somebody can look. What an earlier step installs or removes, it still finds.
fn unseen(machine: &Machine, input: &Input, is_pinned: bool) -> Result<Vec<String>> {
    let names = &input.names;
    let all = names.join(", ");
    let (change, done_when) = match input.state {
        State::Present | State::Latest => (
            install(machine, input, is_pinned.then_some(PINNED))
                .change(format!("install {all}"))
                .undo(remove(machine, names))
                .guarded_by(removal_state(machine, "apt", &Vec::from_iter(names))),
            satisfied(machine, names),
        ),
        State::Absent => (
            remove(machine, names)
                .change(format!("remove {all}"))
                .undo(install(machine, input, None))
                .checked_by(satisfied(machine, names)),
            gone(machine, input),
        ),
    };
    change.done_when(done_when).run()?;
    Ok(Vec::new())
}

const READS: [&str; 2] = ["package", "path:/var/lib/dpkg"];

/// Which of the names are there.
fn find(machine: &Machine, input: &Input, is_pinned: bool) -> Result<Vec<String>> {
    let names = &input.names;
    let there = if is_pinned { Vec::new() } else { by_name(machine, input)? };
    if input.state == State::Absent || there.len() == names.len() {
        return Ok(there);
    }
    // What is not installed under its own name may be there all the same.
    Ok(satisfied(machine, names).observe()?.ok_if(&[0, 1])?.lines())
}

/// Returns the packages that are installed under their own names. For a removal, any remains count.
fn by_name(machine: &Machine, input: &Input) -> Result<Vec<String>> {
    let names = &input.names;
    let look = machine.cmd(["dpkg-query", "--status"]).args(names).reads(READS).observe()?;
    // Exit code 1: some of them are not known at all.
    let text = look.ok_if(&[0, 1])?.text();
    let installed = match input.state {
        State::Present | State::Latest => installed(&text),
        State::Absent => with_status(&text, |status| {
            !status.ends_with(" not-installed") && (input.purge || !status.ends_with(" config-files"))
        }),
    };
    Ok(names.iter().filter(|name| installed.iter().any(|other| other == bare(name))).cloned().collect())
}

fn satisfied<'a>(machine: &'a Machine, names: &[String]) -> Cmd<'a> {
    machine.cmd(["sh", "-c", SATISFIED, "satisfied"]).args(names).reads(READS)
}

fn gone<'a>(machine: &'a Machine, input: &Input) -> Cmd<'a> {
    machine.cmd(["sh", "-c", REMOVED, if input.purge { "purged" } else { "removed" }]).args(&input.names).reads(READS)
}

/// Lists that cannot be fetched are no reason to stop: what is in the old ones, or on a mirror that answers, can be installed.
fn update(machine: &Machine) -> Result<()> {
    // apt waits for dpkg's lock, and not for that of its lists.
    let mut tries = 0;
    loop {
        tries += 1;
        let cmd = machine.cmd(["apt-get"]).args(WAIT).args(["--option", "APT::Update::Error-Mode=any", "update"]);
        let change = cmd.privileged().change("fetch the lists of packages").harmless();
        match change.alters(["path:/var/lib/apt", "path:/var/cache/apt"]).run_unjudged()? {
            Outcome::Done(output) if tries < UPDATES && are_lists_locked(&output.stderr_text()) => {
                run::doing("waiting until another program has fetched the lists of packages");
                run::pause(Period::seconds(5))?;
            }
            Outcome::Done(output) if !output.success() => {
                warn!("{}", output.error());
                return Ok(());
            }
            _ => return Ok(()),
        }
    }
}

fn install<'a>(machine: &'a Machine, input: &Input, how: Option<&str>) -> Cmd<'a> {
    let alone = (!input.recommends).then_some("--no-install-recommends");
    let cmd = machine.cmd(["apt-get"]).args(WAIT).args(INSTALL).args(how).args(alone);
    quiet(cmd.arg("install").args(&input.names))
}

fn remove<'a>(machine: &'a Machine, names: &[String]) -> Cmd<'a> {
    quiet(machine.cmd(["apt-get"]).args(WAIT).args(["--yes", "remove"]).args(names))
}

/// Asks nothing, and restarts nothing but what the packages themselves restart: needrestart would restart containerd on all nodes
/// at once.
fn quiet(cmd: Cmd<'_>) -> Cmd<'_> {
    cmd.env("DEBIAN_FRONTEND", "noninteractive").env("NEEDRESTART_MODE", "l").privileged().follow()
}

/// apt removes what depends on a package along with it, without asking when it may not ask.
fn ensure_alone(machine: &Machine, names: &[String], there: &[&String]) -> Result<()> {
    let simulation = match there.len() == names.len() {
        true => machine.cmd(["apt-get", "--simulate", "remove"]).args(names),
        false => with_some(machine, ["simulate", "apt", ""], names, there),
    };
    let others = removed_besides(&simulation.reads(READS).observe()?.ok()?.text(), names);
    if !others.is_empty() {
        conflict!(
            "removing {} from {} would also remove {}. If you want that, add them to `names`",
            names.join(", "),
            machine.name(),
            others.join(", ")
        );
    }
    Ok(())
}

/// Names of the installed packages among stanzas of `dpkg-query --status`.
fn installed(text: &str) -> Vec<String> {
    with_status(text, |status| status.ends_with(" ok installed"))
}

fn with_status(text: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let mut names = Vec::new();
    let mut current = "";
    for line in text.lines() {
        if let Some(name) = line.strip_prefix("Package: ") {
            current = name.trim();
        } else if line.strip_prefix("Status: ").is_some_and(|status| is_wanted(status.trim_end())) {
            names.push(current.to_owned());
        }
    }
    names
}

/// Returns the packages that apt would remove in addition to `names`, from the lines `Remv NAME` of its simulation.
fn removed_besides(simulation: &str, names: &[String]) -> Vec<String> {
    let removed = simulation.lines().filter_map(|line| line.strip_prefix("Remv ")?.split_whitespace().next());
    removed.filter(|removed| !names.iter().any(|name| bare(name) == bare(removed))).map(str::to_owned).collect()
}

/// Without the architecture: `libc6:i386`.
fn bare(name: &str) -> &str {
    name.split_once(':').map_or(name, |(name, _)| name)
}

/// True if `apt-get update` says `Could not get lock /var/lib/apt/lists/lock`. Its exit code is 100 for every failure.
fn are_lists_locked(stderr: &str) -> bool {
    stderr.contains("/lists/lock")
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;
    use crate::package::{self, SOME};

    /// Returns a host whose dpkg wasn't cut off.
    fn debian() -> fake::Machine {
        let [hostname, os_id, os_version, arch, boot_id] = ["n1", "debian", "13", "x86_64", "1"].map(str::to_owned);
        let facts = runbook_sdk::Facts { hostname, os_id, os_version, arch, boot_id };
        fake::Machine::new("n1").facts(facts).fails(["test", "**"], 1, "")
    }

    #[test]
    fn another_update_is_waited_for() {
        let look = ["sh", "-c", SATISFIED, "satisfied", "jq"];
        let held = "E: Could not get lock /var/lib/apt/lists/lock. It is held by process 7 (apt-get)";
        let node = debian()
            .fails(["dpkg-query", "--status", "jq"], 1, "")
            .fails(look, 1, "")
            .changes(["apt-get", "**"], move |n1| n1.answers(look, "jq\n"))
            .fails(
                [&["apt-get"], WAIT.as_slice(), &["--option", "APT::Update::Error-Mode=any", "update"]].concat(),
                100,
                held,
            );
        let run = World::new().machine(node).apply(package::converge, json!({ "names": ["jq"], "manager": "apt" }));
        assert_eq!(run.outputs, Ok(json!({})));
        assert_eq!((run.changes.len(), run.summaries().pop()), (61, Some("install jq")));
        assert!(run.messages[0].contains("held by process 7"), "{:?}", run.messages);
    }

    #[test]
    fn a_name_that_apt_does_not_know_is_absent_already() {
        let look = ["dpkg-query", "--status", "telnetd", "rsh-server"];
        let gone = ["sh", "-c", REMOVED, "removed", "telnetd", "rsh-server"];
        let some = |what: &'static str| ["sh", "-e", "-c", SOME, what, "apt", "10", "", "telnetd", "rsh-server"];
        let inputs = json!({ "names": ["telnetd", "rsh-server"], "state": "absent", "manager": "apt" });
        let node = debian().fails(look, 1, "");
        assert!(World::new().machine(node.clone()).plan(package::converge, inputs.clone()).is_converged());
        let node = node
            .answers(look, "Package: telnetd\nStatus: install ok installed\n")
            .fails(gone, 1, "")
            .answers(some("simulate"), "Remv telnetd [0.17]\n")
            .changes(some("remove"), move |n1| n1.fails(look, 1, "").answers(gone, ""));
        assert_eq!(World::new().machine(node).converges(package::converge, inputs).summaries(), ["remove telnetd"]);
    }

    #[test]
    fn installed_packages_are_told_from_the_rest() {
        let text = "Package: bash\nStatus: install ok installed\nPriority: required\n\nPackage: old\nStatus: deinstall ok \
                    config-files\n\nPackage: held\nStatus: hold ok installed\nDescription: x\n Status: install ok installed\n\n\
                    Package: half\nStatus: install ok half-installed\n";
        assert_eq!(installed(text), ["bash", "held"]);
    }

    #[test]
    fn what_else_would_go_is_named() {
        let simulation = "Reading package lists...\nRemv python3-apt [2.6.0]\nRemv python3 [3.11.2-1+b1] [a b ]\n";
        assert_eq!(removed_besides(simulation, &["python3".to_owned()]), ["python3-apt"]);
        assert!(removed_besides(simulation, &["python3".to_owned(), "python3-apt:amd64".to_owned()]).is_empty());
    }
}
