//! `start-system`: starts the units of a restored host, and requires those that worked at the time of its backup.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::jobs::Job;
use runbook_backup_core::machine::{Facts, is_among, stem};
use runbook_backup_core::words::list;
use runbook_sdk::prelude::*;

use super::profile::{Profile, SystemNight, Unit};
use super::restore::RESTORED;
use super::settings::WAYS_IN;
use super::target::{Choices, Target};

/// The units that start jobs. A job that copies or deletes could spread a hole.
const TIMERS: &str = "*.timer *.path cron.service anacron.service atd.service lsyncd.service";

/// The `with` of `start-system`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the backup that `backup/restore-system` has restored.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    name: String,
    /// How long the services may take to listen.
    #[input(default = "5m")]
    wait: Period,
    #[input(flatten)]
    choices: Choices,
}

/// Returns all units that a restore keeps from starting.
pub(super) fn held_units(old: &Profile) -> impl Iterator<Item = &String> {
    BTreeSet::from_iter(old.units.keys().chain(&old.enabled)).into_iter().filter(|it| stem(it) != *it)
}

pub(super) fn is_timer(unit: &str) -> bool {
    is_among(TIMERS, unit)
}

pub(super) fn is_firewall(unit: &str) -> bool {
    WAYS_IN.iter().any(|it| is_among(it.2, stem(unit)))
}

pub(crate) fn converge(Wanted { name, wait, choices }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    drop(machine.cmd(["false"]).observe()?);
    let target = Target::new(&machine, &name, &choices, None)?;
    ensure!(target.phases.contains(RESTORED), "backup/restore-system hasn't finished here");
    let old = SystemNight::parse(&target.site.lines(target.job(Job::new("look_restored_night")))?)?.profile;
    if old.is_rebuildable {
        let is_off = |unit: &str| choices.forbids(unit) || is_firewall(unit) && choices.omits("firewall");
        let off = Vec::from_iter(held_units(&old).filter(|it| is_off(it)));
        if !off.is_empty() {
            let summary = format!("leave these switched off: {}", list(&off));
            warn!("{summary}");
            target.change(&summary, &summary, Job::of("disable_units", &off).then("release_units").args(&off))?;
        }
        for (what, are_timers) in [("services", false), ("timers", true)] {
            let faults = start(&target, &old, what, wait, |it| is_timer(it) == are_timers && !is_off(it))?;
            ensure!(
                faults.is_empty(),
                "the data are back, but not all {what} work:\n{}\nMend them, or add them to `without`, and run this \
                 again. Until then, timers stay off. The saved host had the addresses {}",
                Vec::from_iter(faults.iter().map(|(unit, why)| format!("{unit}: {why}"))).join("\n"),
                list(&old.addresses)
            );
        }
    }
    let (phase, summary, job) = match choices.old_host_is_gone && old.is_rebuildable {
        true => ("host keys", "take the saved SSH host keys: later logins meet those", Job::new("take_host_keys")),
        false => ("ended", "let backups go on", Job::default()),
    };
    target.change(phase, summary, job.then("end_restore")).map(drop)
}

/// Starts some of the saved units, and waits until they work steadily. Returns those that don't, each with its cause.
pub(super) fn start(
    target: &Target<'_>,
    old: &Profile,
    what: &str,
    wait: Period,
    is_meant: impl Fn(&str) -> bool,
) -> Result<BTreeMap<String, String>> {
    let mut units = BTreeMap::from_iter(
        old.units.iter().filter(|it| is_meant(it.0)).map(|(name, it)| (target.unit(name, old), it.clone())),
    );
    let mut job =
        Job::of("release_units", held_units(old).filter(|it| is_meant(it))).then("start_units").args(units.keys());
    // The units of users may be timers, too.
    if what == "timers" && target.choices.old_host_is_gone && !target.choices.omits("systemd-logind") {
        job = job.then("start_lingering");
        let ports = Unit { ports: old.user_ports.clone(), ..Unit::default() };
        units.extend((!ports.ports.is_empty()).then(|| ("systemd-logind.service".to_owned(), ports)));
    }
    if target.phases.contains(what) && inspect(target, &units)?.faults.is_empty() {
        return Ok(BTreeMap::new());
    }
    let summary = format!("start the {what}: {}", list(units.keys()));
    if !target.change_again(&summary, job.then("note_phase").arg(what))? {
        return Ok(BTreeMap::new());
    }

    let (began, mut before) = (run::now(), inspect(target, &units)?);
    loop {
        run::pause(Period::seconds(3))?;
        let mut now = inspect(target, &units)?;
        for (name, _) in now.processes.iter().filter(|(name, id)| before.processes.get(*name) != Some(id)) {
            now.faults.entry(name.clone()).or_insert_with(|| "it restarts again and again".to_owned());
        }
        let is_over = run::now().duration_since(began).is_ok_and(|it| it >= wait.duration());
        if is_over || now.faults.keys().all(|it| now.failed.contains(it) && before.failed.contains(it)) {
            now.unfit
                .iter()
                .for_each(|it| warn!("{it} doesn't apply to this machine or its release, and isn't running"));
            return Ok(now.faults);
        }
        run::doing(&format!("waiting for {}", list(now.faults.keys())));
        before = now;
    }
}

#[derive(Default)]
struct UnitStates {
    faults: BTreeMap<String, String>,
    /// Those of them that systemd has given up.
    failed: BTreeSet<String>,
    /// The units of packages that are missing here, or whose conditions aren't met, and that served nothing.
    unfit: Vec<String>,
    processes: BTreeMap<String, String>,
}

fn inspect(target: &Target<'_>, units: &BTreeMap<String, Unit>) -> Result<UnitStates> {
    let facts: Facts = target.facts(Job::new("look_services").then("look_causes").args(units.keys()))?;
    let (active, listeners, mut states) = (facts.units(), facts.listeners(), UnitStates::default());
    for (name, unit) in units {
        let is_its = |owner: &str| owner == name || !units.contains_key(owner);
        let is_open = |port: &&String| listeners.iter().any(|(owner, it)| is_its(owner) && it.ports.contains(*port));
        let closed = list(unit.ports.iter().filter(|it| !is_open(it)));
        match facts.rows("cause").find(|it| it[0] == name) {
            None if closed.is_empty() => {
                let id = active.get(&**name).and_then(|it| it.get("MainPID"));
                states.processes.insert(name.clone(), id.copied().unwrap_or_default().to_owned());
            }
            None => drop(states.faults.insert(name.clone(), format!("it doesn't listen on {closed}"))),
            Some([_, state, log]) => {
                let is_unfit = ["not-found", "exec-condition", "=unmet"].iter().any(|it| state.contains(it));
                if is_unfit && !unit.is_local && unit.ports.is_empty() {
                    states.unfit.push(name.clone());
                    continue;
                }
                states.failed.extend((!state.contains("activating")).then(|| name.clone()));
                states
                    .faults
                    .insert(name.clone(), format!("it isn't running. {}", if log.is_empty() { state } else { log }));
            }
        }
    }
    Ok(states)
}
