//! Finds the snapshots among plain folders: an old disk, a copy by rsync, or the nights of rsnapshot.

use std::collections::{BTreeMap, BTreeSet};

use super::{Catalog, Snapshot, series_name};
use crate::dates;
use crate::layout::is_shared_or_system;
use crate::paths::{below, can_be_named, file_name, is_in, is_root, join};

/// The names that rsnapshot and its like give to their nights, the newest first.
const ROTATED: [&str; 12] =
    ["hourly", "alpha", "daily", "beta", "weekly", "gamma", "monthly", "delta", "yearly", "backup", "snapshot", "snap"];

fn rank(folder: &str) -> Option<(usize, u32)> {
    let (period, number) = folder.split_once('.')?;
    Some((ROTATED.iter().position(|it| *it == period)?, number.parse().ok()?))
}

/// Returns the folders that each have one night, with their series and times.
fn nights<'f>(folders: &BTreeMap<&'f str, i64>) -> Vec<(&'f str, String, i64)> {
    let (mut families, mut nights) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for (name, time) in folders {
        let family = if rank(name).is_some() { "*".to_owned() } else { dates::family(name) };
        // A folder named "daily" has many nights.
        if family != *name && (rank(name).is_some() || !ROTATED.contains(name)) {
            families.entry(family).or_default().push((*name, *time));
        }
    }
    for (family, mut members) in
        families.into_iter().filter(|(family, it)| it.len() > 1 || family == "*" || folders.len() == 1)
    {
        members.sort_by_key(|it| rank(it.0));
        let mut later = i64::MAX;
        for ((name, _), mut time) in members.iter().zip(dates::times(&members)) {
            if rank(name).is_some() {
                later = time.min(later - 1);
                time = later;
            }
            nights.push((*name, family.replace('*', ""), time));
        }
    }
    nights
}

impl Catalog {
    /// Adds the snapshots in the output of `list_folders`. An archive among a host's files is only one of those.
    pub(super) fn add_folders(&mut self, text: &str) {
        let lines =
            |word: &'static str| text.lines().filter_map(move |it| it.strip_prefix(word)).filter(|it| can_be_named(it));
        let timed = |word| {
            BTreeMap::from_iter(
                lines(word).filter_map(|it| it.split_once(' ')).filter_map(|it| Some((it.1, it.0.parse().ok()?))),
            )
        };
        let Some(name) = lines("name ").next() else { return };
        let (folders, changed) = (timed("folder "), timed("changed "));
        let marks = BTreeSet::from_iter(lines("mark ").map(|it| join("/", it)));
        let has_files =
            |path: &str| path.split('/').nth(1).is_some_and(|top| changed.contains_key(top) || rank(top).is_some());
        let has = |folder: &str, path: &str| marks.contains(&join(folder, path)) && has_files(&join(folder, path));
        let is_host = |folder: &str| is_root(|path| has(folder, path));

        let nights = if is_host("/") { Vec::new() } else { nights(&folders) };
        let rest = changed.iter().filter(|it| !nights.iter().any(|night| night.0 == *it.0)).map(|it| *it.1).max();
        let mut trees = Vec::new();
        for (handle, series, time) in nights.iter().cloned().chain(rest.map(|time| (".", "files".to_owned(), time))) {
            let folder = join("/", handle);
            let mut others = Vec::from_iter(nights.iter().filter(|_| handle == ".").map(|it| it.0.to_owned()));
            let tree = |handle: &str, series: &str| Snapshot {
                id: format!("{series}:{time}"),
                handle: handle.to_owned(),
                series: series_name(series, name),
                time,
                is_tree: true,
                ..Snapshot::default()
            };
            // rsnapshot has a folder for each host.
            let inner = BTreeSet::from_iter(marks.iter().filter_map(|it| below(it, &folder)?.split('/').nth(1)));
            for host in inner.into_iter().filter(|it| !is_host(&folder) && is_host(&join(&folder, it))) {
                if !others.iter().any(|it| it == host)
                    && (handle != "." || folders.len() == 1 || has(&join("/", host), "etc/passwd"))
                {
                    trees.push(Snapshot { host: host.to_owned(), ..tree(&join(&folder, host)[1..], host) });
                    others.push(host.to_owned());
                }
            }
            let is_alone = handle == "." && others.is_empty() && (self.snapshots.is_empty() || is_host("/"));
            if handle == "." || has_files(&folder) || self.snapshots.is_empty() {
                trees.push(Snapshot { others, ..tree(handle, if is_alone { "" } else { &series }) });
            }
        }
        // Folders with different parts of one host aren't several hosts.
        let parts = |it: &Snapshot| {
            ["etc/passwd", "home", "srv", "opt", "var/lib"].map(|path| has(&join("/", &it.handle), path))
        };
        let hosts =
            BTreeMap::from_iter(trees.iter().filter(|it| !it.host.is_empty()).map(|it| (it.host.clone(), parts(it))));
        let are_hosts = (0..5).any(|at| hosts.values().filter(|it| it[at]).count() > 1);
        for tree in &mut trees {
            let folder = join("/", &tree.handle);
            let is_among_files = |it: &Snapshot| {
                let top =
                    below(&join("/", &it.handle), &folder).and_then(|rest| Some(join("/", rest.split('/').nth(1)?)));
                top.is_some_and(|top| is_host(&folder) && (has(&folder, "etc/passwd") || is_shared_or_system(&top)))
            };
            self.snapshots.retain(|it| !is_among_files(it));
            tree.is_beside_archives = self.snapshots.iter().any(|it| is_in(&join("/", &it.handle), &folder));
            tree.host.truncate(if are_hosts { tree.host.len() } else { 0 });
        }
        for archive in self.snapshots.iter_mut().filter(|it| it.member.is_none() && it.handle.contains('/')) {
            let folders =
                archive.handle.rsplit_once('/').map(|it| dates::family(it.0)).unwrap_or_default().replace('*', "");
            let own = if archive.is_rotated { dates::series } else { dates::stem }(file_name(&archive.handle));
            archive.series = series_name(&join(&join("/", &folders), &own), "all");
        }
        self.snapshots.extend(trees);
    }
}
