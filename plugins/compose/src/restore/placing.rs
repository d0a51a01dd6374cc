//! Moves fetched data into their places, and knows how to move them aside again.

use std::collections::BTreeSet;

use runbook_backup_core::measure::read_tables;
use runbook_sdk::prelude::*;

use super::Restore;
use super::loading::Load;
use super::needs::patterns_in;
use super::notes::{DONE, MOVING, volume_key};
use crate::catalog::{Place, PlaceKind};
use crate::docker::Volume;
use crate::files;
use crate::jobs::{Job, kit};
use crate::paths::{is_below, is_in, join, outermost, rebase};
use crate::words::list;

impl<'a> Restore<'a> {
    /// Stops the containers that would see their data appear, or use a database while it's loaded.
    pub(super) fn stop_users(&mut self, loads: &[Load<'a>]) -> Result<()> {
        let mut names = Vec::new();
        for (stack, saved) in self.catalog.containers().filter(|(stack, _)| self.goes_on(stack)).collect::<Vec<_>>() {
            let Some(now) = self.container_now(stack, saved).filter(|now| now.is_running()) else { continue };
            let places = || self.missing.iter().filter(|place| place.stacks.contains(&stack.name));
            let is_affected = |source: &str| {
                let is_known =
                    self.catalog.places.iter().any(|it| self.destination(&it.path).as_deref() == Some(source));
                let has_links =
                    self.catalog.places.iter().any(|it| it.kind == PlaceKind::Link && it.stacks.contains(&stack.name));
                places()
                    .filter_map(|it| self.destination(&it.path))
                    .any(|it| is_in(&it, source) || !is_known && has_links)
            };
            let sees_data = now
                .mounts
                .iter()
                .filter(|it| it.has_data())
                .map(|it| self.docker.source_of(it))
                .any(|it| !crate::paths::is_system(it) && is_affected(it));
            let is_client = !saved.has_database
                && loads.iter().any(|it| it.is_new && !it.is_cache() && it.stack.name == stack.name);
            if sees_data || is_client && !self.provides_for_a_server(saved) {
                names.push(now.name.clone());
                self.stopped.insert(&saved.name);
            }
        }
        if names.is_empty() {
            return Ok(());
        }
        let batch = self.site.change(
            format!("stop {} meanwhile", list(&names)),
            kit::DOCKER,
            &[Job::new("stop_containers").args(&names)],
        )?;
        let running = Job::new("look_running").args(names.iter().map(|name| format!("name={name}")));
        let batch = batch.undo(Job::new("start_containers").args(&names), running)?;
        let facets = self.facets(
            self.catalog
                .stacks
                .iter()
                .filter(|it| it.containers.iter().any(|it| self.stopped.contains(it.name.as_str()))),
        );
        self.make(batch.with(|change| change.alters(facets).alters(["quorum:down"])))?
            .into_iter()
            .try_for_each(|it| it.ok().map(drop))?;
        self.refresh()
    }

    /// True if the place is in an anonymous volume that is made with its container.
    fn comes_with_its_container(&self, place: &Place) -> bool {
        self.in_new_volumes.contains(place.path.as_str())
    }

    /// Puts the missing places where they belong, except for new anonymous volumes.
    pub(super) fn put_places(&mut self) -> Result<()> {
        let is_due = |place: &&Place| !self.comes_with_its_container(place) && self.has_its_volume(place);
        let places: Vec<&'a Place> = self.missing.iter().copied().filter(is_due).collect();
        self.put(&places, false)
    }

    /// False if the place is in a volume that couldn't be created.
    fn has_its_volume(&self, place: &Place) -> bool {
        let volume = self.catalog.volume_of(&place.path).filter(|volume| volume.anonymous.is_none());
        self.is_plan || volume.is_none_or(|volume| self.docker.volume(&volume.name).is_some())
    }

    pub(super) fn new_anonymous_volumes(&self) -> Vec<String> {
        let places = self.missing.iter().filter(|place| self.comes_with_its_container(place));
        let names: BTreeSet<String> =
            places.filter_map(|it| Some(volume_key(&self.catalog.volume_of(&it.path)?.name))).collect();
        names.into_iter().collect()
    }

    /// Fills the anonymous volumes that Docker has made for new containers. `used` are the folders of the volumes that
    /// may have data.
    pub(super) fn fill_anonymous_volumes(&mut self, used: &BTreeSet<String>) -> Result<()> {
        let (mut places, mut kept) = (Vec::new(), Vec::new());
        for place in self.missing.iter().copied().filter(|place| self.comes_with_its_container(place)) {
            let Some(volume) = self.catalog.volume_of(&place.path) else { continue };
            let mounted = self.destination(&volume.path);
            let is_new =
                |it: &Volume| it.is_anonymous() && Some(it.data()) == mounted.as_deref() && !used.contains(it.data());
            if self.is_plan || self.docker.volumes.iter().any(is_new) {
                places.push(place);
            } else if mounted.is_some() && place.path == volume.path {
                kept.push(self.catalog.describe(&place.path));
            }
        }
        self.kept.append(&mut kept);
        self.put(&places, true)
    }

    /// Returns the folders of all volumes, except those that an earlier attempt has made and not filled.
    pub(super) fn used_volumes(&self) -> BTreeSet<String> {
        let unused: Vec<String> = self.in_new_volumes.iter().filter_map(|path| self.destination(path)).collect();
        self.docker.volumes.iter().map(|volume| volume.data().to_owned()).filter(|it| !unused.contains(it)).collect()
    }

    fn put(&mut self, places: &[&'a Place], is_new_volume: bool) -> Result<()> {
        let fetched = |place: &&'a Place| {
            let destination = self.destination(&place.path).or(self.is_plan.then(|| place.path.clone()))?;
            Some((*place, self.staging.get(&place.stored)?.to_owned(), destination))
        };
        // With only its database in it, a folder that has failed would count as restored from then on.
        let is_orphan = |place: &Place| {
            let folder = self.catalog.places.iter().rfind(|it| is_below(&place.path, &it.path));
            place.kind == PlaceKind::Sqlite && folder.is_some_and(|it| self.staging.has_failed(&it.stored))
        };
        let places: Vec<(&Place, String, String)> =
            places.iter().filter(|it| !is_orphan(it)).filter_map(fetched).collect();
        if places.is_empty() {
            return Ok(());
        }
        // A folder carries along the places that were fetched into it.
        let carries = |(_, from, to): &(&Place, String, String),
                       (_, inner_from, inner_to): &(&Place, String, String)| {
            is_in(inner_from, from) && rebase(inner_from, from, to) == *inner_to
        };
        let moves: Vec<_> =
            places.iter().filter(|it| !places.iter().any(|outer| outer.1 != it.1 && carries(outer, it))).collect();
        let job = |entry: &&(&Place, String, String)| {
            let (place, from, to) = entry;
            let filled = places.iter().filter(|inner| carries(entry, inner)).map(|(_, _, to)| to);
            let volume =
                self.catalog.volume_of(&place.path).filter(|volume| is_new_volume && volume.path == place.path);
            let (function, from) = match (place.kind, volume) {
                (PlaceKind::Sqlite, _) => ("put_sqlite", join(from, "dump")),
                (_, Some(_)) => ("replace_new_volume", from.clone()),
                _ => ("put_in_place", from.clone()),
            };
            let mut job = Job::new("check_fetched").arg(&from).arg(to).and(Self::note(MOVING, filled.clone()));
            // Old files must not appear among data that don't go back.
            for kept in
                self.staying.iter().flatten().filter(|it| is_below(it, to) && !filled.clone().any(|own| is_in(own, it)))
            {
                job.add("drop_fetched", [&from, &kept[to.len()..]]);
            }
            let job = match (self.has_rebooted, self.notes.is(to, MOVING)) {
                (false, false) => job,
                (all, _) => {
                    job.then("expect_damage").arg(self.aside(to, "differing")).arg(if all { "all" } else { "torn" })
                }
            };
            let job =
                job.then(function).arg(from).arg(to).then("note_restored").arg(&place.stored.snapshot).args(filled);
            job.and(Self::note(DONE, volume.map(|volume| volume_key(&volume.name))))
        };
        let jobs: Vec<Job> = moves.iter().map(job).collect();

        let names = outermost(places.iter().map(|(place, ..)| place.path.as_str()))
            .into_iter()
            .map(|it| self.catalog.describe(it));
        let summary = format!("restore {}", list(names));
        let destinations: Vec<&str> = places.iter().map(|(_, _, to)| to.as_str()).collect();
        let mut batch = self.site.in_order().change(summary, kit::DOCKER, &jobs)?;
        if !is_new_volume {
            let (undo, state) = self.moving_aside(&destinations, Job::default());
            // An undo also moves aside what an interrupted attempt has put there, so that state doesn't come back.
            let was_begun = destinations.iter().any(|it| self.notes.is(it, MOVING));
            batch = batch.undo(undo, if was_begun { Job::new("look_is_nothing") } else { state })?;
        }
        let facets = outermost(destinations.iter().copied()).into_iter().map(|path| format!("path:{path}"));
        let results = self.make(batch.with(|change| change.alters(facets)))?;
        for folder in BTreeSet::from_iter(results.iter().flat_map(|ended| &ended.lines)) {
            warn!("files that differed from the backup after the interruption are now in {folder}");
        }
        for ((place, ..), ended) in moves.iter().zip(&results) {
            if let Some(why) = ended.failure() {
                self.block(&place.stacks, format!("{} can't be restored: {why}", self.catalog.describe(&place.path)));
            }
        }
        if results.is_empty() { Ok(()) } else { self.check_places(&places) }
    }

    /// Checks that the places are there now. In a sandbox, it also reads each SQLite database.
    fn check_places(&mut self, places: &[(&Place, String, String)]) -> Result<()> {
        let files = files::describe(&self.site, &Vec::from_iter(places.iter().map(|(_, _, path)| path)))?;
        for (place, ..) in places.iter().filter(|(_, _, path)| !files.contains_key(path)) {
            if !place.stacks.iter().any(|stack| self.blocked.contains(stack)) {
                self.block(&place.stacks, format!("the backup lacks {}", self.catalog.describe(&place.path)));
            }
        }
        let databases: Vec<_> =
            places.iter().filter(|(it, ..)| self.trial.is_some() && it.kind == PlaceKind::Sqlite).collect();
        let jobs: Vec<Job> = databases
            .iter()
            .map(|(_, _, path)| Job::new("look_sqlite_is_whole").arg(path).then("look_sqlite_tables").arg(path))
            .collect();
        for ((place, ..), ended) in databases.into_iter().zip(self.site.look(kit::DATABASES, &jobs)?) {
            let name = self.catalog.describe(&place.path);
            match ended.ok().and_then(|lines| read_tables(&lines)) {
                Ok(tables) => drop(self.rows.insert(name, tables.into_values().fold(0, u64::saturating_add))),
                Err(error) => self.block(&place.stacks, format!("{name}: {}", error.message())),
            }
        }
        Ok(())
    }

    /// Returns the folder, on the same disk as `path`, for data that are moved aside.
    pub(super) fn aside(&self, path: &str, reason: &str) -> String {
        self.mounts.aside(path, &format!("{reason}-{:.8}", self.backup.id))
    }

    /// Returns the job that empties places again, and the look that tells whether they have files. Nothing is deleted.
    pub(super) fn moving_aside(&self, paths: &[&str], also: Job) -> (Job, Job) {
        let present = self.present.iter().copied();
        let shares = self.catalog.left_out.iter().filter(|it| it.is_needed).map(|it| it.what.as_str());
        let mut staying: Vec<String> = present.chain(shares).filter_map(|path| self.destination(path)).collect();
        staying.extend(self.kept_server_files.iter().chain(self.staying.iter().flatten()).cloned());
        staying.extend([self.docker.root.clone()].into_iter().chain(self.repository.folder().map(str::to_owned)));
        let foreign = self.not_own_data();

        let (mut undo, mut state, mut asides) = (Job::default(), Job::default(), BTreeSet::new());
        // Inner places come first, since they may be on other disks.
        for path in BTreeSet::from_iter(paths.iter().copied()).into_iter().rev() {
            let aside = self.aside(path, "undone");
            let stays = path.ends_with("/_data") || self.found.contains(path);
            let kept = staying.iter().filter(|kept| is_below(kept, path));
            undo = undo
                .then("move_aside")
                .arg(format!("{path}{}", if stays { "/" } else { "" }))
                .arg(&aside)
                .args(kept.clone());
            let patterns = kept
                .map(|path| crate::paths::literal(path))
                .chain(patterns_in(path, &foreign).filter(|it| !it.ends_with("/*")).cloned());
            state = state.then("look_has_files").arg(path).args(patterns);
            asides.insert(aside);
        }
        for aside in asides {
            undo = undo.then("say_moved_aside").arg(aside);
        }
        (undo.and(Self::note(DONE, paths)).and(also), state)
    }
}
