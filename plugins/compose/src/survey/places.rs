//! Turns mounts and named files into the places of a catalog, or names why they are left out.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use super::Survey;
use crate::catalog::{self, EXCLUDED, Place, PlaceKind, SYSTEM, Stored};
use crate::docker::Volume;
use crate::files::{self, Contents, File, FileKind};
use crate::jobs::{Job, NOTES, kit};
use crate::paths::{self, Skip, is_below, is_in, is_system, is_usable};
use crate::words::count;

type Stacks = BTreeSet<String>;

impl Survey<'_> {
    pub(super) fn find_places(&mut self) -> Result<()> {
        self.add_volumes();
        let bind_mounts =
            self.docker.containers.iter().flat_map(|it| it.mounts.iter().map(move |mount| (&it.name, mount)));
        for (container, mount) in bind_mounts.filter(|(_, mount)| mount.kind == "bind") {
            if let Some(stack) = self.stack_of.get(container) {
                self.wanted.entry(paths::join("/", &mount.source)).or_default().insert(stack.clone());
            }
        }
        self.drop_what_cannot_be_looked_at();

        let real = self.resolve_all()?;
        let excluded = self.read_exclusions(&real);
        let mut wanted: BTreeMap<String, Stacks> = BTreeMap::new();
        for (path, stacks) in self.wanted.iter().chain(&self.defining) {
            wanted.entry(real[path].clone()).or_default().extend(stacks.iter().cloned());
        }
        let mounted: BTreeSet<String> = self.wanted.keys().map(|path| real[path].clone()).collect();
        self.add_links(&real, &mut wanted)?;
        wanted.retain(|path, stacks| self.is_saved(path, stacks, mounted.contains(path)));
        self.skip_excepted_databases(&real, &wanted);
        self.add_inner_mounts(&mut wanted);

        let files = files::describe(self.site, &Vec::from_iter(wanted.keys()))?;
        for (path, stacks) in wanted {
            match files.get(&path) {
                Some(file) => self.add_place(path, stacks, file, &excluded),
                None if mounted.contains(&path) && self.is_mounted_by_a_container(&stacks) => {
                    self.leave_out(path, catalog::MISSING, &stacks);
                }
                None => {}
            }
        }
        self.note_versions(&real, &files);
        self.find_files_in_memory()?;
        self.find_holes(&excluded)
    }

    fn is_mounted_by_a_container(&self, stacks: &Stacks) -> bool {
        stacks.is_empty() || self.stack_of.values().any(|stack| stacks.contains(stack))
    }

    /// Adds each volume to the catalog, and its data to the wanted paths.
    fn add_volumes(&mut self) {
        let docker = self.docker;
        let mut unused = 0;
        for volume in &docker.volumes {
            let mounts = docker.containers.iter().flat_map(|it| it.mounts.iter().map(move |mount| (it, mount)));
            let users: Vec<_> = mounts.filter(|(_, mount)| mount.name == volume.name).collect();
            let mut stacks: Stacks = users.iter().filter_map(|(it, _)| self.stack_of.get(&it.name).cloned()).collect();
            stacks.extend(self.down_volumes.get(&volume.name).into_iter().flatten().cloned());
            stacks.extend(volume.project().filter(|it| self.picture.catalog.stack(it).is_some()).map(str::to_owned));
            let is_excepted = |name: &str| self.wishes.except.iter().any(|it| it == name);
            let is_of_others = !users.is_empty() || volume.project().is_some_and(is_excepted);
            if stacks.is_empty() && is_of_others {
                continue;
            }
            let lasting = users.iter().filter(|(it, _)| !it.is_one_off() && it.orchestrator.is_empty());
            let owner = lasting.min_by_key(|(container, _)| container.volumes_from.len());
            if volume.is_anonymous() && owner.is_none() {
                unused += 1;
                continue;
            }
            match volume.foreign_kind() {
                None => self.wanted.entry(volume.data().to_owned()).or_default().extend(stacks.iter().cloned()),
                Some("tmpfs") => {}
                Some(kind) => {
                    let why = format!("its data aren't in a folder of this host: {kind}");
                    self.leave_out(format!("the volume {}", volume.name), why, &stacks);
                }
            }
            let anonymous =
                owner.filter(|_| volume.is_anonymous()).map(|(it, mount)| (it.name.clone(), mount.destination.clone()));
            let names_it = |source: &String| source.split(':').next() == Some(&volume.name);
            let is_in_settings = anonymous.is_some() && owner.is_some_and(|(it, _)| it.sources.iter().any(names_it));
            let saved = catalog::Volume { anonymous, is_in_settings, stacks, ..self.record_volume(volume) };
            self.picture.catalog.volumes.push(saved);
        }
        if unused > 0 {
            self.leave_out(
                format!("{} without a name", count(unused, "volume")),
                "no lasting container uses them",
                &Stacks::new(),
            );
        }
    }

    fn record_volume(&self, volume: &Volume) -> catalog::Volume {
        // Compose offers to delete a volume whose hash differs, which it may in another version.
        let labels = volume.labels.iter().filter(|(key, _)| *key != "com.docker.compose.config-hash");
        let labels = labels.map(|(key, value)| format!("--label={key}={value}"));
        let is_foreign = volume.foreign_kind().is_some();
        let options = format!("{}/settings/{}.volume", self.wishes.data_folder, volume.name);
        catalog::Volume {
            name: volume.name.clone(),
            path: if is_foreign || volume.bound_folder().is_some() { String::new() } else { volume.path.clone() },
            is_foreign,
            arguments: Some(labels.chain([format!("--driver={}", volume.driver)]).collect()),
            options: volume.has_options.then(|| Stored::at(options)),
            ..catalog::Volume::default()
        }
    }

    /// Drops the paths that scripts can't take, and those on shares, where even a look may hang.
    fn drop_what_cannot_be_looked_at(&mut self) {
        for (path, stacks) in std::mem::take(&mut self.wanted) {
            if !is_usable(&path) {
                self.picture.problems.push(format!("{path:?} isn't saved: its name has a line break or a tab"));
            } else if self.is_saved(&path, &stacks, true) {
                self.wanted.insert(path, stacks);
            }
        }
        let mut defining = std::mem::take(&mut self.defining);
        defining.retain(|path, stacks| is_usable(path) && self.is_saved(path, stacks, false));
        self.defining = defining;
    }

    /// False for a path of the system or on a share, which is then named as left out.
    fn is_saved(&mut self, path: &str, stacks: &Stacks, is_mounted: bool) -> bool {
        let root = &self.docker.root;
        let is_dockers = is_in(path, root) && !is_below(path, &format!("{root}/volumes"));
        if let Some(share) = self.mounts.share_of(path) {
            let what = if is_mounted { path } else { self.mounts.point_of(path) };
            self.leave_out(what, format!("on another machine: {share}"), stacks).is_needed = true;
            return false;
        }
        let mut projects = self.picture.catalog.stacks.iter().filter_map(|stack| stack.project.as_ref());
        let is_missed = is_mounted || projects.any(|project| project.files.iter().any(|file| file == path));
        if is_missed && (is_system(path) || is_dockers) {
            self.leave_out(path, SYSTEM, stacks);
        }
        !is_system(path) && !is_dockers
    }

    /// Returns the real path of each path in question, and puts the real ones into the catalog.
    fn resolve_all(&mut self) -> Result<BTreeMap<String, String>> {
        let Survey { wanted, defining, excepted, written, wishes, picture, docker, mounts, .. } = self;
        let excluded = wishes.exclude.iter().filter_map(|entry| excluded_path(entry));
        let own = wishes.repository.into_iter().chain([docker.root.as_str()]);
        let mut all: BTreeSet<String> = excluded.chain(own).map(str::to_owned).collect();
        all.extend(wanted.keys().chain(defining.keys()).cloned());

        let servers = picture.catalog.stacks.iter_mut().flat_map(|stack| &mut stack.servers);
        let mut named: Vec<&mut String> = servers.flat_map(|it| it.folders.iter_mut().chain(&mut it.entries)).collect();
        named.extend(picture.catalog.volumes.iter_mut().map(|volume| &mut volume.path).filter(|path| !path.is_empty()));
        all.extend(excepted.iter().cloned());
        all.extend(named.iter().map(|path| (**path).clone()));
        all.extend(written.values().flatten().cloned());

        let (asked, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| is_usable(it) && mounts.share_of(it).is_none());
        let mut real = files::resolve(self.site, &asked)?;
        real.extend(others.into_iter().map(|path| (path.clone(), path)));
        named.into_iter().for_each(|path| *path = real[path.as_str()].clone());
        let held = picture.holds.values_mut().map(|it| &mut it.folders);
        for folders in held.chain(picture.writers.values_mut().map(|it| &mut it.folders)).chain(written.values_mut()) {
            *folders = folders.iter().map(|folder| real[folder].clone()).collect();
        }
        Ok(real)
    }

    /// Adds what stays out of the snapshots. Returns the paths that the user has excluded.
    fn read_exclusions(&mut self, real: &BTreeMap<String, String>) -> Vec<String> {
        let mut excluded = Vec::new();
        for entry in self.wishes.exclude {
            let volume = self.picture.catalog.volumes.iter().find(|volume| volume.name == *entry);
            let bound = self.docker.volume(entry).and_then(Volume::bound_folder).and_then(|folder| real.get(folder));
            if let Some(path) = excluded_path(entry) {
                excluded.push(real[path].clone());
            } else if let Some(volume) = volume {
                excluded.extend(bound.cloned().or(Some(volume.path.clone())).filter(|path| !path.is_empty()));
            } else if entry.contains('*') {
                self.picture.patterns.push(entry.clone());
                self.leave_out(entry, EXCLUDED, &Stacks::new());
            } else {
                self.picture
                    .warnings
                    .push(format!("`exclude` has {entry:?}, which is no volume, absolute path or pattern with *"));
            }
        }
        for path in &excluded {
            let what = self.picture.catalog.describe(path);
            self.leave_out(what, EXCLUDED, &Stacks::new());
        }
        let Survey { picture, wishes, docker, .. } = self;
        picture.skips.extend(excluded.iter().cloned().map(Skip::Entry));
        picture.skips.extend(picture.catalog.servers().flat_map(catalog::Server::skips));
        picture.skips.push(Skip::Contents(real[&docker.root].clone()));
        picture.skips.extend(wishes.repository.map(|folder| Skip::Entry(real[folder].clone())));
        picture.skips.push(Skip::Entry(NOTES.to_owned()));
        excluded
    }

    /// Leaves out the folders of databases in excepted stacks, where another stack mounts a folder above them.
    fn skip_excepted_databases(&mut self, real: &BTreeMap<String, String>, wanted: &BTreeMap<String, Stacks>) {
        for folder in self.excepted.clone().iter().map(|folder| &real[folder]) {
            if wanted.keys().any(|it| is_below(folder, it)) && !wanted.keys().any(|it| is_in(it, folder)) {
                self.picture.skips.push(Skip::Contents(folder.clone()));
                self.leave_out(folder, "a database in `except` writes to it", &Stacks::new());
            }
        }
    }

    /// Adds the symbolic links on the way to the wanted paths.
    fn add_links(&self, real: &BTreeMap<String, String>, wanted: &mut BTreeMap<String, Stacks>) -> Result<()> {
        let is_in_volume = |path: &str| is_in(path, &self.docker.root);
        let all = self.wanted.iter().chain(&self.defining);
        let linked: Vec<_> =
            all.filter(|(path, _)| real[*path] != **path && !is_system(&real[*path]) && !is_in_volume(path)).collect();
        let jobs: Vec<Job> = linked.iter().map(|(path, _)| Job::new("look_links").arg(path)).collect();
        for ((path, stacks), ended) in linked.iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
            for link in
                ended.ok().context(format!("following the links of {path}"))?.into_iter().filter(|it| is_usable(it))
            {
                wanted.entry(link).or_default().extend(stacks.iter().cloned());
            }
        }
        Ok(())
    }

    /// Makes a place of each disk that is mounted inside another place, and leaves out shares there.
    fn add_inner_mounts(&mut self, wanted: &mut BTreeMap<String, Stacks>) {
        let mounts = self.mounts;
        for (folder, stacks) in wanted.clone() {
            let is_skipped = |point: &&str| self.picture.skips.iter().any(|it| it.covers(point) && !it.covers(&folder));
            for point in mounts.below(&folder).filter(|point| !is_skipped(point)).collect::<Vec<_>>() {
                if mounts.is_virtual(point) || !is_usable(point) || !self.is_saved(point, &stacks, true) {
                    self.picture.skips.push(Skip::Contents(point.to_owned()));
                } else {
                    wanted.entry(point.to_owned()).or_default().extend(stacks.iter().cloned());
                }
            }
        }
    }

    fn add_place(&mut self, path: String, stacks: Stacks, file: &File, excluded: &[String]) {
        let is_excluded = excluded.iter().any(|folder| is_in(&path, folder));
        let is_repository = self.wishes.repository.is_some_and(|folder| is_in(&path, folder));
        let matches_pattern = self.picture.patterns.iter().any(|pattern| paths::matches(pattern, &path));
        let kind = match file.kind {
            FileKind::Special => Err(SYSTEM),
            _ if is_repository => Err("it's the repository"),
            _ if matches_pattern => Err(EXCLUDED),
            FileKind::File if is_excluded => Err(EXCLUDED),
            FileKind::File => Ok(PlaceKind::File),
            FileKind::Link => Ok(PlaceKind::Link),
            FileKind::Folder => Ok(PlaceKind::Folder),
        };
        let kind = match kind {
            Ok(kind) => kind,
            // Docker would make a folder in place of a file.
            Err(why) => return self.leave_out(path, why, &stacks).is_needed = file.kind == FileKind::File,
        };
        let is_excluded = is_excluded && kind == PlaceKind::Folder;
        if is_excluded {
            let what = self.picture.catalog.describe(&path);
            self.leave_out(what, EXCLUDED, &stacks);
            self.picture.skips.push(Skip::Contents(path.clone()));
        }
        if (1000..60000).contains(&file.uid) && file.owner != "UNKNOWN" {
            self.picture.catalog.owners.insert(file.owner.clone(), file.uid);
        }
        let stored = Stored { bytes: file.bytes, ..Stored::at(&path) };
        let disk = self.mounts.point_of(&path).to_owned();
        let contents = if is_excluded { Contents::Empty } else { Contents::Files };
        self.picture.catalog.places.push(Place {
            path,
            kind,
            stored,
            contents,
            disk,
            stacks,
            is_excluded,
            ..Place::default()
        });
    }

    /// Notes the versions of the files that define each stack.
    fn note_versions(&mut self, real: &BTreeMap<String, String>, files: &BTreeMap<String, File>) {
        for (path, stacks) in &self.defining {
            let Some(file) = files.get(&real[path]).filter(|file| file.kind == FileKind::File) else { continue };
            for stack in self.picture.catalog.stacks.iter_mut().filter(|stack| stacks.contains(&stack.name)) {
                stack.definition.insert(real[path].clone(), file.version());
            }
        }
    }
}

/// Returns the path that an entry of `exclude` names, unless it's a volume or a pattern.
fn excluded_path(entry: &str) -> Option<&str> {
    let path = entry.trim_end_matches("/**").trim_end_matches("/*");
    (is_usable(path) && !path.contains('*')).then_some(path)
}
