//! Makes the datasets of one site the same as those of the other, as they are at a new snapshot.

use runbook_sdk::prelude::*;

use super::layout::{Layout, Member, Side, sort};
use super::pools::Pools;
use super::settings::{Profile, Settings};
use super::{ALL, swap};
use crate::dataset::{Dataset, existing, find, find_all, is_within};
use crate::gap::Gap;
use crate::heritage;
use crate::transfer::Link;

/// How often a stopped service's data are sent, if they keep changing. Access times may be written late.
const ROUNDS: usize = 3;

/// The inputs that say how a stream is cut into parts.
#[derive(Input)]
pub(super) struct Parts {
    /// How many MiB to send at once. `folder` needs as much room.
    #[input(default = 1024, minimum = 1)]
    part: u64,
    /// Folder for these parts, on the site that sends them.
    #[input(default = "/var/tmp")]
    folder: TargetPath,
}

impl Parts {
    pub(super) fn link<'a>(&'a self, from: &'a Machine, to: &'a Machine, hold: Option<&'a str>) -> Link<'a> {
        Link { from, to, raw: false, part: self.part, folder: &self.folder, hold }
    }
}

/// A dataset, and the one on the other site that gets its snapshots.
pub(super) struct Route<'a> {
    pub(super) member: Member<'a>,
    /// The sender. Its snapshots begin with those that it borrows.
    pub(super) source: Dataset,
    /// The dataset that it's a clone of, and the number of that one's snapshots up to the clone.
    pub(super) lender: Option<(String, usize)>,
    pub(super) target: String,
    pub(super) present: Option<Dataset>,
    /// True if the target can't take changes, and needs all data again.
    pub(super) needs_all: bool,
    /// The settings of a target that is brought back from one that was moved aside.
    pub(super) settings: Settings,
}

impl<'a> Route<'a> {
    /// Looks at all members on both sites.
    pub(super) fn all(
        layout: Layout<'a>,
        from: (&Machine, &Pools, Side),
        to: (&Machine, &Pools, Side),
    ) -> Result<Vec<Self>> {
        let ((sender, sender_pools, side), (receiver, receiver_pools, other)) = (from, to);
        layout.names(side).into_iter().try_for_each(|name| sender_pools.existing(name).map(drop))?;
        let mut members = layout.members(side, sender_pools.in_use(&layout.roots(side)));
        sort(&mut members, other)?;
        let look = |machine, side| {
            let names: Vec<String> = members.iter().map(|member| member.at(side)).collect();
            find_all(machine, &names.iter().map(String::as_str).collect::<Vec<_>>())
        };
        let found = look(sender, side)?.into_iter().zip(look(receiver, other)?);
        let route = |(member, (source, present)): (Member<'a>, (Option<Dataset>, _))| {
            let Some(source) = source else { fail!("{} on {} is gone", member.at(side), sender.name()) };
            let target = member.at(other);
            let settings = receiver_pools.get(&target).map(|node| Profile::of(node).settings).unwrap_or_default();
            Ok(Self { member, source, lender: None, target, present, needs_all: false, settings })
        };
        members.into_iter().zip(found).map(route).collect()
    }

    pub(super) fn gap(&self) -> Gap<'_> {
        Gap::of_all(&self.source, self.present.as_ref())
    }

    /// Returns the name that the target has for the snapshot from which changes are sent.
    pub(super) fn common(&self) -> Option<&str> {
        let common = self.gap().common.filter(|_| !self.needs_all)?;
        Some(&self.present.as_ref()?.by_guid(&common.guid)?.name)
    }

    /// True if the target has to be moved aside before it can get another snapshot.
    pub(super) fn is_blocked(&self) -> bool {
        self.needs_all || self.gap().is_diverged()
    }

    /// Sends the snapshots up to this one, and returns the target. `aside` is the present name of the earlier target.
    pub(super) fn send(&self, link: &Link<'_>, snapshot: &str, aside: Option<&str>) -> Result<Dataset> {
        let mut present = self.present.clone();
        if let Some(aside) = aside {
            if let Some(common) = self.common() {
                swap::revive(link.to, aside, common, &self.target, &self.settings)?;
            }
            present = find(link.to, &self.target)?;
        }
        let mut source = self.source.clone();
        if let Some((lender, borrowed)) = &self.lender {
            let has = |guid: &str| present.as_ref().is_some_and(|present| present.by_guid(guid).is_some());
            let common = source.snapshots.iter().rposition(|one| has(&one.guid));
            if common.is_none_or(|at| at < *borrowed) {
                heritage::lend_from(link.from, lender, &source.name)?;
            }
            if common.is_none() {
                // An empty target begins with the lender's last snapshot, from which the next refresh can go on.
                source.snapshots.drain(..borrowed.saturating_sub(1));
            }
        }
        link.send(&source, source.snapshot(Some(snapshot), &link.from.name())?, &self.target, present)
    }
}

/// The datasets that were moved aside, with their new names.
#[derive(Default)]
pub(super) struct Moves(pub(super) Vec<(String, String)>);

impl Moves {
    /// Moves these unmounted datasets aside.
    pub(super) fn make(machine: &Machine, pools: &Pools, roots: &[&str], word: &str) -> Result<Self> {
        let mut roots = roots.to_vec();
        // An undo unmounts their successors in the reverse order.
        roots.sort_by_key(|root| pools.get(root).map(|node| node.get("mountpoint")));
        let mut moves = Self::default();
        for root in roots.into_iter().filter(|root| pools.get(root).is_some()) {
            moves.0.push((root.to_owned(), swap::move_aside(machine, pools, root, word)?));
        }
        Ok(moves)
    }

    /// Returns the new name of a dataset that was moved.
    pub(super) fn of(&self, name: &str) -> Option<String> {
        let (root, aside) = self.0.iter().find(|(root, _)| is_within(name, root))?;
        Some(format!("{aside}{}", &name[root.len()..]))
    }
}

/// Takes a snapshot of these datasets and of those below them, and lets `send` send it. With `is_last`, the service is
/// stopped, and this is repeated until nothing has been written since the snapshot.
pub(super) fn snapshot_and_send(
    machine: &Machine,
    roots: &[&str],
    (name, is_last): (&str, bool),
    mut send: impl FnMut(&str) -> Result<()>,
) -> Result<()> {
    let mut changing = None;
    for round in 1..=ROUNDS {
        let name = if round == 1 { name.to_owned() } else { format!("{name}.{round}") };
        for root in roots {
            let snapshot = format!("{root}@{name}");
            let there = machine.cmd(["zfs", "get", "-Hp", "-o", "value", "guid", &snapshot]).privileged().reads(ALL);
            let take = machine.cmd(["zfs", "snapshot", "-r", &snapshot]).privileged();
            // An undo keeps it: the other site may have it, and would otherwise have diverged.
            let take = take.change(format!("take the snapshot {snapshot}")).done_when(there).harmless();
            take.alters(ALL).alters(["quorum:none"]).run()?;
        }
        send(&name)?;
        changing = if is_last { changed_since(machine, roots, &name)? } else { None };
        if changing.is_none() {
            break;
        }
    }
    match changing {
        Some(name) => {
            conflict!("something still writes to {name} on {}, although the service was stopped", machine.name())
        }
        None => Ok(()),
    }
}

/// Returns a dataset that may have changed since this snapshot.
fn changed_since(machine: &Machine, roots: &[&str], snapshot: &str) -> Result<Option<String>> {
    for name in Pools::read(machine, roots)?.in_use(roots) {
        let dataset = existing(machine, name)?;
        let Some(taken) = dataset.snapshots.iter().position(|one| one.name == snapshot) else {
            return Ok(Some(dataset.name));
        };
        // `written` begins anew at each snapshot, such as one that sanoid has taken meanwhile.
        let later: Vec<String> =
            dataset.snapshots[taken + 1..].iter().map(|one| format!("{name}@{}", one.name)).collect();
        if dataset.written > 0
            || find_all(machine, &later.iter().map(String::as_str).collect::<Vec<_>>())?
                .iter()
                .flatten()
                .any(|it| it.written > 0)
        {
            return Ok(Some(dataset.name));
        }
    }
    Ok(None)
}
