//! `save`: saves everything that runs on a Docker host as one snapshot.
//!
//! Only a stack with containers that have to be stopped gets a snapshot of its own, with just their folders.

mod snapshots;

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use crate::catalog::earlier::{Earlier, Findings};
use crate::catalog::{Catalog, LeftOut, Place, PlaceKind, Server, Stored, data_folder};
use crate::databases::Engine;
use crate::docker::Docker;
use crate::files::Mounts;
use crate::jobs::{Ended, Job, Kit, NOTES, Site};
use crate::paths::is_below;
use crate::repository::{Repository, Snapshot, Snapshots, seconds_now, wanted_with_key};
use crate::restore::notes::Notes;
use crate::survey::{Picture, Wishes, left_out_lines, survey};
use crate::words::{list, size};

const FINISH: &str = "resume it or run it again. To give it up, remove /var/lib/runbook-compose/restores";

wanted_with_key! {
    /// Names of stacks to leave out. A container that belongs to no Compose project is a stack of its own.
    #[input(default)]
    except: Vec<String>,
    /// What to leave out of the stacks: absolute paths such as "/mnt/media", names of volumes, or patterns such as "*.tmp".
    #[input(default)]
    exclude: Vec<String>,
}

/// What later steps can refer to. In a plan nobody sees it.
#[derive(Default, Output)]
pub(crate) struct Saved {
    /// ID of the snapshot.
    snapshot: String,
    /// Names of the stacks in it.
    stacks: Vec<String>,
    /// Bytes that were new to the repository.
    added: u64,
    /// What isn't saved, and why.
    not_saved: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Saved> {
    let machine = Machine::target("host")?;
    let (host, _) = Site::even_in_a_plan(&machine)?;
    let repository = Repository::new(&host, wanted.key());
    let (name, began) = (&wanted.name, seconds_now());

    let [a, b, c, d, e] = Docker::jobs();
    let last_backup = Job::new("look_note").arg("last-backup");
    let looks = [Repository::snapshots_job(), a, b, c, d, e, Mounts::job(), Notes::job(), last_backup];
    let [snapshots, a, b, c, d, e, mounts, notes, last_backup] = repository.site.look_at(looks)?;
    let snapshots = repository.snapshots_if_any(&snapshots)?;
    let (docker, mounts, notes) = (Docker::read([a, b, c, d, e])?, Mounts::read(mounts)?, Notes::read(notes)?);
    if let Some(path) = notes.unfinished_move() {
        fail!("a recovery broke off while it restored {path}: {FINISH}");
    }
    let is_new = snapshots.is_none();
    let snapshots = snapshots.unwrap_or_default();
    let last = last_catalog(&repository, &snapshots, last_backup)?;

    let folder = data_folder(name);
    let (except, exclude, earlier) = (&wanted.except, &wanted.exclude, last.as_ref().map(|(catalog, _)| catalog));
    let wishes = Wishes { only: None, except, exclude, repository: repository.folder(), data_folder: &folder, earlier };
    let mut picture = survey(&host, &docker, &mounts, &wishes)?;
    let still_there = earlier.map(|it| still_there(&host, it, &picture)).transpose()?.unwrap_or_default();
    let ids = snapshots.0.iter().map(|snapshot| snapshot.id.as_str()).collect();
    let earlier = last.as_ref().map(|(catalog, time)| Earlier { catalog, time, snapshots: ids, still_there });

    if is_new {
        let create = repository.site.change("create the repository", Kit::Docker, &[Job::new("create_repository")])?;
        create.with(|change| change.repeats().alters([repository.facet()])).run_all()?;
    }
    dump(&host, &folder, &mut picture, &notes, earlier.as_ref())?;
    let mut findings = Findings::default();
    if let Some(earlier) = &earlier {
        earlier.add_lost_stacks(&mut picture.catalog, except, &mut findings);
        earlier.add_unmounted_places(&mut picture.catalog, &mounts, &mut findings);
    }
    picture.problems.append(&mut findings.problems);
    let made = snapshots::make(&host, &repository, &snapshots, &mut picture)?;

    let not_saved = left_out_lines(&picture.catalog.left_out);
    not_saved.iter().for_each(|line| warn!("not saved: {line}"));
    let warnings =
        picture.warnings.iter().cloned().chain(findings.warnings).chain(images_without_source(&picture.catalog));
    warnings.for_each(|warning| warn!("{warning}"));
    let Some(made) = made else {
        picture.problems.iter().for_each(|problem| warn!("{problem}"));
        return repository.receipt_to_come().map(|()| Saved::default());
    };
    ensure!(
        picture.problems.is_empty(),
        "the backup is incomplete; the rest is saved:\n{}",
        picture.problems.join("\n")
    );
    let Catalog { stacks, places, .. } = &picture.catalog;
    if stacks.iter().any(|stack| stack.as_of.is_none()) || places.iter().any(|place| place.stored.snapshot.is_empty()) {
        repository.receipt(&made.id, &began.to_string(), "by the time of the snapshot")?;
    } else {
        warn!("not saved: anything, since root's Docker has no containers or volumes. Rootless Docker isn't supported");
    }
    let stacks = picture.catalog.stacks.into_iter().map(|stack| stack.name).collect();
    Ok(Saved { snapshot: made.id, stacks, added: made.added, not_saved })
}

/// Returns the earlier places that no stack names any more, but that have data inside a place of tonight.
fn still_there(host: &Site<'_>, earlier: &Catalog, picture: &Picture) -> Result<BTreeSet<String>> {
    let is_saved = |path: &&String| {
        let is_inside = picture.catalog.places.iter().any(|place| is_below(path, &place.path));
        is_inside && picture.catalog.place(path).is_none() && !picture.skips.iter().any(|skip| skip.covers(path))
    };
    let paths: Vec<&String> = earlier.places.iter().map(|place| &place.path).filter(is_saved).collect();
    let jobs: Vec<Job> = paths.iter().map(|path| Job::new("look_has_files").arg(path)).collect();
    let results = host.look(Kit::Docker, &jobs)?;
    Ok(paths.into_iter().zip(results).filter(|(_, ended)| !ended.lines.is_empty()).map(|(it, _)| it.clone()).collect())
}

/// Returns the catalog of the last backup, with its time. The host usually has a copy, which saves a start of restic.
fn last_catalog(repository: &Repository<'_>, all: &Snapshots, copy: Ended) -> Result<Option<(Catalog, String)>> {
    let Some(last): Option<&Snapshot> = all.backups(&repository.key.name).next_back() else { return Ok(None) };
    let lines = copy.ok()?;
    let copy = lines.split_first().filter(|(id, _)| !id.is_empty() && last.id.starts_with(*id));
    let catalog = match copy.map(|(_, text)| Catalog::parse(&text.join("\n"), &last.id)) {
        Some(Ok(catalog)) => Ok(catalog),
        _ => repository.catalog(last, all),
    };
    match catalog {
        Ok(catalog) => Ok(Some((catalog, last.minute()))),
        // A damaged backup is a reason to make a new one.
        Err(error) if error.kind() == Kind::Failed => {
            warn!("stacks that have vanished since the last backup aren't noticed: {}", error.message());
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Writes the dumps into `folder`. What can't be dumped becomes a problem, and is saved in the next best way.
fn dump(
    host: &Site<'_>,
    folder: &str,
    picture: &mut Picture,
    notes: &Notes,
    earlier: Option<&Earlier<'_>>,
) -> Result<()> {
    let prepare = Job::new("release_containers").then("remove_paths").arg(folder);
    let prepare = prepare.then("make_private_folder").arg(NOTES).then("make_private_folder").arg(folder);
    let prepare = prepare.then("save_settings").arg(format!("{folder}/settings"));
    host.change("note the settings of the containers", Kit::Docker, &[prepare])?
        .with(|it| it.repeats().alters([format!("path:{folder}")]))
        .run_all()?;

    let Picture { catalog, problems, .. } = picture;
    let is_sqlite = |place: &Place| place.kind == PlaceKind::Sqlite;
    let files = catalog.places.iter().filter(|place| is_sqlite(place));
    let mut names: Vec<String> = catalog.servers().map(|server| server.container.clone()).collect();
    names.extend(files.clone().map(|file| catalog.describe(&file.path)));
    let sqlite = files.map(|file| Job::new("dump_sqlite").arg(&file.path).arg(&file.stored.path));
    let jobs: Vec<Job> = catalog.servers().map(dump_job).chain(sqlite).collect();
    let change = host.change(format!("dump {}", list(&names)), Kit::Databases, &jobs)?;
    let Some(results) = change.with(|it| it.repeats().alters([format!("path:{folder}")])).run()? else { return Ok(()) };

    let mut results = results.into_iter();
    for stack in &mut catalog.stacks {
        for (mut server, ended) in std::mem::take(&mut stack.servers).into_iter().zip(results.by_ref()) {
            let is_unfinished = notes.is_loading(&server.container) && server.engine != Engine::Redis;
            let unfinished = is_unfinished.then(|| format!("a recovery hasn't finished loading it: {FINISH}"));
            let Some(why) = unfinished.or(ended.failure()) else {
                let sizes = ended.lines.iter().filter_map(|line| line.parse().ok());
                server.databases.iter_mut().zip(sizes).for_each(|(database, bytes)| database.dump.bytes = bytes);
                stack.servers.push(server);
                continue;
            };
            let before = earlier.and_then(|earlier| earlier.server(&server.container));
            let instead = if before.is_some() { "A recovery takes its last dump" } else { "There is no earlier dump" };
            problems.push(format!("{} isn't saved: {why}. {instead}", server.container));
            match before {
                Some(before) => {
                    stack.servers.push(Server { folders: server.folders, entries: server.entries, ..before.clone() })
                }
                None => {
                    let what = format!("the databases of {}", server.container);
                    catalog.left_out.push(LeftOut::lost(what, "they couldn't be dumped", &stack.name));
                }
            }
        }
    }
    for (file, ended) in catalog.places.iter_mut().filter(|place| is_sqlite(place)).zip(results) {
        if let Some(why) = ended.failure() {
            problems.push(format!("{} is only copied as it is, while it may be in use: {why}", file.path));
            (file.kind, file.stored) = (PlaceKind::File, Stored::at(&file.path));
        }
    }
    Ok(())
}

/// Returns the job that dumps a server. It prints the size of each database's dump.
fn dump_job(server: &Server) -> Job {
    let call = |function: &str, stored: &Stored| {
        Job::new(server.engine.function(function)).arg(&server.container).arg(&stored.path)
    };
    let mut job = call("dump_*_server", &server.settings);
    for database in &server.databases {
        job = job.and(call("dump_*", &database.dump)).arg(&database.name).then("look_bytes").arg(&database.dump.path);
    }
    job
}

/// Returns a warning about the images of running containers that no registry has.
fn images_without_source(catalog: &Catalog) -> Option<String> {
    let mut images: Vec<String> = Vec::new();
    for (stack, container) in catalog.containers().filter(|(stack, it)| it.runs && stack.as_of.is_none()) {
        let image = stack.images.iter().find(|image| image.id == container.image_id && image.digest.is_none());
        images.extend(
            image.map(|image| format!("{} ({})", image.name, size(image.bytes))).filter(|it| !images.contains(it)),
        );
    }
    let what = "no registry has them. Unless a Compose file builds them, keep them with `docker save`";
    (!images.is_empty()).then(|| format!("not saved: the images {}: {what}", list(images)))
}
