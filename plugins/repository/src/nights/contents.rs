//! The things in one night that a person can name: stacks, volumes, PVCs, databases and paths.

use runbook_backup_core::claim::ORIGIN_TAG;
use runbook_backup_core::coverage::SYSTEM;
use runbook_backup_core::jobs::Job;
use runbook_backup_core::paths::{is_below, is_in, join, outermost, rebase};
use runbook_backup_core::repository::data_folder;
use runbook_backup_core::snapshots::{NUMBER_TAG, Snapshot};
use runbook_backup_core::words::list;
use runbook_sdk::prelude::*;

use crate::store::Store;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ItemKind {
    Stack,
    Claim,
    Volume,
    Database,
    Path,
}

#[derive(Debug, Clone)]
pub(super) struct Item {
    pub(super) kind: ItemKind,
    pub(super) name: String,
    /// Its path on the saved host, or that of its dump. A stack has none.
    pub(super) path: String,
    /// For a database of a Docker host: its stack.
    pub(super) stack: String,
}

impl Item {
    fn new(kind: ItemKind, name: &str, path: &str) -> Self {
        Self { kind, name: name.to_owned(), path: path.to_owned(), stack: String::new() }
    }

    /// Returns the path that `what` means, if it names this item or something in it.
    fn path_of(&self, what: &str) -> Option<String> {
        match self.kind {
            ItemKind::Stack => (what == self.name).then(String::new),
            ItemKind::Database => {
                (self.name == what || self.name.ends_with(&format!("/{what}"))).then(|| self.path.clone())
            }
            _ => is_in(what, &self.name)
                .then(|| join("/", &rebase(what, &self.name, &self.path)))
                .filter(|it| is_in(it, &self.path)),
        }
    }
}

pub(crate) struct Contents {
    pub(super) items: Vec<Item>,
    /// The catalog of a Docker host, whose format is that of the plugin `compose`. Otherwise null.
    pub(super) catalog: Value,
    /// The ledger of a whole host, with its profile. Otherwise null.
    pub(super) system: Value,
}

pub(super) fn each<'v>(value: &'v Value, key: &str) -> std::slice::Iter<'v, Value> {
    value[key].as_array().map_or(&[][..], Vec::as_slice).iter()
}

pub(super) fn text<'v>(value: &'v Value, pointer: &str) -> &'v str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns NAMESPACE/NAME if the night is that of a PVC.
pub(super) fn claim_of(night: &Snapshot) -> Option<String> {
    night.values(ORIGIN_TAG).next().map(|_| night.host.replacen('.', "/", 1))
}

impl Contents {
    pub(crate) fn read(store: &Store<'_>, night: &Snapshot) -> Result<Self> {
        let file = |name: &str| {
            let job = Job::of("look_in_snapshot", [&night.id, &format!("{}/{name}", data_folder(&night.host))]);
            store.0.site.lines(job).context(format!("reading the backup of {}, {}", night.host, night.minute()))
        };
        if night.has_tag("compose") {
            return Ok(Self::of_catalog(serde_json::from_str(&file("catalog.json")?.concat())?));
        }
        let mut items = Vec::new();
        if night.has_tag("runbook") {
            for line in file("manifest")? {
                items.extend(match (&Vec::from_iter(line.split('\t'))[..], claim_of(night)) {
                    (["path", path, ..], Some(claim)) => Some(Item::new(ItemKind::Claim, &claim, path)),
                    (["path", path, ..], None) => Some(Item::new(ItemKind::Path, path, path)),
                    (["volume", name, path, ..], _) => Some(Item::new(ItemKind::Volume, name, path)),
                    (["database", name, path, ..], _) => Some(Item::new(ItemKind::Database, name, path)),
                    _ => None,
                });
            }
        } else {
            let [listed] = store.0.site.look_at([Job::of("look_snapshots_of", [&night.host])])?;
            let all = store.0.snapshots(&listed)?;
            items.extend(
                all.find(&night.id).iter().flat_map(|it| &it.paths).map(|it| Item::new(ItemKind::Path, it, it)),
            );
        }
        items.sort_by_key(|it| it.kind);
        let is_system = night.host.starts_with(SYSTEM) && night.number(NUMBER_TAG) > 0;
        let system = if is_system { serde_json::from_str(&file("ledger.json")?.concat())? } else { Value::Null };
        Ok(Self { items, catalog: Value::Null, system })
    }

    fn of_catalog(catalog: Value) -> Self {
        let mut items = Vec::new();
        for stack in each(&catalog, "stacks") {
            items.push(Item::new(ItemKind::Stack, text(stack, "/name"), ""));
            for (server, database) in
                each(stack, "servers").flat_map(|it| each(it, "databases").map(move |own| (it, own)))
            {
                let (container, name) = (text(server, "/container"), text(database, "/name"));
                let url = match &*text(server, "/engine").to_lowercase() {
                    "redis" => format!("redis://{container}"),
                    engine => format!("{}://{container}/{name}", engine.replace("mysql", "mariadb")),
                };
                let item = Item::new(ItemKind::Database, &url, text(database, "/dump/path"));
                items.push(Item { stack: text(stack, "/name").to_owned(), ..item });
            }
        }
        let volumes = each(&catalog, "volumes").filter(|it| !text(it, "/path").is_empty());
        items.extend(volumes.map(|it| Item::new(ItemKind::Volume, text(it, "/name"), text(it, "/path"))));
        let paths = outermost(each(&catalog, "places").map(|it| text(it, "/path")));
        items.extend(paths.into_iter().map(|it| Item::new(ItemKind::Path, it, it)));
        items.sort_by_key(|it| it.kind);
        Self { items, catalog, system: Value::Null }
    }

    /// Returns the items that a name can mean, each with the path. A stack wins over its database of the same name.
    pub(super) fn find(&self, what: &str) -> Vec<(Item, String)> {
        let mut all = Vec::from_iter(self.items.iter().filter_map(|it| Some((it.clone(), it.path_of(what)?))));
        let first = all.first().map(|it| it.0.kind);
        all.retain(|it| Some(it.0.kind) == first);
        all.dedup_by(|a, b| a.1 == b.1);
        all
    }

    /// Returns the snapshot and the path at which a file is stored.
    pub(super) fn stored(&self, night: &Snapshot, path: &str) -> (String, String) {
        let Some(place) = each(&self.catalog, "places").rfind(|it| is_in(path, text(it, "/path"))) else {
            return (night.id.clone(), path.to_owned());
        };
        let snapshot = Some(text(place, "/stored/snapshot")).filter(|it| !it.is_empty()).unwrap_or(&night.id);
        let stored = rebase(path, text(place, "/path"), text(place, "/stored/path"));
        (snapshot.to_owned(), if place["kind"] == "sqlite" { join(&stored, "dump") } else { stored })
    }

    /// Returns the places of a Docker host that a stack or a path is put together from.
    pub(super) fn places_of(&self, item: &Item, path: &str) -> Vec<&Value> {
        let places = || each(&self.catalog, "places");
        if item.kind == ItemKind::Stack {
            return places().filter(|it| each(it, "stacks").any(|it| *it == item.name)).collect();
        }
        let outer = places().rfind(|it| is_in(path, text(it, "/path")));
        outer.into_iter().chain(places().filter(|it| is_below(text(it, "/path"), path))).collect()
    }

    /// Returns the names of the suspect records that an item has a part in.
    pub(super) fn suspects(&self, item: &Item, path: &str) -> Vec<&String> {
        let places = each(&self.catalog, "places")
            .filter(|it| !path.is_empty() && (is_in(path, text(it, "/path")) || is_in(text(it, "/path"), path)));
        let mut stacks = Vec::from_iter(places.flat_map(|it| each(it, "stacks")).filter_map(Value::as_str));
        stacks.extend([&*item.name, &*item.stack]);
        let records = self.catalog["ledger"]["items"].as_object().into_iter().flatten();
        let is_its = |record: &Value| {
            each(record, "groups").len() == 0 || each(record, "groups").any(|it| stacks.iter().any(|own| it == own))
        };
        records.filter(|(_, it)| it["suspect"].is_string() && is_its(it)).map(|it| it.0).collect()
    }

    /// Returns the services of a whole host that are named like the folder with their data.
    pub(super) fn services_of(&self, path: &str) -> Vec<&String> {
        let rest = ["/var/lib/private/", "/var/lib/", "/opt/", "/srv/"].iter().find_map(|it| path.strip_prefix(it));
        let units = self.system["profile"]["units"].as_object().into_iter().flatten().map(|it| it.0);
        let folder = rest.and_then(|it| it.split(['/', '-']).next());
        units.filter(|it| it.ends_with(".service") && it.split(['.', '-', '@']).next() == folder).collect()
    }

    pub(crate) fn stack_names(&self) -> String {
        list(each(&self.catalog, "stacks").map(|it| text(it, "/name")))
    }

    /// True if a container listened on one of these ports.
    pub(crate) fn listens(&self, ports: &[&str]) -> bool {
        let containers = each(&self.catalog, "stacks").flat_map(|it| each(it, "containers"));
        let own = containers.flat_map(|it| each(it, "ports").chain(each(it, "published").map(|pair| &pair[1])));
        own.filter_map(|it| it.as_str()?.split('/').next()).any(|it| ports.contains(&it))
    }
}
