//! `node` installs MicroK8s from a channel, and `check-upgrade` tells beforehand whether it would upgrade it.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::nodes::{SERVICE, Script, Status, microk8s, minor, name_of, nodes, require_whole, script, status};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The snap channel, such as "1.32/stable".
    #[input(pattern = "^[0-9]+\\.[0-9]+(-[a-z]+)?/[a-z][A-Za-z0-9._/-]*$")]
    channel: String,
    /// Holds updates until the next step like this one. Otherwise, each node restarts whenever there's a new version in the snap store.
    #[input(default = true)]
    hold: bool,
}

/// snapd changes a snap only once at a time, and says so with this exit code.
const BUSY: i32 = 10;
/// Removes the snap, and keeps its data.
const REMOVE: &str = include_str!("../../core/scripts/snap-remove.sh");
/// The parts of a machine that an installation changes.
const ALTERS: [&str; 4] = [SERVICE, "snap", "path:/snap", "path:/var/snap"];

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let Wanted { channel, hold } = wanted;
    let list = || machine.cmd(["snap", "list", "microk8s"]).reads(["snap"]);
    let snap = |words: &[&str]| machine.cmd(["snap"]).args(words.iter().copied()).privileged().follow();
    let from = format!("--channel={channel}");
    // Exit code 1: it is not installed.
    let seen = list().observe().if_known()?;
    let row = match &seen {
        Some(output) if output.code() == Some(1) => None,
        Some(output) => {
            Some(Row::read(&output.clone().ok()?.text()).context("`snap list` does not say which channel it is from")?)
        }
        None => None,
    };
    let mut outcome = Outcome::Already;
    match &row {
        None => {
            require_working_sudo(&machine, &channel)?;
            let summary = format!("install MicroK8s {channel}");
            let install = || {
                let change = snap(&["install", "microk8s", "--classic", &from]).change(&summary).done_when(list());
                let remove = machine.cmd(["sh", "-e", "-c", REMOVE, "snap-remove", "microk8s"]).privileged().follow();
                change.undo(remove).checked_by(list()).alters(ALTERS).run_unjudged()
            };
            outcome = insist(&summary, install)?;
        }
        Some(row) if row.channel != channel => {
            judge(&machine, &row.channel, &channel)?;
            let summary = format!("upgrade MicroK8s from {} to {channel}", row.channel);
            let upgrade = || {
                let change = snap(&["refresh", "microk8s", &from]).change(&summary);
                let back =
                    "`microk8s leave`, then install the earlier channel and join again: its datastore doesn't go back";
                change.done_when(script(&machine, FROM, &[&channel])).undo_by_hand(back).alters(ALTERS).run_unjudged()
            };
            outcome = insist(&summary, upgrade)?;
        }
        Some(_) => {}
    }
    if hold && !row.as_ref().is_some_and(|row| row.is_held) {
        let held = script(&machine, HELD, &[]);
        let change = snap(&["refresh", "--hold", "microk8s"]).change("hold its updates").done_when(held.clone());
        change.undo(snap(&["refresh", "--unhold", "microk8s"])).checked_by(held).alters(["snap:hold"]).run()?;
    }
    if outcome == Outcome::Planned {
        return Ok(());
    }
    if status(&machine)? == Status::Stopped {
        let start = microk8s(&machine, ["start"]).change("start MicroK8s").done_when(script(&machine, STARTED, &[]));
        if start
            .undo(microk8s(&machine, ["stop"]))
            .checked_by(script(&machine, STARTED, &[]))
            .alters([SERVICE])
            .run()?
            == Outcome::Planned
        {
            return Ok(());
        }
    }
    wait_until("MicroK8s to run", Period::minutes(15), Period::seconds(5), || {
        Ok(match status(&machine)? {
            Status::Running | Status::Worker => Probe::Ready(()),
            Status::Stopped => Probe::NotYet("it is stopped".to_owned()),
            Status::Down(said) => Probe::NotYet(said),
        })
    })
}

/// Succeeds if MicroK8s is from a channel.
const FROM: Script = ("from", include_str!("../scripts/from.sh"));
/// Succeeds if snapd holds its updates.
const HELD: Script = ("held", include_str!("../scripts/held.sh"));
/// Succeeds unless somebody has stopped MicroK8s.
pub(crate) const STARTED: Script = ("started", include_str!("../scripts/started.sh"));

/// The first version that does without `sudo -E`, which sudo-rs ignores.
const WORKS_WITH_SUDO_RS: (u32, u32) = (1, 35);

/// True if a version, such as "1.32.7", can't start or join with the sudo that describes itself so.
pub(crate) fn fails_with_sudo(version: &str, sudo: &str) -> bool {
    let mut numbers = version.split(['.', '/']).map_while(|number| number.parse().ok());
    sudo.starts_with("sudo-rs") && numbers.next().zip(numbers.next()).is_some_and(|it| it < WORKS_WITH_SUDO_RS)
}

/// Refuses a version that couldn't start or join again.
fn require_working_sudo(machine: &Machine, channel: &str) -> Result<()> {
    if minor(channel).is_some_and(|version| version < WORKS_WITH_SUDO_RS) {
        let sudo = machine.cmd(["sudo", "--version"]).reads(["elsewhere"]).observe()?;
        ensure!(
            !fails_with_sudo(channel, &(sudo.text() + &sudo.stderr_text())),
            "MicroK8s {channel} doesn't work with the sudo-rs of {}: take 1.35/stable or newer",
            machine.name()
        );
    }
    Ok(())
}

/// Refuses an upgrade that MicroK8s doesn't support, or at a time when the cluster can't do without the node.
fn judge(machine: &Machine, from: &str, to: &str) -> Result<()> {
    require_next_version(from, to)?;
    // A worker has no API server, and no part in the datastore.
    if status(machine)? == Status::Running {
        require_whole(&nodes(machine)?, &name_of(machine)?, "restarting another node")?;
    }
    Ok(())
}

/// Refuses a change of the channel that goes back, or skips a version.
pub(crate) fn require_next_version(from: &str, to: &str) -> Result<()> {
    if let (Some(old), Some(new)) = (minor(from), minor(to)) {
        if new < old {
            fail!("MicroK8s doesn't go back from {from} to {to}: the datastore would be lost");
        }
        if new.0 == old.0 && new.1 > old.1 + 1 {
            fail!(
                "from {from} to {to} skips a version: first upgrade all nodes to {}.{}, with the channel {}",
                old.0,
                old.1 + 1,
                to.replacen(&format!("{}.{}", new.0, new.1), &format!("{}.{}", old.0, old.1 + 1), 1)
            );
        }
    }
    Ok(())
}

/// Returns the channel of MicroK8s, or `None` if it isn't installed.
pub(crate) fn installed_channel(machine: &Machine) -> Result<Option<String>> {
    let output = machine.cmd(["snap", "list", "microk8s"]).reads(["snap"]).observe()?;
    if output.code() == Some(1) {
        return Ok(None);
    }
    let table = output.ok().context("MicroK8s needs snapd")?.text();
    Ok(Some(Row::read(&table).context("`snap list` does not say which channel it is from")?.channel))
}

/// The `with` of `check-upgrade`.
#[derive(Input)]
pub(crate) struct CheckUpgrade {
    /// The snap channel, such as "1.33/stable". If it's empty, nothing is checked.
    #[input(pattern = "^([0-9]+\\.[0-9]+(-[a-z]+)?/[a-z][A-Za-z0-9._/-]*)?$")]
    channel: String,
}

/// The outputs of `check-upgrade`.
#[derive(Output)]
pub(crate) struct Upgrades {
    /// The hosts that have another channel.
    due: Vec<String>,
}

pub(crate) fn check_upgrade(CheckUpgrade { channel }: CheckUpgrade) -> Result<Upgrades> {
    let mut due = Vec::new();
    for machine in Machine::targets("nodes").iter().filter(|_| !channel.is_empty()) {
        let name = machine.name();
        let from = installed_channel(machine)?.context(format!("{name} has no MicroK8s to upgrade to {channel}"))?;
        if from != channel {
            judge(machine, &from, &channel).context(&name)?;
            due.push(name);
        }
    }
    Ok(Upgrades { due })
}

/// Waits while snapd is busy with the same snap.
fn insist(summary: &str, mut change: impl FnMut() -> Result<Outcome>) -> Result<Outcome> {
    wait_until(&format!("snapd, to {summary}"), Period::minutes(10), Period::seconds(10), || match change()? {
        Outcome::Done(output) if output.code() == Some(BUSY) => Ok(Probe::NotYet(output.stderr_text())),
        Outcome::Done(output) => Ok(Probe::Ready(Outcome::Done(output.ok()?))),
        other => Ok(Probe::Ready(other)),
    })
}

/// The row that `snap list microk8s` prints.
#[derive(Debug, PartialEq)]
struct Row {
    channel: String,
    is_held: bool,
}

impl Row {
    fn read(table: &str) -> Option<Self> {
        let columns: Vec<&str> = table.lines().nth(1)?.split_whitespace().collect();
        let notes = columns.get(5).copied().unwrap_or_default();
        Some(Self { channel: (*columns.get(3)?).to_owned(), is_held: notes.split(',').any(|note| note == "held") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_version_is_not_installed_beside_sudo_rs() {
        let node = runbook_sdk::fake::Machine::new("n1").answers(["sudo", "--version"], "sudo-rs 0.2.15");
        let check = |wanted: Wanted| require_working_sudo(&Machine::target("host")?, &wanted.channel);
        let mut world = runbook_sdk::fake::World::new().machine(node);
        assert!(
            world.apply(check, json!({ "channel": "1.34/stable" })).outputs.unwrap_err().message().contains("sudo-rs")
        );
        assert!(world.apply(check, json!({ "channel": "1.35/stable" })).outputs.is_ok());
    }

    #[test]
    fn the_table_of_snapd_is_read() {
        let table = "Name      Version  Rev   Tracking     Publisher   Notes\n\
                     microk8s  v1.31.7  7964  1.31/stable  canonical✓  classic,held\n";
        assert_eq!(Row::read(table), Some(Row { channel: "1.31/stable".to_owned(), is_held: true }));
        assert!(!Row::read(&table.replace(",held", "")).unwrap().is_held);
        assert_eq!(Row::read(""), None);
    }
}
