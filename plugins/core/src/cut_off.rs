//! Finishes a change of packages that was cut off, as by a power cut.

use runbook_sdk::prelude::*;

const FINISH: &str = include_str!("../scripts/packages-finish.sh");
const STILL_EMPTY: &str = "still empty: ";

/// The first entry of dpkg's journal, which is emptied when dpkg ends.
const JOURNAL: &str = "/var/lib/dpkg/updates/0000";

/// Repairs the host, and has the step `change` its packages. `manager` is apt, dnf, apk or pacman. `file` is the package
/// that the step installs, if no repository has that.
pub(crate) fn repair_and_change<T>(
    machine: &Machine,
    manager: &str,
    file: &str,
    change: impl FnOnce() -> Result<T>,
) -> Result<T> {
    // No planned change makes this unknown: one that succeeds leaves no journal.
    let look = || machine.cmd(["test", "-f", JOURNAL]).reads(["elsewhere"]).observe().if_known();
    let look = if manager == "apt" { look()? } else { None };
    let age = age_if_rebooted(machine)?;
    if age.is_none() && !look.is_some_and(|output| output.success()) {
        return change();
    }
    let finish = |summary: &str| -> Result<Vec<String>> {
        let seconds = age_if_rebooted(machine)?.map(|it| it.to_string()).unwrap_or_default();
        let finish = machine.cmd(["sh", "-e", "-c", FINISH, manager, &seconds, file]);
        let finish = finish.privileged().follow().change(summary).harmless();
        let outcome = if age.is_some() { finish.repeats() } else { finish }.run()?;
        Ok(if let Outcome::Done(output) = outcome { output.lines() } else { Vec::new() })
    };
    let mut lines = finish("finish the change of packages that was cut off")?;
    let changed = change()?;
    // These note a package only after its files, and take the empty settings of one that they don't know for the user's.
    if matches!(manager, "dnf" | "apk") && lines.iter().any(|line| line.starts_with(STILL_EMPTY)) {
        lines = finish("make the empty settings of those packages again")?;
    }
    for file in lines.iter().filter_map(|line| line.strip_prefix(STILL_EMPTY)) {
        warn!("{file} is empty, perhaps from the power cut. If so, purge its package, and install it again");
    }
    Ok(changed)
}

/// Returns the seconds since this step first began, if the host has rebooted in that time.
fn age_if_rebooted(machine: &Machine) -> Result<Option<u64>> {
    let Some(facts) = machine.facts().if_known()? else { return Ok(None) };
    let now = run::now();
    let (boot_id, begun) = run::baseline("begun", &(facts.boot_id.clone(), now))?;
    Ok((boot_id != facts.boot_id).then(|| now.duration_since(begun).unwrap_or_default().as_secs()))
}
