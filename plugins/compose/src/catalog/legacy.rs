//! Reads the backups of the first compose-save: a snapshot for each stack, and one with a list of them.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use super::{Catalog, Container, Database, FORMAT, Image, LeftOut, Place, PlaceKind, Server, Stack, Stored, Volume};
use crate::databases::Engine;
use crate::paths::join;
use crate::project::Project;

/// The path of the list.
pub(crate) const LIST: &str = runbook_backup_core::STACK_LIST;

/// A stack in the list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Listed {
    pub(crate) project: String,
    path: String,
    files: Vec<String>,
    /// The volume or folder of each service with a dumped database. It's empty for a volume without a name.
    servers: BTreeMap<String, String>,
    /// The services that ran.
    services: Vec<String>,
    images: BTreeMap<String, String>,
    unset: BTreeSet<String>,
    not_saved: Vec<String>,
}

pub(crate) fn empty_catalog() -> Catalog {
    Catalog { format: FORMAT, ..Catalog::default() }
}

/// Adds a stack to the catalog. `manifest` has the lines with which `backup/save` describes its snapshot.
pub(crate) fn add_stack(catalog: &mut Catalog, listed: &Listed, snapshot: &str, manifest: &[String]) {
    let name = &listed.project;
    let mut stack = StackReader { catalog, name, snapshot };
    let mut dumps = Vec::new();
    for line in manifest {
        match line.split('\t').collect::<Vec<_>>()[..] {
            ["path", path] => stack.add_place(&join("/", path), PlaceKind::Unknown, &join("/", path)),
            ["volume", volume, folder, ref arguments @ ..] => stack.add_volume(volume, folder, arguments),
            ["database", url, folder] => dumps.push((url, folder)),
            _ => {}
        }
    }
    let mut servers: Vec<Server> = Vec::new();
    for (url, folder) in dumps {
        if let Some(file) = url.strip_prefix("sqlite://") {
            stack.add_sqlite(file, folder);
        } else if let Some((engine, container, database)) = Engine::parse_url(url) {
            let dump = stack.stored(folder);
            if !servers.iter().any(|server| server.container == container) {
                let (container, settings) = (container.to_owned(), dump.clone());
                let (services, folders, entries, databases) = Default::default();
                servers.push(Server { engine, container, services, folders, entries, settings, databases });
            }
            let database = Database { name: database.to_owned(), count: 1, dump };
            servers
                .iter_mut()
                .filter(|it| it.container == container)
                .for_each(|it| it.databases.push(database.clone()));
        }
    }
    assign_services(&mut servers, listed);
    for server in &mut servers {
        server.folders =
            server.services.iter().filter_map(|service| stack.folder_of(&listed.servers[service])).collect();
    }
    for left_out in &listed.not_saved {
        let (what, why) = left_out.split_once(": ").unwrap_or((left_out, ""));
        let is_needed = what.starts_with('/') && why.contains("another machine");
        catalog.left_out.push(LeftOut {
            what: what.into(),
            why: why.into(),
            is_needed,
            is_lost: false,
            stacks: [name.clone()].into(),
        });
    }

    let container = |service: &String| Container {
        name: format!("{name}-{service}-1"),
        service: service.clone(),
        number: "1".to_owned(),
        runs: true,
        ..Container::default()
    };
    let image = |(name, digest): (&String, &String)| Image {
        name: name.clone(),
        digest: Some(digest.clone()),
        ..Image::default()
    };
    let files = listed.files.iter().map(|file| join(&listed.path, file)).collect();
    catalog.stacks.push(Stack {
        name: name.clone(),
        project: Some(Project { name: name.clone(), folder: listed.path.clone(), files, ..Project::default() }),
        is_as_its_files: true,
        unset: listed.unset.clone(),
        containers: listed.services.iter().map(container).collect(),
        images: listed.images.iter().map(image).collect(),
        servers,
        ..Stack::default()
    });
    catalog.places.sort_by(|a, b| a.path.cmp(&b.path));
}

/// Finds the service of each server. The list names servers by service, and the dumps name them by container.
fn assign_services(servers: &mut [Server], listed: &Listed) {
    let mut free: Vec<&String> = listed.servers.keys().collect();
    for server in servers.iter_mut() {
        let plain = |name: &str| name.replace('_', "-");
        let is_its = |service: &&String| plain(&server.container) == plain(&format!("{}-{service}-1", listed.project));
        server.services.extend(free.iter().position(is_its).map(|at| free.remove(at).clone()));
    }
    // A container with a name of its own may be any of the rest, so these start together and count as one.
    for server in servers.iter_mut().filter(|server| server.services.is_empty()) {
        server.services = free.iter().map(|service| (*service).clone()).collect();
    }
}

struct StackReader<'a> {
    catalog: &'a mut Catalog,
    name: &'a str,
    snapshot: &'a str,
}

impl StackReader<'_> {
    fn stored(&self, path: &str) -> Stored {
        Stored { snapshot: self.snapshot.to_owned(), ..Stored::at(path) }
    }

    fn add_place(&mut self, path: &str, kind: PlaceKind, stored: &str) {
        if self.catalog.place(path).is_none() {
            self.catalog.places.push(Place {
                path: path.to_owned(),
                kind,
                stored: self.stored(stored),
                ..Place::default()
            });
        }
        let places = self.catalog.places.iter_mut().filter(|place| place.path == path);
        places.for_each(|place| place.stacks.extend([self.name.to_owned()]));
    }

    fn add_volume(&mut self, name: &str, folder: &str, arguments: &[&str]) {
        let bound = arguments.iter().find_map(|argument| argument.strip_prefix("--opt=device=/"));
        self.add_place(&bound.map_or(folder.to_owned(), |path| join("/", path)), PlaceKind::Folder, folder);
        let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        self.note_volume(name, if bound.is_some() { "" } else { folder }, Some(arguments));
    }

    fn note_volume(&mut self, name: &str, path: &str, arguments: Option<Vec<String>>) {
        if !self.catalog.volumes.iter().any(|volume| volume.name == name) {
            self.catalog.volumes.push(Volume { name: name.into(), path: path.into(), arguments, ..Volume::default() });
        }
        let volumes = self.catalog.volumes.iter_mut().filter(|volume| volume.name == name);
        volumes.for_each(|volume| volume.stacks.extend([self.name.to_owned()]));
    }

    /// Adds a database that is named by a path, or by a volume and a path in it.
    fn add_sqlite(&mut self, file: &str, folder: &str) {
        let (volume, rest) = file.split_once('/').unwrap_or_default();
        let saved = self.catalog.places.iter().find(|it| it.stored.path.ends_with(&format!("/{volume}/_data")));
        let root = if volume.is_empty() { Some("/") } else { saved.map(|place| place.path.as_str()) };
        if let Some(path) = root.map(|root| join(root, rest)) {
            self.add_place(&path, PlaceKind::Sqlite, folder);
        }
    }

    /// Returns the folder that a server fills. Its volume wasn't saved, so Compose creates that.
    fn folder_of(&mut self, place: &str) -> Option<String> {
        if place.is_empty() || place.starts_with('/') {
            return (!place.is_empty()).then(|| join("/", place));
        }
        let folder = format!("/var/lib/docker/volumes/{place}/_data");
        self.note_volume(place, &folder, None);
        self.catalog.volumes.iter().find(|volume| volume.name == place).map(|volume| volume.path.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_stack_becomes_places_volumes_and_servers() {
        let servers = json!({ "cache": "", "database": "/srv/photos/db", "queue": "photos_queue" });
        let listed =
            json!({ "project": "photos", "path": "/srv/photos", "servers": servers, "services": ["database"] });
        let manifest = [
            "path\t/srv/photos",
            "volume\tgit\t/d/volumes/git/_data\t--label=a=b\t--opt=device=/mnt/git\t--opt=o=bind",
            "database\tpostgres://pg/photos\t/dumps/1",
            "database\tpostgres://pg/more\t/dumps/2",
            "database\tredis://photos_queue_1\t/dumps/3",
            "database\tsqlite://git/a/b.db\t/dumps/4",
        ];
        let mut catalog = empty_catalog();
        add_stack(&mut catalog, &serde_json::from_value(listed).unwrap(), "ab12", &manifest.map(str::to_owned));

        let places = Vec::from_iter(catalog.places.iter().map(|it| (it.path.as_str(), it.stored.path.as_str())));
        let git = ("/mnt/git", "/d/volumes/git/_data");
        assert_eq!(places, [git, ("/mnt/git/a/b.db", "/dumps/4"), ("/srv/photos", "/srv/photos")]);
        let [pg, queue] = &catalog.stacks[0].servers[..] else { panic!("{catalog:?}") };
        assert_eq!(
            (pg.services.join(" "), pg.folders.join(" "), pg.databases.len()),
            ("cache database".into(), "/srv/photos/db".into(), 2)
        );
        assert_eq!(
            (queue.services.join(" "), catalog.describe(&queue.folders[0])),
            ("queue".into(), "the volume photos_queue".into())
        );
    }
}
