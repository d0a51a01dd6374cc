//! Makes the snapshots of a backup: one for each stack that has to be stopped, and then the one with the catalog.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::measure::Amount;
use runbook_backup_core::repository::BackupSummary;
use runbook_backup_core::snapshots::{NEEDS_TAG, UPDATE_TAG};
use runbook_sdk::prelude::*;

use crate::catalog::copies::Copies;
use crate::catalog::{Catalog, PlaceKind, data_folder};
use crate::jobs::{Ended, Job, Site, kit};
use crate::paths::{Skip, exclusions, is_in, literal, outermost};
use crate::repository::{CATCHES_UP_TAG, INCOMPLETE_TAG, PART_TAG, Repository, Snapshots, TAGS, restic_error};
use crate::survey::{Hold, Picture, folder_name};
use crate::words::{list, size};

/// A snapshot that has been made.
pub(super) struct Made {
    pub(super) id: String,
    /// The bytes that were new to the repository.
    pub(super) added: u64,
    /// The files that it lacks, because they couldn't be read.
    unread: Vec<String>,
    /// The number of its files, without dumps and settings, if restic has said it.
    files: Option<u64>,
}

/// Makes the snapshots. Returns the one with the catalog, or `None` in a plan. `good` stands in for suspect items.
pub(super) fn make(
    host: &Site<'_>,
    repository: &Repository<'_>,
    all: &Snapshots,
    picture: &mut Picture,
    good: Copies,
) -> Result<Option<Made>> {
    let maker = Maker { host, repository, all };
    // The jobs clean up by themselves, unless they are killed. Dumps may have secrets.
    let clean_up = Job::of("remove_paths", &picture.own_folders).then("release_containers");
    let summary =
        if picture.holds.is_empty() { "remove the dumps" } else { "remove the dumps, and start what is stopped" };
    let clean_up = host.change(summary, kit::DOCKER, &[clean_up])?;
    clean_up.with(|change| change.repeats().alters(picture.own_facets()).at_step_end()).run()?;

    let mut made_parts = Vec::new();
    for stack in picture.holds.keys().cloned().collect::<Vec<_>>() {
        made_parts.extend(maker.make_part(&stack, picture)?);
    }
    let Some(mut made) = maker.make_main(picture, good)? else { return Ok(None) };
    let (mut lacks, changed) = super::moment::catch_up(repository, picture, &made.id)?;
    lacks.extend(maker.compare(&made, "", &picture.catalog, &changed)?);
    for mut part in made_parts {
        lacks.extend(maker.compare(&part, &part.id, &picture.catalog, &changed)?);
        made.added += part.added;
        made.unread.append(&mut part.unread);
    }
    if !made.unread.is_empty() {
        lacks.push(format!("these files can't be read: {}", list(made.unread.iter().take(20))));
    }
    if !lacks.is_empty() {
        picture.problems.append(&mut lacks);
        repository.mark_incomplete(&made.id)?;
    }
    Ok(Some(made))
}

struct Maker<'a> {
    host: &'a Site<'a>,
    repository: &'a Repository<'a>,
    all: &'a Snapshots,
}

impl Maker<'_> {
    /// Saves the folders of a stack's held containers, unless an earlier part has them.
    fn make_part(&self, stack: &str, picture: &mut Picture) -> Result<Option<Made>> {
        let own = &picture.holds[stack];
        let is_held = |path: &str| own.folders.iter().any(|folder| is_in(path, folder));
        let paths: Vec<String> = unsaved(&picture.catalog).filter(|path| is_held(path)).map(str::to_owned).collect();
        if paths.is_empty() {
            return Ok(None);
        }
        // The containers of another stack may write to the same folders.
        let overlaps =
            |hold: &&Hold| hold.folders.iter().any(|it| paths.iter().any(|path| is_in(it, path) || is_in(path, it)));
        let held: Vec<(&String, &bool)> =
            picture.holds.values().filter(overlaps).flat_map(|hold| &hold.containers).collect();
        let mut job = Job::new("wait_for_repository");
        for (container, is_paused) in &held {
            job = job.then("hold_container").arg(if **is_paused { "pause" } else { "stop" }).arg(container);
        }
        let name = format!("{}.{stack}", self.repository.key.name);
        job = job.and(self.back_up(&name, &[PART_TAG], &Vec::from_iter(paths.iter().map(String::as_str)), picture));

        let described = outermost(paths.iter().map(String::as_str)).into_iter().map(|it| picture.catalog.describe(it));
        let summary =
            format!("save {}; {} stopped meanwhile", list(described), list(held.iter().map(|(name, _)| name)));
        let change = self.repository.site.long_change(summary, kit::DOCKER, &[job])?;
        let ended = change.with(|it| it.repeats().alters([self.repository.facet()])).run()?.and_then(|mut it| it.pop());
        // If a container doesn't start again, the job fails after it has made the snapshot.
        let made = match &ended {
            Some(ended) if ended.code != 0 && !ended.lines.is_empty() => {
                picture.problems.push(restic_error(ended));
                Some(Self::read(&Ended { code: 0, ..ended.clone() })?)
            }
            ended => ended.as_ref().map(Self::read).transpose()?,
        };
        let id = made.as_ref().map_or("planned", |made| &made.id);
        let places = picture.catalog.places.iter_mut().filter(|place| paths.contains(&place.path));
        places.for_each(|place| id.clone_into(&mut place.stored.snapshot));
        Ok(made)
    }

    fn make_main(&self, picture: &Picture, good: Copies) -> Result<Option<Made>> {
        let (catalog, name) = (&picture.catalog, &self.repository.key.name);
        let folder = data_folder(name);
        let paths: Vec<&str> = unsaved(catalog).chain(picture.own_folders.iter().map(String::as_str)).collect();
        let job = Job::new("copy_file").arg("{saved-catalog}").arg(format!("{folder}/catalog.json"));
        let job = job.then("copy_file").arg("{saved-manifest}").arg(format!("{folder}/manifest"));
        let mut stored = catalog.clone();
        stored.suspect = stored.exchange(good);
        let needs = BTreeSet::from_iter(stored.stored_mut().map(|it| format!("--tag={NEEDS_TAG}{:.8}", it.snapshot)));
        let job = job.and(self.back_up(name, &TAGS, &paths, picture)).args(needs);
        let job = job.then("remember_backup").arg("{saved-catalog}").then("look_file_count").args(&picture.own_folders);

        let bytes = catalog.places.iter().filter(|it| it.stored.snapshot.is_empty()).map(|it| it.stored.bytes).sum();
        let stacks = catalog.stacks.iter().filter(|stack| stack.as_of.is_none()).map(|stack| &stack.name);
        let summary = format!("save {} with {} of files as {name}: {}", catalog.summary(), size(bytes), list(stacks));
        let command = self.repository.site.change_command(kit::DOCKER, &[job])?.follow();
        let command = command.temporary_file("saved-catalog", serde_json::to_string(&stored)?);
        let command = command.temporary_file("saved-manifest", manifest(catalog));
        let batch = self.host.batch(summary.trim_end_matches(": "), command, 1);
        let ended = batch.with(|change| change.repeats().alters([self.repository.facet()])).run()?;
        ended.and_then(|mut ended| ended.pop()).map(|ended| Self::read(&ended)).transpose()
    }

    /// Returns the call of restic for some of the places.
    fn back_up(&self, name: &str, tags: &[&str], paths: &[&str], picture: &Picture) -> Job {
        let mut skips = picture.skips.clone();
        for place in &picture.catalog.places {
            if place.kind == PlaceKind::Sqlite && place.stored.snapshot.is_empty() {
                skips.extend(["", "-wal", "-shm", "-journal"].map(|end| Skip::Entry(format!("{}{end}", place.path))));
            } else if !place.stored.snapshot.is_empty()
                && picture.holds.values().any(|it| it.folders.contains(&place.path))
            {
                skips.push(Skip::Contents(place.path.clone()));
            }
        }
        // Any pattern makes restic a tenth slower. A killed restore leaves its folder at the top of a disk.
        let has_disk = picture.catalog.places.iter().any(|it| paths.iter().any(|path| is_in(&it.disk, path)));
        let mut patterns = [exclusions(&skips, paths), picture.patterns.clone()].concat();
        if has_disk || !patterns.is_empty() {
            // No pattern of the user's may hit the dumps and the catalog.
            patterns.push(".runbook-restore".to_owned());
            patterns.extend(picture.own_folders.iter().map(|folder| format!("!{}", literal(folder))));
        }
        // restic would only take the last snapshot with the same paths, and otherwise read all files again.
        let parent = self.all.0.iter().rfind(|it| it.host == name && tags.iter().all(|tag| it.has_tag(tag)));
        let own_tags = picture.catalog.ledger.tags().into_iter().chain([self.all.next_tag(name)]);
        let updates = picture.updates.iter().map(|it| format!("{UPDATE_TAG}{it}"));
        let own_tags = own_tags.chain(picture.catalog.ledger.totals_tag()).chain(updates);
        Job::new("back_up")
            .args(parent.and(picture.catalog.ledger.scan_option()))
            .arg(format!("--host={name}"))
            .args(tags.iter().map(|tag| format!("--tag={tag}")))
            .args((tags == TAGS && !picture.problems.is_empty()).then(|| format!("--tag={INCOMPLETE_TAG}")))
            .args((tags == TAGS && super::moment::is_due(picture)).then(|| format!("--tag={CATCHES_UP_TAG}")))
            .args(own_tags.filter(|_| tags == TAGS).map(|tag| format!("--tag={tag}")))
            .args(parent.map(|parent| format!("--parent={}", parent.id)))
            .args(patterns.iter().map(|pattern| format!("--exclude={pattern}")))
            .args(outermost(paths.iter().copied()))
    }

    /// Says what a snapshot lacks of the places that refer to it as `id`. It's only listed if restic's count differs.
    fn compare(
        &self,
        made: &Made,
        id: &str,
        catalog: &Catalog,
        changed: &BTreeMap<String, Amount>,
    ) -> Result<Vec<String>> {
        let places = Vec::from_iter(catalog.places.iter().filter(|it| it.stored.snapshot == id));
        let record = |path: &str| catalog.ledger.items.get(&catalog.describe(path)).filter(|it| it.good.is_none());
        let files = places.iter().filter_map(|place| record(&place.path)).map(|it| it.measure.all.files);
        if made.files == Some(files.fold(0, u64::saturating_add)) {
            return Ok(Vec::new());
        }
        let amounts =
            self.repository.amounts(&made.id, &Vec::from_iter(places.iter().map(|it| it.stored.path.as_str())))?;
        let lacks = places.iter().zip(amounts).filter_map(|(place, amount)| {
            // restic misses a folder that is renamed meanwhile, and the night's changes have it.
            let late = changed.get(&folder_name(&place.stored.path)).copied().unwrap_or_default();
            let amount = Amount {
                files: amount.files.saturating_add(late.files),
                bytes: amount.bytes.saturating_add(late.bytes),
            };
            let shortfall = record(&place.path)?.expected()?.shortfall(amount)?;
            Some(format!("of {}, the snapshot has only {shortfall}", catalog.describe(&place.path)))
        });
        Ok(lacks.collect())
    }

    /// Reads the result of `back_up`.
    fn read(ended: &Ended) -> Result<Made> {
        ensure!(ended.code == 0, "nothing was saved: {}", restic_error(ended));
        let own = ended.lines.last().and_then(|line| line.strip_prefix("files ")?.parse::<u64>().ok());
        let BackupSummary { id, added, files } = BackupSummary::read(&ended.lines)?;
        let after = |word: &'static str| ended.lines.iter().filter_map(move |line| line.strip_prefix(word));
        let mut unread = Vec::from_iter(after("unread ").map(str::to_owned));
        let dropped = list(BTreeSet::from_iter(after("dropped ")));
        unread.extend((!dropped.is_empty()).then(|| format!("{dropped}, since {}", runbook_backup_core::TOO_OLD)));
        let files = files.and_then(|files| files.checked_sub(own.unwrap_or_default()));
        Ok(Made { id, added, unread, files })
    }
}

/// Returns the paths of the places that are saved as files, and have no snapshot yet.
fn unsaved(catalog: &Catalog) -> impl Iterator<Item = &str> {
    let places = catalog.places.iter().filter(|it| it.kind != PlaceKind::Sqlite && it.stored.snapshot.is_empty());
    places.map(|place| place.path.as_str())
}

/// Describes the snapshot in the format of the plugin `backup`, so that `backup/restore` can replace single parts.
fn manifest(catalog: &Catalog) -> String {
    let files = unsaved(catalog).filter(|path| catalog.volume_of(path).is_none());
    let mut lines: Vec<String> = outermost(files).into_iter().map(|path| format!("path\t{path}")).collect();
    for volume in
        catalog.volumes.iter().filter(|it| it.anonymous.is_none() && unsaved(catalog).any(|path| path == it.path))
    {
        let arguments =
            volume.arguments.iter().flatten().filter(|it| !it.contains(['\t', '\n'])).map(|it| format!("\t{it}"));
        lines.push(format!("volume\t{}\t{}{}", volume.name, volume.path, String::from_iter(arguments)));
    }
    for server in catalog.servers() {
        for database in server.databases.iter().filter(|it| it.count > 0 && it.dump.snapshot.is_empty()) {
            lines.push(format!(
                "database\t{}\t{}",
                server.engine.url(&server.container, &database.name),
                database.dump.path
            ));
        }
    }
    for file in catalog.places.iter().filter(|it| it.kind == PlaceKind::Sqlite && it.stored.snapshot.is_empty()) {
        lines.push(format!("database\t{}\t{}", catalog.sqlite_url(&file.path), file.stored.path));
    }
    lines.join("\n") + "\n"
}
