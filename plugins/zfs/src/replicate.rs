//! `replicate`: a dataset's snapshots on another machine, in parts, so that a lost connection costs one part.
//!
//! Each part is read into a file where the dataset is, and streamed from there through runbook: the two machines need no way to each other,
//! and no keys. What has arrived is looked at before each part, so a transfer goes on wherever it broke off.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::dataset::{Dataset, Snapshot, existing, facets, find, hold, let_go};
use crate::gap::Gap;
use crate::{heritage, place, time};

/// Reads the next part of a stream into a file.
const PART: &str = include_str!("../scripts/part.sh");

/// Receives a part. One that ends in the middle is kept.
const RECEIVE: &str = include_str!("../scripts/receive.sh");

/// Whether something of a part has arrived.
const RECEIVED: &str = include_str!("../scripts/received.sh");

/// Whether the copy is read-only.
const READONLY: &str = include_str!("../scripts/readonly.sh");

/// Whether a transfer that broke off can go on.
const RESUMES: &str = include_str!("../scripts/resumes.sh");

/// About how large a transfer is.
const SIZE: &str = include_str!("../scripts/size.sh");

/// What becomes of a target that has something which the source lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum Diverged {
    /// Changes nothing. The step fails, and says what the target has.
    Refuse,
    /// Moves the target aside, to "TARGET.before-SNAPSHOT", and continues from the newest common snapshot.
    Aside,
}

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The dataset on the host `from`.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.:/-]*$")]
    source: String,
    /// The copy on the host `to`. Its parent dataset must exist.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.:-]*(/[A-Za-z0-9_.:-]+)+$")]
    target: String,
    /// Name of the snapshot to copy. By default, the newest one.
    #[input(pattern = "^[A-Za-z0-9_.:-]+$")]
    snapshot: Option<String>,
    /// What to do if the target has something that the source lacks.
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

/// What later steps can refer to.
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
    let transfer = Transfer { from, to: &to, wanted: &wanted, source: &source, newest };
    let moved = transfer.run()?;
    let copy = existing(&to, &wanted.target)?;
    let left_out = source.left_out(&copy);
    if !left_out.is_empty() {
        warn!("{} has datasets below it, and their data aren't copied with it: {}", source.name, left_out.join(", "));
    }
    let gap = Gap::new(&source, newest, Some(&copy));
    let common = gap.common.unwrap_or(newest);
    let theirs = copy.snapshots.iter().find(|one| one.guid == common.guid).unwrap_or(common);
    transfer.held(&source, common, &copy, theirs)?;
    if wanted.readonly && !copy.readonly {
        let set = |value: &str| to.cmd(["zfs", "set", &format!("readonly={value}"), &wanted.target]).privileged();
        let done = to.cmd(["sh", "-c", READONLY, "readonly", &wanted.target]).privileged().reads(facets(&copy.name));
        let on = set("on").change(format!("keep {} read-only", copy.name)).done_when(done.clone());
        on.undo(set("off")).checked_by(done).alters(facets(&copy.name)).run()?;
    }
    let proof = to.cmd(["zfs", "get", "-Hp", "-o", "value", "guid", &format!("{}@{}", copy.name, theirs.name)]);
    let subject = format!("{}:{}", from.name(), source.name);
    proof.privileged().prove("backup", &subject, &common.created.to_string(), "by the time of the snapshot")?;
    Ok(Replicated { snapshot: common.name.clone(), created: time::utc(common.created), moved })
}

struct Transfer<'a> {
    from: &'a Machine,
    to: &'a Machine,
    wanted: &'a Wanted,
    source: &'a Dataset,
    newest: &'a Snapshot,
}

impl Transfer<'_> {
    /// Sends part after part until everything has arrived. Gives the name that an earlier target has now.
    fn run(&self) -> Result<Option<String>> {
        let target = &self.wanted.target;
        let mut copy = find(self.to, target)?;
        let mut moved = None;
        let gap = Gap::new(self.source, self.newest, copy.as_ref());
        if gap.missing.is_empty() {
            return Ok(None);
        }
        let size = self.size(&gap)?;
        if copy.is_none() {
            let parent = target.rsplit_once('/').map_or(target.as_str(), |(parent, _)| parent);
            existing(self.to, parent).context(format!("{parent} has to be there first (`zfs create -p {parent}`)"))?;
        }
        if gap.is_diverged() {
            if self.wanted.diverged == Diverged::Refuse {
                conflict!(
                    "{target} on {} has what {} on {} lacks, and would lose it: {}. Nothing was changed. With `diverged = \"aside\"` it's \
                     moved aside and kept",
                    self.to.name(),
                    self.source.name,
                    self.from.name(),
                    gap.own_words()
                );
            }
            let common =
                gap.common.and_then(|common| copy.as_ref()?.snapshots.iter().find(|one| one.guid == common.guid));
            let clone = place::Clone {
                snapshot: common.map(|common| common.name.as_str()),
                dataset: target,
                properties: &BTreeMap::new(),
                takes_snapshots: common.is_some(),
            };
            moved = clone.put(self.to, copy.as_ref(), &self.newest.name)?;
            copy = find(self.to, target)?;
        }
        let file =
            format!("{}/runbook-zfs-{}-{}", self.wanted.folder.trim_end_matches('/'), self.to.name(), self.newest.guid);
        let remove = self.from.cmd(["rm", "-f", &file]).privileged().change(format!("remove {file}"));
        remove.harmless().repeats().at_step_end().alters([format!("path:{file}")]).run()?;
        if let Some(token) = copy.as_ref().and_then(|copy| copy.token.as_deref()) {
            let resumes = self.from.cmd(["sh", "-c", RESUMES, "resumes", token]).privileged();
            if !resumes.reads(facets(&self.source.name)).observe()?.success() {
                // Its snapshot is gone, or somebody else had begun it.
                let drop = self.to.cmd(["zfs", "receive", "-A", target]).privileged();
                let drop = drop.change(format!("drop the part of a transfer to {target} that cannot go on"));
                drop.harmless().alters(facets(target)).run()?;
                copy = find(self.to, target)?;
            }
        }
        hold(self.from, &self.wanted.hold, &self.full(self.newest))?;
        let mut sent = 0;
        loop {
            let gap = Gap::new(self.source, self.newest, copy.as_ref());
            let Some(next) = gap.missing.first() else { return Ok(moved) };
            let token = copy.as_ref().and_then(|copy| copy.token.as_deref()).unwrap_or_default();
            sent += self.part(&file, token, gap.common, next, (gap.missing.len(), size))?;
            run::progress(&format!("sending {}", self.full(next)), sent, size, "bytes");
            copy = find(self.to, target)?;
        }
    }

    /// Sends one part. Gives its size.
    fn part(
        &self,
        file: &str,
        token: &str,
        common: Option<&Snapshot>,
        next: &Snapshot,
        (count, size): (usize, Option<u64>),
    ) -> Result<u64> {
        let Self { from, to, wanted, .. } = self;
        let bytes = (wanted.part * 1024 * 1024).to_string();
        let raw = if wanted.raw { "raw" } else { "" };
        let base = common.map(|common| self.full(common)).unwrap_or_default();
        let about = size.map(|size| format!(", about {}", time::size(size))).unwrap_or_default();
        let what = match (token, count) {
            ("", 1) => format!("send {} to {}{about}", self.full(next), to.name()),
            ("", _) => format!("send {} and {} more to {}{about}", self.full(next), count - 1, to.name()),
            _ => format!("go on with the transfer to {} that broke off", to.name()),
        };
        let read = from.cmd(["sh", "-e", "-c", PART, "part", file, &bytes, raw, token, &base, &self.full(next)]);
        let read = read.privileged().reads(facets(&wanted.source)).change(what);
        read.harmless().alters([format!("path:{file}")]).run()?;
        let part = from.files().source(file)?;
        let target = &wanted.target;
        let received = to.cmd(["sh", "-c", RECEIVED, "received", target, token, &next.name, &next.guid]);
        let receive = to.cmd(["sh", "-c", RECEIVE, "receive", target, token]).privileged().stdin_from(&part);
        let receive = receive.change(format!("receive {} into {target}", time::size(part.size())));
        let received = received.privileged().reads(facets(target));
        receive.done_when(received).harmless().alters(facets(target)).run()?;
        Ok(part.size())
    }

    fn full(&self, snapshot: &Snapshot) -> String {
        format!("{}@{}", self.source.name, snapshot.name)
    }

    fn size(&self, gap: &Gap<'_>) -> Result<Option<u64>> {
        let raw = if self.wanted.raw { "raw" } else { "" };
        let base = gap.common.map(|common| self.full(common)).unwrap_or_default();
        let look = self.from.cmd(["sh", "-c", SIZE, "size", raw, &base, &self.full(self.newest)]);
        let seen = look.privileged().reads(facets(&self.source.name)).observe()?;
        Ok(seen.text().parse().ok())
    }

    /// Holds the common snapshot on both ends, and lets go of older ones.
    fn held(&self, source: &Dataset, common: &Snapshot, copy: &Dataset, theirs: &Snapshot) -> Result<()> {
        let tag = &self.wanted.hold;
        for (machine, dataset, newest) in [(self.from, source, common), (self.to, copy, theirs)] {
            hold(machine, tag, &format!("{}@{}", dataset.name, newest.name))?;
            for old in dataset.snapshots.iter().take_while(|one| *one != newest).filter(|one| one.holds > 0) {
                let name = format!("{}@{}", dataset.name, old.name);
                let_go(machine, tag, &name)?;
            }
        }
        Ok(())
    }
}
