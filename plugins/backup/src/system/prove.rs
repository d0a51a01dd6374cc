//! `prove-system`: restores a host into a throw-away machine on itself.

use runbook_backup_core::jobs::{Job, Site};
use runbook_backup_core::machine::{is_among, stem};
use runbook_backup_core::proof::{Finding, Findings, Proof};
use runbook_backup_core::words::list;
use runbook_sdk::prelude::*;

use super::data::{SavedHost, Transfer};
use super::start::{is_firewall, is_timer, start};
use super::target::{Choices, Target};
use crate::prove::try_all;
use crate::repository::Backups;
use crate::shell::REBUILD;

/// The room that the throw-away machine needs for its packages.
const ROOM_OF_A_SYSTEM: u64 = 4_000_000_000;

/// The exit code of `start_machine` for a fault that may pass.
const INSTALLATION_FAILED: i32 = 75;

/// The word in `data_only` for all units and packages.
const MACHINE: &str = "machine";

/// The units that need the kernel, a clock or the internet.
const NEEDS_A_MACHINE: &str = "nfs* rpc* fsidd wg-quick@* tailscaled zerotier-one netbird cloudflared openvpn* chrony* \
    ntp* libvirt* nut-* apcupsd";

runbook_backup_core::wanted_with_key! {
    /// The backup to restore, such as "2026-12-24" or a snapshot's ID. If empty, the newest one.
    #[input(default = "")]
    night: String,
    /// Units and packages that can't work there, such as without the internet, or "machine" for all. Only their files are checked.
    #[input(default = [])]
    data_only: Vec<String>,
    /// A folder with room for the machine. Folders that don't fit are only read.
    #[input(default = "/var/lib/runbook-backup")]
    scratch: TargetPath,
    /// How long the services may take to listen.
    #[input(default = "5m")]
    wait: Period,
    /// A second copy that this host can read. Test restores take turns between the two. By default, that of the inventory.
    copy_repository: Option<Text>,
}

/// The outputs of `prove-system`.
#[derive(Default, Output)]
pub(crate) struct ProvenSystem {
    /// ID of the snapshot.
    snapshot: String,
    /// The things of which only the files were checked.
    files_only: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<ProvenSystem> {
    let (machine, name) = (Machine::target("host")?, &wanted.name);
    let mut backups = Backups::new(&machine, wanted.key(), &[]);
    backups.repository =
        backups.repository.in_turn(wanted.copy_repository.as_ref().filter(|_| wanted.night.is_empty()))?;
    let mut cold = backups.clone();
    cold.repository = cold.repository.without_cache();
    let all = cold.all()?;
    let night = SavedHost::find(&all, name, &wanted.night)?;

    let proof = Proof { is_whole: true, ..Proof::default() };
    let findings = SavedHost::open(&cold, &all, night, &[]).and_then(|saved| test(&cold, &wanted, &saved));
    let Some(findings) = findings.transpose() else {
        return backups.plan_test(&all, night, proof).map(|()| ProvenSystem::default());
    };
    let files_only =
        findings.iter().flatten().filter(|it| matches!(it.1, Finding::FilesOnly(_))).map(|it| it.0.clone());
    let proven = ProvenSystem { snapshot: night.id.clone(), files_only: files_only.collect() };
    backups.conclude_test(&all, night, proof, findings.context(format!("test restore of {name}"))).map(|()| proven)
}

/// Returns `None` in a plan.
fn test(backups: &Backups<'_>, wanted: &Wanted, saved: &SavedHost) -> Result<Option<Findings>> {
    let (machine, name, old, none) = (backups.site.machine, &wanted.name, &saved.profile, Choices::default());
    let (host, folder) = (Target::new(machine, name, &none, None)?, format!("{}/machine-{name}", &*wanted.scratch));
    let one_by_one = |items: &[_]| try_all(backups, &wanted.scratch, &wanted.data_only, items, &mut Vec::new());
    let files_only = |why: &str| {
        let findings = one_by_one(&saved.items)?;
        Ok(findings.map(|it| [it, vec![("the whole system".to_owned(), Finding::FilesOnly(why.to_owned()))]].concat()))
    };
    if !old.is_rebuildable || !host.now.is_rebuildable {
        return files_only("only Debian, Ubuntu and Raspberry Pi OS are installed again");
    }
    if wanted.data_only.iter().any(|it| it == MACHINE) {
        return files_only("`data_only` says so");
    }
    let free: u64 =
        host.site.lines(Job::of("look_room", [&*wanted.scratch, &folder]))?.concat().parse().unwrap_or_default();
    let Some(large) = too_large(saved, free - free / 10) else {
        return files_only("`scratch` lacks the room for a machine");
    };

    let change = |summary: &str, job| {
        Site::long_change(&host.site, summary, REBUILD, &[host.job(job)]).map(|it| it.with(|it| it.repeats()))
    };
    change("remove the throw-away machine", Job::of("remove_machine", [&folder]))?.with(|it| it.at_step_end()).run()?;
    let job = Job::of("start_machine", [&folder, &host.now.release.code_name, &old.host_name]);
    let summary = format!("restore {name} of {} into a throw-away machine", saved.night.said());
    let Some(results) = change(&summary, job)?.run()? else { return Ok(None) };
    if let Some(why) = results.iter().filter(|it| it.code == INSTALLATION_FAILED).find_map(|it| it.failure()) {
        let why = format!("{why}\nIf no machine can be installed here, add \"{MACHINE}\" to `data_only`");
        return Ok(Some(vec![("the whole system".to_owned(), Finding::Skipped(why))]));
    }
    if let Some(why) = results.iter().find_map(|it| it.failure()) {
        return files_only(&format!("no throw-away machine starts here ({})", why.lines().last().unwrap_or_default()));
    }

    let packages = wanted.data_only.iter().filter(|it| old.packages.contains_key(*it));
    let choices = Choices {
        without: packages.cloned().chain(large.iter().map(|it| it.name.clone())).collect(),
        old_host_is_gone: true,
    };
    let mut target = Target::new(machine, name, &choices, Some(&folder))?;
    let job =
        Job::of("add_addresses", &old.addresses).then("make_missing_folders").args(large.iter().map(|it| &it.name));
    target.prepare(&target.site, "give it the saved addresses", job)?;
    let transfer = Transfer::new(&target, backups, saved, true);
    super::restore::fill(&mut target, &transfer)?;

    let mut findings = if large.is_empty() { Findings::new() } else { one_by_one(&large)?.unwrap_or_default() };
    findings.extend(
        wanted
            .data_only
            .iter()
            .filter(|it| choices.omits(it))
            .map(|it| (it.clone(), Finding::FilesOnly("`data_only` says so".to_owned()))),
    );
    findings.extend(try_services(&target, wanted, saved)?);
    Ok(Some(findings))
}

/// Returns the largest folders, without which the rest fits, or `None` if nothing does.
fn too_large(saved: &SavedHost, room: u64) -> Option<Vec<crate::repository::Item>> {
    let (mut items, mut room) = (saved.items.clone(), room.checked_sub(ROOM_OF_A_SYSTEM)?);
    let need = |it: &crate::repository::Item| {
        saved.amounts[&it.name].room().saturating_mul(if it.kind == "path" { 1 } else { 3 })
    };
    items.sort_by_key(|it| (it.kind == "path", need(it)));
    items.retain(|it| room.checked_sub(need(it)).map(|left| room = left).is_none());
    items.iter().all(|it| it.kind == "path").then_some(items)
}

fn try_services(target: &Target<'_>, wanted: &Wanted, saved: &SavedHost) -> Result<Findings> {
    let (old, waived) = (&saved.profile, Choices { without: wanted.data_only.clone(), ..Choices::default() });
    let is_tried = |it: &str| !is_timer(it) && !is_firewall(it) && !is_among("docker containerd", stem(it));
    let obstacle = |name: &str| match old.units.get(name)?.needs.as_ref() {
        _ if waived.omits(name) => Some("`data_only` says so".to_owned()),
        Some(needs) => Some(format!("it needs {needs}")),
        None => is_among(NEEDS_A_MACHINE, stem(name)).then(|| "it needs a real machine".to_owned()),
    };
    let mut faults = start(target, old, "services", wanted.wait, |it| is_tried(it) && obstacle(it).is_none())?;
    let mut findings = vec![("the packages and settings".to_owned(), Finding::Verified)];
    if !old.user_ports.is_empty() || old.units.iter().any(|(name, it)| is_timer(name) && !it.ports.is_empty()) {
        findings.push(("what cron and users start".to_owned(), Finding::FilesOnly("timers aren't tried".to_owned())));
    }
    for (name, unit) in old.units.iter().filter(|it| is_tried(it.0)) {
        // A package's unit that serves nothing is usually about hardware.
        let is_minor = !unit.is_local && unit.ports.is_empty() && !name.contains("fpm");
        let why = obstacle(name).or_else(|| is_minor.then(|| faults.remove(name)).flatten());
        findings.push((name.clone(), why.map_or(Finding::Verified, Finding::FilesOnly)));
    }
    ensure!(
        faults.is_empty(),
        "{}\nIf they need the internet, a device or a container, add them to `data_only`",
        list(faults.iter().map(|(unit, why)| format!("{unit}: {why}")))
    );
    Ok(findings)
}
