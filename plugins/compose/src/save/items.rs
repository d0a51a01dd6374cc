//! Lists the items of a Docker host, which the backup core compares with their last good copies.

use runbook_backup_core::ledger::{Item, Ledger, Record};
use runbook_backup_core::loss;
use runbook_backup_core::measure::{Origin, Source, is_spare, is_transient, measure};
use runbook_sdk::prelude::*;

use crate::catalog::{Catalog, Database, MISSING, Place, PlaceKind, Server, Stack};
use crate::databases::Engine;
use crate::docker::Docker;
use crate::files::{Contents, Mounts};
use crate::jobs::{Job, Site, kit};
use crate::paths::{self, file_name, is_below, is_in};
use crate::restore::notes::{DONE, Notes, database_key, server_key};
use crate::survey::Picture;
use crate::words::list;

/// The facts about tonight's host.
pub(super) struct Tonight<'a> {
    pub(super) picture: &'a Picture,
    pub(super) docker: &'a Docker,
    pub(super) mounts: &'a Mounts,
    pub(super) notes: &'a Notes,
}

impl Tonight<'_> {
    /// Returns the items that are saved tonight.
    pub(super) fn items(&self) -> Vec<Item> {
        let catalog = &self.picture.catalog;
        let mut items = Vec::new();
        for place in catalog.places.iter().filter(|it| it.stored.snapshot.is_empty() && !it.is_excluded) {
            let source = match place.kind {
                PlaceKind::Link => continue,
                PlaceKind::Sqlite => {
                    let job = Job::new("look_sqlite_tables").arg(paths::join(&place.stored.path, "dump"));
                    Source::Database(job, Some(self.around(&place.path).unwrap_or(place).path.clone()))
                }
                // Its record is about rows.
                PlaceKind::File if self.was_database(place) => continue,
                _ => Source::Files(place.path.clone(), self.picture.not_of_files(place)),
            };
            items.push(self.of_place(place, catalog, source));
        }
        for (stack, server, database) in catalog.databases().filter(|(.., it)| it.dump.snapshot.is_empty()) {
            let job = Job::new(server.engine.function("look_*_tables")).arg(&server.container).arg(&database.name);
            items.push(self.of_database(
                stack,
                server,
                database,
                Source::Database(job, server.folders.first().cloned()),
            ));
        }
        items
    }

    /// Returns the items of the last night that are gone, although their stacks still expect them.
    pub(super) fn missed(&self, host: &Site<'_>, earlier: &Catalog) -> Result<Vec<Item>> {
        let Picture { catalog, skips, patterns, .. } = self.picture;
        let in_use = |name: &String| catalog.stack(name).filter(|it| it.as_of.is_none());
        let (mut items, mut databases) = (Vec::new(), Vec::new());
        for place in earlier.places.iter().filter(|it| it.stacks.iter().any(|name| in_use(name).is_some())) {
            let Some(path) = catalog.path_for(&place.path, earlier) else { continue };
            let is_excluded = skips
                .iter()
                .any(|skip| skip.covers(&path) && self.around(&path).is_none_or(|it| is_in(skip.path(), &it.path)));
            if is_excluded || patterns.iter().any(|pattern| paths::matches(pattern, &path)) {
                continue;
            }
            let gone = |why: &str| self.of_place(place, earlier, Source::Gone(why.to_owned()));
            let is_expected = catalog.place(&path).or(self.around(&path)).is_some();
            match catalog.place(&path) {
                Some(now) if now.kind != PlaceKind::File || place.kind != PlaceKind::Sqlite => {}
                _ if catalog.left_out.iter().any(|it| it.why == MISSING && is_in(&path, &it.what)) => {
                    items.push(gone("is gone"))
                }
                _ if is_expected && place.kind == PlaceKind::Sqlite => {
                    databases.push((Job::new("look_is_sqlite").arg(&path), gone("is gone, or no database any more")));
                }
                _ if is_expected && !place.disk.is_empty() && !self.mounts.has(&place.disk) => {
                    items.push(gone(&format!("is gone, and its disk at {} isn't mounted", place.disk)));
                }
                _ => {}
            }
        }
        // One that nobody has open is saved as a file.
        let (jobs, databases): (Vec<Job>, Vec<Item>) = databases.into_iter().unzip();
        let results = host.look(kit::DOCKER, &jobs)?;
        items.extend(databases.into_iter().zip(results).filter(|(_, ended)| ended.code != 0).map(|(item, _)| item));

        for (stack, server, database) in earlier.databases() {
            let Some(now) = in_use(&stack.name) else { continue };
            let why = match now.servers.iter().find(|it| it.container == server.container) {
                Some(present) if !present.databases.iter().any(|it| it.name == database.name) => "is gone",
                None if now.containers.iter().any(|it| server.runs_in(it) && it.was_unwell) => {
                    "has a server that fails"
                }
                _ => continue,
            };
            items.push(self.of_database(stack, server, database, Source::Gone(why.to_owned())));
        }
        Ok(items)
    }

    /// Returns the items whose mounts have got another source that lacks their data, as after a typing error.
    pub(super) fn displaced(&self, host: &Site<'_>, earlier: &Catalog) -> Result<Vec<Item>> {
        let (catalog, mut items) = (&self.picture.catalog, Vec::new());
        for old in &earlier.places {
            let takes_over = |it: &&Place| !it.mounts.is_disjoint(&old.mounts) && !it.is_excluded;
            let Some(new) = catalog.places.iter().find(takes_over) else { continue };
            let is_still_mounted = catalog.path_for(&old.path, earlier).is_some_and(|path| {
                is_in(&path, &new.path) || catalog.place(&path).is_some_and(|it| !it.mounts.is_empty())
            });
            let is_own = |it: &&Place| it.path == old.path || is_below(&it.path, &old.path) && it.mounts.is_empty();
            for place in earlier.places.iter().filter(|_| !is_still_mounted).filter(is_own) {
                let record = catalog.ledger.items.get(&earlier.describe(&place.path));
                let Some(good) = record.and_then(Record::expected) else { continue };
                let path = paths::rebase(&place.path, &old.path, &new.path);
                let source = match place.kind {
                    PlaceKind::Sqlite => Source::Database(Job::new("look_sqlite_tables").arg(path), None),
                    _ => Source::Files(path, Vec::new()),
                };
                let seen = measure(host, &[(&source, &good.sample)])?.pop().and_then(Result::ok).unwrap_or_default();
                if loss::was_left_behind(good, &seen) {
                    let (mounts, name) = (list(&old.mounts), catalog.describe(&new.path));
                    let why = format!("was at {mounts}, where {name} is now, without those data");
                    items.push(self.of_place(place, earlier, Source::Gone(why)));
                }
            }
        }
        Ok(items)
    }

    /// Returns the suspects that tonight doesn't measure, as when somebody has stopped their stack. They stay suspect,
    /// unless they have been restored since the last night.
    pub(super) fn still_suspect(&self, items: &[Item], earlier: &Catalog) -> Vec<Item> {
        let catalog = &self.picture.catalog;
        let places = earlier.places.iter().map(|it| (earlier.describe(&it.path), catalog.path_for(&it.path, earlier)));
        let databases = earlier
            .databases()
            .map(|(_, server, it)| (server.url(it), Some(database_key(&server.container, &it.name))));
        let is_restored = |key: &String| self.notes.is(key, DONE) && self.notes.has_since(earlier, self.docker, key);
        let restored = places.chain(databases).filter(|(_, key)| key.as_ref().is_some_and(is_restored));
        let settled = Vec::from_iter(restored.map(|(name, _)| name).chain(items.iter().map(|it| it.name.clone())));
        let suspects = catalog.ledger.suspects().filter(|(name, ..)| !settled.contains(name));
        let item = |(name, record, _): (&String, &Record, _)| Item {
            name: name.clone(),
            groups: record.groups.clone(),
            source: Source::Gone(record.suspect.clone().unwrap_or_default()),
            is_transient: false,
            origin: Origin::default(),
        };
        suspects.map(item).collect()
    }

    fn was_database(&self, place: &Place) -> bool {
        let catalog = &self.picture.catalog;
        catalog.ledger.items.get(&catalog.describe(&place.path)).is_some_and(|it| !it.measure.tables.is_empty())
    }

    /// Returns the innermost folder of the backup that a path is below.
    fn around(&self, path: &str) -> Option<&Place> {
        self.picture.catalog.places.iter().rfind(|it| is_below(path, &it.path))
    }

    fn of_place(&self, place: &Place, catalog: &Catalog, source: Source) -> Item {
        let is_database = place.kind == PlaceKind::Sqlite;
        let folder = self.around(&place.path).filter(|_| is_database).unwrap_or(place);
        let inner = if folder.path == place.path { file_name(&place.path) } else { &place.path[folder.path.len()..] };
        Item {
            name: catalog.describe(&place.path),
            groups: place.stacks.clone(),
            source,
            is_transient: self.is_transient(folder) || is_database && is_spare(inner),
            origin: self.origin(&folder.path, &folder.path),
        }
    }

    /// True if the name of a folder, or the one that a container has for it, says that its files come and go.
    fn is_transient(&self, folder: &Place) -> bool {
        let catalog = &self.picture.catalog;
        let mounts = self.docker.containers.iter().flat_map(|container| &container.mounts);
        let mut inside = mounts.filter(|it| self.docker.source_of(it) == folder.path).map(|it| &it.destination);
        let is_of_a_stack = catalog.stacks.iter().any(|stack| stack.is_defined_by(&folder.path));
        let is_anonymous = catalog.volume_of(&folder.path).is_some_and(|it| it.anonymous.is_some());
        !is_of_a_stack
            && (is_transient(&catalog.describe(&folder.path)) && !is_anonymous || inside.any(|it| is_transient(it)))
    }

    fn of_database(&self, stack: &Stack, server: &Server, database: &Database, source: Source) -> Item {
        let is_cache = server.engine == Engine::Redis;
        let origin = self.origin(server.folders.first().map_or("", String::as_str), &server_key(&server.container));
        let origin = if is_cache { Origin::default() } else { origin };
        Item { name: server.url(database), groups: [stack.name.clone()].into(), source, is_transient: is_cache, origin }
    }

    fn origin(&self, path: &str, note: &str) -> Origin {
        let is_volume = self.picture.catalog.volumes.iter().any(|it| it.path == path && it.anonymous.is_none());
        Origin { machine: self.docker.id.clone(), is_volume, restored: self.notes.stamp(note), ..Origin::default() }
    }
}

/// Returns what a catalog without a ledger tells about its folders: that they had files, and where.
pub(super) fn derived_ledger(catalog: &Catalog) -> Ledger {
    let record = |place: &Place| {
        let origin = Origin { machine: catalog.docker_id.clone(), disk: place.disk.clone(), ..Origin::default() };
        (catalog.describe(&place.path), Record::unmeasured(place.stacks.clone(), origin))
    };
    let folders = catalog.places.iter().filter(|it| it.kind == PlaceKind::Folder && it.contents == Contents::Files);
    Ledger { items: folders.map(record).collect(), ..Ledger::default() }
}
