//! Writes the commands with which a person restores a backup without runbook.
//!
//! Paper is read weeks after it was printed. So the commands take the latest snapshots, and look up whatever changes
//! from night to night: digests of images, SQLite files, databases, and the folders of anonymous volumes.

use std::collections::{BTreeMap, BTreeSet};

use super::script::{Helper, Script, quote, split_braces};
use crate::catalog::{Catalog, Container, PlaceKind, SYSTEM, Stack, Stored, Volume, data_folder};
use crate::paths::{literal, outermost};
use crate::project::Project;
use crate::repository::{CATCHES_UP_TAG, PART_TAG, Snapshot, Snapshots, TAGS, backups, has_catalog};
use crate::restore::containers::{changes_to_settings, further_networks, scaled_services};
use crate::restore::objects::{members, network_arguments, volume_request};
use crate::restore::order::{Unit, waves};
use crate::survey::left_out_lines;
use crate::words::{list, size};

const CREATE: Helper = include_str!("../../scripts/by-hand/create.sh");
const FILL: Helper = include_str!("../../scripts/by-hand/fill.sh");
const LATER: &str = include_str!("../../scripts/by-hand/later.sh");
const LOAD: Helper = include_str!("../../scripts/by-hand/load.sh");
const LOOKUP: Helper = include_str!("../../scripts/by-hand/lookup.sh");
const MOUNTED: Helper = include_str!("../../scripts/by-hand/mounted.sh");
const POST: Helper = include_str!("../../scripts/by-hand/post.sh");
const PULL: Helper = include_str!("../../scripts/by-hand/pull.sh");
const PUT: Helper = include_str!("../../scripts/by-hand/put.sh");
const SQLITE: &str = include_str!("../../scripts/by-hand/sqlite.sh");

/// Returns the commands. `is_whole` is false if the catalog has only some of the stacks.
///
/// A backup of the first release has no catalog to look things up in, and gets none.
pub(crate) fn by_hand(all: &Snapshots, backup: &Snapshot, catalog: &Catalog, is_whole: bool) -> String {
    if !has_catalog(backup) {
        return String::new();
    }
    let is_latest = backups(all, &backup.host).next_back() == Some(backup);
    let mut sheet = Sheet { backup, catalog, is_latest, earlier: BTreeSet::new(), script: Script::default() };
    sheet.introduce(is_whole);
    sheet.fetch(all);
    sheet.place_sqlite_dumps();
    sheet.create_networks_and_volumes();
    sheet.copy_files(is_whole);
    sheet.create_containers();
    sheet.fill_anonymous_volumes();
    sheet.load_databases();
    sheet.script.section("Start the stacks.");
    sheet.start(|_, _| true);
    sheet.conclude();
    sheet.script.finish()
}

pub(super) struct Sheet<'a> {
    backup: &'a Snapshot,
    pub(super) catalog: &'a Catalog,
    /// True if the sheet follows the newest backup, and false if it's for a chosen night.
    is_latest: bool,
    /// The ids of the snapshots of earlier nights, each of which is restored into a folder of its own.
    earlier: BTreeSet<String>,
    pub(super) script: Script,
}

impl<'a> Sheet<'a> {
    fn introduce(&mut self, is_whole: bool) {
        let Self { catalog, script, .. } = self;
        let stacks = list(catalog.stacks.iter().map(|stack| &stack.name));
        let bytes = catalog.places.iter().map(|place| place.stored.bytes).sum();
        script.section(format!(
            "Written from the backup of {}, with {} of files, for: {stacks}. It's for a host that has Docker, \
             Compose and restic, but none of these stacks. Type it into one root shell, and stop at an error.",
            self.backup.minute(),
            size(bytes)
        ));
        let disks = catalog.places.iter().map(|place| &place.disk).filter(|disk| disk.len() > 1);
        let shares = catalog.left_out.iter().filter(|it| it.is_needed).map(|it| &it.what);
        let mounts: BTreeSet<&String> = disks.chain(shares).collect();
        if !mounts.is_empty() {
            script.comment(&format!("These were on other disks or machines. Mount them first: {}", list(mounts)));
        }
        let names = catalog.containers().filter(|_| !is_whole);
        let filters = names.map(|(_, it)| format!("-f {}", quote(&format!("name=^{}$", it.name.replace('.', "[.]")))));
        script.command("if docker ps -aq", filters.chain(["| grep .; then".to_owned()]));
        script.text("  echo 'Stop: the host has these containers, and their data could be replaced.'; false\nfi");
    }

    /// Returns the last part of a stack that is still on the host, if `id` names it. Each night makes a new one.
    fn current_part<'s>(&self, all: &'s Snapshots, ids: &[&str], id: &str) -> Option<&'s Snapshot> {
        let part = all.0.iter().find(|it| it.id.starts_with(id) && it.has_tag(PART_TAG))?;
        let stack = self.catalog.stack(part.host.strip_prefix(&self.backup.host)?.strip_prefix('.')?);
        let last = all.0.iter().rfind(|it| it.host == part.host && ids.iter().any(|id| it.id.starts_with(id)))?;
        (stack.is_none_or(|stack| stack.as_of.is_none()) && last.id == part.id).then_some(part)
    }

    fn fetch(&mut self, all: &Snapshots) {
        let mut catalog = self.catalog.clone();
        catalog.stacks.iter_mut().for_each(|stack| stack.images.clear());
        let mut paths: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for stored in catalog.stored_mut() {
            let stored: &Stored = stored;
            paths.entry(&stored.snapshot).or_default().push(&stored.path);
        }
        paths.remove(self.backup.id.as_str());
        let ids: Vec<&str> = paths.keys().copied().collect();

        self.script.section("Fetch the backup. Choose another folder if /var/tmp lacks the room for a second copy.");
        self.script.text("back=$(mktemp -d -p /var/tmp)");
        self.fetch_night(self.backup, &TAGS.join(","));
        if self.backup.has_tag(CATCHES_UP_TAG) {
            self.script.comment(
                "These are the files as they were read, without what was written meanwhile. Check busy applications, \
                 and keep those that sync files away from their peers until you have.",
            );
        }
        for (id, paths) in paths {
            if let Some(part) = self.current_part(all, &ids, id) {
                self.fetch_night(part, PART_TAG);
                continue;
            }
            self.earlier.insert(id.to_owned());
            self.script.comment("These data are from an earlier night.");
            let includes = outermost(paths).into_iter().map(|path| format!("--include {}", quote(&literal(path))));
            let start = format!("restic restore {} --no-lock --target {}", quote(short(id)), self.tree(id));
            self.script.command(&start, includes);
        }
        self.script.text(&format!("data=\"$back\"{}", quote(&data_folder(&self.backup.host))));
        self.script.define(LOOKUP);
    }

    fn fetch_night(&mut self, snapshot: &Snapshot, tags: &str) {
        let which = match self.is_latest {
            true => format!("latest --host {} --tag {tags}", quote(&snapshot.host)),
            false => quote(short(&snapshot.id)),
        };
        self.script.command(&format!("restic restore {which}"), ["--no-lock --target \"$back\"".to_owned()]);
    }

    /// Returns the word for the folder into which a snapshot is restored.
    fn tree(&self, snapshot: &str) -> String {
        match self.earlier.contains(snapshot) {
            true => format!("\"$back\"/{}", quote(short(snapshot))),
            false => "\"$back\"".to_owned(),
        }
    }

    /// Returns the word for the restored copy of a snapshot's path.
    pub(super) fn fetched(&self, snapshot: &str, path: &str) -> String {
        let in_data = path.strip_prefix(&data_folder(&self.backup.host)).filter(|rest| rest.starts_with('/'));
        match in_data.filter(|_| !self.earlier.contains(snapshot)) {
            Some(rest) => format!("\"$data\"{}", quote(rest)),
            None => self.tree(snapshot) + &quote(path),
        }
    }

    /// Returns the word for a saved path on the new host. In an anonymous volume, it's that of the container `$c`.
    pub(super) fn destination(&mut self, path: &str) -> String {
        let Some(volume) = self.catalog.volume_of(path) else { return quote(path) };
        let rest = Some(&path[volume.path.len()..]).filter(|rest| !rest.is_empty()).map(quote).unwrap_or_default();
        let Some((_, inside)) = &volume.anonymous else {
            return format!("\"$(volume {})\"{rest}", quote(&volume.name));
        };
        self.script.define(MOUNTED);
        format!("\"$(mounted {})\"{rest}", quote(inside))
    }

    fn place_sqlite_dumps(&mut self) {
        self.script.section("SQLite files are saved as dumps, with their owners and modes. Put them among the rest.");
        self.script.define(PUT);
        self.script.text(SQLITE);
        for place in self.catalog.places.iter().filter(|place| place.kind == PlaceKind::Sqlite) {
            let Stored { snapshot, path, .. } = &place.stored;
            if self.earlier.contains(snapshot) {
                let words = [self.fetched(snapshot, &format!("{path}/dump")), self.fetched(snapshot, &place.path)];
                self.script.command("put", words);
            }
        }
    }

    fn create_networks_and_volumes(&mut self) {
        self.script.section("Create the networks and volumes.");
        for network in &self.catalog.networks {
            let words = network_arguments(network, true).into_iter().chain([network.name.clone()]);
            self.script.command("docker network create", words.map(|word| quote(&word)));
        }
        for volume in self.catalog.volumes.iter().filter(|volume| volume.anonymous.is_none()) {
            let Some(options) = &volume.options else {
                let words = volume.arguments.iter().flatten().chain([&volume.name]);
                self.script.command("docker volume create", words.map(|word| quote(word)));
                continue;
            };
            self.script.define(POST);
            let request = quote(&members(&volume_request(volume)));
            let options = format!("\"$(cat {})\"", self.fetched(&options.snapshot, &options.path));
            let words = [request, options, "> \"$back\"/request && post /volumes/create".to_owned()];
            self.script.command("printf '{%s,\"DriverOpts\":%s}'", words);
        }
    }

    /// Returns the outermost places in a volume, or outside of all, each with its snapshot. Tonight's come first.
    fn places_in(&self, volume: Option<&Volume>) -> Vec<(&'a str, &'a str)> {
        let catalog = self.catalog;
        let mut by_night: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for place in &catalog.places {
            if catalog.volume_of(&place.path).map(|it| &it.name) == volume.map(|it| &it.name) {
                let snapshot = &place.stored.snapshot;
                by_night
                    .entry(if self.earlier.contains(snapshot) { snapshot } else { "" })
                    .or_default()
                    .push(&place.path);
            }
        }
        by_night.into_iter().flat_map(|(id, paths)| outermost(paths).into_iter().map(move |path| (id, path))).collect()
    }

    fn copy_files(&mut self, is_whole: bool) {
        self.script.section("Copy the files into their places. Nothing is overwritten, and owners keep their numbers.");
        let named = self.catalog.volumes.iter().filter(|volume| volume.anonymous.is_none());
        for volume in [None].into_iter().chain(named.map(Some)) {
            for (snapshot, path) in self.places_in(volume) {
                let words = [self.fetched(snapshot, path), self.destination(path)];
                self.script.command("put", words);
            }
        }
        if is_whole && self.is_latest {
            self.script
                .comment("This copies the folders and volumes that have been added since the sheet was printed.");
            self.script.text(LATER);
        }
    }

    /// Returns the name of the function that runs Compose for a stack, unless it's made from its settings.
    fn compose(&self, stack: &Stack) -> Option<String> {
        stack.project.as_ref().filter(|_| stack.is_as_its_files)?;
        let plain = |stack: &Stack| stack.name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let alike = self.catalog.stacks.iter().filter(|other| plain(other) == plain(stack));
        let earlier = alike.take_while(|other| other.name != stack.name).count();
        Some(format!("compose{}_{}", if earlier == 0 { String::new() } else { earlier.to_string() }, plain(stack)))
    }

    fn define_compose(&mut self, function: &str, project: &Project) {
        self.script.define("compose='docker compose'; $compose version || compose=docker-compose");
        let mut options = project.options(true).into_iter().map(|word| quote(&word));
        let start = format!("{function}() (cd {} && $compose", options.next().unwrap_or_default());
        self.script.command(&start, options.chain(["\"$@\")".to_owned()]));
    }

    /// Returns the containers that satisfy `is_wanted`, in an order in which they can be created or started.
    fn units(&self, is_wanted: impl Fn(&Stack, &Container) -> bool) -> Vec<Unit<'a>> {
        let mut units = Vec::new();
        for stack in &self.catalog.stacks {
            let containers: Vec<&Container> = stack.containers.iter().filter(|it| is_wanted(stack, it)).collect();
            if self.compose(stack).is_none() {
                units.extend(containers.into_iter().map(|it| Unit { stack, containers: vec![it] }));
            } else if !containers.is_empty() {
                units.push(Unit { stack, containers });
            }
        }
        waves(units).into_iter().flatten().collect()
    }

    fn create_containers(&mut self) {
        self.script.section("Get the images, and create the containers. None of them starts yet.");
        for unit in self.units(|_, _| true) {
            self.pull(&unit);
            match self.compose(unit.stack).zip(unit.stack.project.as_ref()) {
                Some((function, project)) => {
                    self.define_compose(&function, project);
                    self.compose_up(&function, &unit, "--no-start");
                }
                None => unit.containers.iter().for_each(|container| self.create_from_settings(container)),
            }
        }
    }

    fn pull(&mut self, unit: &Unit<'a>) {
        let mut seen = BTreeSet::new();
        for container in unit.containers.iter().filter(|it| seen.insert((&it.image, &it.image_id))) {
            let image = unit.stack.images.iter().find(|it| it.id == container.image_id && it.name == container.image);
            if image.is_some_and(|it| it.stored.is_some() && (it.has_tag() || it.digest.is_some())) {
                self.script.define(PULL);
                self.script.define(LOAD);
                let name = quote(&container.name);
                self.script.command("load", [name.clone(), "|| pull".to_owned(), name]);
                continue;
            }
            let Some(image) = image.filter(|image| image.digest.is_some()) else {
                let remedy = "Unless Compose builds it, build or load it now.";
                self.script.comment(&format!("No registry has the image {}. {remedy}", container.image));
                continue;
            };
            self.script.define(PULL);
            // An image that is named by its id can't get that name as a tag, and needs none.
            let excuse = (!image.has_tag() && !image.name.contains('@')).then(|| "|| :".to_owned());
            self.script.command("pull", [quote(&container.name)].into_iter().chain(excuse));
        }
    }

    fn compose_up(&mut self, function: &str, unit: &Unit<'a>, how: &str) {
        let words = scaled_services(unit).into_iter().map(|word| quote(&word));
        self.script.command(&format!("{function} up {how} --no-recreate"), words);
    }

    fn create_from_settings(&mut self, container: &Container) {
        let Some(settings) = &container.settings else {
            return self.script.comment(&format!("The backup lacks the settings of {}.", container.name));
        };
        self.script.define(POST);
        self.script.define(CREATE);
        let changes = changes_to_settings(container).map(|changes| match members(&changes) {
            members if members.is_empty() => quote(""),
            members => quote(&format!(",{}", split_braces(&members, " "))),
        });
        let words = [quote(&container.name), self.fetched(&settings.snapshot, &settings.path)];
        self.script.command("create", words.into_iter().chain(changes));
        for words in further_networks(container) {
            self.script.command("docker network connect", words.iter().map(|word| quote(word)));
        }
    }

    /// Sets `$c` to a container. Compose 1 gives it another name than later versions.
    pub(super) fn choose_container(&mut self, name: &str) {
        let found = self.catalog.containers().find(|(_, it)| it.name == name);
        let line = match found.and_then(|(stack, it)| Some((self.compose(stack)?, stack, it))) {
            Some((function, stack, container)) => {
                let replicas = Vec::from_iter(stack.containers.iter().filter(|it| it.service == container.service));
                let at = replicas.iter().position(|it| it.name == name).filter(|_| replicas.len() > 1);
                let pick = at.map(|at| format!(" | sed -n {}p", at + 1)).unwrap_or_default();
                format!("c=$({function} ps -a -q {}{pick})", quote(&container.service))
            }
            None => format!("c={}", quote(name)),
        };
        self.script.text(&line);
    }

    fn fill_anonymous_volumes(&mut self) {
        self.script.section("Fill the volumes without a name, which Docker has made with their containers.");
        for volume in &self.catalog.volumes {
            let Some((container, inside)) = &volume.anonymous else { continue };
            let places = self.places_in(Some(volume));
            if places.is_empty() || !self.catalog.containers().any(|(_, it)| it.name == *container) {
                continue;
            }
            self.script.define(MOUNTED);
            self.script.define(FILL);
            self.choose_container(container);
            for (snapshot, path) in places {
                if path == volume.path {
                    self.script.command("fill", [self.tree(snapshot), quote(container), quote(inside)]);
                } else {
                    let words = [self.fetched(snapshot, path), self.destination(path)];
                    self.script.command("put", words);
                }
            }
        }
    }

    /// Starts the containers that ran, and that satisfy `is_wanted`.
    pub(super) fn start(&mut self, is_wanted: impl Fn(&Stack, &Container) -> bool) {
        for unit in self.units(|stack, it| it.runs && is_wanted(stack, it)) {
            match self.compose(unit.stack) {
                Some(function) => self.compose_up(&function, &unit, "-d"),
                None => self.script.command("docker start", unit.containers.iter().map(|it| quote(&it.name))),
            }
        }
    }

    fn conclude(&mut self) {
        let Self { catalog, script, .. } = self;
        script.section("When all works, remove the fetched copy, which has passwords in it: rm -r \"$back\"");
        script.text("docker ps -a");
        for line in left_out_lines(catalog.left_out.iter().filter(|it| it.why != SYSTEM)) {
            script.comment(&format!("Not in the backup: {line}"));
        }
        if catalog.pauses == Some(true) {
            script.comment("Not covered: what was written while the backup ran. Only runbook adds that, so check busy applications.");
        }
        if self.is_latest {
            script.comment(
                "Not covered: containers that were added after this was printed. Their settings and dumps are in \
                 \"$data\". Print the sheet again whenever you add or remove one.",
            );
        }
    }
}

/// Returns as much of an id as restic shows.
fn short(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

#[cfg(test)]
mod tests {
    use runbook_sdk::prelude::*;

    use super::*;

    /// Returns the sheet for a backup with a part of its own night, and a stack that is from an earlier one.
    fn sheet(night: usize) -> String {
        let place =
            |path: &str, snapshot: &str| json!({ "path": path, "stored": { "path": path, "snapshot": snapshot } });
        let project = json!({ "name": "a-b", "folder": "/srv/ann's {{ x }}", "files": [], "env_files": [] });
        let server = |engine: &str| {
            let stored = |name| json!({ "path": format!("/var/lib/runbook-backup/nas/data/databases/db/{name}") });
            json!({ "engine": engine, "container": "db", "services": [], "folders": [], "entries": [],
                "settings": stored("server"), "databases": [{ "name": "all", "count": 1, "dump": stored("all") }] })
        };
        let container =
            json!({ "name": "db", "runs": true, "settings": { "path": "/s" }, "networks": [{ "network": "n" }] });
        let catalog = json!({
            "format": 1,
            "stacks": [
                { "name": "a-b", "project": project, "is_as_its_files": true, "containers": [{ "service": "app" }] },
                { "name": "a_b", "project": project, "is_as_its_files": true, "containers": [{ "service": "app" }] },
                { "name": "db", "containers": [container], "servers": (["postgres", "mysql", "redis"].map(server)) },
                { "name": "gone", "as_of": "2026-12-01 03:00" },
            ],
            "places": [place("/srv/a", ""), place("/srv/a/db", "22222222"), place("/srv/gone", "11111111")],
        });
        let all = Snapshots(vec![
            Snapshot::of("11111111aa", "", "nas.gone", &[PART_TAG]),
            Snapshot::of("22222222aa", "", "nas.db", &[PART_TAG]),
            Snapshot::of("33333333aa", "", "nas", &TAGS),
            Snapshot::of("44444444aa", "", "nas", &TAGS),
        ]);
        let backup = &all.0[night];
        by_hand(&all, backup, &Catalog::parse(&catalog.to_string(), &backup.id).unwrap(), true)
    }

    #[test]
    fn only_a_chosen_night_and_earlier_data_have_ids() {
        let restored = |night| {
            let text = sheet(night);
            list(text.lines().filter_map(|line| line.strip_prefix("restic restore ")?.split(" --no-lock").next()))
        };
        assert_eq!(
            restored(3),
            "latest --host nas --tag runbook,compose, 11111111, latest --host nas.db --tag compose-part"
        );
        assert_eq!(restored(2), "33333333, 11111111, 22222222");
        assert!(sheet(3).contains("\nput \"$back\"/srv/a /srv/a\nput \"$back\"/11111111/srv/gone /srv/gone\n"));
    }

    #[test]
    fn both_shells_can_read_it_and_it_fits_on_paper() {
        let text = sheet(3);
        assert!(!text.contains("{{") && !text.contains("}}") && !text.contains("shellcheck"), "{text}");
        assert!(text.contains("compose_a_b up") && text.contains("compose1_a_b up"), "{text}");
        assert_eq!(text.lines().find(|line| line.len() > 100), None);
        for shell in ["sh", "bash"] {
            assert!(std::process::Command::new(shell).args(["-nc", &text]).status().unwrap().success(), "{text}");
        }
    }
}
