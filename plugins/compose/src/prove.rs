//! `prove`: restores a backup into a sandbox on a host, and removes it again.
//!
//! The sandbox is a second Docker with files, a network and processes of its own. So the stacks keep their paths, names
//! and ports, the restore is the one of a real recovery, and neither can reach the live stacks.

mod rounds;

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::proof::{Finding, Findings, Proof};
use runbook_sdk::prelude::*;

use self::rounds::Rounds;
use crate::catalog::{Catalog, IN_MEMORY, Image, LeftOut, Place, Server};
use crate::describe::{self, Check};
use crate::docker::Docker;
use crate::jobs::{ENTER, Job, Site, kit};
use crate::paths::{is_below, is_usable, join, outermost};
use crate::repository::{Repository, Snapshot, restic_error, seconds_now, wanted_with_key};
use crate::restore::images::without_registry;
use crate::restore::{Choice, Restore, Trial, open};
use crate::words::{count, list, size};

wanted_with_key! {
    #[input(flatten)]
    choice: Choice,
    /// Stacks that can't get healthy, as without the internet or a device. Only their files and databases are checked.
    #[input(default)]
    data_only: Vec<String>,
    /// The sandbox is a new folder in this one, and is removed afterwards. With little room, the stacks take turns.
    #[input(default = "/var/lib/runbook-compose")]
    scratch: TargetPath,
    /// A second copy that this host can read. Test restores take turns between the two. By default, that of the inventory.
    copy_repository: Option<Text>,
}

/// What later steps can refer to. In a plan nobody sees it.
#[derive(Default, Output)]
pub(crate) struct Proven {
    /// ID of the snapshot.
    snapshot: String,
    /// When it was made.
    time: String,
    /// Names of the stacks that started, and passed the checks that they have: ports and health checks.
    stacks: Vec<String>,
    /// Those of them that have no such check.
    only_started: Vec<String>,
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
    let (host, _) = Site::even_in_a_plan(&machine, kit::DOCKER)?;
    let copy = wanted.copy_repository.as_ref().filter(|_| !wanted.choice.describe && wanted.choice.night.is_empty());
    let repository = Repository::new(&host, wanted.key()).in_turn(copy)?;
    let cold = if wanted.choice.describe { repository.clone() } else { repository.clone().without_cache() };
    let (all, backup, catalog) = open(&cold, &wanted.choice.night)?;
    let mut proven = Proven { snapshot: backup.id.clone(), time: backup.time.clone(), ..Proven::default() };
    let mut proof = Proof { is_whole: wanted.choice.is_whole(), ..Proof::default() };
    let catalog = match catalog {
        Err(error) if !wanted.choice.describe => {
            return repository.conclude_test(&all, &backup, proof, Err(error)).map(|()| proven);
        }
        catalog => wanted.choice.apply(catalog?, &backup, &all)?,
    };
    if wanted.choice.describe {
        return Ok(Proven { checks: describe::checks(&all, &backup, &catalog, seconds_now()), ..proven });
    }
    let outer = Docker::read(host.look_at(Docker::jobs())?)?;
    let free = host.lines(Job::new("look_free").arg(&*wanted.scratch))?.concat().parse::<u64>();
    // The sandbox itself takes some room, and the live stacks go on writing.
    let rounds = Rounds::plan(&catalog, free.ok().context("the free room can't be read")?.saturating_sub(64 << 20))?;
    let cramped = rounds.too_large.iter().flat_map(|place| &place.stacks);
    let unable = cramped.chain(in_memory(&catalog).flat_map(|it| &it.stacks));
    let data_only = without_start(&catalog, &Vec::from_iter(unable.chain(&wanted.data_only).cloned()));
    let unsaved = catalog.stacks.iter().flat_map(|it| it.images.iter().filter(|image| it.runs(image)));
    let unsaved = unsaved.filter(|it| it.stored.is_none() && !it.is_built && !it.id.is_empty());
    let lost = without_registry(&host, unsaved.collect())?;
    let findings = findings(&catalog, &data_only, &wanted.data_only, &lost);
    for (name, finding) in findings.iter().filter(|(name, _)| catalog.stack(name).is_some()) {
        match finding {
            Finding::Verified => proof.stacks.push(name.clone()),
            Finding::FilesOnly(_) => proof.data_only.push(name.clone()),
            Finding::Skipped(_) => {}
        }
    }

    let folder = join(&wanted.scratch, "runbook-sandbox");
    let call = |function: &str| Job::new("use_enter_script").arg(ENTER).then(function).arg(&folder);
    let facet = [format!("path:{folder}")];
    let remove = || host.change("remove the sandbox", kit::SANDBOX, &[call("remove_sandbox")]);
    remove()?.with(|change| change.repeats().alters(&facet).at_step_end()).run()?;
    let (mut faults, mut bytes, mut is_plan) = (Vec::new(), BTreeMap::new(), false);
    for part in &rounds.parts {
        let summary = format!("start a sandbox in {folder} for {} of {}", part.summary(), backup.said());
        let start = host.change(summary, kit::SANDBOX, &[call("start_sandbox").args(sandbox_options(part))])?;
        if !start.with(|change| change.repeats().alters(&facet)).run_all()? {
            is_plan = true;
            continue;
        }
        let trial = Trial { folder: &folder, outer: &outer, data_only: &data_only };
        let mut restore = Restore::new(&host, &cold, (&all, &backup), part, &wanted.choice, Some(trial))?;
        restore.run()?;
        faults.extend(restore.conclude().err().map(|error| error.message().to_owned()));
        for stack in part.stacks.iter().filter(|it| proof.stacks.contains(&it.name)) {
            let unchecked = restore.unchecked().filter(|(its, _)| its.name == stack.name).count();
            let is_new = !proven.only_started.contains(&stack.name);
            if is_new && unchecked == stack.containers.iter().filter(|it| it.runs).count() {
                proven.only_started.push(stack.name.clone());
            }
        }
        proven.rows.append(&mut restore.rows);
        bytes.append(&mut restore.bytes);
        // `resume` repeats the looks after the last change, and by then the sandbox may be gone.
        remove()?.with(|change| change.repeats().alters(&facet)).run_all()?;
    }
    for place in &rounds.too_large {
        match read_through(&cold, &backup, &catalog, place) {
            Ok(Some(read)) => drop(bytes.insert(place.path.clone(), read)),
            Ok(None) => is_plan = true,
            Err(error) if error.kind() == Kind::Failed => faults.push(error.message().to_owned()),
            Err(error) => return Err(error),
        }
    }
    if is_plan {
        repository.plan_test(&all, &backup, proof)?;
        return host.depends_on(facet).map(|()| Proven::default());
    }

    (proven.stacks, proven.size) = (proof.stacks.clone(), bytes.into_values().fold(0, u64::saturating_add));
    let findings = if faults.is_empty() { Ok(findings) } else { Err(Error::failed(faults.join("\n"))) };
    repository.conclude_test(&all, &backup, proof, findings)?;
    report(&proven, &catalog);
    Ok(proven)
}

fn report(proven: &Proven, catalog: &Catalog) {
    let rows = proven.rows.values().fold(0, |sum: u64, rows| sum.saturating_add(*rows));
    let (started, databases) = (count(proven.stacks.len(), "stack"), count(proven.rows.len(), "database"));
    info!("{started} started; {} of files and {rows} rows in {databases} are as they were saved", size(proven.size));
    let borrowed = catalog.stacks.iter().flat_map(|stack| &stack.images).filter(|it| it.stored.is_none());
    let borrowed = list(BTreeSet::from_iter(borrowed.map(|it| &it.name)));
    if !borrowed.is_empty() {
        info!("these images aren't in the backup, so they were borrowed from this host, or pulled: {borrowed}");
    }
}

/// Checks all data of a place without keeping a copy. Returns its bytes, or `None` in a plan.
fn read_through(
    repository: &Repository<'_>,
    backup: &Snapshot,
    catalog: &Catalog,
    place: &Place,
) -> Result<Option<u64>> {
    let (name, stored) = (catalog.describe(&place.path), &place.stored);
    let job = Job::new("read_through").arg(&stored.snapshot).arg(&stored.path);
    let summary = format!("read {name} of {}, without keeping a copy", backup.minute());
    let batch = repository.site.change(summary, kit::DOCKER, &[job])?;
    let results = batch.with(|change| change.repeats().alters([repository.facet()])).run()?;
    let Some(ended) = results.and_then(|mut all| all.pop()) else { return Ok(None) };
    ensure!(ended.code == 0, "{name} can't be read: {}", restic_error(&ended));
    let inner = catalog.places.iter().map(|it| it.stored.path.as_str()).filter(|it| is_below(it, &stored.path));
    let amount =
        repository.amounts(&stored.snapshot, &Vec::from_iter([stored.path.as_str()].into_iter().chain(inner)))?[0];
    if let Some(shortfall) = catalog.expected(place).and_then(|it| it.shortfall(amount)) {
        fail!("of {name}, the backup has only {shortfall}");
    }
    Ok(Some(amount.bytes))
}

/// Returns what a test restore without a fault says about each stack, and about the data that belong to none.
fn findings(catalog: &Catalog, data_only: &BTreeSet<String>, waived: &[String], lost: &[&Image]) -> Findings {
    let waived = without_start(catalog, waived);
    let of_stacks = catalog.stacks.iter().map(|stack| {
        let unwell = list(stack.containers.iter().filter(|it| it.was_unwell).map(|it| &it.name));
        let lost = list(stack.images.iter().filter(|it| lost.contains(it)).map(|it| &it.name));
        let in_memory = list(in_memory(catalog).filter(|it| it.stacks.contains(&stack.name)).map(|it| &it.what));
        let finding = if waived.contains(&stack.name) {
            Finding::FilesOnly("`data_only` says so".to_owned())
        } else if !unwell.is_empty() {
            Finding::Skipped(format!(
                "{unwell} didn't work when it was saved. Repair it, or add the stack to `data_only`"
            ))
        } else if !lost.is_empty() {
            Finding::Skipped(format!(
                "neither the backup nor a registry has the image {lost}. Run compose-save.toml with `--var images=local`"
            ))
        } else if !in_memory.is_empty() {
            Finding::Skipped(format!(
                "it needs {in_memory}, which no backup has. Move that to a disk. If you can make it again on a new \
                 machine, add the stack to `data_only`"
            ))
        } else if data_only.contains(&stack.name) {
            Finding::FilesOnly("`scratch` lacks the room to start it, or a stack that it needs isn't started".to_owned())
        } else if stack.containers.iter().any(|it| it.runs) {
            Finding::Verified
        } else {
            Finding::FilesOnly("it was down".to_owned())
        };
        (stack.name.clone(), finding)
    });
    let unused = catalog.places.iter().filter(|place| place.stacks.is_empty());
    of_stacks.chain(unused.map(|place| (catalog.describe(&place.path), Finding::Verified))).collect()
}

/// Returns the mounts that die with the host, and that only their owner can make again.
fn in_memory(catalog: &Catalog) -> impl Iterator<Item = &LeftOut> {
    catalog.left_out.iter().filter(|it| it.why == IN_MEMORY)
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
