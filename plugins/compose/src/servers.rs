//! `databases`: the database servers of a stack run alone, so that their dumps can be loaded before anybody uses them.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::databases::{Answer, Engine};
use crate::docker::{Container, Docker};
use crate::files::{self, Contents};
use crate::health::poll;
use crate::jobs::{Job, NOTES, Site, kit};
use crate::project::Project;
use crate::repository::seconds_now;
use crate::stack::{DataCheck, Stack, Start};
use crate::words::list;

/// The seconds for which a note that a server is new counts.
const NOTE_LIFE: i64 = 7 * 86400;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder of the stack.
    #[input(image = "compose-folder")]
    path: TargetPath,
    /// Name of its project.
    #[input(pattern = "^[a-z0-9][a-z0-9_-]*$")]
    project: String,
    /// Its Compose files. By default, those that Compose finds by itself.
    #[input(default)]
    files: Vec<String>,
    /// Services with databases, and the volume or folder that has their files, as in the output `servers` of `compose/look`: { db = "photos_db" }.
    servers: BTreeMap<String, String>,
    /// The databases to restore, named as in the output of `compose/look`.
    #[input(default)]
    databases: Vec<String>,
    /// Images to download in exactly this version if they're missing, such as { "postgres:17" = "postgres@sha256:..." }.
    #[input(default, image = "name", image_unless = ["newest_images"])]
    images: BTreeMap<String, String>,
    /// If the registry no longer has a version in `images`, uses whatever its tag stands for today.
    #[input(default = false)]
    newest_images: bool,
    /// Variables that are meant to have no value.
    #[input(default)]
    unset: Vec<String>,
    /// How long to wait until the servers are healthy. For more than 9 minutes, the step needs a `timeout`, too.
    #[input(default = "9m")]
    timeout: Period,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let services: Vec<String> = wanted.servers.keys().cloned().collect();
    let (name, folder) = (wanted.project.clone(), wanted.path.to_string());
    let project = Project { name, folder, files: wanted.files.clone(), ..Project::default() };
    let stack = Stack::open(&machine, project, BTreeMap::new(), &services)?;
    let facet =
        |place: &String| format!("{}:{place}", if place.starts_with('/') { "path" } else { "container:volume" });
    let reads = wanted.servers.values().map(facet).chain([stack.facet(), "compose:new".to_owned()]).collect();
    let site = Site { reads, ..stack.site.clone() };

    let (noted, empty) = match &stack.containers {
        Some(containers) => find_new(&site, &wanted, containers).if_known()?.unwrap_or_default(),
        None => Default::default(),
    };
    let notes: Vec<Job> =
        empty.iter().map(|service| Job::new("append_note").arg(note_name(&wanted, service)).arg("")).collect();
    let note = site.change(format!("note that {} begins with nothing", list(&empty)), kit::DOCKER, &notes)?;
    note.with(|change| change.alters(["compose:new"])).run_all()?;

    let places: Vec<String> = wanted.servers.values().cloned().collect();
    let containers = stack.start(&Start {
        images: &wanted.images,
        newest_images: wanted.newest_images,
        pull: false,
        build: false,
        remove_orphans: false,
        check: Some(DataCheck { new_volumes: &places, unset: &wanted.unset }),
        wait: Some(wanted.timeout),
        steady: Period::seconds(0),
        // As `backup` calls them.
        alters: wanted.databases.iter().map(|url| format!("database:{url}")).collect(),
    })?;
    if containers.is_empty() {
        site.depends_on([stack.facet()])?;
    }
    for service in noted.union(&empty) {
        clear(&site, &wanted, service, containers.iter().find(|container| container.service == *service))?;
    }
    Ok(())
}

/// Returns the name of the note that a service's server has nothing but what its image has made.
fn note_name(wanted: &Wanted, service: &str) -> String {
    format!("{}.{service}.new", wanted.project)
}

/// Returns the services that are noted as new, and those whose places are empty.
fn find_new(
    site: &Site<'_>,
    wanted: &Wanted,
    containers: &[Container],
) -> Result<(BTreeSet<String>, BTreeSet<String>)> {
    let path = |service: &String| format!("{NOTES}/{}", note_name(wanted, service));
    let notes = files::describe(site, &Vec::from_iter(wanted.servers.keys().map(path)))?;
    // If the rest of the stack has containers, somebody has started it without us, and the data are theirs.
    let is_ours = containers.iter().all(|container| wanted.servers.contains_key(&container.service));
    let is_noted = |it: &&String| {
        is_ours && notes.get(&path(it)).is_some_and(|note| seconds_now().saturating_sub(note.modified) < NOTE_LIFE)
    };
    let noted = wanted.servers.keys().filter(is_noted).cloned().collect();

    let [volumes] = site.look_at([Job::new("look_volumes")])?;
    let docker = Docker { volumes: volumes.json()?, ..Docker::default() };
    let mut empty = BTreeSet::new();
    for (service, place) in &wanted.servers {
        let own = || containers.iter().filter(|container| container.service == *service);
        let is_empty = |folder: &str| {
            site.look_at([Job::new("look_contents").arg(folder)])
                .and_then(|[it]| Contents::read(it))
                .map(|it| it < Contents::Files)
        };
        let has_nothing = match docker.volume(place) {
            // Redis writes no file until it saves.
            _ if own().any(Container::is_running) => false,
            _ if place.is_empty() => own().next().is_none(),
            _ if place.starts_with('/') => is_empty(place)?,
            Some(volume) => volume.foreign_kind().is_none() && is_empty(volume.data())?,
            None => true,
        };
        empty.extend(has_nothing.then(|| service.clone()));
    }
    Ok((noted, empty))
}

/// Drops what the image has made in a new server's databases. `container` is `None` in a plan.
fn clear(site: &Site<'_>, wanted: &Wanted, service: &str, container: Option<&Container>) -> Result<()> {
    let name = container.map_or("", |container| &container.name);
    // Compose 1 names containers differently.
    let is_its = |(_, server, _): &(Engine, &str, &str)| server.replace('_', "-") == name.replace('_', "-");
    let databases: Vec<_> = wanted.databases.iter().filter_map(|url| Engine::parse_url(url)).filter(is_its).collect();
    let mut job = Job::default();
    if let Some((engine, ..)) = databases.first() {
        // The container can be healthy while its image still sets the databases up.
        let mut answer = Err(Error::failed(""));
        poll(wanted.timeout, || {
            answer = site.look(kit::DATABASES, &[engine.ask(name)])?.pop().context("no answer").and_then(Answer::read);
            Ok(answer.as_ref().err().map(|error| error.message().to_owned()))
        })?;
        let answer = answer.context(format!("waiting for the image of {service} to set its databases up"))?;
        let filled = databases.iter().filter(|(_, _, it)| *engine != Engine::Redis && answer.count_of(it).is_some());
        job = filled.fold(job, |job, (_, _, database)| job.then(engine.function("clear_*")).arg(name).arg(database));
    }
    let job = job.then("remove_paths").arg(format!("{NOTES}/{}", note_name(wanted, service)));
    let change =
        site.change(format!("remove what the image of {service} made in its new databases"), kit::DATABASES, &[job])?;
    change.with(|change| change.alters(["compose:new"])).run_all().map(drop)
}
