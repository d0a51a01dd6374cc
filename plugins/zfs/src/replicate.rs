//! `replicate`: copies a dataset's snapshots to another machine.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::dataset::{Dataset, Snapshot, existing, find, parent};
use crate::gap::Gap;
use crate::transfer::Link;
use crate::{heritage, place, time};

/// The treatment of a target that has something which the source lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum Diverged {
    /// Changes nothing. The step fails, and says what the target has.
    Refuse,
    /// Moves the target aside, to "TARGET.before-SNAPSHOT", and continues from the newest common snapshot.
    Aside,
}

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The dataset on the host `from`.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.: /-]*$")]
    source: String,
    /// The copy on the host `to`. Its parent dataset must exist.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.:-]*(/[A-Za-z0-9_.: -]+)+$")]
    target: String,
    /// Name of the snapshot to copy. By default, the newest one.
    #[input(pattern = "^[A-Za-z0-9_.:-]+$")]
    snapshot: Option<String>,
    /// Says what to do if the target has something that the source lacks.
    #[input(default = "refuse")]
    diverged: Diverged,
    /// Keeps the copy read-only, since writing to it would block the next transfer.
    #[input(default = true)]
    readonly: bool,
    /// Holds the newest common snapshot on both hosts under this tag, so that the next transfer can continue from it. If there are several
    /// copies, each needs its own tag.
    #[input(pattern = "^[A-Za-z0-9_.:-]+$", default = "runbook")]
    hold: String,
    /// Sends encrypted data as they are, without their key. A copy must be made in the same way from its very beginning.
    #[input(default = false)]
    raw: bool,
    /// How many MiB to send at once. After a lost connection, at most this much is sent again. `folder` needs as much room.
    #[input(default = 1024, minimum = 1)]
    part: u64,
    /// Folder for these parts, on the host `from`.
    #[input(default = "/var/tmp")]
    folder: TargetPath,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Replicated {
    /// The newest snapshot that both have.
    snapshot: String,
    /// When the snapshot was taken.
    created: String,
    /// Where the earlier target is now. null if none was moved.
    moved: Option<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Replicated> {
    let to = Machine::target("to")?;
    let from = Machine::optional("from")?;
    let from = from.as_ref().unwrap_or(&to);
    if from.name() == to.name() && wanted.source == wanted.target {
        invalid!("source and target are the same dataset");
    }
    let mut source = existing(from, &wanted.source)?;
    if source.origin.is_some() && heritage::lend(from, &source, find(&to, &wanted.target)?.as_ref())? {
        source = existing(from, &wanted.source)?;
    }
    let newest = source.snapshot(wanted.snapshot.as_deref(), &from.name())?;
    let hold = Some(wanted.hold.as_str());
    let link = Link { from, to: &to, raw: wanted.raw, part: wanted.part, folder: &wanted.folder, hold };

    let mut copy = find(&to, &wanted.target)?;
    let moved = make_way(&link, &wanted, &source, newest, copy.as_ref())?;
    if moved.is_some() {
        copy = find(&to, &wanted.target)?;
    }
    let copy = link.send(&source, newest, &wanted.target, copy)?;
    let left_out = source.left_out(&copy);
    if !left_out.is_empty() {
        warn!("{} has datasets below it, and their data aren't copied with it: {}", source.name, left_out.join(", "));
    }
    if wanted.readonly {
        link.protect(&copy)?;
    }
    let common = link.finish(&source, &copy)?;
    Ok(Replicated { snapshot: common.name.clone(), created: time::utc(common.created), moved })
}

/// Makes sure that the target can get what it lacks. Returns its new name if it had to be moved aside.
fn make_way(
    link: &Link<'_>,
    wanted: &Wanted,
    source: &Dataset,
    newest: &Snapshot,
    copy: Option<&Dataset>,
) -> Result<Option<String>> {
    let (gap, target) = (Gap::new(source, newest, copy), &wanted.target);
    if copy.is_none() {
        let parent = parent(target);
        existing(link.to, parent).context(format!("{parent} has to be there first (`zfs create -p {parent}`)"))?;
    }
    if gap.missing.is_empty() || !gap.is_diverged() {
        return Ok(None);
    }
    if wanted.diverged == Diverged::Refuse {
        let (theirs, ours) =
            (format!("{target} on {}", link.to.name()), format!("{} on {}", source.name, link.from.name()));
        conflict!(
            "{}. Nothing was changed. With `diverged = \"aside\"` it's moved aside and kept",
            gap.obstacle(&theirs, &ours)
        );
    }
    let common = gap.common.and_then(|common| copy?.by_guid(&common.guid));
    let clone = place::Clone {
        snapshot: common.map(|common| common.name.as_str()),
        dataset: target,
        properties: &BTreeMap::new(),
        takes_snapshots: common.is_some(),
    };
    clone.put(link.to, copy, &newest.name)
}
