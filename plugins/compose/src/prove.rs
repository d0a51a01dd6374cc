//! `prove`: restores a backup into a sandbox on a host, and removes it again.
//!
//! The sandbox is a second Docker with files, a network and processes of its own. So the stacks keep their paths, names
//! and ports, the restore is the one of a real recovery, and neither can reach the live stacks.

use std::collections::{BTreeMap, BTreeSet};

use runbook_restic::proof::Proof;
use runbook_sdk::prelude::*;

use crate::catalog::{Catalog, Server, Stack};
use crate::describe::{self, Check};
use crate::docker::Docker;
use crate::jobs::{ENTER, Job, Kit, Site};
use crate::paths::{is_below, is_usable, join, outermost};
use crate::repository::{Repository, seconds_now, wanted_with_key};
use crate::restore::{Choice, Restore, Trial, open};
use crate::words::{count, list, size};

wanted_with_key! {
    #[input(flatten)]
    choice: Choice,
    /// Stacks that can't get healthy without the internet or a device. Only their files and databases are checked.
    #[input(default)]
    data_only: Vec<String>,
    /// A folder with room for the data and the images. The sandbox is a new folder in it, which is removed afterwards.
    #[input(default = "/var/lib/runbook-compose")]
    scratch: TargetPath,
}

/// What later steps can refer to. In a plan nobody sees it.
#[derive(Default, Output)]
pub(crate) struct Proven {
    /// ID of the snapshot.
    snapshot: String,
    /// When it was made.
    time: String,
    /// Names of the stacks that became healthy.
    stacks: Vec<String>,
    /// Size of the files that were restored and compared, in bytes.
    size: u64,
    /// The number of rows or keys in each database.
    rows: BTreeMap<String, u64>,
    /// With `describe`: the age of each stack's backup and test restore, and services that would be lost with the host.
    checks: Vec<Check>,
    /// Always empty: only `compose/restore` writes commands.
    by_hand: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Proven> {
    let machine = Machine::target("host")?;
    let (host, _) = Site::even_in_a_plan(&machine)?;
    let repository = Repository::new(&host, wanted.key());
    let (all, backup, catalog) = open(&repository, &wanted.choice)?;
    let proven = Proven { snapshot: backup.id.clone(), time: backup.time.clone(), ..Proven::default() };
    if wanted.choice.describe {
        return Ok(Proven { checks: describe::checks(&all, &backup, &catalog, seconds_now()), ..proven });
    }
    let data_only = without_start(&catalog, &wanted.data_only);
    let proof = proof(&catalog, &backup.id, &data_only, wanted.choice.is_whole());
    let outer = Docker::read(host.look_at(Docker::jobs())?)?;

    let folder = join(&wanted.scratch, "runbook-sandbox");
    let call = |function: &str| Job::new("use_enter_script").arg(ENTER).then(function).arg(&folder);
    let facet = [format!("path:{folder}")];
    let remove = || host.change("remove the sandbox", Kit::Sandbox, &[call("remove_sandbox")]);
    remove()?.with(|change| change.repeats().alters(&facet).at_step_end()).run()?;
    let summary = format!("start a sandbox in {folder} for {} of {}", catalog.summary(), backup.said());
    let start = host.change(summary, Kit::Sandbox, &[call("start_sandbox").args(sandbox_options(&catalog))])?;
    if !start.with(|change| change.repeats().alters(&facet)).run_all()? {
        repository.record(&proof)?;
        host.depends_on(facet)?;
        return repository.receipt_to_come().map(|()| Proven::default());
    }

    let trial = Trial { folder: &folder, outer: &outer, data_only: &data_only };
    let mut restore = Restore::new(&host, &repository, &backup, &catalog, &wanted.choice, Some(trial))?;
    restore.run()?;
    restore.conclude()?;
    // `resume` repeats the looks after the last change, and by then the sandbox may be gone.
    remove()?.with(|change| change.repeats().alters(&facet)).run_all()?;
    repository.record(&proof)?;

    let stacks = proof.stacks;
    let bytes = catalog.places.iter().map(|place| place.stored.bytes).sum();
    let rows = restore.rows.values().fold(0, |sum: u64, rows| sum.saturating_add(*rows));
    let (healthy, databases) = (count(stacks.len(), "stack"), count(restore.rows.len(), "database"));
    info!("{healthy} became healthy; {} of files and {rows} rows in {databases} are as they were saved", size(bytes));
    if !data_only.is_empty() {
        warn!("not started, so only their data are proven: {}", list(&data_only));
    }
    let lent: BTreeSet<&String> =
        catalog.stacks.iter().flat_map(|it| &it.images).filter(|it| it.digest.is_none()).map(|it| &it.name).collect();
    if !lent.is_empty() {
        warn!("no registry has the images {}, so this host's were used. A recovery has to build them", list(lent));
    }
    // A receipt stands for the whole backup.
    if wanted.choice.is_whole() {
        repository.receipt(&backup.id, &backup.time, run::TEST_RESTORE)?;
    } else {
        warn!("no receipt is issued, since `only` leaves out a part of the backup");
    }
    Ok(Proven { stacks, size: bytes, rows: restore.rows, ..proven })
}

/// Returns what a successful test restore proves. A stack that was down or unwell isn't seen to work.
fn proof(catalog: &Catalog, id: &str, data_only: &BTreeSet<String>, is_whole: bool) -> Proof {
    let mut proof = Proof { of: id.to_owned(), is_whole, ..Proof::default() };
    for Stack { name, containers, .. } in &catalog.stacks {
        let was_well = containers.iter().any(|it| it.runs) && !containers.iter().any(|it| it.was_unwell);
        let names = if was_well && !data_only.contains(name) { &mut proof.stacks } else { &mut proof.data_only };
        names.push(name.clone());
    }
    proof
}

/// Returns the named stacks, and those that can't start without them.
fn without_start(catalog: &Catalog, named: &[String]) -> BTreeSet<String> {
    let mut all: BTreeSet<String> = named.iter().filter(|name| catalog.stack(name).is_some()).cloned().collect();
    for _ in &catalog.stacks {
        let absent: Vec<&String> =
            catalog.containers().filter(|(stack, _)| all.contains(&stack.name)).map(|(_, it)| &it.name).collect();
        let users = catalog.containers().filter(|(_, it)| it.needs.iter().any(|name| absent.contains(&name)));
        all.extend(users.map(|(stack, _)| stack.name.clone()));
    }
    all
}

/// Returns what the sandbox has to hide of the host, and what it has to feign.
fn sandbox_options(catalog: &Catalog) -> BTreeSet<String> {
    let paths = catalog.places.iter().map(|place| &place.path).chain(catalog.servers().flat_map(Server::files));
    let visible = paths.map(String::as_str).filter(|path| is_below(path, "/usr") || is_below(path, "/etc"));
    let devices = catalog.containers().flat_map(|(_, container)| &container.devices).filter(|it| is_usable(it));
    let links = catalog.networks.iter().filter_map(|network| network.options.get("parent"));
    let hidden = outermost(visible).into_iter().map(|path| format!("hide={path}"));
    hidden
        .chain(devices.map(|it| format!("device={}", join("/", it))))
        .chain(links.map(|it| format!("link={it}")))
        .collect()
}
