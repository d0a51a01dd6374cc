//! Looks at the places of a restore, and writes the calls that fill them.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::measure::RESERVE;
use runbook_sdk::prelude::*;

use super::{Existing, Wanted};
use crate::backup::Backup;
use crate::catalog::Snapshot;
use crate::layout::Series;
use crate::paths::{append, below, is_in, is_volume, overlap, said};
use crate::selection::{Item, check_place};
use crate::shell::{Job, Shell, check_word};
use crate::words::size;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// It's missing or empty.
    None,
    /// It only has folders, and the files with which git keeps those.
    Bare,
    /// It has other data.
    Data,
    /// A restore broke off while it renamed.
    Half,
    Done,
}

/// A place, as it is on the host.
#[derive(Debug)]
pub(super) struct Spot<'a> {
    pub(super) place: String,
    /// `None` for a place that comes back empty.
    pub(super) item: Option<Item<'a>>,
    /// The word that its note has once it's restored.
    pub(super) id: String,
    pub(super) state: State,
    pub(super) bytes: u64,
    /// True if a stack would run on what is there.
    pub(super) is_mounted: bool,
    /// Its file system, and the bytes that are free there.
    disk: String,
    free: u64,
    /// A folder on that file system.
    beside: String,
    users: String,
    obstacle: String,
}

pub(super) struct Staging<'a> {
    pub(super) spots: Vec<Spot<'a>>,
}

impl<'a> Staging<'a> {
    /// Looks at the places of the items, and at the empty places that aren't inside those.
    pub(super) fn look(shell: &Shell<'_>, items: Vec<Item<'a>>, wanted: &Wanted) -> Result<Self> {
        // A server that has the dumps of another night isn't done.
        let nights = BTreeSet::from_iter(
            items.iter().filter(|_| wanted.access.by_contents).map(|it| it.snapshot.time.to_string()),
        );
        let (empty, night) = (&wanted.selection.empty, format!("empty{}", Vec::from_iter(nights).join(",")));
        let mut places: Vec<(String, Option<Item<'a>>)> =
            items.into_iter().map(|it| (it.place.clone(), Some(it))).collect();
        for place in empty {
            let place = check_place("empty", place)?;
            match places.iter().find(|(other, _)| overlap(&place, other)) {
                Some((other, _)) if is_in(&place, other) => {}
                Some((other, _)) => invalid!("empty: {place} holds {other}"),
                None => places.push((place, None)),
            }
        }
        let mut calls = Job::default();
        for (place, item) in &places {
            calls.add("look_place", [place, item.as_ref().map_or(&night, |item| &item.snapshot.id)]);
        }
        let answer = shell.without_keys().look(calls)?;
        ensure!(answer.lines().count() == places.len(), "the host hasn't described each place");
        let read = |((place, item), line): ((String, Option<Item<'a>>), &str)| {
            let unreadable = || Error::failed(format!("the host's answer about {} can't be read", said(&place)));
            let [state, disk, free, beside, users, obstacle] = line.split('\t').collect::<Vec<_>>()[..] else {
                return Err(unreadable());
            };
            let state = match state {
                "none" => State::None,
                "bare" => State::Bare,
                "data" => State::Data,
                "half" => State::Half,
                "done" => State::Done,
                _ => return Err(unreadable()),
            };
            let free = free.parse().map_err(|_| unreadable())?;
            let [disk, beside, users, obstacle] = [disk, beside, users.trim(), obstacle].map(str::to_owned);
            Ok(Spot {
                id: item.as_ref().map_or(&night, |it| &it.snapshot.id).clone(),
                is_mounted: item.is_none(),
                place,
                item,
                state,
                bytes: 0,
                disk,
                free,
                beside,
                users,
                obstacle,
            })
        };
        Ok(Self { spots: places.into_iter().zip(answer.lines()).map(read).collect::<Result<_>>()? })
    }

    /// Takes out the places whose data stay, and returns them. Fails if any other can't be restored.
    pub(super) fn set_aside(&mut self, existing: Option<Existing>, host: &str) -> Result<Vec<String>> {
        let mut kept = Vec::new();
        let taken = crate::words::list(
            self.spots.iter().filter(|it| it.is_mounted && it.state == State::Data).map(|it| said(&it.place)),
        );
        ensure!(
            taken.is_empty() || existing != Some(Existing::Ask),
            "{host} has other data in {taken}, so nothing was changed. Run this with `--var existing=replace` to move them \
             aside, or with `--var existing=keep` if they are right"
        );
        for Spot { place, state, users, obstacle, is_mounted, .. } in &self.spots {
            match (state, existing) {
                (State::Done, _) => {}
                (State::Data, Some(how)) if how == Existing::Keep || how != Existing::Refuse && !is_mounted => {
                    kept.push(place.clone());
                }
                (State::Data, Some(Existing::Refuse)) => {
                    conflict!("{} has data already: nothing was changed", said(place))
                }
                (State::Bare, Some(Existing::Keep)) if !users.is_empty() && !is_mounted => {
                    kept.push(place.clone());
                }
                _ if !obstacle.is_empty() => fail!("{} can't be restored on {host}: {obstacle}", said(place)),
                _ if !users.is_empty() => {
                    let others = self
                        .spots
                        .iter()
                        .filter(|it| it.is_mounted && it.state != State::Done && existing == Some(Existing::Replace));
                    let all = BTreeSet::from_iter(
                        others.map(|it| &it.users).chain([users]).flat_map(|it| it.split_whitespace()),
                    );
                    fail!(
                        "{} is in use on {host}: stop these containers first: {}",
                        said(place),
                        Vec::from_iter(all).join(" ")
                    )
                }
                _ => {}
            }
        }
        if !kept.is_empty() {
            warn!(
                "kept {}: it has data already, or is in use, so it was not restored",
                Vec::from_iter(kept.iter().map(|it| said(it))).join(", ")
            );
        }
        self.spots.retain(|spot| !kept.contains(&spot.place));
        Ok(kept)
    }

    /// Returns the snapshots that the places get their data from.
    pub(super) fn snapshots(&self) -> Vec<&'a Snapshot> {
        let mut all: Vec<&Snapshot> = self.spots.iter().filter_map(|spot| Some(spot.item.as_ref()?.snapshot)).collect();
        all.sort_by_key(|snapshot| (-snapshot.time, &snapshot.id));
        all.dedup();
        all
    }

    /// Returns a disk that lacks the room, with the bytes that it needs.
    fn crowded(&self) -> Option<(&Spot<'a>, u64)> {
        self.spots.iter().find_map(|spot| {
            let same = self.spots.iter().filter(|other| other.disk == spot.disk);
            let needed = same.fold(RESERVE, |sum, other| sum.saturating_add(other.bytes));
            (needed > spot.free).then_some((spot, needed))
        })
    }

    /// True if each disk has the room for the whole snapshots that it gets parts of.
    pub(super) fn measure_roughly(&mut self, whole: &dyn Fn(&Snapshot) -> u64) -> bool {
        let mut seen = Vec::new();
        for spot in &mut self.spots {
            let Some(item) = spot.item.as_ref().filter(|item| !seen.contains(&(spot.disk.clone(), item.snapshot)))
            else {
                continue;
            };
            seen.push((spot.disk.clone(), item.snapshot));
            spot.bytes = whole(item.snapshot);
        }
        self.crowded().is_none()
    }

    /// Fails unless each disk has the room for its parts.
    pub(super) fn measure(&mut self, listed: &[Series<'_>], host: &str) -> Result<()> {
        for spot in &mut self.spots {
            let Some(item) = &spot.item else { continue };
            let entry = listed.iter().find(|it| it.snapshot == item.snapshot).map(|it| it.tree.nearest(&item.source));
            spot.bytes = entry.map_or(0, |entry| entry.amount().room());
        }
        let Some((spot, needed)) = self.crowded() else { return Ok(()) };
        let (folder, free) = (spot.disk.split_once(' ').map_or("", |(_, folder)| folder), size(spot.free));
        fail!("{folder} on {host} has {free} free, and the restore needs {} there: nothing was changed", size(needed))
    }

    /// Returns the calls that unpack everything, and then rename it.
    pub(super) fn calls(&self, backup: &Backup<'_>, wanted: &Wanted) -> Result<Job> {
        // Each disk has a stage, with a folder for each snapshot and each empty place.
        let (mut stages, mut roots) = (BTreeMap::new(), Vec::new());
        let snapshots = self.snapshots();
        for (index, spot) in self.spots.iter().enumerate() {
            let stage = stages.entry(&spot.disk).or_insert_with(|| append(&spot.beside, "/.runbook-unpacking"));
            let number = snapshots.iter().position(|it| spot.item.as_ref().is_some_and(|item| item.snapshot == *it));
            roots.push(number.map_or_else(|| format!("{stage}/empty-{index}"), |number| format!("{stage}/{number}")));
        }
        let mut calls = Job::default();
        stages.values().for_each(|stage| calls.add("make_stage", [stage]));
        let mut by_root: BTreeMap<&String, Vec<&Spot<'_>>> = BTreeMap::new();
        roots.iter().zip(&self.spots).for_each(|(root, spot)| by_root.entry(root).or_default().push(spot));
        for (root, spots) in by_root {
            let items: Vec<&Item<'_>> = spots.iter().filter_map(|spot| spot.item.as_ref()).collect();
            let Some(first) = items.first() else { continue };
            let bytes = spots.iter().map(|spot| spot.bytes).sum::<u64>().to_string();
            calls = calls.and(backup.choose(first.snapshot));
            calls.add("fetch_into", [root, &bytes].into_iter().chain(items.iter().map(|item| &item.source)));
        }

        let source =
            |spot: &Spot<'_>| spot.item.as_ref().map_or_else(|| "/data".to_owned(), |item| item.source.clone());
        let staged = |place: &str| {
            let mut all = roots.iter().zip(&self.spots);
            all.find_map(|(root, spot)| Some((root.clone(), append(&source(spot), below(place, &spot.place)?), spot)))
        };
        for place in &wanted.selection.empty {
            let place = check_place("empty", place)?;
            let Some((root, path, spot)) = staged(&place) else { continue };
            calls.add("make_empty", [root, path]);
            calls.add("write_note", [&format!("load {place}"), &format!("awaited {}", spot.place)]);
        }
        for place in &wanted.selection.server_files {
            // Its folder may come back in parts.
            if let Some(spot) = self.spots.iter().find(|it| overlap(place, &it.place)) {
                calls.add("write_note", [format!("load {place}"), format!("awaited {}", spot.place)]);
            }
        }
        for (file, dump) in &wanted.sqlite {
            [file, dump].into_iter().try_for_each(|place| check_word("sqlite", place))?;
            match (staged(file), staged(dump)) {
                (Some((root, path, _)), Some((dump_root, dump, _))) => {
                    calls.add("build_sqlite", [dump_root, dump, root, path])
                }
                (Some((root, path, _)), None) if !is_volume(dump) => {
                    calls.add("build_sqlite", ["/", dump, &root, &path])
                }
                (Some(_), None) => fail!("the dump {dump} isn't among what is restored"),
                (None, _) => {}
            }
        }
        let all = || roots.iter().zip(&self.spots);
        for (root, spot) in all().filter(|(_, spot)| is_volume(&spot.place)) {
            calls.add("check_folder", [&append(root, source(spot).trim_end_matches('/')), &spot.place]);
        }
        calls = calls.and(Job::new("flush_stages"));
        for (root, spot) in all() {
            let existing = if matches!(spot.state, State::Data | State::Bare) { "move" } else { "keep" };
            calls.add("put_place", [root, &source(spot), &spot.place, &spot.id, existing]);
        }
        Ok(calls)
    }
}
