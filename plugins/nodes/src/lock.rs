//! `lock`: keeps other runs from changing a host until this run has ended.

use runbook_sdk::prelude::*;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {}

pub(crate) fn converge(_: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    // runbook locks a host at the first change there, whatever that does.
    let lock = machine.cmd(["true"]).privileged().change("lock the host against other runs");
    lock.harmless().repeats().alters(["lock", "quorum:none"]).run()?;
    Ok(())
}
