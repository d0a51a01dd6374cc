//! Gives a backup one moment's state of each application.
//!
//! restic reads the files while the containers run. If some have changed meanwhile, their containers are paused while
//! the changes are copied to a local folder, and new dumps of their databases begin.
//! That becomes a second snapshot, which a restore lays over the first.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::measure::{Amount, is_transient};
use runbook_sdk::prelude::*;

use crate::catalog::{Catalog, Database, Place, PlaceKind, Server, Stack};
use crate::databases::Engine;
use crate::jobs::{Job, Site, kit};
use crate::paths::is_in;
use crate::repository::{CHANGES_TAG, PART_TAG, QUIET_TAG, Repository, TORN_TAG, changes_host, restic_error};
use crate::survey::{Picture, folder_name};
use crate::words::list;

/// Containers that are paused together, since they write to the same places or database servers.
#[derive(Default)]
struct Group<'a> {
    containers: BTreeSet<&'a str>,
    places: Vec<&'a Place>,
    /// The database servers whose rows may name those files.
    servers: BTreeSet<&'a str>,
}

impl Group<'_> {
    fn databases<'p>(&self, picture: &'p Picture) -> impl Iterator<Item = (&'p Server, &'p Database)> {
        let own = picture.catalog.databases().filter(|(_, server, _)| self.servers.contains(&*server.container));
        own.filter(|(.., it)| it.count > 0 && it.dump.snapshot.is_empty()).map(|(_, server, it)| (server, it))
    }

    /// Returns the servers with data that these containers may use, and that aren't dumped again.
    fn earlier_servers<'c>(&self, catalog: &'c Catalog) -> impl Iterator<Item = &'c String> {
        let own = Vec::from_iter(catalog.containers().filter(|(_, it)| self.containers.contains(&*it.name)));
        let networks = BTreeSet::from_iter(own.iter().flat_map(|(_, it)| &it.networks).map(|it| &*it.network));
        let may_call = self.servers.is_empty() && networks.iter().any(|it| *it != "none");
        let reached = catalog.containers().filter(move |(stack, it)| {
            own.iter().any(|(own, _)| own.name == stack.name)
                || it.networks.iter().any(|it| it.network != "none" && networks.contains(&*it.network))
                || may_call && it.ports_for_others().next().is_some()
        });
        let servers = reached.filter_map(|(stack, container)| stack.servers.iter().find(|it| it.runs_in(container)));
        let filled = servers.filter(|it| it.databases.iter().any(|it| it.count > 0));
        filled.map(|it| &it.container).filter(|name| !self.servers.contains(name.as_str()))
    }
}

/// Returns the SQL servers that some stacks may use: their own, those in their networks, and those whose ports they have called.
fn servers_of<'c>(catalog: &'c Catalog, stacks: &BTreeSet<&String>) -> BTreeSet<&'c str> {
    let own = Vec::from_iter(catalog.containers().filter(|(stack, _)| stacks.contains(&stack.name)).map(|(_, it)| it));
    let networks = own.iter().flat_map(|it| &it.networks).map(|it| &*it.network);
    let networks = BTreeSet::from_iter(networks.filter(|it| !matches!(*it, "none" | "bridge" | "host")));
    let servers = catalog.containers().filter_map(|(stack, container)| {
        Some((stack, container, stack.servers.iter().find(|it| it.runs_in(container) && it.engine != Engine::Redis)?))
    });
    let (near, mut far): (Vec<_>, Vec<_>) = servers.partition(|(stack, it, _)| {
        stacks.contains(&stack.name) || it.networks.iter().any(|it| networks.contains(&*it.network))
    });
    let called = own.iter().flat_map(|it| &it.called_ports);
    let called = BTreeSet::from_iter(called.filter(|port| !near.iter().any(|(_, it, _)| it.ports.contains(port))));
    far.retain(|(_, it, _)| it.ports_for_others().any(|port| called.contains(port)));
    near.into_iter().chain(far).map(|(.., it)| &*it.container).collect()
}

fn groups(picture: &Picture) -> Vec<Group<'_>> {
    let (catalog, mut groups) = (&picture.catalog, Vec::<Group<'_>>::new());
    let is_held = |place: &Place| picture.holds.values().flat_map(|it| &it.folders).any(|it| is_in(&place.path, it));
    for place in catalog.places.iter().filter(|it| it.stored.snapshot.is_empty() && !it.is_excluded && !is_held(it)) {
        let writes = |folders: &BTreeSet<String>| folders.iter().any(|it| is_in(&place.path, it));
        let writers: BTreeMap<_, _> = picture.writers.iter().filter(|(_, it)| writes(&it.folders)).collect();
        let is_synced = place.stacks.iter().any(|name| catalog.stack(name).is_some_and(Stack::syncs));
        let is_spared = place.kind == PlaceKind::Link || is_transient(&catalog.describe(&place.path)) && !is_synced;
        if is_spared || writers.is_empty() || writers.values().any(|it| !it.is_paused) {
            continue;
        }
        // The containers of one stack belong to one application.
        let stacks = BTreeSet::from_iter(writers.values().map(|it| &it.stack));
        let together = picture.writers.iter().filter(|(_, it)| stacks.contains(&it.stack));
        let mut group = Group {
            containers: together.map(|(name, _)| name.as_str()).collect(),
            places: vec![place],
            servers: servers_of(catalog, &stacks),
        };
        let is_linked = |it: &mut Group<'_>| {
            !it.containers.is_disjoint(&group.containers) || !it.servers.is_disjoint(&group.servers)
        };
        for other in Vec::from_iter(groups.extract_if(.., is_linked)) {
            group.containers.extend(other.containers);
            group.places.extend(other.places);
            group.servers.extend(other.servers);
        }
        groups.push(group);
    }
    groups
}

/// True if the night has to [`catch_up`].
pub(super) fn is_due(picture: &Picture) -> bool {
    !groups(picture).is_empty()
}

fn work_folder(picture: &Picture) -> String {
    format!("{}.moment", picture.own_folders.last().map_or("", String::as_str))
}

fn watch_job(picture: &Picture, place: &Place) -> Job {
    let kind = match place.kind {
        PlaceKind::Sqlite => "database",
        PlaceKind::File => "file",
        _ => "folder",
    };
    Job::of("watch_item", [&folder_name(&place.stored.path), kind, &place.path]).args(picture.not_of_files(place))
}

/// Notes the state of the files before anything is copied.
pub(super) fn watch(host: &Site<'_>, picture: &Picture) -> Result<()> {
    let (groups, folder) = (groups(picture), work_folder(picture));
    if groups.is_empty() {
        return Ok(());
    }
    let facet = [format!("path:{folder}")];
    let remove = host.change("remove the lists of files", kit::DOCKER, &[Job::of("remove_paths", [&folder])])?;
    remove.with(|change| change.repeats().alters(&facet).at_step_end()).run()?;
    let begin = Job::of("use_folder", [&folder]).then("begin_watching");
    let job = groups.iter().flat_map(|it| &it.places).fold(begin, |job, place| job.and(watch_job(picture, place)));
    let summary = format!(
        "list the files of {}, to catch up on their changes in a pause",
        list(groups.iter().flat_map(|it| &it.containers))
    );
    host.change(summary, kit::MOMENT, &[job.then("end_watching")])?
        .with(|change| change.repeats().alters(&facet))
        .run_all()
        .map(drop)
}

/// Stores what has changed since [`watch`], for the snapshot `night`. Returns its faults, and the amounts that have
/// changed, by their items' keys.
pub(super) fn catch_up(
    repository: &Repository<'_>,
    picture: &Picture,
    night: &str,
) -> Result<(Vec<String>, BTreeMap<String, Amount>)> {
    let (groups, folder) = (groups(picture), work_folder(picture));
    if groups.is_empty() {
        return Ok(Default::default());
    }
    let keys = |group: &Group<'_>| Vec::from_iter(group.places.iter().map(|it| folder_name(&it.stored.path)));
    let job = |group: &Group<'_>| {
        let mut job =
            group.places.iter().fold(Job::of("use_folder", [&folder]), |job, it| job.and(watch_job(picture, it)));
        for (server, Database { name, dump, .. }) in group.databases(picture) {
            job.add(
                "watch_dump",
                [&folder_name(&dump.path), &dump.path, &server.engine.function("dump_*"), &server.container, name],
            );
        }
        let containers = Vec::from_iter(group.containers.iter().copied()).join(" ");
        job.then("catch_up").arg(night).arg(picture.pause_limit.to_string()).arg(containers).args(keys(group))
    };
    let jobs = Vec::from_iter(groups.iter().map(job));
    let batch =
        repository.site.in_order().change("catch up on the files that have changed meanwhile", kit::MOMENT, &jobs)?;
    let results = batch.with(|change| change.repeats().alters([format!("path:{folder}")])).run()?.unwrap_or_default();

    let amount = |line: &String| match line.split(' ').collect::<Vec<_>>()[..] {
        [key, files, bytes] => {
            Some((key.to_owned(), Amount { files: files.parse().ok()?, bytes: bytes.parse().ok()? }))
        }
        _ => None,
    };
    let changed = results.iter().filter(|it| it.code == 0).flat_map(|it| &it.lines).filter_map(amount).collect();
    let is_quiet = results.iter().all(|ended| ended.lines.is_empty());
    let (mut faults, mut spoilt) = (Vec::new(), Vec::new());
    let mut tags = vec![format!("--tag={PART_TAG}"), format!("--tag={CHANGES_TAG}{night}")];
    for (group, ended) in groups.iter().zip(results) {
        let names = list(&group.containers);
        ended.pass_on_warnings();
        if let Some(why) = ended.failure() {
            let dumps = group.databases(picture).map(|(_, it)| folder_name(&it.dump.path));
            spoilt.extend(dumps.chain(keys(group)).map(|key| format!("{folder}/moment/{key}")));
            tags.extend(group.containers.iter().map(|name| format!("--tag={TORN_TAG}{name}")));
            faults.push(format!(
                "the files of {names} are inconsistent, since they were written to during the copy: {why}. With `hold`, \
                 choose \"stop\" or \"live\" for their stack"
            ));
        } else if let Some(time) = ended.lines.last().and_then(|line| line.strip_prefix("paused ")) {
            info!("{names} stood still for {time} ms");
            let earlier = list(group.earlier_servers(&picture.catalog));
            if !earlier.is_empty() {
                warn!(
                    "the dump of {earlier} is a little older than the files of {names}. If they have to fit each other, \
                     keep them in one stack, and choose \"stop\" with `hold`"
                );
            }
        }
    }
    tags.extend(is_quiet.then(|| format!("--tag={QUIET_TAG}")));
    // Even without changes, only this snapshot tells that the night wasn't cut off.
    let job = Job::of("use_folder", [&folder]).then("remove_paths").args(spoilt).then("store_changes").args(tags);
    let job = job.arg(format!("--host={}", changes_host(&repository.key.name)));
    let batch = repository.site.change("save these changes", kit::MOMENT, &[job])?;
    let results = batch.with(|change| change.repeats().alters([repository.facet()])).run()?.unwrap_or_default();
    let failed = results.iter().filter(|ended| ended.code != 0);
    faults.extend(failed.map(|it| format!("the changes during the copy aren't saved: {}", restic_error(it))));
    Ok((faults, changed))
}
