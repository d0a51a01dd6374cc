//! Finishes the work of a dpkg that was cut off, as by a power cut. Until then, apt refuses everything.

use runbook_sdk::prelude::*;

const FINISH: &str = include_str!("../scripts/dpkg-finish.sh");

/// The first entry of dpkg's journal, which is emptied when dpkg ends.
const JOURNAL: &str = "/var/lib/dpkg/updates/0000";

pub(crate) fn finish_interrupted(machine: &Machine) -> Result<()> {
    // No planned change makes this unknown: one that succeeds leaves no journal.
    let look = machine.cmd(["test", "-f", JOURNAL]).reads(["elsewhere"]).observe().if_known()?;
    let age = age_if_rebooted(machine)?;
    if age.is_none() && !look.is_some_and(|output| output.success()) {
        return Ok(());
    }
    let finish = machine.cmd(["sh", "-e", "-c", FINISH, "dpkg-finish"]).args(age.map(|it| it.to_string()));
    let finish = finish.privileged().follow().change("finish the change of packages that was cut off").harmless();
    if let Outcome::Done(output) = if age.is_some() { finish.repeats() } else { finish }.run()? {
        for file in output.text().lines().filter_map(|line| line.strip_prefix("still empty: ")) {
            warn!("{file} is empty, perhaps from the power cut. If so, purge its package, and install it again");
        }
    }
    Ok(())
}

/// Returns the seconds since this step first began, if the host has rebooted in that time.
fn age_if_rebooted(machine: &Machine) -> Result<Option<u64>> {
    let Some(facts) = machine.facts().if_known()? else { return Ok(None) };
    let now = run::now();
    let (boot_id, begun) = run::baseline("begun", &(facts.boot_id.clone(), now))?;
    Ok((boot_id != facts.boot_id).then(|| now.duration_since(begun).unwrap_or_default().as_secs()))
}
