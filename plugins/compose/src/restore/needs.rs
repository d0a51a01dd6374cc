//! Compares the host with the catalog, and decides for each place whether it's restored or kept.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use super::Restore;
use super::loading::Load;
use super::notes::{DONE, MOVING, NEW, database_key, tags_key, volume_key};
use crate::catalog::{Place, PlaceKind, Server, Stack, Stored};
use crate::files::{self, Contents, File, FileKind};
use crate::jobs::{Job, kit};
use crate::paths::{is_below, literal, outermost};

/// The decision about a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Restore,
    /// It has data.
    Keep,
    /// It's there, and neither it nor the backup has anything.
    Leave,
}

/// Decides about a place. `contents` are those of a folder, without the places inside it.
fn judge(place: &Place, file: Option<&File>, contents: Contents) -> Verdict {
    let Some(file) = file else { return Verdict::Restore };
    let is_folder = matches!(place.kind, PlaceKind::Folder | PlaceKind::Unknown);
    match file.kind {
        FileKind::Link if place.kind == PlaceKind::Link => Verdict::Leave,
        FileKind::Folder | FileKind::Link if contents == Contents::Files => Verdict::Keep,
        FileKind::Folder | FileKind::Link if is_folder && contents < place.contents => Verdict::Restore,
        FileKind::Folder | FileKind::Link if is_folder => Verdict::Leave,
        // Docker makes a folder for a mount that is missing.
        FileKind::Folder if contents == Contents::Empty => Verdict::Restore,
        FileKind::File if place.kind == PlaceKind::Sqlite && file.bytes == 0 => Verdict::Restore,
        _ => Verdict::Keep,
    }
}

impl<'a> Restore<'a> {
    pub(super) fn find_missing_places(&mut self) -> Result<()> {
        let catalog = self.catalog;
        let located: Vec<(&Place, Option<String>)> =
            catalog.places.iter().map(|it| (it, self.destination(&it.path))).collect();
        let definitions = catalog.stacks.iter().flat_map(|stack| stack.definition.keys());
        let paths: BTreeSet<&String> =
            located.iter().filter_map(|(_, path)| path.as_ref()).chain(definitions).collect();
        let files = files::describe(&self.site, &Vec::from_iter(paths))?;

        let is_folder =
            |path: &&String| files.get(*path).is_some_and(|it| matches!(it.kind, FileKind::Folder | FileKind::Link));
        let folders: Vec<&String> = located.iter().filter_map(|(_, path)| path.as_ref()).filter(is_folder).collect();
        let foreign = self.not_own_data();
        let job = |folder: &&String| Job::new("look_contents").arg(folder).args(patterns_in(folder, &foreign));
        let results = self.site.look(kit::DOCKER, &folders.iter().map(job).collect::<Vec<_>>())?;
        let contents: Result<Vec<Contents>> = results.into_iter().map(Contents::read).collect();
        let contents: BTreeMap<&String, Contents> =
            folders.into_iter().zip(contents.context("looking into folders")?).collect();

        self.found =
            files.iter().filter(|(_, file)| file.kind == FileKind::Folder).map(|(path, _)| path.clone()).collect();
        for (place, path) in &located {
            if path.is_none() || self.is_in_new_volume(place) {
                self.in_new_volumes.insert(&place.path);
            }
            let verdict = match path {
                None => Verdict::Restore,
                Some(path)
                    if self.staying.iter().flatten().any(|it| crate::paths::is_in(path, it))
                        && files.contains_key(path)
                        && !self.notes.is(path, MOVING) =>
                {
                    Verdict::Keep
                }
                Some(path) if self.notes.is(path, MOVING) || self.is_in_new_volume(place) => Verdict::Restore,
                Some(path)
                    if files.get(path).is_some_and(|file| self.is_untouched(place, path, file))
                        && contents.get(path).is_some_and(|it| *it < Contents::Files) =>
                {
                    Verdict::Leave
                }
                Some(path) => judge(place, files.get(path), contents.get(path).copied().unwrap_or_default()),
            };
            match verdict {
                Verdict::Restore => self.missing.push(place),
                Verdict::Keep => self.present.extend([place.path.as_str()]),
                Verdict::Leave => {}
            }
        }
        for stack in &catalog.stacks {
            let differs = |(path, version): (&String, &String)| {
                files.get(path).is_some_and(|it| it.kind == FileKind::File && it.version() != *version)
            };
            if stack.definition.iter().any(differs) {
                self.edited.insert(&stack.name);
            }
        }
        Ok(())
    }

    /// After a reboot, places that the first attempt didn't get to are still missing, whatever is in them: Docker has
    /// started the stopped containers, and those have made files.
    pub(super) fn distrust_new_data(&mut self) -> Result<()> {
        let Some(facts) = self.site.machine.facts().if_known()?.filter(|_| self.trial.is_none()) else { return Ok(()) };
        let now =
            (facts.boot_id, self.notes.keys.len(), BTreeSet::from_iter(self.missing.iter().map(|it| it.path.clone())));
        let (boot_id, lines, missing) = run::baseline(&format!("missing of {}", self.backup.id), &now)?;
        self.has_rebooted = boot_id != now.0;
        for place in self.catalog.places.iter().filter(|it| boot_id != now.0 && missing.contains(&it.path)) {
            let path = self.destination(&place.path);
            let was_begun = self.notes.keys.iter().skip(lines).any(|key| Some(key) == path.as_ref());
            if !was_begun && self.present.remove(place.path.as_str()) {
                self.missing.push(place);
            }
        }
        self.missing.sort_by_key(|place| self.catalog.places.iter().position(|it| std::ptr::eq(it, *place)));
        Ok(())
    }

    fn is_untouched(&self, place: &Place, path: &str, file: &File) -> bool {
        self.notes.is_untouched(path, &place.stored.snapshot, file)
    }

    /// True if the place is in an anonymous volume whose container an earlier attempt has made, and nobody has started.
    fn is_in_new_volume(&self, place: &Place) -> bool {
        let Some(volume) = self.catalog.volume_of(&place.path) else { return false };
        let Some((container, _)) = &volume.anonymous else { return false };
        let saved = self.catalog.containers().find(|(_, it)| it.name == *container);
        let now = saved.and_then(|(stack, saved)| self.container_now(stack, saved));
        self.notes.is(&volume_key(&volume.name), NEW)
            && !self.is_reattached(volume)
            && now.is_some_and(|it| it.status == "created")
    }

    /// Returns the paths that don't count as the data of a folder around them, each with its pattern for `find`.
    pub(super) fn not_own_data(&self) -> Vec<(String, String)> {
        let places = self.catalog.places.iter().filter(|it| it.kind != PlaceKind::Sqlite).map(|place| &place.path);
        let needed = self.catalog.left_out.iter().filter(|it| it.is_needed).map(|it| &it.what);
        let entries = self.catalog.all_servers().flat_map(|server| &server.entries);
        let whole = places.chain(needed).chain(entries).filter_map(|path| self.destination(path));
        let whole = whole.chain([self.docker.root.clone()]).chain(self.repository.folder().map(str::to_owned));
        let folders = self.catalog.all_servers().flat_map(|it| &it.folders).filter_map(|path| self.destination(path));
        let inside = folders.map(|folder| (format!("{folder}/*"), format!("{}/*", literal(&folder))));
        whole.map(|path| (path.clone(), literal(&path))).chain(inside).collect()
    }

    /// Notes what stays as it is. What an earlier attempt of this step has restored doesn't count as kept.
    pub(super) fn name_what_is_kept(&mut self, loads: &[Load<'a>]) -> Result<()> {
        let catalog = self.catalog;
        let is_kept = |server: &&Server| !loads.iter().any(|it| it.is_new && it.server.container == server.container);
        let servers = catalog.servers().filter(is_kept).map(|server| server.container.clone());
        let now: BTreeSet<String> = self.present.iter().map(|path| (*path).to_owned()).chain(servers).collect();
        let at_first: BTreeSet<String> = run::baseline(&format!("kept of {}", self.backup.id), &now)?;
        let kept: BTreeSet<&str> = at_first.intersection(&now).map(String::as_str).collect();

        for stack in &catalog.stacks {
            let is_data = |it: &&Place| it.stacks.contains(&stack.name) && !stack.is_defined_by(&it.path);
            let mut data = catalog
                .places
                .iter()
                .filter(is_data)
                .map(|it| &it.path)
                .chain(stack.servers.iter().map(|it| &it.container));
            if data.any(|name| kept.contains(name.as_str())) {
                self.with_own_data.insert(&stack.name);
            }
        }
        let (paths, servers): (Vec<&str>, Vec<&str>) = kept.into_iter().partition(|name| name.starts_with('/'));
        // A file that defines a stack is only worth naming if it differs from the saved one.
        let is_as_saved = |path: &&str| {
            catalog.stacks.iter().any(|it| it.definition.contains_key(*path) && !self.edited.contains(it.name.as_str()))
        };
        let paths: Vec<&str> = paths.into_iter().filter(|path| !is_as_saved(path)).collect();
        self.kept = outermost(paths).into_iter().map(|path| catalog.describe(path)).collect();
        self.kept.extend(servers.into_iter().map(|server| format!("the databases of {server}")));
        Ok(())
    }

    /// True if a stack has data here that no recovery has taken from this night, or that another image may have migrated since.
    pub(super) fn has_other_data(&self, stack: &Stack) -> bool {
        let is_restored = |place: &Place| {
            self.destination(&place.path).is_some_and(|path| {
                self.notes.is_from(&path, &place.stored.snapshot)
                    && self
                        .notes
                        .stamp_after(&tags_key(&stack.name), &path)
                        .is_none_or(|then| self.other_images(stack).all(|id| then.contains(id)))
            })
        };
        let kept =
            self.catalog.places.iter().filter(|it| it.stacks.contains(&stack.name) && self.present.contains(&*it.path));
        let mut kept = kept.filter(|it| !stack.is_defined_by(&it.path)).peekable();
        self.with_own_data.contains(&*stack.name) && !(kept.peek().is_some() && kept.all(is_restored))
    }

    /// Sets aside the stacks that still have the very data which that night found suspect. They aren't recovered.
    pub(super) fn refuse_suspect_data(&mut self, loads: &[Load<'a>]) {
        let catalog = self.catalog;
        for (item, record, _) in catalog.ledger.suspects() {
            let place = catalog
                .places
                .iter()
                .find(|it| self.present.contains(it.path.as_str()) && catalog.describe(&it.path) == *item);
            let is_loaded =
                |name: &String| loads.iter().any(|it| it.databases.iter().any(|db| it.server.url(db) == *name));
            let database = catalog.databases().find(|(_, server, it)| server.url(it) == *item && !is_loaded(item));
            let key = place.and_then(|it| self.destination(&it.path));
            let key = key.or(database.map(|(_, server, it)| database_key(&server.container, &it.name)));
            if key.is_some_and(|key| !self.notes.has_since(catalog, &self.docker, &key)) {
                let problem = format!(
                    "{item} has data, which were suspect on that night, and a restore overwrites nothing. To get the good copy, take its \
                     stack down, and move them away. If they are right, name it in `accept`"
                );
                self.block(&record.groups, problem);
            }
        }
    }

    /// Sets aside the stacks whose folders have some files, but lack most of the saved ones: those of an application
    /// that was wiped or started too early, or a new home folder.
    pub(super) fn refuse_other_data(&mut self) -> Result<()> {
        let catalog = self.catalog;
        let kept = catalog.places.iter().filter(|it| it.kind == PlaceKind::Folder && self.present.contains(&*it.path));
        let kept = kept.filter_map(|it| Some((it, self.destination(&it.path)?, catalog.expected(it)?)));
        let kept = Vec::from_iter(kept.filter(|(place, path, _)| {
            !self.notes.is(path, DONE) && !place.stacks.iter().any(|stack| self.blocked.contains(stack))
        }));
        if kept.is_empty() {
            return Ok(());
        }
        let amounts = self.count_files(&Vec::from_iter(kept.iter().map(|(_, path, _)| path.as_str())))?;
        for ((place, _, expected), amount) in kept.into_iter().zip(amounts) {
            let Some(part) = expected.shortfall(amount) else { continue };
            let (name, Stored { snapshot, path, .. }) = (catalog.describe(&place.path), &place.stored);
            let problem = format!(
                "{name} has other data here, only {part}, and a restore overwrites nothing. Take its stack down, and move \
                 them away. Or fetch the saved ones with `restic restore {snapshot:.8} --include '{path}' --target FOLDER`, \
                 and copy them in. If they are right, name it in `accept`"
            );
            self.block(&place.stacks, problem);
        }
        Ok(())
    }

    /// Sets aside the stacks that would start without something that the backup lacks, such as a network share.
    pub(super) fn check_what_was_left_out(&mut self) -> Result<()> {
        let catalog = self.catalog;
        let is_due = |name: &String| catalog.stack(name).is_none_or(|it| !self.containers_to_start(it).is_empty());
        let due: Vec<_> = catalog.left_out.iter().filter(|it| it.stacks.iter().any(is_due)).collect();
        for lost in due.iter().filter(|it| it.is_lost) {
            self.block(&lost.stacks, format!("the backup lacks {}: {}", lost.what, lost.why));
        }
        if self.trial.is_some() {
            let paths = due.iter().map(|it| &it.what).filter(|what| crate::paths::is_usable(what));
            let job = Job::new("make_missing_folders").args(paths);
            return self
                .site
                .change("make empty folders for what isn't in the backup", kit::DOCKER, &[job])?
                .run()
                .map(drop);
        }
        let needed: Vec<_> =
            due.into_iter().filter(|it| it.is_needed && self.mounts.share_of(&it.what).is_none()).collect();
        let jobs: Vec<Job> = needed.iter().map(|it| Job::new("look_contents").arg(&it.what)).collect();
        for (left_out, ended) in needed.into_iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
            if Contents::read(ended)? != Contents::Files {
                let (what, why) = (&left_out.what, &left_out.why);
                let share = catalog.host.shares.iter().rfind(|(point, _)| crate::paths::is_in(what, point));
                let was = share.map(|(point, (kind, source))| format!(". It was `mount -t {kind} {source} {point}`"));
                let was = was.unwrap_or_default();
                self.block(
                    &left_out.stacks,
                    format!("{what} isn't in the backup ({why}): mount it or put it there first{was}"),
                );
            }
        }
        self.compare_hosts()
    }

    /// Warns of differences from the saved host that change where restored data are, or whose they are.
    fn compare_hosts(&self) -> Result<()> {
        let is_outside = |place: &&&Place| self.catalog.volume_of(&place.path).is_none();
        let disks = self.missing.iter().filter(is_outside).map(|place| &place.disk);
        for disk in BTreeSet::from_iter(disks.filter(|disk| !disk.is_empty() && !self.mounts.has(disk))) {
            warn!("{disk} was a disk of its own, and here it's on the disk of {}", self.mounts.point_of(disk));
        }
        if !self.missing.is_empty() {
            let paths = self.missing.iter().filter_map(|place| self.destination(&place.path));
            let unmounted = self.site.lines(Job::new("look_unmounted").args(paths))?;
            // An earlier step of a plan may mount it.
            ensure!(unmounted.is_empty() || !self.site.reads.is_empty(), "{}: mount it first", unmounted.join("; "));
        }
        if self.missing.is_empty() || self.catalog.owners.is_empty() {
            return Ok(());
        }
        for line in self.site.lines(Job::new("look_users"))? {
            let (name, uid) = line.split_once(':').unwrap_or_default();
            if let Some(saved) = self.catalog.owners.get(name).filter(|saved| saved.to_string() != uid) {
                warn!(
                    "{name} had the id {saved} and has {uid} here. Files keep their owners' ids, as containers need them"
                );
            }
        }
        Ok(())
    }
}

/// Returns the patterns of those paths that are in a folder.
pub(super) fn patterns_in<'p>(folder: &'p str, paths: &'p [(String, String)]) -> impl Iterator<Item = &'p String> {
    paths.iter().filter(move |(path, _)| is_below(path, folder)).map(|(_, pattern)| pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_has_no_data_is_restored() {
        use {Contents as C, FileKind as F, PlaceKind as P, Verdict as V};
        for (kind, saved, now, contents, verdict) in [
            (P::Folder, C::Empty, None, C::Empty, V::Restore),
            (P::Folder, C::Files, Some(F::Folder), C::Folders, V::Restore),
            (P::Folder, C::Files, Some(F::Link), C::Empty, V::Restore),
            (P::Folder, C::Folders, Some(F::Folder), C::Empty, V::Restore),
            (P::Folder, C::Folders, Some(F::Folder), C::Folders, V::Leave),
            (P::Folder, C::Empty, Some(F::Folder), C::Files, V::Keep),
            (P::Folder, C::Files, Some(F::File), C::Files, V::Keep),
            (P::File, C::Files, Some(F::Folder), C::Empty, V::Restore),
            (P::File, C::Files, Some(F::Folder), C::Files, V::Keep),
            (P::Sqlite, C::Files, Some(F::File), C::Files, V::Keep),
            (P::Link, C::Files, Some(F::Link), C::Files, V::Leave),
            (P::Link, C::Files, Some(F::Folder), C::Files, V::Keep),
        ] {
            let place = Place { kind, contents: saved, ..Place::default() };
            let file = now.map(|kind| File { kind, bytes: 1, modified: 0, inode: 0, uid: 0, owner: String::new() });
            assert_eq!(judge(&place, file.as_ref(), contents), verdict, "{kind:?} {saved:?} {now:?} {contents:?}");
        }
    }
}
