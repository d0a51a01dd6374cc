//! `diagnose`: decides where the controller runs and which data it gets, and refuses what would stop halfway.

use std::time::SystemTime;

use runbook_sdk::prelude::*;

use crate::backup::{Backup, DAY};
use crate::controller::Page;
use crate::devices::{self, Device, Login};
use crate::facts::{Site, Survey, machine, names};
use crate::needs::{Offers, choose_mongodb, require_java};
use crate::plan::{Origin, Plan};
use crate::version::Version;

/// A generous guess of the room for UniFi, Java and MongoDB, with their downloads.
const PACKAGES_KIB: u64 = 1 << 20;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The machine that is to run the controller. By default, the one that runs it now, or the only one.
    #[input(default)]
    target: String,
    /// Restores the backup even if the controller works.
    #[input(default = false)]
    restore: bool,
    /// The version of the controller, such as "9.0.114". By default, the one that it has now, or that of the backup.
    #[input(default, pattern = "^([0-9]+\\.[0-9]+\\.[0-9]+)?$")]
    version: String,
    /// The folder with the backups.
    folder: TargetPath,
    /// The name of the backup in that folder. It must contain a date. By default, the newest `autobackup_*.unf`.
    #[input(default, pattern = "^[^/]*$")]
    file: String,
    /// Refuses to restore a backup that is older, such as "30d".
    max_age: Option<Period>,
    #[input(flatten)]
    login: Login,
    /// How long to wait for a controller that is starting.
    #[input(default = "2m")]
    timeout: Period,
}

/// The outputs of the step.
#[derive(Debug, Default, Output)]
pub(crate) struct Diagnosis {
    /// The state of the controller, what will be done, and what will be lost.
    pub(crate) summary: String,
    /// The decision, for the other actions of this plugin.
    pub(crate) plan: Plan,
}

/// The backup that would be restored.
#[derive(Debug, Clone)]
pub(crate) struct Saved {
    pub(crate) backup: Backup,
    pub(crate) size: u64,
    pub(crate) listed_size: Option<u64>,
    /// The devices in the backup, if they were noted.
    pub(crate) devices: Vec<Device>,
}

/// Everything that the decision depends on, except for the software that the target can install.
#[derive(Debug)]
pub(crate) struct Situation {
    pub(crate) survey: Survey,
    pub(crate) saved: Option<Saved>,
    /// The devices that the last nightly backup noted.
    pub(crate) devices: Vec<Device>,
    pub(crate) now: SystemTime,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Diagnosis> {
    let machines = Machine::targets("machines");
    let files = Machine::target("backup")?.files();
    let situation = Situation {
        survey: Survey::read(&machines, wanted.timeout)?,
        saved: read_backup(&files, &wanted)?,
        devices: read_devices(&files, &wanted, "devices")?,
        now: run::now(),
    };
    let mut diagnosis = diagnose(&wanted, &situation, |name| Offers::read(machine(&machines, name)?))?;
    let plan = &mut diagnosis.plan;
    let working = situation.survey.sites.iter().find(|site| matches!(site.page, Some(Page::Configured(_))));
    if let Some(home) = working.filter(|_| wanted.login.is_given() && (plan.data == Origin::Files || plan.upgrades())) {
        plan.devices = connected(&devices::list(machine(&machines, &home.name)?, &wanted.login)?);
    }
    diagnosis.summary.lines().for_each(|line| warn!("{line}"));
    Ok(diagnosis)
}

fn read_backup(files: &Tree, wanted: &Wanted) -> Result<Option<Saved>> {
    let Wanted { folder, file, .. } = wanted;
    let backup = match file.as_str() {
        "" => Backup::list(files, folder)?.pop(),
        name => Some(Backup::named(name).context(format!("the name {name} has no date, such as 2026-01-31"))?),
    };
    let Some(backup) = backup else { return Ok(None) };
    Ok(Some(Saved {
        size: files.source(&format!("{folder}/{}", backup.name)).context("reading the controller's backup")?.size(),
        listed_size: backup.listed_size(files, folder)?,
        devices: read_devices(files, wanted, &format!("{}.devices", backup.name))?,
        backup,
    }))
}

/// Reads a list that `save` has written. A file that was chosen by its name may lie in any folder, which has no such lists.
fn read_devices(files: &Tree, wanted: &Wanted, name: &str) -> Result<Vec<Device>> {
    if !wanted.file.is_empty() {
        return Ok(Vec::new());
    }
    Ok(devices::from_text(&files.read_text_if_found(&format!("{}/{name}", wanted.folder))?.unwrap_or_default()))
}

fn connected(devices: &[Device]) -> Vec<String> {
    devices.iter().filter(|device| device.is_connected()).map(|device| device.mac.clone()).collect()
}

pub(crate) fn diagnose(
    wanted: &Wanted,
    situation: &Situation,
    offers: impl FnOnce(&str) -> Result<Offers>,
) -> Result<Diagnosis> {
    let survey = &situation.survey;
    let home = find_home(survey)?;
    let target = find_target(survey, &wanted.target, home)?;
    let source = home.filter(|home| home.name != target.name);
    let saved = situation.saved.as_ref().filter(|_| home.is_none() || wanted.restore);
    let data = match (saved, home, source) {
        (Some(_), ..) => Origin::Backup,
        _ if wanted.restore => fail!("there is no backup in {} to restore", wanted.folder),
        (None, None, _) => Origin::Nothing,
        (None, Some(_), Some(_)) => Origin::Files,
        (None, Some(_), None) => Origin::Own,
    };
    let version = choose_version(wanted, home, saved)?;
    let is_other = |site: &Site| site.name != target.name && source.is_none_or(|source| source.name != site.name);
    let mut plan = Plan {
        target: target.name.clone(),
        source: source.map(|source| source.name.clone()).unwrap_or_default(),
        fence: survey
            .silent
            .iter()
            .filter(|_| !home.is_some_and(Site::is_running))
            .map(|(name, _)| name.clone())
            .collect(),
        disable: names(&survey.those(|site| site.is_asleep() && is_other(site))),
        version: version.to_string(),
        install: target.unifi != Some(version) || target.is_half_installed,
        installed: target.unifi.map(|version| version.to_string()).unwrap_or_default(),
        data,
        ..Plan::default()
    };
    let changes_target = plan.install || plan.replaces_data();
    plan.keep = changes_target && target.data_kib.is_some();
    let stops_target = changes_target && (plan.keep || target.page.is_some() || target.is_enabled);
    plan.stop = names(&source.into_iter().chain(stops_target.then_some(target)).collect::<Vec<_>>());

    // The database files that the controller will open are those of the source, or its own.
    let owner = if plan.replaces_data() { source.filter(|_| data == Origin::Files) } else { Some(target) };
    if let Some(Site { name, unifi: Some(had), data_kib: Some(_), .. }) = owner {
        ensure!(version >= *had, "the data on {name} are those of UniFi {had}, which {version} can't open");
    }
    let mut mongodb = target.mongodb;
    if plan.install {
        let offers = offers(&target.name)?;
        let (series, repository) = choose_mongodb(version, target, &offers, home.and_then(|home| home.mongodb))?;
        require_java(version, target, &offers)?;
        (mongodb, plan.mongodb, plan.repository) = (Some(series), target.mongodb.is_none(), repository);
    }
    if let Some(source) = source.filter(|_| data == Origin::Files) {
        let name = |series: Option<_>| series.map_or("an unknown MongoDB".to_owned(), |one| format!("MongoDB {one}"));
        ensure!(
            mongodb.is_some() && source.mongodb == mongodb,
            "the database files of {} are those of {}, but on {} the controller gets {}. Move it by way of its newest backup, \
             with `--var restore=true`",
            source.name,
            name(source.mongodb),
            target.name,
            name(mongodb)
        );
        require_files(source)?;
    }
    if data == Origin::Files || plan.upgrades() {
        plan.devices = connected(&situation.devices);
    }
    require_room(&plan, target, owner)?;
    if let Some(saved) = saved {
        require_usable(saved, version, wanted.max_age, situation.now)?;
        plan_devices(&mut plan, saved, &situation.devices);
        plan.backup.clone_from(&saved.backup.name);
    }
    Ok(Diagnosis { summary: summarize(&plan, survey, home, saved).join("\n"), plan })
}

/// Finds the machine that has the controller now.
fn find_home(survey: &Survey) -> Result<Option<&Site>> {
    let running = survey.those(Site::is_running);
    let homes = if running.is_empty() { survey.those(Site::is_asleep) } else { running };
    if homes.len() > 1 {
        conflict!(
            "{} have a controller each, and your devices can only follow one. On the wrong one: systemctl disable --now unifi",
            names(&homes).join(" and ")
        );
    }
    Ok(homes.first().copied())
}

fn find_target<'a>(survey: &'a Survey, wanted: &str, home: Option<&'a Site>) -> Result<&'a Site> {
    let name = match (wanted, home, &survey.sites[..], &survey.silent[..]) {
        ("", Some(home), ..) => return Ok(home),
        ("", None, [only], []) => return Ok(only),
        ("", None, [], [(first, _), ..]) => first,
        ("", None, [.., last], _) => {
            fail!("no machine has the controller now: say where it is to run, such as `--var on={}`", last.name)
        }
        (name, ..) => name,
    };
    if let Some((_, why)) = survey.silent.iter().find(|(silent, _)| silent == name) {
        fail!("{name} does not answer: {why}");
    }
    let site = survey.sites.iter().find(|site| site.name == name);
    site.ok_or_else(|| Error::invalid(format!("{name} isn't one of the machines that may run the controller")))
}

fn choose_version(wanted: &Wanted, home: Option<&Site>, saved: Option<&Saved>) -> Result<Version> {
    if !wanted.version.is_empty() {
        return Version::parse(&wanted.version).context(format!("{:?} isn't a version of UniFi", wanted.version));
    }
    home.and_then(|home| home.unifi).or_else(|| saved?.backup.version).context(match (home, saved) {
        (_, Some(saved)) => format!("the name {} has no version: say which one made it", saved.backup.name),
        (Some(home), None) => format!("the controller on {} isn't from the Debian package `unifi`", home.name),
        (None, None) => format!(
            "there is no backup in {}. For a new, empty controller, say which version: `--var version=9.0.114`",
            wanted.folder
        ),
    })
}

fn require_files(Site { name, data_kib, is_linked, .. }: &Site) -> Result<()> {
    let instead = "Restore the newest backup instead, with `--var restore=true`";
    ensure!(data_kib.is_some(), "{name} has no data in /var/lib/unifi. {instead}");
    ensure!(!is_linked, "/var/lib/unifi or its folder db is a link on {name}, so it can't be copied. {instead}");
    Ok(())
}

/// Checks that the target can keep its data, and has room for the packages and for a copy of the data of `owner`.
fn require_room(plan: &Plan, target: &Site, owner: Option<&Site>) -> Result<()> {
    let name = &target.name;
    let is_elsewhere = target.is_linked || (target.is_mounted && plan.replaces_data());
    ensure!(
        !(plan.keep && is_elsewhere),
        "/var/lib/unifi on {name} is a link or a mount, so its data can't be set aside. Make it an ordinary folder first"
    );
    let is_copied = plan.data == Origin::Files || plan.keep;
    let data = owner.filter(|_| is_copied).and_then(|site| site.data_kib).unwrap_or(0);
    let needed = data.saturating_add(if plan.install { PACKAGES_KIB } else { 0 });
    let free = target.free_kib;
    ensure!(free >= needed, "{name} needs {} MiB in /var/lib, but only {} MiB are free", needed >> 10, free >> 10);
    Ok(())
}

fn require_usable(saved: &Saved, version: Version, max_age: Option<Period>, now: SystemTime) -> Result<()> {
    let name = &saved.backup.name;
    if let Some(made_by) = saved.backup.version {
        ensure!(version >= made_by, "{name} needs version {made_by} or a newer one, and not {version}");
    }
    ensure!(
        saved.size > 0 && saved.listed_size.is_none_or(|listed| listed == saved.size),
        "{name} is not whole: remove it, and take the one before it"
    );
    if let Some(max_age) = max_age {
        let age = saved.backup.age(now)?;
        let days = age.as_secs() / DAY;
        ensure!(age <= max_age.duration(), "{name} is {days} days old. Take a newer backup, or raise `max_age`");
    }
    Ok(())
}

/// Expects the devices of the backup that are still in use, and names those that came later.
fn plan_devices(plan: &mut Plan, saved: &Saved, latest: &[Device]) {
    let in_use = connected(latest);
    plan.devices = connected(&saved.devices);
    plan.devices.retain(|mac| latest.is_empty() || in_use.contains(mac));
    let is_new = |device: &&Device| saved.devices.iter().all(|known| known.mac != device.mac);
    let new: Vec<String> = latest.iter().filter(is_new).map(Device::label).collect();
    if saved.devices.is_empty() {
        "Devices that you got after this backup was made will be missing.".clone_into(&mut plan.missing);
    } else if !new.is_empty() {
        plan.missing = format!("The backup lacks these devices, so adopt them again afterwards: {}", new.join(", "));
    }
}

fn summarize(plan: &Plan, survey: &Survey, home: Option<&Site>, saved: Option<&Saved>) -> Vec<String> {
    let Plan { target, source, version, .. } = plan;
    let mut lines: Vec<String> = survey.silent.iter().map(|(name, _)| format!("{name} doesn't answer")).collect();
    if let Some(Site { name, page: Some(Page::Silent(seen)), .. }) = home {
        lines.push(format!("the controller on {name} runs, but doesn't work: {seen}"));
    }
    if plan.data == Origin::Backup && home.is_none() {
        for Site { name, .. } in survey.those(|site| site.page.is_none() && site.data_kib.is_some()) {
            lines.push(format!(
                "{name} has the data of a controller that is switched off. If they are newer than the backup, stop here, \
                 and run `systemctl enable unifi` there"
            ));
        }
    }
    if let Some(Site { name, .. }) = home.filter(|_| !plan.fence.is_empty() && plan.data != Origin::Backup) {
        lines.push(format!(
            "the data on {name} may be old. If the controller last ran on {}, stop here, and add `--var restore=true`",
            plan.fence.join(" or ")
        ));
    }
    if !plan.disable.is_empty() {
        lines.push(format!("the stopped controller on {} will no longer start at boot", plan.disable.join(" and ")));
    }
    if !plan.stop.is_empty() {
        let kept = if plan.keep { format!(", and the present data of {target} are kept") } else { String::new() };
        lines.push(format!("the controller stops on {}{kept}", plan.stop.join(" and ")));
    }
    match (plan.data, saved) {
        (_, Some(Saved { backup, listed_size, .. })) => {
            let Backup { name, day, .. } = backup;
            lines.push(format!("{target} gets UniFi {version} with the settings of {day}; later changes are lost"));
            lines.extend(listed_size.is_none().then(|| format!("no index tells whether {name} is whole")));
            lines.extend((!plan.missing.is_empty()).then(|| plan.missing.clone()));
        }
        (Origin::Files, _) => lines.push(format!("{target} gets UniFi {version} with all data of {source}")),
        (Origin::Nothing, _) => lines.push(format!("{target} gets UniFi {version}, and no settings from elsewhere")),
        _ if plan.install => lines.push(format!("{target} gets UniFi {version} in place of {}", plan.installed)),
        _ => {}
    }
    lines
}
