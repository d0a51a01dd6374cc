//! `look`: all that belongs to each Compose stack, in the terms of `backup/save`.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::catalog::{Catalog, PlaceKind, Server, Stack};
use crate::docker::Docker;
use crate::files::{self, Mounts};
use crate::jobs::{Site, kit};
use crate::paths::{Skip, is_in, is_system, outermost};
use crate::project::Project;
use crate::survey::{Picture, Wishes, survey};

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder of one stack. By default, all stacks that have containers, even if they're stopped.
    path: Option<TargetPath>,
    /// Names of stacks to skip.
    #[input(default)]
    except: Vec<String>,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Seen {
    /// The stacks.
    stacks: Vec<Found>,
    /// Stacks that can't be looked at, and why. With `path`, the step fails instead.
    failed: Vec<String>,
}

/// All that a stack consists of.
#[derive(Output)]
struct Found {
    /// Name of its host in the inventory.
    host: String,
    /// Name of its project.
    project: String,
    /// Its folder.
    path: String,
    /// Its Compose files, if Compose doesn't find them by itself.
    files: Vec<String>,
    /// Files and folders to save with `backup/save`. The databases' own files aren't among them.
    paths: Vec<String>,
    /// What to leave out of `paths`.
    exclude: Vec<String>,
    /// Volumes to save.
    volumes: Vec<String>,
    /// Databases to save.
    databases: Vec<String>,
    /// Containers to stop meanwhile, because their databases can't be copied safely in any other way.
    stop_containers: Vec<String>,
    /// Services whose databases are dumped, with the volume or folder that has their files. For `compose/databases`.
    servers: BTreeMap<String, String>,
    /// Services that are running.
    services: Vec<String>,
    /// The images in use, each with the address of exactly this version in its registry. For `compose/up`.
    images: BTreeMap<String, String>,
    /// Variables that its files use, but that have no value.
    unset: Vec<String>,
    /// What isn't saved, and why.
    not_saved: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Seen> {
    let machine = Machine::target("host")?;
    let (host, _) = Site::even_in_a_plan(&machine, kit::DOCKER)?;
    let [a, b, c, d, e] = Docker::jobs();
    let [a, b, c, d, e, mounts] = host.look_at([a, b, c, d, e, Mounts::job()])?;
    let docker = match Docker::read([a, b, c, d, e]) {
        Err(error) if wanted.path.is_none() => {
            let why = format!("all stacks of {}: {}", machine.name(), error.message());
            warn!("{why}");
            return Ok(Seen { stacks: Vec::new(), failed: vec![why] });
        }
        docker => docker?,
    };
    let mut folder = wanted.path.as_ref().map(|path| crate::paths::join("/", path));
    if let Some(path) = folder.clone().filter(|path| !docker.containers.iter().any(|it| it.folder == *path)) {
        folder = files::resolve(&host, &[&path])?.remove(&path);
    }
    let wishes = Wishes { only: folder.as_deref(), except: &wanted.except, ..Wishes::default() };
    let picture = survey(&host, &docker, &Mounts::read(mounts)?, &wishes)?;

    let mut seen = Seen { stacks: Vec::new(), failed: picture.problems.clone() };
    for stack in picture.catalog.stacks.iter().filter(|stack| folder.is_some() || !stack.containers.is_empty()) {
        match (&stack.project, picture.unreadable.get(&stack.name)) {
            (None, _) => warn!("{}: not saved: it belongs to no Compose project", stack.name),
            (Some(project), None) => seen.stacks.push(found(&picture, &docker, stack, project, machine.name())),
            (Some(project), Some(why)) => {
                seen.failed.push(format!("{}: Compose can't read the files of {}: {why}", stack.name, project.folder));
            }
        }
    }
    if let Some(path) = &folder {
        ensure!(seen.failed.is_empty(), "{}", seen.failed.join("; "));
        ensure!(!seen.stacks.is_empty(), "there is no folder {path}");
    }
    seen.failed.iter().for_each(|why| warn!("{why}"));
    for stack in &seen.stacks {
        stack.not_saved.iter().for_each(|what| warn!("{}: not saved: {what}", stack.project));
    }
    Ok(seen)
}

fn found(picture: &Picture, docker: &Docker, stack: &Stack, project: &Project, host: String) -> Found {
    let catalog = &picture.catalog;
    let own = || catalog.places.iter().filter(|place| place.stacks.contains(&stack.name));
    let is_dumped = |path: &str| catalog.servers().any(|server| mount_of(catalog, server) == Some(path));
    let paths = outermost(
        own()
            .filter(|it| it.kind != PlaceKind::Sqlite && catalog.volume_of(&it.path).is_none())
            .map(|it| it.path.as_str()),
    );
    let dumped =
        catalog.servers().filter_map(|server| mount_of(catalog, server)).map(|it| Skip::Contents(it.to_owned()));
    let skips: BTreeSet<Skip> = picture.skips.iter().cloned().chain(dumped).collect();

    let (mut volumes, mut not_saved) = (Vec::new(), Vec::new());
    for volume in own()
        .filter_map(|place| catalog.volume_of(&place.path).filter(|it| it.path == place.path && !is_dumped(&it.path)))
    {
        match &volume.anonymous {
            Some(_) => not_saved.push(format!(
                "{}: its volume has no name, and the next `down` loses it",
                catalog.describe(&volume.path)
            )),
            None => volumes.push(volume.name.clone()),
        }
    }
    let left_out = catalog.left_out.iter().filter(|it| it.stacks.contains(&stack.name) && !is_system(&it.what));
    not_saved.extend(left_out.map(|it| format!("{}: {}", it.what, it.why)));

    let is_named = |path: &str| catalog.volume_of(path).is_none_or(|volume| volume.anonymous.is_none());
    let mut databases = Vec::new();
    for server in &stack.servers {
        let filled =
            server.databases.iter().filter(|it| it.count > 0 || server.engine == crate::databases::Engine::Redis);
        databases.extend(filled.map(|database| server.engine.url(&server.container, &database.name)));
    }
    databases.extend(
        own().filter(|it| it.kind == PlaceKind::Sqlite && is_named(&it.path)).map(|it| catalog.sqlite_url(&it.path)),
    );
    let place = |server: &Server| match mount_of(catalog, server).filter(|path| is_named(path)) {
        Some(path) => {
            let volume = docker.volumes.iter().find(|volume| volume.data() == path);
            volume.map_or(path, |volume| &volume.name).to_owned()
        }
        None => String::new(),
    };
    let running: BTreeSet<&String> = stack.containers.iter().filter(|it| it.runs).map(|it| &it.service).collect();

    Found {
        host,
        project: project.name.clone(),
        path: project.folder.clone(),
        files: project.files.clone(),
        exclude: skips.iter().filter(|skip| paths.iter().any(|it| is_in(skip.path(), it))).map(Skip::pattern).collect(),
        paths: paths.into_iter().map(str::to_owned).collect(),
        volumes,
        databases,
        stop_containers: picture
            .holds
            .get(&stack.name)
            .iter()
            .flat_map(|hold| hold.containers.keys().cloned())
            .collect(),
        servers: stack
            .servers
            .iter()
            .flat_map(|it| it.services.iter().map(|service| (service.clone(), place(it))))
            .collect(),
        services: running.into_iter().cloned().collect(),
        images: stack
            .images
            .iter()
            .filter(|it| it.has_tag())
            .filter_map(|it| Some((it.name.clone(), it.digest.clone()?)))
            .collect(),
        unset: stack.unset.iter().cloned().collect(),
        not_saved,
    }
}

/// Returns the mount that has a server's files.
fn mount_of<'c>(catalog: &'c Catalog, server: &Server) -> Option<&'c str> {
    let files = server.files().next()?;
    catalog.places.iter().map(|place| place.path.as_str()).rfind(|path| is_in(files, path))
}
