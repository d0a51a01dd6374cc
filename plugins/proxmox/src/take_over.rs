//! `take-over`: stops the earlier guest, and starts the restored one. Both have the same address, so they never run
//! together, and only one of them starts with the machine.

use runbook_sdk::prelude::*;

use crate::guest::Guest;
use crate::plan::{REPLACED, WithPlan};

pub(crate) fn converge(WithPlan { plan }: WithPlan) -> Result<()> {
    let machine = Machine::target("host")?;
    let (guest, number) = (plan.guest, plan.guest.number);
    let is_restored = guest.has_setting(&machine, "tags", &plan.tag).observe().if_known()?;
    ensure!(is_restored.is_none_or(|output| output.success()), "{number} isn't a complete restore of {}", plan.backup);
    if let Some(earlier) = plan.earlier {
        retire(&machine, earlier)?;
    }
    if plan.onboot {
        set_onboot(&machine, guest, true)?;
    }
    if !plan.is_template {
        let change = guest.cmd(&machine, "start").change(format!("start {number}"));
        let change = change.done_when(guest.has_status(&machine, "running"));
        let change = change.undo(shutdown(&machine, guest)).checked_by(guest.has_status(&machine, "stopped"));
        change.alters(guest.facet("status")).run()?;
    }
    Ok(())
}

fn retire(machine: &Machine, guest: Guest) -> Result<()> {
    let (config, number) = (guest.config(machine)?, guest.number);
    if config.is_on("onboot") {
        set_onboot(machine, guest, false)?;
    }
    let tags: Vec<&str> = config.tags().filter(|tag| *tag != REPLACED).chain([REPLACED]).collect();
    let change = guest.set(machine, "tags", Some(&tags.join(";"))).change(format!("tag {number} as {REPLACED}"));
    let change = change.done_when(guest.has_setting(machine, "tags", REPLACED)).alters(guest.facet("tags"));
    change.undo(guest.set(machine, "tags", config.get("tags"))).guarded_by(guest.setting(machine, "tags")).run()?;
    let is_stopped = || guest.has_status(machine, "stopped");
    let change = shutdown(machine, guest).change(format!("shut {number} down")).done_when(is_stopped());
    change.undo(guest.cmd(machine, "start")).checked_by(is_stopped()).alters(guest.facet("status")).run()?;
    Ok(())
}

fn set_onboot(machine: &Machine, guest: Guest, starts: bool) -> Result<()> {
    let (new, old, summary) = match starts {
        true => ("1", "0", format!("let {} start at boot", guest.number)),
        false => ("0", "1", format!("keep {} from starting at boot", guest.number)),
    };
    let is_set = || guest.has_setting(machine, "onboot", new);
    let change = guest.set(machine, "onboot", Some(new)).change(summary).done_when(is_set());
    let change = change.undo(guest.set(machine, "onboot", Some(old))).checked_by(guest.setting(machine, "onboot"));
    change.alters(guest.facet("onboot")).run()?;
    Ok(())
}

/// Returns the command that gives a guest three minutes to shut down, and then switches it off.
fn shutdown(machine: &Machine, guest: Guest) -> Cmd<'_> {
    guest.cmd(machine, "shutdown").args(["--timeout", "180", "--forceStop", "1"])
}
