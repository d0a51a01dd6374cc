//! `restore`: brings folders and volumes back. All are unpacked beside their places first, and then renamed.

mod describe;
mod staging;

use std::collections::BTreeMap;

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use self::describe::Check;
use self::staging::{Spot, Staging, State};
use crate::backup::{Access, Backup};
use crate::catalog::Snapshot;
use crate::layout::{Layout, Series};
use crate::paths::said;
use crate::selection::{self, Item, Selection};
use crate::shell::Job;
use crate::survey::Contents;
use crate::words::{list, size};

/// The ways to treat existing data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum Existing {
    /// Existing data stay, and only what's missing or empty is restored.
    Keep,
    /// The step fails before it changes anything.
    Refuse,
}

/// The inputs of `restore`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The backup, as the host reaches it: a repository of restic or borg, an archive, or a folder of archives.
    repository: Text,
    #[input(flatten)]
    access: Access,
    /// The saved host. Archives don't name theirs, so any name will do for them.
    name: String,
    #[input(flatten)]
    selection: Selection,
    /// What to do with existing data. By default, they're moved aside, and the step needs a `confirm` with `type`.
    existing: Option<Existing>,
    /// SQLite files that are made from dumps: { "app_data/app.db" = "/srv/dumps/app" }. Both are in restored folders or volumes.
    #[input(default)]
    sqlite: BTreeMap<String, String>,
    /// The IDs and sizes of the snapshots that `runbook inspect` has read. Others are listed first, and what the step misses of them is named.
    #[input(default)]
    inspected: BTreeMap<String, u64>,
    #[input(flatten)]
    expected: crate::history::Expected,
    /// Only opens the backup, and judges it in the output `checks`. `runbook ready` switches this on.
    #[input(default = false)]
    describe: bool,
}

/// The outputs.
#[derive(Default, Output)]
pub(crate) struct Restored {
    /// The folders and volumes that are now as in the backup, including those that were restored earlier.
    restored: Vec<String>,
    /// The folders and volumes that had data, and stayed as they were.
    kept: Vec<String>,
    /// With `describe`: the age of each series, and what the backup lacks.
    checks: Vec<Check>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Restored> {
    let machine = Machine::target("host")?;
    let backup = Backup::open(&machine, &wanted.repository, &wanted.access)?;
    let chosen = backup.newest(&wanted.name, &wanted.access.snapshot)?;
    if wanted.describe {
        return Ok(Restored { checks: describe::checks(&backup, &chosen, &wanted)?, ..Restored::default() });
    }
    let mut restore = Restore { backup: &backup, chosen: &chosen, wanted: &wanted, listed: Vec::new() };
    let mut items = wanted.selection.items(&chosen)?;
    if wanted.selection.is_empty() {
        items = restore.everything()?;
    }
    let mut staging = Staging::look(&backup.shell, items, &wanted.selection.empty)?;
    let kept = staging.set_aside(wanted.existing, &machine.name())?;
    let restored = staging.spots.iter().map(|spot| spot.place.clone()).collect();
    staging.spots.retain(|spot| spot.state != State::Done);
    if !staging.spots.is_empty() {
        restore.prepare(&mut staging)?;
        restore.refuse_suspects(&staging)?;
        restore.run(&staging)?;
    } else if backup.shell.is_outdated {
        return Err(Error::unknown("nothing is missing today, but earlier steps change the host"));
    }
    if let Some(newer) = backup.passed_over(&wanted.name, &wanted.access.snapshot)? {
        warn!("the step {newer}");
    }
    if !wanted.selection.left_out.is_empty() {
        warn!("not restored: {}", list(&wanted.selection.left_out));
    }
    Ok(Restored { restored, kept, checks: Vec::new() })
}

struct Restore<'a> {
    backup: &'a Backup<'a>,
    chosen: &'a [&'a Snapshot],
    wanted: &'a Wanted,
    /// The snapshots whose files have been listed.
    listed: Vec<Series<'a>>,
}

impl<'a> Restore<'a> {
    fn list(&mut self, snapshots: &[&'a Snapshot]) -> Result<()> {
        if self.listed.is_empty() {
            self.listed = Contents::list(self.backup, &self.wanted.name, snapshots)?.series;
        }
        Ok(())
    }

    fn everything(&mut self) -> Result<Vec<Item<'a>>> {
        self.list(self.chosen)?;
        let layout = Layout::of(&self.listed);
        for (part, why) in &layout.left_out {
            warn!("not restored: {}: {why}", part.source);
        }
        for series in &self.listed {
            for source in &series.guessed {
                warn!("the place of {source} is a guess: {}. `into` gives it another", said(&series.place_of(source)));
            }
        }
        let add_ons: Vec<&str> = self.chosen.iter().filter(|it| it.is_add_on()).map(|it| it.series.as_str()).collect();
        if !add_ons.is_empty() {
            warn!("not restored, since only Home Assistant OS can run them: {}", list(add_ons));
        }
        ensure!(!layout.parts.is_empty(), "the backup of {} has nothing to restore", self.wanted.name);
        Ok(selection::of_layout(&self.listed, &layout))
    }

    /// Tries the key, and checks that the backup has each item and the host has the room.
    fn prepare(&mut self, staging: &mut Staging<'a>) -> Result<()> {
        let (wanted, used) = (self.wanted, staging.snapshots());
        let is_known = self.chosen.iter().all(|it| it.is_add_on() || wanted.inspected.contains_key(&it.id));
        let whole = |snapshot: &Snapshot| wanted.inspected.get(&snapshot.id).copied().unwrap_or(u64::MAX);
        if is_known && self.listed.is_empty() && staging.measure_roughly(&whole) {
            return used.iter().try_for_each(|snapshot| self.backup.try_key(snapshot).map(drop));
        }
        self.list(if wanted.inspected.is_empty() { &used } else { self.chosen })?;
        for item in staging.spots.iter_mut().filter_map(|spot| spot.item.as_mut()) {
            selection::check_items(&self.listed, std::slice::from_mut(item))?;
        }
        if !wanted.inspected.is_empty() {
            let new = wanted.selection.missed(&self.listed, self.chosen)?;
            if !new.is_empty() {
                warn!(
                    "not restored, since the runbook is older than them: {}. `runbook inspect` writes a new one",
                    list(new)
                );
            }
        }
        staging.measure(&self.listed, &self.backup.shell.site.machine.name())
    }

    /// Fails if an earlier snapshot has data that the newest one lacks, unless the user has chosen.
    fn refuse_suspects(&mut self, staging: &Staging<'a>) -> Result<()> {
        let Wanted { expected, name, access, .. } = self.wanted;
        let mut alarms = Vec::new();
        for snapshot in staging.snapshots().into_iter().filter(|_| access.snapshot.is_empty()) {
            if self.listed.is_empty() && expected.earlier(self.backup, name, snapshot)?.is_empty() {
                continue;
            }
            self.list(&staging.snapshots())?;
            let items =
                || staging.spots.iter().filter_map(|spot| spot.item.as_ref()).filter(|it| it.snapshot == snapshot);
            let is_wanted = |path: &str| items().any(|item| crate::paths::overlap(path, &item.source));
            for series in self.listed.iter().filter(|series| series.snapshot == snapshot) {
                alarms.extend(expected.alarms(self.backup, name, series, &is_wanted)?);
            }
        }
        let advice = "Nothing was changed. Name the good one, or else the newest, with `runbook inspect --snapshot` or as the step's `snapshot`";
        ensure!(alarms.is_empty(), "the newest backup may lack data:\n{}\n{advice}", alarms.join("\n"));
        self.listed.iter().filter_map(|series| expected.increment(series)).for_each(|it| warn!("{it}"));
        Ok(())
    }

    fn run(&self, staging: &Staging<'_>) -> Result<()> {
        let (shell, bare) = (&self.backup.shell, self.backup.shell.without_keys());
        let places: Vec<&str> = staging.spots.iter().map(|spot| spot.place.as_str()).collect();
        let pairs = staging.spots.iter().flat_map(|spot| [spot.place.as_str(), spot.id()]);
        let calls = staging.calls(self.backup, self.wanted)?;
        let is_done = bare.look_command(Job::of("look_are_done", pairs))?;
        // An undo brings back what was there before a restore that broke off, and nobody can read that any more.
        let whole = staging.spots.iter().filter(|spot| spot.state != State::Half).map(|spot| &spot.place);
        let undo = bare.change_command(Job::of("take_back", &places))?;
        let earlier = bare.look_command(Job::of("look_outlines", whole))?;
        let ended =
            shell.change(&summary(&staging.spots), calls, |it| it.done_when(is_done).undo(undo).checked_by(earlier))?;
        ended.unwrap_or_default().ok().context("restoring").map(drop)
    }
}

fn summary(spots: &[Spot<'_>]) -> String {
    let names = |has: &dyn Fn(&Spot<'_>) -> bool| list(spots.iter().filter(|it| has(it)).map(|it| said(&it.place)));
    let oldest = spots.iter().filter_map(|spot| spot.item.as_ref()).map(|item| item.snapshot).min_by_key(|it| it.time);
    let bytes = size(spots.iter().map(|spot| spot.bytes).sum());
    let parts = [
        oldest.map(|it| format!("restore {} ({bytes}) from {}", names(&|it| it.item.is_some()), it.said(time::now()))),
        Some(names(&|it| it.item.is_none())).filter(|it| !it.is_empty()).map(|it| format!("make an empty {it}")),
        Some(names(&|it| it.state == State::Data))
            .filter(|it| !it.is_empty())
            .map(|it| format!("move aside what is in {it}")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}
