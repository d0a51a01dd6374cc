//! Looks into the places: how much is in them, and which SQLite databases have to be dumped.

use std::collections::BTreeSet;

use runbook_backup_core::measure::MANY_FILES;
use runbook_sdk::prelude::*;

use super::Survey;
use super::servers::folder_name;
use crate::catalog::{Place, PlaceKind, Stored};
use crate::files::Contents;
use crate::jobs::{Job, kit};
use crate::paths::{self, is_below, is_in, is_usable};

impl Survey<'_> {
    /// Measures each folder, and adds the SQLite databases that running containers may be writing to.
    pub(super) fn look_inside(&mut self) -> Result<()> {
        let picture = &mut self.picture;
        let saved: Vec<String> = picture.catalog.places.iter().map(|place| place.path.clone()).collect();
        let is_held = |folder: &String| {
            saved.contains(folder)
                && !picture.catalog.place(folder).is_some_and(|it| it.is_excluded || it.kind != PlaceKind::Folder)
        };
        let holds = std::mem::take(&mut picture.holds).into_iter();
        let holds = holds.map(|(stack, hold)| {
            (stack, super::Hold { folders: hold.folders.into_iter().filter(is_held).collect(), ..hold })
        });
        picture.holds = holds.filter(|(_, hold)| !hold.folders.is_empty()).collect();

        let is_read = |place: &&Place| place.kind == PlaceKind::Folder && !place.is_excluded;
        let folders: Vec<Place> = picture.catalog.places.iter().filter(is_read).cloned().collect();
        let last_room = |folder: &Place| {
            let last = &self.wishes.earlier?.ledger.items.get(&picture.catalog.describe(&folder.path))?.measure;
            (last.all.files > MANY_FILES && last.room > 0).then(|| (folder.path.clone(), last.room))
        };
        picture.estimates = folders.iter().filter_map(last_room).collect();
        let job = |folder: &Place| {
            let function =
                if picture.estimates.contains_key(&folder.path) { "look_briefly_inside" } else { "look_inside" };
            Job::new(function).arg(&folder.path).args(picture.not_of(folder))
        };
        let results = self.site.look(kit::DOCKER, &folders.iter().map(job).collect::<Vec<_>>())?;

        let mut databases: Vec<(String, &Place)> = Vec::new();
        for (folder, ended) in folders.iter().zip(results) {
            let lines = ended.ok().context(format!("looking into {}", folder.path))?;
            let numbers: Vec<u64> =
                lines.first().iter().flat_map(|it| it.split(' ')).filter_map(|it| it.parse().ok()).collect();
            let [files, subfolders, bytes] = numbers[..] else {
                fail!("looking into {}: `find` says nothing", folder.path)
            };
            let found =
                lines.into_iter().skip(1).filter(|file| is_below(file, &folder.path) && self.is_in_use(file, folder));
            let found: BTreeSet<String> = found.collect();
            for place in self.picture.catalog.places.iter_mut().filter(|place| place.path == folder.path) {
                place.stored.bytes =
                    bytes.saturating_add(self.picture.estimates.get(&folder.path).copied().unwrap_or_default());
                place.contents = match (files > 0, subfolders > 0) {
                    (true, _) => Contents::Files,
                    (false, true) => Contents::Folders,
                    (false, false) => Contents::Empty,
                };
            }
            databases.extend(found.into_iter().map(|file| (file, folder)));
        }
        for (file, folder) in databases {
            self.add_sqlite(file, folder);
        }
        self.find_mounted_sqlite_files()?;
        self.picture.catalog.places.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(())
    }

    /// True if a running container may be writing to the file while it's read.
    fn is_in_use(&self, file: &str, folder: &Place) -> bool {
        let runs =
            |name: &String| self.picture.catalog.stack(name).is_some_and(|it| it.containers.iter().any(|it| it.runs));
        let around = self.picture.catalog.places.iter().filter(|place| is_in(&folder.path, &place.path));
        let is_held = self.picture.holds.values().flat_map(|hold| &hold.folders).any(|held| is_in(file, held));
        around.flat_map(|place| &place.stacks).any(runs) && !is_held
    }

    fn add_sqlite(&mut self, file: String, around: &Place) {
        if !is_usable(&file) {
            self.picture
                .warnings
                .push(format!("{file:?} is copied while it may be in use: its name can't be passed to SQLite"));
            return;
        }
        let stored = Stored::at(format!("{}/sqlite/{}", self.wishes.data_folder, folder_name(&file)));
        let place = Place { path: file, kind: PlaceKind::Sqlite, stored, contents: Contents::Files, ..around.clone() };
        self.picture.catalog.places.retain(|it| it.path != place.path);
        self.picture.catalog.places.push(place);
    }

    /// Finds the SQLite databases that are mounted as single files.
    fn find_mounted_sqlite_files(&mut self) -> Result<()> {
        let is_candidate = |place: &&Place| {
            let name = paths::file_name(&place.path);
            let has_such_a_name = name.ends_with(".db") || name.ends_with(".db3") || name.contains(".sqlite");
            place.kind == PlaceKind::File && has_such_a_name && self.is_in_use(&place.path, place)
        };
        let files: Vec<Place> = self.picture.catalog.places.iter().filter(is_candidate).cloned().collect();
        let jobs: Vec<Job> = files.iter().map(|file| Job::new("look_is_sqlite").arg(&file.path)).collect();
        for (file, ended) in files.iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
            if ended.failure().is_none() {
                self.add_sqlite(file.path.clone(), file);
            }
        }
        Ok(())
    }
}
