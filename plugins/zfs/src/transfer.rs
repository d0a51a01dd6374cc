//! Sends snapshots to another machine in parts, so that a lost connection costs one part.
//!
//! Each part is read into a file where the dataset is, and streamed from there through runbook: the two machines need no way to each other,
//! and no keys. The target is read before each part, so a transfer goes on wherever it broke off.

use runbook_sdk::prelude::*;

use crate::dataset::{Dataset, Snapshot, facets, find, hold, let_go};
use crate::gap::Gap;
use crate::{records, time};

/// Reads the next part of a stream into a file.
const PART: &str = include_str!("../scripts/part.sh");

/// Receives a part. One that ends in the middle is kept.
const RECEIVE: &str = include_str!("../scripts/receive.sh");

/// Checks that something of a part has arrived.
const RECEIVED: &str = include_str!("../scripts/received.sh");

/// Checks that the copy is read-only.
const READONLY: &str = include_str!("../scripts/readonly.sh");

/// Checks that an interrupted transfer can continue.
const RESUMES: &str = include_str!("../scripts/resumes.sh");

/// Estimates the size of a transfer.
const SIZE: &str = include_str!("../scripts/size.sh");

/// Two machines, and how snapshots get from one to the other.
pub(crate) struct Link<'a> {
    pub(crate) from: &'a Machine,
    pub(crate) to: &'a Machine,
    pub(crate) raw: bool,
    /// The size of a part, in MiB.
    pub(crate) part: u64,
    /// The folder for the parts, on `from`.
    pub(crate) folder: &'a str,
    /// The tag under which the snapshot is held that the next transfer begins with.
    pub(crate) hold: Option<&'a str>,
}

impl Link<'_> {
    /// Sends the snapshots up to `newest` to a target that hasn't diverged. Returns the target as it is then.
    pub(crate) fn send(
        &self,
        source: &Dataset,
        newest: &Snapshot,
        target: &str,
        mut copy: Option<Dataset>,
    ) -> Result<Dataset> {
        if !Gap::new(source, newest, copy.as_ref()).missing.is_empty() {
            let mode = match self.raw {
                true => "raw",
                false if records::takes_large(self.to, target)? => "large",
                false => "",
            };
            let file = format!("{}/runbook-zfs-{}-{}", self.folder.trim_end_matches('/'), self.to.name(), newest.guid);
            copy = Transfer { link: self, source, newest, target, mode, file }.run(copy)?;
        }
        copy.ok_or_else(|| Error::failed(format!("{target} hasn't arrived on {}", self.to.name())))
    }

    /// Makes a copy read-only.
    pub(crate) fn protect(&self, copy: &Dataset) -> Result<()> {
        if copy.readonly {
            return Ok(());
        }
        let set = |value: &str| self.to.cmd(["zfs", "set", &format!("readonly={value}"), &copy.name]).privileged();
        let done = self.to.cmd(["sh", "-c", READONLY, "readonly", &copy.name]).privileged().reads(facets(&copy.name));
        let on = set("on").change(format!("keep {} read-only", copy.name)).done_when(done.clone());
        on.undo(set("off")).checked_by(done).alters(facets(&copy.name)).run()?;
        Ok(())
    }

    /// Holds the newest common snapshot on both ends, lets go of older ones, and issues a receipt. Returns that snapshot.
    pub(crate) fn finish<'s>(&self, source: &'s Dataset, copy: &Dataset) -> Result<&'s Snapshot> {
        let pair = source.snapshots.iter().rev().find_map(|one| Some((one, copy.by_guid(&one.guid)?)));
        let Some((common, theirs)) = pair else {
            fail!("{} on {} has no snapshot of {}", copy.name, self.to.name(), source.name);
        };
        if let Some(tag) = self.hold {
            for (machine, dataset, newest) in [(self.from, source, common), (self.to, copy, theirs)] {
                hold(machine, tag, &format!("{}@{}", dataset.name, newest.name))?;
                for old in dataset.snapshots.iter().take_while(|one| *one != newest).filter(|one| one.holds > 0) {
                    let_go(machine, tag, &format!("{}@{}", dataset.name, old.name))?;
                }
            }
        }
        let proof =
            self.to.cmd(["zfs", "get", "-Hp", "-o", "value", "guid", &format!("{}@{}", copy.name, theirs.name)]);
        let subject = format!("{}:{}", self.from.name(), source.name);
        proof.privileged().prove("backup", &subject, &common.created.to_string(), "by the time of the snapshot")?;
        Ok(common)
    }
}

struct Transfer<'a> {
    link: &'a Link<'a>,
    source: &'a Dataset,
    newest: &'a Snapshot,
    target: &'a str,
    /// The kind of stream: "raw", "large" or empty.
    mode: &'a str,
    /// The file of the current part.
    file: String,
}

impl Transfer<'_> {
    /// Sends part after part until everything has arrived.
    fn run(&self, mut copy: Option<Dataset>) -> Result<Option<Dataset>> {
        let (Link { from, to, .. }, Self { source, newest, target, file, .. }) = (self.link, self);
        let gap = Gap::new(source, newest, copy.as_ref());
        let size = self.size(&gap)?;
        if let Some(copy) = &copy {
            self.free_names(&gap, copy)?;
        }
        let remove = from.cmd(["rm", "-f", file]).privileged().change(format!("remove {file}"));
        remove.harmless().repeats().at_step_end().alters([format!("path:{file}")]).run()?;
        if let Some(token) = copy.as_ref().and_then(|copy| copy.token.as_deref()) {
            let resumes = from.cmd(["sh", "-c", RESUMES, "resumes", token]).privileged();
            if !resumes.reads(facets(&source.name)).observe()?.success() {
                // Its snapshot is gone, or somebody else had begun it.
                let drop = to.cmd(["zfs", "receive", "-A", target]).privileged();
                let drop = drop.change(format!("drop the part of a transfer to {target} that cannot go on"));
                drop.harmless().alters(facets(target)).run()?;
                copy = find(to, target)?;
            }
        }
        if let Some(tag) = self.link.hold {
            hold(from, tag, &self.full(newest))?;
        }
        let mut sent = 0;
        loop {
            let gap = Gap::new(source, newest, copy.as_ref());
            let Some(next) = gap.missing.first() else { return Ok(copy) };
            let token = copy.as_ref().and_then(|copy| copy.token.as_deref()).unwrap_or_default();
            sent += self.part(token, gap.common, next, (gap.missing.len(), size))?;
            run::progress(&format!("sending {}", self.full(next)), sent, size, "bytes");
            copy = find(to, target)?;
        }
    }

    /// Renames older snapshots of the copy whose names the source has used again.
    fn free_names(&self, gap: &Gap<'_>, copy: &Dataset) -> Result<()> {
        let to = self.link.to;
        for old in copy.snapshots.iter().filter(|old| gap.missing.iter().any(|new| new.name == old.name)) {
            let name = format!("{}@{}", copy.name, old.name);
            let renamed = format!("{name}.{}", old.created);
            let there = to.cmd(["zfs", "get", "-Hp", "-o", "value", "guid", &renamed]).privileged();
            let rename = to.cmd(["zfs", "rename", &name, &renamed]).privileged();
            let rename =
                rename.change(format!("rename {name} to {renamed}")).done_when(there.reads(facets(&copy.name)));
            rename.harmless().alters(facets(&copy.name)).run()?;
            warn!(
                "{} has a new snapshot named {}, so the copy of the old one is now {renamed}",
                self.source.name, old.name
            );
        }
        Ok(())
    }

    /// Sends one part. Gives its size.
    fn part(
        &self,
        token: &str,
        common: Option<&Snapshot>,
        next: &Snapshot,
        (count, size): (usize, Option<u64>),
    ) -> Result<u64> {
        let (Link { from, to, .. }, Self { target, mode, file, .. }) = (self.link, self);
        let bytes = self.link.part.saturating_mul(1 << 20).to_string();
        let base = common.map(|common| self.full(common)).unwrap_or_default();
        let about = size.map(|size| format!(", about {}", time::size(size))).unwrap_or_default();
        let what = match (token, count) {
            ("", 1) => format!("send {} to {}{about}", self.full(next), to.name()),
            ("", _) => format!("send {} and {} more to {}{about}", self.full(next), count - 1, to.name()),
            _ => format!("go on with the transfer to {} that broke off", to.name()),
        };
        let read = from.cmd(["sh", "-e", "-c", PART, "part", file, &bytes, mode, token, &base, &self.full(next)]);
        let read = read.privileged().reads(facets(&self.source.name)).change(what);
        read.harmless().alters([format!("path:{file}")]).run()?;
        let part = from.files().source(file)?;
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
        let raw = if self.link.raw { "raw" } else { "" };
        let base = gap.common.map(|common| self.full(common)).unwrap_or_default();
        let look = self.link.from.cmd(["sh", "-c", SIZE, "size", raw, &base, &self.full(self.newest)]);
        let seen = look.privileged().reads(facets(&self.source.name)).observe()?;
        Ok(seen.text().parse().ok())
    }
}
