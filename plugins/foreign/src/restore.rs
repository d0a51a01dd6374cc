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
use crate::paths::{file_name, is_in, is_volume, join, said};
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
    /// Like `keep`, but the step fails before it changes anything if a `mounted` folder has other data.
    Ask,
    /// Like `keep`, but the folders that hold `mounted` ones are moved aside.
    Replace,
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
    /// Paths that aren't in the backup, and that must have data on the host, such as a disk that has survived.
    #[input(default)]
    present: Vec<String>,
    /// Findings of the inspection, which are repeated at the end of the run.
    #[input(default)]
    notes: Vec<String>,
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
    /// With `describe`: true if the host lacks some of the folders, so that later steps can't be judged yet.
    is_due: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Restored> {
    let machine = Machine::target("host")?;
    let backup = Backup::open(&machine, &wanted.repository, &wanted.access)?.sorted(
        &wanted.name,
        &wanted.access,
        &wanted.expected.mounted,
    )?;
    let chosen = backup.newest(&wanted.name, &wanted.access.snapshot)?;
    if wanted.describe {
        let folders =
            Vec::from_iter(wanted.selection.items(&chosen)?.into_iter().map(|it| it.place).filter(|it| !is_volume(it)));
        let is_due = backup.shell.look(Job::of("look_files", &folders))?.lines().count() < folders.len();
        return Ok(Restored { is_due, checks: describe::checks(&backup, &chosen, &wanted)?, ..Restored::default() });
    }
    let mut restore = Restore { backup: &backup, chosen: &chosen, wanted: &wanted, listed: Vec::new() };
    let mut items = wanted.selection.items(&chosen)?;
    if wanted.selection.is_empty() {
        items = restore.everything()?;
    }
    if wanted.access.by_contents {
        restore.list(&chosen).context("`runbook inspect` offers the snapshot before one that can't be read")?;
        selection::follow_dates(&restore.listed, &mut items);
    }
    if let Some(item) = items.iter().find(|it| backup.folder().is_some_and(|folder| is_in(&it.place, &folder))) {
        fail!("{} is inside the backup, which is never written to: give it another place", item.place);
    }
    if !wanted.present.is_empty() {
        let found = backup.shell.look(Job::of("look_host_data", &wanted.present))?;
        let absent = list(wanted.present.iter().filter(|path| !found.lines().any(|it| it == *path)));
        ensure!(
            absent.is_empty(),
            "{absent} isn't in the backup, and has no data here: mount it first. Nothing was changed"
        );
    }
    let mut staging = restore.look_at_places(items)?;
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
        warn!("not restored: {}", wanted.selection.left_out.join(", "));
    }
    // The end of a run only repeats a few warnings of each step.
    wanted.notes.chunks(wanted.notes.len().div_ceil(5).max(1)).for_each(|notes| warn!("{}", notes.join("\n")));
    Ok(Restored { restored, kept, ..Restored::default() })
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

    /// Looks at the places. A folder that is there, such as a clone from git, still gets what its stack mounts.
    fn look_at_places(&self, mut items: Vec<Item<'a>>) -> Result<Staging<'a>> {
        loop {
            let mut staging = Staging::look(&self.backup.shell, items.clone(), self.wanted)?;
            let mut is_settled = true;
            for spot in &mut staging.spots {
                let series =
                    self.listed.iter().find(|it| spot.item.as_ref().is_some_and(|item| item.snapshot == it.snapshot));
                let Some((item, series)) = spot.item.as_ref().zip(series) else { continue };
                let (mounted, entry) =
                    (Vec::from_iter(self.wanted.expected.mounted_in(series)), series.tree.nearest(&item.source));
                let holds_more = mounted.iter().any(|it| is_in(it, &item.source))
                    || self.wanted.selection.empty.iter().any(|it| is_in(it, &item.place));
                let replaces = self.wanted.existing == Some(Existing::Replace);
                let is_whole = replaces
                    || mounted.contains(&item.source)
                    || entry.is_partial
                    || is_volume(&item.place)
                    || self.wanted.selection.empty.contains(&item.place);
                spot.is_mounted = holds_more
                    && is_whole
                    && (entry.is_folder || replaces || crate::databases::is_named_like_a_dump(&item.source));
                let may_merge = !matches!(self.wanted.existing, None | Some(Existing::Refuse));
                if spot.state == State::Data && may_merge && holds_more && !is_whole {
                    let inner = |it: &str| Item {
                        snapshot: item.snapshot,
                        source: it.to_owned(),
                        place: join(&item.place, file_name(it)),
                    };
                    items.retain(|it| it.place != item.place);
                    items.extend(series.tree.children(&item.source).into_iter().map(inner));
                    is_settled = false;
                }
            }
            if is_settled {
                return Ok(staging);
            }
        }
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
        let advice =
            "Nothing was changed. `runbook inspect` offers the good copy. Or name a night as the step's `snapshot`";
        ensure!(alarms.is_empty(), "the newest backup may lack data:\n{}\n{advice}", alarms.join("\n"));
        self.listed.iter().filter_map(|series| expected.increment(series)).for_each(|it| warn!("{it}"));
        Ok(())
    }

    fn run(&self, staging: &Staging<'_>) -> Result<()> {
        let (shell, bare) = (&self.backup.shell, self.backup.shell.without_keys());
        let places: Vec<&str> = staging.spots.iter().map(|spot| spot.place.as_str()).collect();
        let pairs = staging.spots.iter().flat_map(|spot| [&spot.place, &spot.id]);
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
