//! Fetches from the repository into hidden folders, each on the disk where its data belong.
//!
//! From there, a rename puts them in place, so nothing is half there. One restic fetches everything of a snapshot, and
//! mounts that only it sees lead it to the right disks.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::measure::{Amount, is_transient};
use runbook_backup_core::snapshots::NUMBER_TAG;
use runbook_sdk::prelude::*;

use super::Restore;
use super::loading::Load;
use crate::catalog::{PlaceKind, Server, Stored};
use crate::files::Contents;
use crate::jobs::{Ended, Job, NOTES, kit};
use crate::paths::{Skip, is_below, is_in, join, literal, outermost, rebase};
use crate::repository::restic_error;
use crate::words::{list, size};

/// The name of the hidden folder at the top of each disk.
const STAGE: &str = ".runbook-restore";

/// Something to fetch.
#[derive(Debug, Clone)]
pub(super) struct Item<'a> {
    stored: &'a Stored,
    /// The path where it will be, or one on the same disk.
    destination: String,
    /// Its name for people, if it's worth naming.
    name: Option<String>,
    stacks: Vec<&'a String>,
}

/// The fetch from one snapshot.
pub(super) struct Fetch<'a> {
    job: Job,
    items: Vec<Item<'a>>,
}

/// The places of the items that have been fetched, or in a plan would be.
#[derive(Debug, Default)]
pub(super) struct Staging {
    places: BTreeMap<Stored, String>,
    failed: BTreeSet<Stored>,
    /// The hidden folders.
    roots: BTreeSet<String>,
}

impl Staging {
    /// Returns the place to which something has been fetched whole.
    pub(super) fn get(&self, stored: &Stored) -> Option<&str> {
        self.places.get(stored).filter(|_| !self.failed.contains(stored)).map(String::as_str)
    }

    pub(super) fn fail(&mut self, stored: &Stored) {
        self.failed.insert(stored.clone());
    }

    /// Returns a folder that is removed with the fetched data.
    pub(super) fn spare_folder(&self) -> Option<String> {
        self.roots.last().map(|root| join(root, "changes"))
    }

    pub(super) fn has_failed(&self, stored: &Stored) -> bool {
        self.failed.contains(stored)
    }
}

/// Says in which folder each path of a snapshot lands: in that of the longest prefix, under its whole path.
#[derive(Debug, Default)]
struct Routes(BTreeMap<String, String>);

impl Routes {
    fn folder_of(&self, path: &str) -> Option<&String> {
        self.0.iter().rfind(|(prefix, _)| is_in(path, prefix)).map(|(_, folder)| folder)
    }

    /// Leads `path` to `folder`. Outer paths have to be added first.
    fn add(&mut self, path: &str, prefix: &str, folder: String) {
        if self.folder_of(path) != Some(&folder) {
            self.0.insert(prefix.to_owned(), folder);
        }
    }
}

impl<'a> Restore<'a> {
    pub(super) fn items_to_fetch(&self, loads: &[Load<'a>]) -> Vec<Item<'a>> {
        let catalog = self.catalog;
        let mut items: Vec<Item<'a>> = Vec::new();
        for place in &self.missing {
            let destination = self.destination(&place.path).unwrap_or_else(|| self.docker.root.clone());
            let is_named = !self.missing.iter().any(|outer| is_below(&place.path, &outer.path));
            let name = is_named.then(|| catalog.describe(&place.path));
            items.push(Item { stored: &place.stored, destination, name, stacks: place.stacks.iter().collect() });
        }
        let note = |stored, stacks| Item { stored, destination: NOTES.to_owned(), name: None, stacks };
        for (stack, container) in catalog.containers().filter(|(stack, it)| self.container_now(stack, it).is_none()) {
            let is_wanted = !self.dropped.contains(container.name.as_str());
            items.extend(container.settings.iter().filter(|_| is_wanted).map(|it| note(it, vec![&stack.name])));
        }
        for volume in self.volumes_to_create() {
            items.extend(volume.options.iter().map(|options| note(options, volume.stacks.iter().collect())));
        }
        items.extend(loads.iter().flat_map(Self::dumps_to_fetch));
        items
    }

    pub(super) fn dumps_to_fetch(load: &Load<'a>) -> Vec<Item<'a>> {
        // Without its cache, a stack still starts.
        let stacks = if load.is_cache() { Vec::new() } else { vec![&load.stack.name] };
        let item = |stored, name| Item { stored, destination: NOTES.to_owned(), name, stacks: stacks.clone() };
        let settings = item(&load.server.settings, Some(format!("the dumps of {}", load.server.container)));
        let dumps = load.databases.iter().map(|database| item(&database.dump, None));
        if load.databases.is_empty() && !load.is_new {
            Vec::new()
        } else {
            [settings].into_iter().chain(dumps).collect()
        }
    }

    /// Decides where the items are fetched to, and fails if a disk lacks the room.
    pub(super) fn plan_fetch(&mut self, mut items: Vec<Item<'a>>) -> Result<Vec<Fetch<'a>>> {
        if items.is_empty() {
            return Ok(Vec::new());
        }
        items.sort_by_key(|item| (item.stored, item.name.is_none()));
        items.dedup_by_key(|item| item.stored);
        let asked = items.iter().map(|item| item.destination.as_str()).chain([self.docker.root.as_str()]);
        let lines = self.site.lines(Job::new("look_nearest").args(asked))?;
        let mut nearest: Vec<(&str, &str)> = lines.iter().filter_map(|line| line.split_once('\t')).collect();
        ensure!(nearest.len() == items.len() + 1, "the host doesn't say which folders it has");
        let dockers_disk = self.mounts.point_of(nearest.pop().unwrap_or_default().1).to_owned();

        let mut routes: BTreeMap<&str, Routes> = BTreeMap::new();
        let mut needed: BTreeMap<String, u64> = BTreeMap::new();
        for (item, (folder, real)) in items.iter().zip(nearest) {
            let Stored { snapshot, path, bytes } = item.stored;
            let disk = self.mounts.point_of(real);
            *needed.entry(disk.to_owned()).or_default() += bytes;
            // Places that keep their paths share a tree, so that hard links between them survive.
            let (tree, prefix) =
                match (*path == item.destination && self.catalog.volume_of(path).is_none(), folder == real) {
                    (true, true) => ("files", disk.to_owned()),
                    (true, false) => ("files", folder.to_owned()),
                    (false, _) => ("other", self.folder_around(item.stored)),
                };
            let root = join(disk, STAGE);
            let short = snapshot.get(..8).unwrap_or(snapshot);
            routes.entry(snapshot).or_default().add(path, &prefix, format!("{root}/{short}/{tree}"));
            self.staging.roots.insert(root);
        }
        // A loaded database takes about as much room as its dump.
        let dumps = items.iter().filter(|item| item.destination == NOTES).map(|item| item.stored.bytes);
        *needed.entry(dockers_disk).or_default() +=
            dumps.sum::<u64>() + self.trial.as_ref().map_or(0, |_| self.catalog.room_for_sandbox());
        self.check_room(&needed)?;

        let mut fetches = Vec::new();
        for (snapshot, routes) in routes {
            let items: Vec<Item<'a>> = items.iter().filter(|it| it.stored.snapshot == snapshot).cloned().collect();
            for Item { stored, .. } in &items {
                let folder = routes.folder_of(&stored.path).context("a fetched path leads nowhere")?;
                self.staging.places.insert((*stored).clone(), rebase(&stored.path, "/", folder));
            }
            fetches.push(Fetch { job: self.fetch_job(snapshot, &routes, &items), items });
        }
        Ok(fetches)
    }

    /// Returns the folder of the snapshot that is mounted for something that moves to another path.
    fn folder_around(&self, stored: &Stored) -> String {
        let volume = self.catalog.volume_of(&stored.path).map(|volume| volume.path.clone());
        let is_folder = self.catalog.places.iter().any(|it| it.stored == *stored && it.kind == PlaceKind::Folder);
        volume.unwrap_or_else(|| if is_folder { stored.path.clone() } else { crate::paths::parent(&stored.path) })
    }

    fn check_room(&self, needed: &BTreeMap<String, u64>) -> Result<()> {
        let jobs: Vec<Job> = needed.keys().map(|disk| Job::new("look_room").arg(disk).arg(join(disk, STAGE))).collect();
        for ((disk, needed), ended) in needed.iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
            let lines = ended.ok().context(format!("looking for room on {disk}"))?;
            let free: u64 = lines.concat().parse().unwrap_or_default();
            let disk = self.trial.as_ref().map_or(disk.as_str(), |trial| trial.folder);
            let advice = match self.trial {
                Some(_) => "Make room, or name another folder as `scratch`",
                None => "Mount the disk that the data belong on, make room, or choose some stacks with `only`",
            };
            ensure!(
                *needed <= free,
                "the disk of {disk} has {} free, and {} are needed. {advice}",
                size(free),
                size(*needed)
            );
        }
        Ok(())
    }

    /// Returns the path under which restic sees one of the sandbox.
    pub(super) fn outside(&self, path: &str) -> String {
        self.trial.as_ref().map_or(path.to_owned(), |it| format!("{}/root{path}", it.folder))
    }

    fn fetch_job(&self, snapshot: &str, routes: &Routes, items: &[Item<'a>]) -> Job {
        let outside = |path: &str| self.outside(path);
        let mut job = Job::default();
        for root in &self.staging.roots {
            job = job.then("make_private_folder").arg(outside(root));
        }
        let first = routes.0.values().next().map_or("", String::as_str);
        job = job.then("fetch_files").arg(snapshot).arg(outside(&join(first, "../target")));
        for (prefix, folder) in &routes.0 {
            job = job.arg(outside(&rebase(prefix, "/", folder))).arg(prefix);
        }

        // The last pattern that matches decides, so inner ones come later.
        let wanted: BTreeSet<&str> = items.iter().map(|item| item.stored.path.as_str()).collect();
        let mut patterns: BTreeSet<(&str, u8, String)> = wanted.iter().map(|path| (*path, 0, literal(path))).collect();
        let others = self.catalog.places.iter().filter(|it| !wanted.contains(it.stored.path.as_str()));
        let skips: Vec<Skip> = others
            .map(|it| Skip::Entry(it.path.clone()))
            .chain(self.catalog.unfetched.iter().cloned().map(Skip::Entry))
            .chain(self.catalog.all_servers().flat_map(Server::skips))
            .collect();
        let skips = skips.iter().filter(|skip| wanted.iter().any(|path| is_in(skip.path(), path)));
        let skips = skips.filter(|skip| matches!(skip, Skip::Contents(_)) || !wanted.contains(skip.path()));
        patterns.extend(skips.map(|skip| (skip.path(), 1, format!("!{}", skip.pattern()))));
        let patterns: Vec<String> =
            patterns.into_iter().map(|(_, _, pattern)| format!("--include={pattern}")).collect();
        job.arg("--").args(patterns).args(self.trial.is_some().then_some("--verify"))
    }

    /// Fetches, and gets the images meanwhile.
    pub(super) fn fetch_with_images(&mut self, fetches: Vec<Fetch<'a>>) -> Result<()> {
        let pulls = self.plan_images();
        let jobs: Vec<Job> = pulls.iter().map(|pull| pull.job.clone()).collect();
        if self.trial.is_some() {
            self.fetch(fetches, &[])?;
            return self.lend_images();
        }
        let results = self.fetch(fetches, &jobs)?;
        self.judge_pulls(pulls, results)
    }

    /// Runs the fetches and some other jobs side by side, and returns the results of the others.
    pub(super) fn fetch(&mut self, fetches: Vec<Fetch<'a>>, others: &[Job]) -> Result<Vec<Ended>> {
        let roots = self.staging.roots.iter().map(|root| format!("path:{root}")).collect::<Vec<_>>();
        if !fetches.is_empty() && self.trial.is_none() {
            let remove = Job::new("remove_paths").args(&self.staging.roots);
            let remove = self.site.change("remove the folders that were fetched into", kit::DOCKER, &[remove])?;
            remove.with(|change| change.alters(&roots).at_step_end()).run()?;
        }
        let items = || fetches.iter().flat_map(|fetch| &fetch.items);
        let bytes = items().map(|item| item.stored.bytes).sum();
        let amount = if bytes == 0 { "the data".to_owned() } else { size(bytes) };
        let mut parts: Vec<String> = Vec::new();
        parts.extend((!fetches.is_empty()).then(|| format!("{amount} from the backup of {}", self.backup.said())));
        parts.extend((!others.is_empty()).then(|| crate::words::count(others.len(), "image")));

        let jobs: Vec<Job> = fetches.iter().map(|fetch| fetch.job.clone()).chain(others.iter().cloned()).collect();
        let mut summary = format!("fetch {}", parts.join(", and "));
        if !self.later.is_empty() {
            let large =
                self.catalog.places.iter().filter(|it| it.stacks.iter().any(|it| self.later.contains(it.as_str())));
            summary = format!(
                "{summary}; {} of {} come afterwards",
                size(large.map(|it| it.stored.bytes).sum()),
                list(&self.later)
            );
        }
        let batch = self.repository.site.long_change(summary, kit::DOCKER, &jobs)?;
        let is_trial = self.trial.is_some();
        let batch = batch
            .with(|change| if is_trial { change.repeats() } else { change.alters(&roots).alters(["container:image"]) });
        let mut results = self.make(batch)?.into_iter();
        for (fetch, ended) in fetches.iter().zip(results.by_ref()) {
            self.judge_fetch(fetch, &ended);
        }
        let is_data = |it: &&Stored| {
            self.missing.iter().any(|place| place.stored == **it)
                || self.catalog.databases().any(|(.., own)| own.dump == **it)
        };
        self.apply_changes(&Vec::from_iter(items().map(|item| item.stored).filter(is_data)))?;
        Ok(results.collect())
    }

    /// Counts the files in some folders of the host. Each counts for the innermost one.
    pub(super) fn count_files(&self, paths: &[&str]) -> Result<Vec<Amount>> {
        let job = Job::of("look_amounts", outermost(paths.iter().copied())).arg("--").args(paths);
        Amount::parse_all(&self.site.lines(job)?, paths.len())
    }

    /// Counts what has arrived, and gives up the places that lack much. restic says nothing if a snapshot lacks a path.
    pub(super) fn check_arrivals(&mut self) -> Result<()> {
        let catalog = self.catalog;
        let fetched =
            self.missing.iter().filter_map(|place| Some((*place, self.staging.get(&place.stored)?.to_owned())));
        let fetched = Vec::from_iter(fetched);
        if self.is_plan || fetched.is_empty() {
            return Ok(());
        }
        let amounts = self.count_files(&Vec::from_iter(fetched.iter().map(|(_, path)| path.as_str())))?;
        for ((place, _), amount) in fetched.iter().zip(amounts) {
            self.bytes.insert(place.path.clone(), amount.bytes);
            let (name, expected) = (catalog.describe(&place.path), catalog.expected(place));
            // An older backup only says how much room a folder took, with its SQLite files.
            let has_inner = catalog.places.iter().any(|it| is_below(&it.path, &place.path));
            let had_files =
                place.kind == PlaceKind::Folder && place.contents == Contents::Files && place.stored.bytes > 0;
            let is_unmeasured = self.backup.number(NUMBER_TAG) == 0 && had_files && !has_inner && !is_transient(&name);
            // An earlier night's database takes the place of a file.
            let exchanged = catalog
                .places
                .iter()
                .filter(|it| is_below(&it.path, &place.path) && it.stored.snapshot != place.stored.snapshot);
            let fault = match expected.and_then(|it| it.shortfall(amount)) {
                Some(part) => Some(format!(
                    "of {name}, the backup has only {part}. Choose another `night`, or name it in `accept`"
                )),
                None => (is_unmeasured && amount.files == 0)
                    .then(|| format!("the backup lacks the files of {name}. Choose another `night`")),
            };
            if let Some(fault) = fault {
                let around = fetched.iter().filter(|(it, _)| is_in(&place.path, &it.path));
                self.staging.failed.extend(around.map(|(it, _)| it.stored.clone()));
                self.block(&place.stacks, fault);
            } else if let Some(measure) =
                expected.filter(|it| it.lasting.files > amount.files + exchanged.count() as u64)
            {
                warn!("{name} has {amount} in the backup, and had {} just before", measure.all);
            }
        }
        Ok(())
    }

    /// Gives up the items that restic complains about, or all if it has broken off.
    fn judge_fetch(&mut self, fetch: &Fetch<'a>, ended: &Ended) {
        if ended.code == 0 {
            return;
        }
        let innermost = |path: &String| fetch.items.iter().rposition(|item| is_in(path, &item.stored.path));
        let damaged =
            damaged_paths(&ended.lines).and_then(|paths| paths.iter().map(innermost).collect::<Option<BTreeSet<_>>>());
        let damaged = damaged.unwrap_or_else(|| (0..fetch.items.len()).collect());
        let paths = outermost(damaged.into_iter().map(|at| fetch.items[at].stored.path.as_str()));
        // A folder around a damaged place would carry that along.
        let is_affected = |item: &&Item<'a>| {
            paths.iter().any(|path| is_in(&item.stored.path, path) || is_in(path, &item.stored.path))
        };
        let failed: Vec<&Item<'a>> = fetch.items.iter().filter(is_affected).collect();
        self.staging.failed.extend(failed.iter().map(|item| item.stored.clone()));
        let names: Vec<&String> = failed.iter().filter_map(|item| item.name.as_ref()).collect();
        let names = if names.is_empty() { list(paths) } else { list(names) };
        self.block(
            failed.iter().flat_map(|item| &item.stacks),
            format!("{names} can't be fetched: {}", restic_error(ended)),
        );
    }
}

/// Returns the paths that restic has failed to restore, if it has restored all others.
fn damaged_paths(complaints: &[String]) -> Option<Vec<String>> {
    let path = |line: &String| match serde_json::from_str::<Value>(line) {
        Ok(json) => json["item"].as_str().map(str::to_owned),
        Err(_) => Some(line.strip_prefix("ignoring error for ")?.split_once(": ")?.0.to_owned()),
    };
    let paths: Vec<String> = complaints.iter().filter_map(path).collect();
    let total = complaints
        .iter()
        .find_map(|line| line.split_once("There were ")?.1.split(' ').next()?.parse::<usize>().ok())?;
    (total == paths.len() && total > 0).then_some(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_only_limited_if_restic_names_all_of_it() {
        let damaged = |lines: &[&str]| damaged_paths(&lines.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>());
        let (new, old) = (r#"{"message_type":"error","item":"/srv/a"}"#, "ignoring error for /srv/b: invalid data");
        assert_eq!(damaged(&[new, old, "Fatal: There were 2 errors"]).unwrap(), ["/srv/a", "/srv/b"]);
        assert_eq!(damaged(&[new, "Fatal: There were 2 errors"]), None);
        assert_eq!(damaged(&[new, "connection lost"]), None);
    }
}
