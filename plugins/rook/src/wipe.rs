//! `wipe`: empties a disk, if it still has what the person was shown and nobody uses it.

use runbook_sdk::prelude::*;

use crate::ceph::Ceph;
use crate::disk::{CONTENTS, DISKS, look};
use crate::survey::{ChosenDisk, DiskState};

pub(crate) const WIPE: &str = include_str!("../scripts/wipe.sh");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The disk or partition, as /dev/disk/by-id/...
    disk: String,
    /// The output `signatures` of `rook/inspect`. If the disk has any other one, it isn't wiped.
    signatures: Vec<String>,
}

pub(crate) fn converge(Wanted { disk: id, signatures }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let ChosenDisk { host, disk, state, .. } =
        ChosenDisk::judge(&machine, &id, &Ceph::read(&Cluster::target()?)?, true)?;
    if state != DiskState::ToWipe {
        return Ok(());
    }
    let contents = disk.describe_contents();
    if !disk.signatures().into_iter().all(|found| signatures.iter().any(|shown| shown == found)) {
        conflict!("{host}: {id} has other data by now, so it isn't wiped: {contents}. Start a new run");
    }
    // The script compares them once more, since a resumed run goes by what it saw before the interruption.
    let wipe = machine.cmd(["sh", "-c", WIPE, "wipe", &id, CONTENTS]).privileged().stdin(signatures.join("\n"));
    wipe.change(format!("wipe {id}, which has {contents}"))
        .done_when(look(&machine, "is-wiped", &id))
        .irreversible(format!("All data on {id} are lost."))
        .alters([DISKS])
        .run()?;
    Ok(())
}
