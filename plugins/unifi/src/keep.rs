//! `keep`: stops the controller, and keeps the data that would be replaced or upgraded.

use runbook_sdk::prelude::*;

use crate::controller::{DATA, is};
use crate::plan::Plan;

const SCRIPT: &str = include_str!("../scripts/data.sh");
const ACTIVE: &str = "service:unifi:active";
const ENABLED: &str = "service:unifi:enabled";

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The output `plan` of `unifi/diagnose`.
    plan: Plan,
    /// A new folder for the data, beside /var/lib/unifi. It gets the same owner and mode.
    #[input(pattern = "^/var/lib/unifi\\.[^/]+$")]
    copy: TargetPath,
}

pub(crate) fn converge(Wanted { plan, copy }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    if !plan.stop.contains(&machine.name()) {
        return Ok(());
    }
    let is_target = machine.name() == plan.target;
    let systemctl = |verb: &str| machine.cmd(["systemctl", verb, "unifi"]).privileged();
    // During a move, only the source starts at boot. So if it's interrupted, the next run finds the data there.
    if is_target && !plan.source.is_empty() {
        let is_disabled = || is(&machine, "disabled").reads([ENABLED]);
        let disable = systemctl("disable").change("disable unifi").done_when(is_disabled());
        disable.undo(systemctl("enable")).checked_by(is_disabled()).alters([ENABLED]).run()?;
    }
    let is_stopped = || is(&machine, "stopped").reads([ACTIVE]);
    let stop = systemctl("stop").change("stop unifi").done_when(is_stopped());
    stop.undo(systemctl("start")).checked_by(is_stopped()).alters([ACTIVE]).run()?;

    if is_target && plan.keep {
        let paths = [DATA.to_owned(), format!("path:{copy}")];
        let data = |verb: &str| machine.cmd(["sh", "-c", SCRIPT, "data", verb, &copy]).privileged();
        let (verb, is_done) = if plan.replaces_data() { ("move", "is-moved") } else { ("copy", "is-copied") };
        let keep = data(verb).change(format!("{verb} /var/lib/unifi to {copy}")).done_when(data(is_done).reads(&paths));
        keep.undo(data("put-back")).checked_by(data("checksums")).alters(&paths).run()?;
    }
    Ok(())
}
