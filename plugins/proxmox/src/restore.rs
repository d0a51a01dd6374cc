//! `restore`: makes a new guest from a backup. It neither runs nor starts with its machine yet.

use runbook_sdk::prelude::*;

use crate::guest::GuestKind;
use crate::plan::WithPlan;

pub(crate) fn converge(WithPlan { plan }: WithPlan) -> Result<()> {
    let machine = Machine::target("host")?.brief();
    let guest = plan.guest;
    // Unlike `qmrestore`, `qm create` takes settings. So the tag appears exactly when the guest is complete.
    let restore = match guest.kind {
        GuestKind::Qemu => guest.cmd(&machine, "create").args(["--archive", &plan.backup]),
        GuestKind::Lxc => guest.cmd(&machine, "restore").arg(&plan.backup),
    };
    let tags = [plan.tags.as_slice(), std::slice::from_ref(&plan.tag)].concat().join(";");
    let restore = restore.args(&plan.options).args(["--onboot", "0", "--tags", &tags]).follow();
    let change = restore.change(format!("restore {} as {}, with {}", plan.backup, guest.number, plan.places()));
    change.done_when(guest.has_setting(&machine, "tags", &plan.tag)).harmless().alters([guest.whole()]).run()?;

    for drive in plan.ejected.iter().flatten() {
        let change = guest.set(&machine, drive, Some("none,media=cdrom")).change(format!("empty the drive {drive}"));
        change.done_when(guest.has_setting(&machine, drive, "none")).harmless().alters(guest.facet(drive)).run()?;
    }
    // These come afterwards, since `pct restore` would mount them and unpack into the host's folders.
    for (key, setting) in &plan.host_mounts {
        let source = setting.split(',').next().unwrap_or_default();
        let change = guest.set(&machine, key, Some(setting)).change(format!("mount {source} in {}", guest.number));
        change.done_when(guest.has_setting(&machine, key, source)).harmless().alters(guest.facet(key)).run()?;
    }
    Ok(())
}
