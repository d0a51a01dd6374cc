//! `snapshot`: a dataset as it is now, held where that is asked for.

use runbook_sdk::prelude::*;

use crate::dataset::{existing, facets, hold};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The dataset.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.: /-]*$")]
    dataset: String,
    /// Name of the snapshot. If it already exists, nothing is done. "before-{{ run.id }}" takes a new one in each run.
    #[input(pattern = "^[A-Za-z0-9_.:-]+$")]
    name: String,
    /// Takes it of all datasets below, too, at the same moment. Those that were added later get it when the step runs again.
    #[input(default = false)]
    recursive: bool,
    /// Holds it under this tag, so that nothing can destroy it until someone runs `zfs release TAG SNAPSHOT`.
    #[input(pattern = "^[A-Za-z0-9_.:-]+$")]
    hold: Option<String>,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Taken {
    /// The snapshot, as "DATASET@NAME".
    snapshot: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Taken> {
    let machine = Machine::target("host")?;
    let Wanted { dataset, name, recursive, hold: tag } = &wanted;
    let snapshot = format!("{dataset}@{name}");
    let found = existing(&machine, dataset)?;
    if !found.snapshots.iter().any(|one| one.name == *name) {
        let zfs = |verb: &str| {
            let recursive = recursive.then_some("-r");
            machine.cmd(["zfs", verb]).args(recursive).arg(&snapshot).privileged()
        };
        let there =
            machine.cmd(["zfs", "get", "-H", "-o", "value", "guid", &snapshot]).privileged().reads(facets(dataset));
        let take = zfs("snapshot").change(format!("take the snapshot {snapshot}")).done_when(there.clone());
        let altered = if *recursive { BELOW.map(str::to_owned) } else { facets(dataset) };
        take.undo(zfs("destroy")).guarded_by(there).alters(altered).alters(["quorum:none"]).run()?;
    } else if *recursive {
        catch_up(&machine, dataset, name)?;
    }
    if let Some(tag) = tag {
        hold(&machine, tag, &snapshot)?;
    }
    Ok(Taken { snapshot })
}

/// Datasets below are named after it, which facets don't know: any may be altered.
const BELOW: [&str; 1] = ["zfs"];

/// Names the datasets below that lack a snapshot; exit code 1 where there are any.
const LACKING: &str = include_str!("../scripts/lacking.sh");
/// Takes it of them, all at the same moment.
const LATE: &str = include_str!("../scripts/late.sh");
/// Undoes that.
const DROP: &str = include_str!("../scripts/drop.sh");

/// Takes a snapshot that a dataset already has of those below that lack it.
fn catch_up(machine: &Machine, dataset: &str, name: &str) -> Result<()> {
    let lacking = || machine.cmd(["sh", "-c", LACKING, "lacking", dataset, name]).privileged().reads(BELOW);
    let seen = lacking().observe()?;
    if seen.code() != Some(1) {
        return seen.ok().map(drop);
    }
    let below = seen.lines();
    let script = |text: &str, word: &str| machine.cmd(["sh", "-c", text, word, name]).args(&below).privileged();
    let summary = format!("take the missing snapshot {name} of {}", below.join(", "));
    let take = script(LATE, "late").change(summary).done_when(lacking());
    let guids = machine.cmd(["zfs", "get", "-H", "-o", "value", "guid"]).privileged();
    let guids = guids.args(below.iter().map(|one| format!("{one}@{name}")));
    take.undo(script(DROP, "drop")).guarded_by(guids).alters(BELOW).alters(["quorum:none"]).run()?;
    warn!("{dataset}@{name} is older than the same snapshot of {}", below.join(", "));
    Ok(())
}
