//! `prove`: checks that the restored guest has its volumes, and that it runs alone.

use runbook_sdk::prelude::*;

use crate::plan::WithPlan;

pub(crate) fn converge(WithPlan { plan }: WithPlan) -> Result<()> {
    let machine = Machine::target("host")?;
    let number = plan.guest.number;
    let config = plan.guest.config(&machine)?;
    let volumes = config.volumes();
    let volume = |key: &str| volumes.iter().find(|volume| volume.key == key);
    for (key, storage) in &plan.storages {
        let found = volume(key).and_then(|volume| volume.storage());
        ensure!(
            found == Some(storage),
            "{key} of {number} should be on {storage}, but is on {}",
            found.unwrap_or("none")
        );
    }
    for key in plan.host_mounts.keys() {
        ensure!(volume(key).is_some(), "{number} lacks its mount point {key}");
    }
    let status = plan.guest.status(&machine)?;
    ensure!(
        plan.is_template || status == "running",
        "{number} was restored, but is {status}: see its tasks in Proxmox"
    );
    let fix = format!("{} set {number} --onboot 1", plan.guest.tool());
    ensure!(!plan.onboot || config.is_on("onboot"), "{number} doesn't start at boot, unlike its backup: `{fix}`");
    let Some(earlier) = plan.earlier else { return Ok(()) };
    let (old, status) = (earlier.number, earlier.status(&machine)?);
    ensure!(status == "stopped", "{old} is {status} beside {number}, and both have the same address: stop one of them");
    let fix = format!("{} set {old} --onboot 0", earlier.tool());
    ensure!(!earlier.config(&machine)?.is_on("onboot"), "{old} would start at boot beside {number}: `{fix}`");
    if plan.lacking.is_empty() {
        warn!(
            "{number} replaces {old}, which keeps its data. Backup jobs that list guests by number need {number} now"
        );
    } else {
        let keys = plan.lacking.join(", ");
        warn!("{number} replaces {old}. Don't destroy {old} yet: only it has the data of {keys}");
    }
    Ok(())
}
