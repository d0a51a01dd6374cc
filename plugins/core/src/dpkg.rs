//! Finishes the work of a dpkg that was cut off, as by a power cut. Until then, apt refuses everything.

use runbook_sdk::prelude::*;

const FINISH: &str = include_str!("../scripts/dpkg-finish.sh");

/// The first entry of dpkg's journal, which is emptied when dpkg ends.
const JOURNAL: &str = "/var/lib/dpkg/updates/0000";

pub(crate) fn finish_interrupted(machine: &Machine) -> Result<()> {
    // No planned change makes this unknown: one that succeeds leaves no journal.
    let look = machine.cmd(["test", "-f", JOURNAL]).reads(["elsewhere"]).observe().if_known()?;
    if look.is_some_and(|output| output.success()) {
        let finish = machine.cmd(["sh", "-e", "-c", FINISH, "dpkg-finish"]).privileged().follow();
        finish.change("finish the change of packages that was cut off").harmless().run()?;
    }
    Ok(())
}
