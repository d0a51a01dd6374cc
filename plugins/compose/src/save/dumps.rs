//! Dumps the databases of a Docker host. One that fails, or doesn't fit on the disk, keeps nothing else from being saved.

use std::collections::BTreeSet;

use runbook_backup_core::measure::RESERVE;
use runbook_sdk::prelude::*;

use super::FINISH;
use crate::catalog::earlier::Earlier;
use crate::catalog::{LeftOut, Place, PlaceKind, Server, Stored};
use crate::databases::Engine;
use crate::docker::Docker;
use crate::files::Contents;
use crate::jobs::{Job, NOTES, Site, kit};
use crate::paths::{is_in, join, parent, rebase};
use crate::restore::notes::Notes;
use crate::survey::Picture;
use crate::words::{list, size};

const NO_ROOM: &str = "Make room, or name a folder on another disk as `scratch`";

/// Has the dumps written below `scratch`, unless that is empty.
pub(super) fn move_to_scratch(picture: &mut Picture, scratch: &str, name: &str) {
    if scratch.is_empty() {
        return;
    }
    let (from, to) = (picture.own_folders[0].clone(), join(scratch, &format!("runbook-dumps-{name}")));
    // A recovery would leave the dumps among that stack's data.
    if let Some(place) = picture.catalog.places.iter().find(|it| is_in(&to, &it.path)) {
        picture.warnings.push(format!("`scratch` isn't used, since it's in {}, which a stack has", place.path));
        return;
    }
    let settings = join(&from, "settings");
    for stored in picture.catalog.stored_mut().filter(|it| is_in(&it.path, &from) && !is_in(&it.path, &settings)) {
        stored.path = rebase(&stored.path, &from, &to);
    }
    picture.own_folders.push(to);
}

/// Writes the dumps. What can't be dumped becomes a problem, and is saved in the next best way. Returns false in a plan.
pub(super) fn write(
    host: &Site<'_>,
    docker: &Docker,
    picture: &mut Picture,
    notes: &Notes,
    earlier: Option<&Earlier<'_>>,
) -> Result<bool> {
    let facets = picture.own_facets();
    let Picture { catalog, problems, warnings, own_folders, writers, .. } = picture;
    let change = |summary: &str, kit, jobs: &[Job]| {
        host.change(summary, kit, jobs)?.with(|it| it.repeats().alters(facets.clone())).run()
    };
    let mut prepare = Job::new("remove_paths").args(&*own_folders);
    prepare.add("make_private_folder", [NOTES]);
    own_folders.iter().for_each(|folder| prepare.add("make_private_folder", [folder]));
    prepare.add("save_settings", [join(&own_folders[0], "settings")]);
    prepare.add("flush_brokers", [""; 0]);
    prepare.add("look_free", own_folders.last());
    let prepared = change("note the settings of the containers", kit::DOCKER, &[prepare])?;
    let is_plan = prepared.is_none();
    let lines = prepared.into_iter().flatten().next().unwrap_or_default().ok()?;
    let free = lines.last().and_then(|line| line.parse().ok()).unwrap_or_else(|| {
        if !is_plan {
            warn!("the free room for the dumps can't be read, so they may fill the disk");
        }
        u64::MAX
    });
    for broker in lines.iter().filter_map(|line| docker.container(line.strip_prefix("unflushed ")?)) {
        let Some((stack, _)) = catalog.containers().find(|(_, it)| it.name == broker.name) else { continue };
        catalog.left_out.push(LeftOut {
            what: format!("the messages that {} has in memory", broker.name),
            why: "Mosquitto doesn't write them to a mount: see `persistence` in its settings".to_owned(),
            stacks: [stack.name.clone()].into(),
            ..LeftOut::default()
        });
    }

    let before = |server: &Server| earlier.and_then(|earlier| earlier.server(&server.container));
    let last_size = |server: &Server| before(server).map_or(0, |it| it.stored().map(|it| it.bytes).sum());
    let too_large = too_large(catalog.servers().map(|it| (last_size(it), it.container.clone())).collect(), free);
    let fits = |server: &&Server| !too_large.contains(&server.container);
    let is_sqlite = |place: &Place| place.kind == PlaceKind::Sqlite;
    let (servers, files) = (catalog.servers().filter(fits), catalog.places.iter().filter(|place| is_sqlite(place)));
    let (names, jobs): (Vec<String>, Vec<Job>) = servers
        .map(|it| (it.container.clone(), dump_job(it)))
        .chain(files.map(|it| (catalog.describe(&it.path), Job::of("dump_sqlite", [&it.path, &it.stored.path]))))
        .unzip();
    let Some(results) = change(&format!("dump {}", list(&names)), kit::DATABASES, &jobs)? else {
        return host.depends_on(facets).map(|()| false);
    };

    let (mut results, mut leftovers) = (results.into_iter(), Vec::new());
    let mut as_files = Vec::new();
    for stack in &mut catalog.stacks {
        for mut server in std::mem::take(&mut stack.servers) {
            let is_unfinished = notes.is_loading(&server.container) && server.engine != Engine::Redis;
            let dumped = match fits(&&server) {
                true => results.next().unwrap_or_default().ok().map_err(|error| error.message().to_owned()),
                false => Err(format!(
                    "its last dump had {}, too much for the {} that are free. {NO_ROOM}",
                    size(last_size(&server)),
                    size(free)
                )),
            };
            let why = match dumped {
                _ if is_unfinished => format!("a recovery hasn't finished loading it: {FINISH}"),
                Err(why) => why,
                Ok(lines) => {
                    let sizes = lines.iter().filter_map(|line| line.parse().ok());
                    server.databases.iter_mut().zip(sizes).for_each(|(database, bytes)| database.dump.bytes = bytes);
                    stack.servers.push(server);
                    continue;
                }
            };
            leftovers.push(parent(&server.settings.path));
            let before = before(&server);
            if before.is_none() && !is_unfinished && catalog.pauses == Some(true) && server.files().next().is_some() {
                warnings.push(format!(
                    "{} can't be dumped, so it's stopped while its files are read: {why}",
                    server.container
                ));
                as_files.push((stack.name.clone(), server));
                continue;
            }
            let instead = if before.is_some() {
                "A recovery takes its last dump. `hold` can stop its stack, and save its files"
            } else {
                "There is no earlier dump"
            };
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
    let mut plain = Vec::new();
    for (file, ended) in catalog.places.iter_mut().filter(|place| is_sqlite(place)).zip(results) {
        let Some(why) = ended.failure() else { continue };
        let is_locked = why.contains("database is locked");
        let was_whole = earlier.and_then(|it| it.catalog.place(&file.path)).is_some_and(is_sqlite);
        let mut own = writers.values().filter(|it| it.folders.iter().any(|folder| is_in(&file.path, folder)));
        if !is_locked && was_whole {
            problems.push(format!("{} is only copied as it is, while it may be in use: {why}", file.path));
        } else {
            plain.push(file.path.clone());
            if !is_locked || !own.all(|it| it.is_paused) {
                warnings.push(format!("{} is copied as a plain file: {why}", file.path));
            }
        }
        leftovers.push(file.stored.path.clone());
        (file.kind, file.stored) = (PlaceKind::File, Stored::at(&file.path));
    }
    // As parts of their folders, they stay with their logs.
    let folders =
        Vec::from_iter(catalog.places.iter().filter(|it| it.kind == PlaceKind::Folder).map(|it| it.path.clone()));
    catalog.places.retain(|it| !plain.contains(&it.path) || !folders.iter().any(|folder| is_in(&it.path, folder)));
    if !leftovers.is_empty() {
        let remove = Job::of("look_free", own_folders.last()).then("remove_paths").args(leftovers);
        let removed = change("remove the dumps that have failed", kit::DOCKER, &[remove])?;
        let lines = removed.into_iter().flatten().next().unwrap_or_default().ok()?;
        if lines.concat().parse().is_ok_and(|free: u64| free < RESERVE) {
            problems.push(format!("the disk for the dumps is full. {NO_ROOM}"));
        }
    }
    as_files.into_iter().for_each(|(stack, server)| save_as_files(picture, docker, &stack, &server));
    Ok(!is_plan)
}

/// Has a server's own files saved, while it stands still.
fn save_as_files(picture: &mut Picture, docker: &Docker, stack: &str, server: &Server) {
    let Some(container) = docker.container(&server.container) else { return };
    picture.skips.retain(|skip| !server.skips().any(|own| own == *skip));
    let mut folders = BTreeSet::new();
    for path in server.files() {
        if let Some(place) = picture.catalog.places.iter_mut().rfind(|it| is_in(path, &it.path)) {
            place.contents = Contents::Files;
            folders.insert(place.path.clone());
        }
    }
    picture.hold(docker, stack, container, folders);
}

/// Returns the servers whose dumps won't fit, by their last sizes. The small ones come first. A full disk would also
/// stop the live databases.
fn too_large(mut servers: Vec<(u64, String)>, free: u64) -> Vec<String> {
    let mut needed = RESERVE;
    servers.sort();
    servers.retain(|(bytes, _)| {
        needed = needed.saturating_add(*bytes);
        *bytes > 0 && needed > free
    });
    servers.into_iter().map(|(_, name)| name).collect()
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
