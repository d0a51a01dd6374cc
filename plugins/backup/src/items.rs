//! Lists the items of `save`, which the backup core compares with their last good copies.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::address::Address;
use runbook_backup_core::jobs::{Job, Site};
use runbook_backup_core::ledger::{Item, Ledger, Record};
use runbook_backup_core::measure::{self, Origin, Source, find_pattern, is_transient};
use runbook_backup_core::paths::{is_below, join, literal, parent};
use runbook_sdk::prelude::*;

use crate::inputs::Save;
use crate::repository::{Backups, Snapshot, said};
use crate::shell::{SAVE, call};

/// The folders of the volumes that exist, by their names.
pub(crate) struct Volumes<'a> {
    folders: BTreeMap<&'a str, String>,
    /// Those that are empty until a container uses them.
    pub(crate) hidden: Vec<&'a str>,
}

impl<'a> Volumes<'a> {
    pub(crate) fn look(host: &Site<'_>, input: &'a Save) -> Result<Self> {
        let of_databases =
            input.databases.iter().filter_map(|url| Some(Address::parse(url).filter(Address::is_file)?.container));
        let names = BTreeSet::from_iter(
            input.volumes.iter().map(String::as_str).chain(of_databases).filter(|it| !it.is_empty()),
        );
        let jobs = Vec::from_iter(names.iter().map(|name| call(&input.name, "look_volume").arg(name)));
        let mut volumes = Self { folders: BTreeMap::new(), hidden: Vec::new() };
        for (name, ended) in names.into_iter().zip(host.look(SAVE, &jobs)?) {
            let lines = ended.ok()?;
            volumes.folders.extend(lines.first().filter(|it| it.starts_with('/')).map(|it| (name, it.clone())));
            volumes.hidden.extend((lines.len() > 1).then_some(name));
        }
        Ok(volumes)
    }

    fn sqlite_file(&self, url: &str) -> Option<String> {
        let Address { container: volume, database: file, .. } = Address::parse(url).filter(Address::is_file)?;
        Some(join(if volume.is_empty() { "/" } else { self.folders.get(volume)? }, file.trim_start_matches('/')))
    }
}

/// Returns the name that the ledger has for an item.
pub(crate) fn name_of(kind: &str, name: &str) -> String {
    if kind == "path" { join("/", name) } else { said(kind, name) }
}

pub(crate) fn list(host: &Site<'_>, input: &Save, volumes: &Volumes<'_>) -> Result<Vec<Item>> {
    let dumped = Vec::from_iter(input.databases.iter().filter_map(|url| volumes.sqlite_file(url)));
    let files = |path: String| {
        let dumped =
            dumped.iter().filter(|file| **file == path || is_below(file, &path)).map(|file| literal(file) + "*");
        let without = input.exclude.iter().map(|pattern| find_pattern(pattern)).chain(dumped).collect();
        Source::Files(path, without)
    };
    let mut all = Vec::from_iter(input.paths.iter().map(|path| ("path", path, files(join("/", path)))));
    all.extend(
        input.volumes.iter().filter_map(|name| Some(("volume", name, files(volumes.folders.get(&**name)?.clone())))),
    );
    all.extend(input.databases.iter().filter_map(|url| Some(("database", url, database(url, volumes)?))));

    let jobs = Vec::from_iter(all.iter().map(|(_, name, _)| call(&input.name, "look_restore_stamp").arg(name)));
    let items = all.into_iter().zip(host.look(SAVE, &jobs)?).map(|((kind, name, source), stamp)| Item {
        name: name_of(kind, name),
        groups: [input.name.clone()].into(),
        source,
        is_transient: is_transient(name) || name.starts_with("redis://"),
        origin: Origin { is_volume: kind == "volume", restored: stamp.lines.concat(), ..Origin::default() },
    });
    Ok(items.collect())
}

/// Returns what a snapshot without a ledger tells about tonight's folders.
pub(crate) fn derived(backups: &Backups<'_>, last: &Snapshot, items: &[Item]) -> Result<Ledger> {
    let folders = items.iter().filter_map(|item| match &item.source {
        Source::Files(path, _) if last.paths.contains(path) => Some((item, path.as_str())),
        _ => None,
    });
    let (items, paths): (Vec<&Item>, Vec<&str>) = folders.unzip();
    let measures = match measure::of_snapshot(&backups.site, last, &paths) {
        // A damaged backup is a reason to make a new one.
        Err(error) if error.kind() == Kind::Failed => return Ok(Ledger::first([last.lasting_id().to_owned()].into())),
        measures => measures?,
    };
    let records = items
        .into_iter()
        .zip(measures)
        .map(|(item, measure)| (item.name.clone(), Record { measure, ..Record::default() }));
    Ok(Ledger { items: records.collect(), ..Ledger::default() })
}

/// Returns the way to count the rows of ENGINE://USER@CONTAINER:PORT/NAME.
fn database(url: &str, volumes: &Volumes<'_>) -> Option<Source> {
    let address = Address::parse(url)?;
    if address.is_file() {
        let file = volumes.sqlite_file(url)?;
        return Some(Source::Database(Job::new("look_sqlite_tables").arg(&file), Some(parent(&file))));
    }
    Some(Source::Database(address.count_job(), None))
}
