//! The inputs that say what is restored where, and the snapshots that they mean.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::catalog::Snapshot;
use crate::databases::is_named_like_a_dump;
use crate::dates::{DAY, family};
use crate::layout::{Layout, Series};
use crate::paths::{file_name, is_in, is_volume_name, join, overlap, parent, volume_folder};
use crate::shell::check_word;
use crate::stacks::FILES;
use crate::words::list;

/// The inputs that choose parts of a backup.
#[derive(Default, Input)]
pub(crate) struct Selection {
    /// Folders and files that go where they were. If several series have one, the newest counts, unless it's written as "SERIES:/PATH".
    /// Without `paths`, `volumes` and `into`, all but the operating system is restored.
    #[input(default)]
    pub(crate) paths: Vec<String>,
    /// Docker volumes that were saved from /var/lib/docker/volumes.
    #[input(default)]
    pub(crate) volumes: Vec<String>,
    /// Paths that go elsewhere, to a path or a volume: { "/backup/db" = "app_db", "photos:/userdata" = "/srv/photos" }.
    #[input(default)]
    pub(crate) into: BTreeMap<String, String>,
    /// Volumes and folders that come back empty, for the servers that `foreign/load` fills.
    #[input(default)]
    pub(crate) empty: Vec<String>,
    /// Restored volumes and folders with the files of the servers that `foreign/load` tries.
    #[input(default)]
    pub(crate) server_files: Vec<String>,
    /// The Compose files and dumps that `runbook inspect` has seen. New ones beside them are named.
    #[input(default)]
    seen: Vec<String>,
    /// Paths of the backup that aren't wanted. They're named at the end of the run.
    #[input(default)]
    pub(crate) left_out: Vec<String>,
}

/// A path of a snapshot, and where it goes.
#[derive(Debug, Clone)]
pub(crate) struct Item<'a> {
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) source: String,
    pub(crate) place: String,
}

/// Splits `SERIES:/PATH`, or a path alone.
pub(crate) fn split(text: &str) -> Result<(Option<&str>, String)> {
    check_word("a path", text)?;
    match text.split_once(":/").filter(|_| !text.starts_with('/')) {
        Some((series, path)) => Ok((Some(series), join("/", path))),
        None if text.starts_with('/') => Ok((None, join("/", text))),
        None => invalid!("{text:?} is neither an absolute path nor SERIES:/PATH"),
    }
}

/// Returns a place in its shortest form. Fails unless it's a path below `/`, or a volume.
pub(crate) fn check_place(input: &str, place: &str) -> Result<String> {
    check_word(input, place)?;
    let path = join("/", place);
    match place.starts_with('/') {
        true if path != "/" => Ok(path),
        false if is_volume_name(place) => Ok(place.to_owned()),
        _ => invalid!("{input}: {place:?} is neither a path below / nor the name of a volume"),
    }
}

/// Returns the snapshot that a path is taken from. `chosen` has the newest first.
pub(crate) fn find<'a>(chosen: &[&'a Snapshot], text: &str) -> Result<(&'a Snapshot, String)> {
    let (series, source) = split(text)?;
    let found = match (series, chosen) {
        (Some(series), _) => chosen.iter().find(|snapshot| snapshot.is_of(series)),
        (None, [only]) => Some(only),
        (None, _) => chosen.iter().find(|snapshot| snapshot.paths.iter().any(|path| is_in(&source, path))),
    };
    let names = list(chosen.iter().map(|snapshot| &snapshot.series));
    match (found, series) {
        (Some(found), _) => Ok((found, source)),
        (None, Some(series)) => fail!("the backup has no series {series}, only {names}"),
        (None, None) => {
            fail!("it isn't clear which series has {source}: write it as SERIES:{source}, with one of {names}")
        }
    }
}

/// Returns the shortest way to write a path of a snapshot.
pub(crate) fn write(chosen: &[&Snapshot], snapshot: &Snapshot, source: &str) -> String {
    // Of jobs with the same paths, another one may be the newest tomorrow.
    let has_twin = chosen.iter().any(|it| it.paths == snapshot.paths && it.job() != snapshot.job());
    let is_clear = !has_twin && find(chosen, source).is_ok_and(|(found, _)| found == snapshot);
    if is_clear { source.to_owned() } else { format!("{}:{source}", snapshot.series) }
}

impl Selection {
    pub(crate) fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.volumes.is_empty() && self.into.is_empty()
    }

    /// Returns the paths of a backup that are neither restored nor named in `left_out`. Fails if it lacks a wanted one.
    pub(crate) fn missed(&self, listed: &[Series<'_>], chosen: &[&Snapshot]) -> Result<Vec<String>> {
        let mut items = self.items(chosen)?;
        follow_dates(listed, &mut items);
        check_items(listed, &mut items)?;
        let left_out: Vec<_> = self.left_out.iter().filter_map(|path| find(chosen, path).ok()).collect();
        let is_covered = |item: &Item<'_>| {
            left_out
                .iter()
                .any(|(snapshot, path)| *snapshot == item.snapshot && is_in(&family(&item.source), &family(path)))
                || self.empty.iter().any(|place| is_in(&item.place, place))
        };
        let missed = uncovered(listed, &items, &is_covered);
        let new =
            landmarks(listed, &self.seen).into_iter().filter(|it| !self.seen.is_empty() && !self.seen.contains(it));
        let new = new.map(|it| format!("the {} of {it}", if is_named_like_a_dump(&it) { "database" } else { "stack" }));
        Ok(missed.iter().map(|item| write(chosen, item.snapshot, &item.source)).chain(new).collect())
    }

    /// Finds the snapshot of each path.
    pub(crate) fn items<'a>(&self, chosen: &[&'a Snapshot]) -> Result<Vec<Item<'a>>> {
        let mut items = Vec::new();
        let mut add = |input: &str, from: &str, place: Option<&str>| -> Result<()> {
            let (snapshot, source) = find(chosen, from)?;
            let place = check_place(input, place.unwrap_or(&source))?;
            items.push(Item { snapshot, source, place });
            Ok(())
        };
        for path in self.paths.iter().filter(|path| !self.into.contains_key(*path)) {
            add("paths", path, None)?;
        }
        for volume in &self.volumes {
            if !is_volume_name(volume) {
                invalid!("volumes: {volume:?} isn't the name of a volume");
            }
            add("volumes", &volume_folder(volume), Some(self.into.get(volume).unwrap_or(volume)))?;
        }
        for (from, place) in self.into.iter().filter(|(from, _)| !self.volumes.contains(from)) {
            add("into", from, Some(place))?;
        }
        for (at, item) in items.iter().enumerate() {
            let clashes = |other: &&Item<'_>| {
                overlap(&item.place, &other.place)
                    || item.snapshot == other.snapshot && overlap(&item.source, &other.source)
            };
            if let Some(other) = items[..at].iter().find(clashes) {
                invalid!("{} and {} overlap: name only one of them, or parts that don't", other.source, item.source);
            }
        }
        Ok(items)
    }
}

/// Returns the families of the Compose files, and of the dumps that lie beside known ones.
pub(crate) fn landmarks(all: &[Series<'_>], known: &[String]) -> BTreeSet<String> {
    let paths =
        all.iter().flat_map(|it| it.tree.named(|name| FILES.contains(&name) || is_named_like_a_dump(name))).map(family);
    let is_beside = |path: &str| known.iter().any(|it| is_named_like_a_dump(it) && parent(it) == parent(path));
    paths.filter(|it| !is_named_like_a_dump(it) || is_beside(it)).collect()
}

/// Returns the items of a layout.
pub(crate) fn of_layout<'a>(all: &[Series<'a>], layout: &Layout) -> Vec<Item<'a>> {
    let parts = layout.parts.iter().cloned();
    parts.map(|part| Item { snapshot: all[part.series].snapshot, source: part.source, place: part.place }).collect()
}

/// Lets the items whose names have dates stand for those of later nights, too.
pub(crate) fn follow_dates(all: &[Series<'_>], items: &mut Vec<Item<'_>>) {
    let mut followed = BTreeSet::new();
    for item in items.clone() {
        let Some(series) = all.iter().find(|it| it.snapshot == item.snapshot) else { continue };
        let is_it = |it: &Item<'_>, source: &str| it.snapshot == item.snapshot && it.source == source;
        let (name, tonight) = (file_name(&item.source), series.tonight(&item.source));
        if file_name(&item.place) != name || family(name) == name {
            items.iter_mut().filter(|it| is_it(it, &item.source)).for_each(|it| it.source.clone_from(&tonight));
            continue;
        }
        items.retain(|it| !is_it(it, &item.source) || tonight == item.source);
        let is_first = followed.insert(series.said(&family(&item.source)));
        for source in if is_first { series.relatives(&item.source) } else { Vec::new() } {
            let place = join(parent(&item.place), file_name(source));
            if !items.iter().any(|it| is_it(it, source) || it.place == place) {
                items.push(Item { snapshot: item.snapshot, source: source.to_owned(), place });
            }
        }
    }
}

/// Fails if the snapshots lack an item. borgmatic's dumps are looked for, since their folder has a new name each night.
pub(crate) fn check_items(all: &[Series<'_>], items: &mut [Item<'_>]) -> Result<()> {
    for item in items {
        let Some(series) = all.iter().find(|series| series.snapshot == item.snapshot) else { continue };
        if let Some(hook) = series.hooks().find(|hook| file_name(hook) == file_name(&item.source)) {
            hook.clone_into(&mut item.source);
        }
        let Item { snapshot, source, .. } = item;
        ensure!(!series.tree.lacks(source), "{} has no {source}: `runbook inspect` shows what it has", snapshot.handle);
    }
    Ok(())
}

/// Returns the paths that a recovery would restore, but for which `is_covered` doesn't hold.
pub(crate) fn uncovered<'a>(
    all: &[Series<'a>],
    items: &[Item<'_>],
    is_covered: &dyn Fn(&Item<'_>) -> bool,
) -> Vec<Item<'a>> {
    let mut open = of_layout(all, &Layout::of(all));
    let mut found = Vec::new();
    while let Some(part) = open.pop() {
        let own = || items.iter().filter(|item| item.snapshot == part.snapshot);
        if is_covered(&part)
            || own().any(|it| is_in(&part.source, &it.source))
            || items.iter().any(|it| {
                is_in(&part.place, &it.place)
                    && (part.snapshot.time - it.snapshot.time < DAY / 2 || !it.snapshot.only.is_empty())
            })
        {
            continue;
        }
        let Some(series) = all.iter().find(|series| series.snapshot == part.snapshot) else { continue };
        if part.source == "/" && series.snapshot.is_tree || own().any(|item| is_in(&item.source, &part.source)) {
            let child = |source: &str| Item {
                snapshot: part.snapshot,
                source: source.to_owned(),
                place: series.place_of(source),
            };
            open.extend(series.tree.children(&part.source).into_iter().map(child));
        } else if !series.snapshot.is_beside_archives || !crate::survey::has_only_archives(series, &part.source) {
            found.push(part);
        }
    }
    found.reverse();
    found
}
