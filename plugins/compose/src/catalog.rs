//! The catalog of a backup: what a Docker host had, and where that is in the repository.
//!
//! It's stored as JSON in each snapshot, so a field may be added, but never renamed or removed. Everything is named by
//! its path on the saved host, also what is in volumes.

pub(crate) mod copies;
pub(crate) mod earlier;
pub(crate) mod legacy;

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::ledger::Ledger;
use runbook_backup_core::measure::Measure;
pub(crate) use runbook_backup_core::repository::data_folder;
use runbook_sdk::prelude::*;

use self::copies::Copies;
use crate::databases::Engine;
use crate::docker::{Network, PROJECT_LABEL};
use crate::files::Contents;
use crate::host::Host;
use crate::paths::{Skip, is_in};
use crate::project::Project;
use crate::repository::{Snapshot, Snapshots};
use crate::words::count;

/// The version of the format. A program refuses later ones.
pub(crate) const FORMAT: u32 = 1;

/// The reason for leaving out a mount that every host has by itself.
pub(crate) const SYSTEM: &str = "part of the host's system";

/// The reason for leaving out a file below /run, which its owner has chosen to keep off all disks.
pub(crate) const IN_MEMORY: &str = "it's only in memory";

/// The reason for leaving out a mount whose source is gone.
pub(crate) const MISSING: &str = "it doesn't exist";

/// The reasons for leaving out what the user has named.
pub(crate) const EXCLUDED: &str = "in `exclude`";
pub(crate) const EXCEPTED: &str = "in `except`";

/// The room that a restore into a sandbox leaves to the live stacks.
const RESERVE: u64 = 256 << 20;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Catalog {
    pub(crate) format: u32,
    /// Identifies the installation of Docker.
    pub(crate) docker_id: String,
    pub(crate) stacks: Vec<Stack>,
    /// Sorted by path.
    pub(crate) places: Vec<Place>,
    pub(crate) volumes: Vec<Volume>,
    pub(crate) networks: Vec<Network>,
    pub(crate) left_out: Vec<LeftOut>,
    /// The ids of the people who own places, by their login names.
    pub(crate) owners: BTreeMap<String, u32>,
    /// The measures of the last good copies. Older backups have none.
    pub(crate) ledger: Ledger,
    /// The number of lines that the host's notes of restores had.
    pub(crate) notes: usize,
    /// This night's own copies of suspect items.
    pub(crate) suspect: Copies,
    /// The suspect items that it has this night's copies of, since their good night couldn't be read.
    pub(crate) without_good_copy: Vec<String>,
    pub(crate) host: Host,
    /// The user's lasting answers, or `None` before there is one: whether containers are paused, and which images are saved.
    pub(crate) pauses: Option<bool>,
    pub(crate) saved_images: Option<SavedImages>,
    /// The stored paths that a test restore has no room for.
    #[serde(skip)]
    pub(crate) unfetched: Vec<String>,
    /// The servers of the stacks that [`Catalog::only`] has taken out.
    #[serde(skip)]
    pub(crate) other_servers: Vec<Server>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SavedImages {
    All,
    /// Those that no registry has.
    Local,
    None,
}

/// Data that a stack could write to, and that the user has excluded.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Hole {
    pub(crate) path: String,
    /// If there is one, only the files below `path` that match it.
    pub(crate) pattern: Option<String>,
    /// The number of files that fill it. They're counted for a pattern, and for a stack that syncs. Otherwise, one is enough.
    pub(crate) files: u64,
}

impl Hole {
    pub(crate) fn name(&self, catalog: &Catalog) -> String {
        self.pattern.clone().unwrap_or_else(|| catalog.describe(&self.path))
    }
}

/// A file or folder in a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stored {
    /// In the stored catalog, it's empty for the catalog's own snapshot.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) snapshot: String,
    pub(crate) path: String,
    /// The room that it needs on a disk, without the places inside it.
    #[serde(default)]
    pub(crate) bytes: u64,
}

impl Stored {
    /// Returns a path in the snapshot that is being made.
    pub(crate) fn at(path: impl Into<String>) -> Self {
        Self { path: path.into(), ..Self::default() }
    }
}

/// A Compose project, or a container that belongs to none.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stack {
    pub(crate) name: String,
    pub(crate) project: Option<Project>,
    /// True if Compose makes the same containers from the project's files. Otherwise, they're made from their settings.
    pub(crate) is_as_its_files: bool,
    /// The files that define it, each with its [version](crate::files::File::version).
    pub(crate) definition: BTreeMap<String, String>,
    /// The variables that its files use, but that have no value.
    pub(crate) unset: BTreeSet<String>,
    /// Empty if it's down.
    pub(crate) containers: Vec<Container>,
    pub(crate) images: Vec<Image>,
    pub(crate) servers: Vec<Server>,
    /// The time of the backup that it comes from, if that is an earlier one.
    pub(crate) as_of: Option<String>,
    /// The reason for that. `None` if only its data have vanished, or if the backup doesn't say.
    pub(crate) absence: Option<Absence>,
    pub(crate) holes: BTreeSet<Hole>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Absence {
    /// It was removed or renamed, while the host went on.
    Removed,
    /// It was lost with its host, and hasn't come back.
    Lost,
}

impl Stack {
    /// True if it keeps files the same on other devices, and takes one that its index has and its folder lacks for deleted.
    pub(crate) fn syncs(&self) -> bool {
        let words = ["syncthing", "resilio", "rslsync", "btsync", "seafile-client", "dropbox", "onedrive", "unison"];
        self.images.iter().any(|image| words.iter().any(|word| image.name.contains(word)))
    }

    /// True if a running container has this image.
    pub(crate) fn runs(&self, image: &Image) -> bool {
        self.containers.iter().any(|it| it.runs && it.image_id == image.id)
    }

    /// True if the path is its folder, or one of the files that define it.
    pub(crate) fn is_defined_by(&self, path: &str) -> bool {
        self.definition.contains_key(path) || self.project.as_ref().is_some_and(|project| project.folder == path)
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) service: String,
    pub(crate) number: String,
    /// The name and the id of its image.
    pub(crate) image: String,
    pub(crate) image_id: String,
    pub(crate) runs: bool,
    /// True if it was unhealthy or kept restarting. A restore then doesn't wait for it.
    pub(crate) was_unwell: bool,
    /// True if it has a database, so that it starts before the other stacks in its networks.
    pub(crate) has_database: bool,
    /// Its settings as Docker has them, with their secrets.
    pub(crate) settings: Option<Stored>,
    /// True if its host name isn't one that Docker has chosen.
    pub(crate) has_hostname: bool,
    /// Members of its `HostConfig` that refer to other containers, with names in place of ids.
    pub(crate) references: BTreeMap<String, Value>,
    /// The containers whose namespaces or volumes it uses. They have to exist first.
    pub(crate) needs: Vec<String>,
    /// The containers of its stack that start before it.
    pub(crate) after: Vec<String>,
    /// True if a service that it depends on had no container, as after `docker container prune`.
    pub(crate) lacks_dependency: bool,
    /// The one that it was created in comes first.
    pub(crate) networks: Vec<Endpoint>,
    pub(crate) devices: Vec<String>,
    pub(crate) needs_gpu: bool,
    /// The ports on which it listened, such as "80/tcp". It only works if it does that again.
    pub(crate) ports: Vec<String>,
    /// Those of them that weren't bound to a loopback address.
    pub(crate) reachable_ports: Vec<String>,
    /// The address and the port on the host, for each one that it publishes.
    pub(crate) published: Vec<(String, String)>,
    /// The ports of other containers to which any night has seen it connect.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) called_ports: BTreeSet<String>,
}

impl Container {
    /// Returns the ports at which containers outside of its own networks can reach it.
    pub(crate) fn ports_for_others(&self) -> impl Iterator<Item = &String> {
        let is_open = self.networks.iter().all(|it| matches!(&*it.network, "host" | "bridge"));
        self.published.iter().map(|(_, port)| port).chain(self.ports.iter().filter(move |_| is_open))
    }

    /// Returns the command that prints its saved settings, for a message.
    pub(crate) fn settings_command(&self) -> Option<String> {
        self.settings.as_ref().map(|it| format!("`restic dump {:.8} {}`", it.snapshot, it.path))
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Endpoint {
    pub(crate) network: String,
    pub(crate) aliases: Vec<String>,
    /// Its fixed addresses, or empty.
    pub(crate) ipv4: String,
    pub(crate) ipv6: String,
    pub(crate) mac: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Image {
    pub(crate) name: String,
    pub(crate) id: String,
    /// The address of exactly this image in a registry.
    pub(crate) digest: Option<String>,
    pub(crate) bytes: u64,
    /// True if `name` stood for another image by then.
    pub(crate) is_superseded: bool,
    /// True if Compose has built it on the host.
    pub(crate) is_built: bool,
    /// Such as "amd64". Empty if it's unknown, or if the host ran it with an emulator.
    pub(crate) architecture: String,
    /// Its copy in the repository.
    pub(crate) stored: Option<Stored>,
}

impl Image {
    /// True if its name is a tag, and not a digest or an id.
    pub(crate) fn has_tag(&self) -> bool {
        let is_id = !self.id.is_empty() && self.name.len() >= 12 && self.id.contains(&self.name);
        !is_id && !self.name.contains('@')
    }
}

/// A database server that was dumped.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Server {
    pub(crate) engine: Engine,
    pub(crate) container: String,
    /// Its service. An old backup may leave open which of several it is.
    pub(crate) services: Vec<String>,
    /// The folders on the host that it fills, and single files of it. None of these are in a snapshot.
    pub(crate) folders: Vec<String>,
    pub(crate) entries: Vec<String>,
    /// Its users and settings.
    pub(crate) settings: Stored,
    pub(crate) databases: Vec<Database>,
}

impl Server {
    pub(crate) fn runs_in(&self, container: &Container) -> bool {
        self.container == container.name || container.image.is_empty() && self.services.contains(&container.service)
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &String> {
        self.folders.iter().chain(&self.entries)
    }

    pub(crate) fn skips(&self) -> impl Iterator<Item = Skip> {
        self.folders.iter().cloned().map(Skip::Contents).chain(self.entries.iter().cloned().map(Skip::Entry))
    }

    pub(crate) fn url(&self, database: &Database) -> String {
        self.engine.url(&self.container, &database.name)
    }

    fn stored_mut(&mut self) -> impl Iterator<Item = &mut Stored> {
        self.databases.iter_mut().map(|database| &mut database.dump).chain([&mut self.settings])
    }

    pub(crate) fn stored(&self) -> impl Iterator<Item = &Stored> {
        self.databases.iter().map(|database| &database.dump).chain([&self.settings])
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Database {
    pub(crate) name: String,
    /// Its number of tables or keys.
    pub(crate) count: u64,
    pub(crate) dump: Stored,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PlaceKind {
    #[default]
    Folder,
    File,
    Link,
    /// An SQLite database. It's stored as a folder with its dump.
    Sqlite,
    /// A file or a folder: old backups don't say.
    Unknown,
}

/// Something that is restored or kept as a whole: a mount, a stack's folder, a file that defines it. Places may lie in
/// one another.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Place {
    /// Its real path.
    pub(crate) path: String,
    pub(crate) kind: PlaceKind,
    pub(crate) stored: Stored,
    /// The contents that a folder had, besides other places.
    pub(crate) contents: Contents,
    /// The mount point of its disk.
    pub(crate) disk: String,
    /// The stacks that use it. A volume may have none.
    pub(crate) stacks: BTreeSet<String>,
    /// The mounts that it's the source of, each as "PATH in CONTAINER".
    pub(crate) mounts: BTreeSet<String>,
    /// True if the user has excluded what is in it.
    pub(crate) is_excluded: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Volume {
    pub(crate) name: String,
    /// Docker's folder for it. Empty if its data are elsewhere, as its options say.
    pub(crate) path: String,
    /// True if its data aren't in a folder of the host.
    pub(crate) is_foreign: bool,
    /// The arguments of `docker volume create`, or `None` if that is left to Compose.
    pub(crate) arguments: Option<Vec<String>>,
    /// A file with further arguments, which may be secret.
    pub(crate) options: Option<Stored>,
    /// If it has no name of its own: its container, and its path in there.
    pub(crate) anonymous: Option<(String, String)>,
    /// True if that container's settings have its name, as they do once Compose has replaced the container.
    pub(crate) is_in_settings: bool,
    pub(crate) stacks: BTreeSet<String>,
}

/// Something that a backup lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeftOut {
    /// A path, or words such as "the volume media".
    pub(crate) what: String,
    pub(crate) why: String,
    /// True if this is a path without which its stacks must not start.
    #[serde(default)]
    pub(crate) is_needed: bool,
    /// True if it should be in the backup, and its stacks can't come back without it.
    #[serde(default)]
    pub(crate) is_lost: bool,
    #[serde(default)]
    pub(crate) stacks: BTreeSet<String>,
}

impl LeftOut {
    /// Returns the entry for something that couldn't be saved.
    pub(crate) fn lost(what: String, why: &str, stack: &str) -> Self {
        Self { what, why: why.to_owned(), is_lost: true, stacks: [stack.to_owned()].into(), ..Self::default() }
    }
}

impl Catalog {
    /// Parses the catalog of a snapshot.
    pub(crate) fn parse(text: &str, snapshot: &str) -> Result<Self> {
        let unreadable = |error| Error::failed(format!("the catalog of the snapshot {snapshot} is damaged: {error}"));
        let value: Value = serde_json::from_str(text).map_err(unreadable)?;
        ensure!(
            value["format"].as_u64().is_some_and(|format| format <= FORMAT.into()),
            "a newer runbook has made the snapshot {snapshot}: update this one"
        );
        let mut catalog: Self = serde_json::from_value(value).map_err(unreadable)?;
        catalog.stored_mut().filter(|it| it.snapshot.is_empty()).for_each(|it| snapshot.clone_into(&mut it.snapshot));
        for Stack { name, images, containers, .. } in &mut catalog.stacks {
            // The containerd image store makes up a digest for what Compose has built, and older backups have that.
            let is_built = |it: &&mut Image| containers.iter().any(|own| it.name == format!("{name}-{}", own.service));
            images.iter_mut().filter(is_built).for_each(|it| (it.is_built, it.digest) = (true, None));
        }
        catalog.check()?;
        Ok(catalog)
    }

    /// Refuses paths that would make the scripts work on something else than they name.
    pub(crate) fn check(&mut self) -> Result<()> {
        let stored: Vec<String> = self.stored_mut().map(|stored| stored.path.clone()).collect();
        let places = self.places.iter().chain(&self.suspect.places).map(|place| &place.path);
        let servers = self.servers().chain(self.suspect.servers.iter().map(|(_, server)| server));
        for path in stored.iter().chain(places).chain(servers.flat_map(Server::files)) {
            let is_plain = crate::paths::is_usable(path) && path != "/" && *path == crate::paths::join("/", path);
            ensure!(is_plain, "the backup's catalog has a path that can't be used: {path:?}");
        }
        Ok(())
    }

    /// Returns all references to snapshots.
    pub(crate) fn stored_mut(&mut self) -> impl Iterator<Item = &mut Stored> {
        let of_stacks = self.stacks.iter_mut().flat_map(|Stack { containers, servers, images, .. }| {
            let images = images.iter_mut().filter_map(|image| image.stored.as_mut());
            let dumps = servers.iter_mut().flat_map(Server::stored_mut).chain(images);
            containers.iter_mut().filter_map(|container| container.settings.as_mut()).chain(dumps)
        });
        let of_volumes = self.volumes.iter_mut().filter_map(|volume| volume.options.as_mut());
        self.places
            .iter_mut()
            .map(|place| &mut place.stored)
            .chain(of_stacks)
            .chain(of_volumes)
            .chain(self.suspect.stored_mut())
    }

    /// Makes it refer to each snapshot by another of its ids.
    pub(crate) fn rename_snapshots(&mut self, all: &Snapshots, id: fn(&Snapshot) -> &str) {
        for stored in self.stored_mut() {
            if let Some(snapshot) = all.find(&stored.snapshot).filter(|it| !id(it).starts_with(&stored.snapshot)) {
                stored.snapshot = id(snapshot).to_owned();
            }
        }
    }

    /// Reduces it to some stacks, and those whose containers they can't do without. No names mean all.
    pub(crate) fn only(mut self, names: &[String]) -> Result<Self> {
        let known = self.stack_names();
        if let Some(wrong) = names.iter().find(|name| !known.contains(name)) {
            fail!("`only` names {wrong}, which isn't in the backup. There are: {}", crate::words::list(known));
        }
        if names.is_empty() {
            return Ok(self);
        }
        let mut chosen: BTreeSet<String> = names.iter().cloned().collect();
        for _ in &self.stacks {
            let own = self.containers().filter(|(stack, _)| chosen.contains(&stack.name));
            let needed: Vec<&String> = own.flat_map(|(_, container)| &container.needs).collect();
            chosen.extend(
                self.containers().filter(|(_, it)| needed.contains(&&it.name)).map(|(stack, _)| stack.name.clone()),
            );
        }
        let (stacks, others): (Vec<Stack>, Vec<Stack>) =
            self.stacks.into_iter().partition(|it| chosen.contains(&it.name));
        self.stacks = stacks;
        self.other_servers.extend(others.into_iter().flat_map(|stack| stack.servers));
        self.ledger
            .items
            .values_mut()
            .filter(|it| it.groups.is_disjoint(&chosen))
            .for_each(|it| (it.suspect, it.peak) = (None, None));
        // A place inside a chosen one is a part of it.
        let roots: Vec<String> =
            self.places.iter().filter(|it| !it.stacks.is_disjoint(&chosen)).map(|it| it.path.clone()).collect();
        self.places.retain(|place| roots.iter().any(|root| is_in(&place.path, root)));
        let has_place = |volume: &Volume| {
            self.places.iter().any(|place| !volume.path.is_empty() && is_in(&place.path, &volume.path))
        };
        self.volumes.retain(|volume| !volume.stacks.is_disjoint(&chosen) || has_place(volume));
        self.left_out.retain(|it| !it.stacks.is_disjoint(&chosen));
        let networks: BTreeSet<String> =
            self.containers().flat_map(|(_, it)| &it.networks).map(|it| it.network.clone()).collect();
        self.networks.retain(|network| networks.contains(&network.name));
        Ok(self)
    }

    /// Takes the containers out of the stacks that were removed, except for the `wanted` ones. So they come back down.
    pub(crate) fn keep_removed_stacks_down(&mut self, wanted: &[String]) {
        let mut containers = Vec::new();
        for stack in
            self.stacks.iter_mut().filter(|it| it.absence == Some(Absence::Removed) && !wanted.contains(&it.name))
        {
            containers.extend(stack.containers.drain(..).map(|container| (stack.name.clone(), container.name)));
            stack.servers.clear();
            stack.images.clear();
        }
        // A successor may have the subnet of such a stack's network.
        let used = BTreeSet::from_iter(self.containers().flat_map(|(_, it)| &it.networks).map(|it| it.network.clone()));
        let is_removed = |project: &String| containers.iter().any(|(stack, _)| stack == project);
        self.networks.retain(|it| used.contains(&it.name) || !it.labels.get(PROJECT_LABEL).is_some_and(is_removed));
        let is_theirs = |volume: &mut Volume| {
            let owner = volume.anonymous.as_ref().map(|(container, _)| container);
            containers.iter().any(|(stack, container)| volume.stacks.contains(stack) && Some(container) == owner)
        };
        for volume in self.volumes.extract_if(.., is_theirs).filter(|it| !it.path.is_empty()) {
            self.places.retain(|place| !is_in(&place.path, &volume.path));
        }
    }

    /// Returns the names of its stacks, also of those that couldn't be saved.
    pub(crate) fn stack_names(&self) -> BTreeSet<&String> {
        let lost = self.left_out.iter().filter(|it| it.is_lost).flat_map(|it| &it.stacks);
        self.stacks.iter().map(|stack| &stack.name).chain(lost).collect()
    }

    pub(crate) fn databases(&self) -> impl Iterator<Item = (&Stack, &Server, &Database)> {
        let servers = self.stacks.iter().flat_map(|stack| stack.servers.iter().map(move |server| (stack, server)));
        servers.flat_map(|(stack, server)| server.databases.iter().map(move |database| (stack, server, database)))
    }

    /// Returns the measure that the copy of a place has to meet.
    pub(crate) fn expected(&self, place: &Place) -> Option<&Measure> {
        // A link may have the record of the folder that was in its place.
        let is_measured = !place.is_excluded && place.kind != PlaceKind::Link;
        let measure = self.ledger.items.get(&self.describe(&place.path)).filter(|_| is_measured)?.expected()?;
        // The files of a server that was down are measured, but not restored if an earlier dump stands in for them.
        let mut skips = self.all_servers().flat_map(Server::skips).filter(|it| is_in(it.path(), &place.path));
        skips.all(|skip| measure.without.iter().any(|it| skip.pattern().ends_with(it))).then_some(measure)
    }

    /// Returns its path for one of an earlier catalog. A volume is found by its name, since Docker's folder may have moved.
    pub(crate) fn path_for(&self, path: &str, earlier: &Self) -> Option<String> {
        let Some(old) = earlier.volume_of(path) else { return Some(path.to_owned()) };
        let is_same = |it: &&Volume| it.name == old.name || it.anonymous.is_some() && it.anonymous == old.anonymous;
        Some(crate::paths::rebase(
            path,
            &old.path,
            &self.volumes.iter().find(is_same).filter(|it| !it.path.is_empty())?.path,
        ))
    }

    /// Returns the room for its files and dumps. A loaded database takes about as much as its dump.
    pub(crate) fn room_for_data(&self) -> u64 {
        let dumps = self.servers().flat_map(Server::stored).flat_map(|dump| [dump; 2]);
        self.places.iter().map(|it| &it.stored).chain(dumps).fold(0, |sum, it| sum.saturating_add(it.bytes))
    }

    /// Returns the room that a sandbox needs besides the data.
    pub(crate) fn room_for_sandbox(&self) -> u64 {
        let images = BTreeMap::from_iter(self.stacks.iter().flat_map(|it| &it.images).map(|it| (&it.id, it.bytes)));
        images.into_values().fold(RESERVE, u64::saturating_add)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.stacks.is_empty() && self.places.is_empty() && !self.left_out.iter().any(|it| it.is_lost)
    }

    /// Returns the servers of all stacks, also of those that [`Catalog::only`] has taken out.
    pub(crate) fn all_servers(&self) -> impl Iterator<Item = &Server> {
        self.servers().chain(&self.other_servers)
    }

    pub(crate) fn stack(&self, name: &str) -> Option<&Stack> {
        self.stacks.iter().find(|stack| stack.name == name)
    }

    /// Returns all containers, each with its stack.
    pub(crate) fn containers(&self) -> impl Iterator<Item = (&Stack, &Container)> {
        self.stacks.iter().flat_map(|stack| stack.containers.iter().map(move |container| (stack, container)))
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = &Server> {
        self.stacks.iter().flat_map(|stack| &stack.servers)
    }

    pub(crate) fn place(&self, path: &str) -> Option<&Place> {
        self.places.iter().find(|place| place.path == path)
    }

    /// Returns the volume that a path is in.
    pub(crate) fn volume_of(&self, path: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| !volume.path.is_empty() && is_in(path, &volume.path))
    }

    /// Names a path as the user knows it.
    pub(crate) fn describe(&self, path: &str) -> String {
        let Some(volume) = self.volume_of(path) else { return path.to_owned() };
        match (&volume.anonymous, path[volume.path.len()..].strip_prefix('/')) {
            (Some((container, inside)), _) => format!("{inside}{} of {container}", &path[volume.path.len()..]),
            (None, Some(file)) => format!("{file} in the volume {}", volume.name),
            (None, None) => format!("the volume {}", volume.name),
        }
    }

    /// Returns the name that the plugin `backup` has for an SQLite database.
    pub(crate) fn sqlite_url(&self, path: &str) -> String {
        match self.volume_of(path) {
            Some(volume) => format!("sqlite://{}{}", volume.name, &path[volume.path.len()..]),
            None => format!("sqlite://{path}"),
        }
    }

    /// Sums it up: "3 stacks, 2 volumes and 1 database".
    pub(crate) fn summary(&self) -> String {
        let files = self.places.iter().filter(|place| place.kind == PlaceKind::Sqlite).count();
        let databases = self.servers().map(|server| server.databases.len()).sum::<usize>() + files;
        let volumes = self.volumes.iter().filter(|volume| !volume.is_foreign).count();
        format!(
            "{}, {} and {}",
            count(self.stacks.len(), "stack"),
            count(volumes, "volume"),
            count(databases, "database")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_catalog_that_is_too_new_or_leads_astray_is_refused() {
        let parse = |format: u32, path: &str| {
            let place = json!({ "path": path, "stored": { "path": "/a" } });
            Catalog::parse(&json!({ "format": format, "places": [place] }).to_string(), "ab12")
        };
        assert_eq!(parse(1, "/a").unwrap().places[0].stored.snapshot, "ab12");
        assert!(parse(2, "/a").unwrap_err().message().contains("a newer runbook"));
        assert!(["/", "a", "/a/../b", "/a\nb"].iter().all(|path| parse(1, path).is_err()));
    }
}
