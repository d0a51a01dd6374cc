//! Chooses the night of a restore, and brings back its folders and databases.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::address::Address;
use runbook_backup_core::dates;
use runbook_backup_core::jobs::Job;
use runbook_backup_core::loss::{self, Verdict};
use runbook_backup_core::machine::{Mount, is_among, mount_of};
use runbook_backup_core::measure::{Amount, Measure, RESERVE, read_tables};
use runbook_backup_core::paths::{is_below, is_in, join, literal, rebase};
use runbook_backup_core::snapshots::{INCOMPLETE_TAG, Snapshots};
use runbook_backup_core::words::{list, size};
use runbook_sdk::prelude::*;

use super::layout::ATTACHED;
use super::profile::{Profile, Server, SystemNight};
use super::target::{IDENTITIES, Target};
use crate::repository::{Backups, Item, Snapshot, data_folder, is_own, seconds_now};

/// The backup of a host, with the last good copy of each item.
pub(super) struct SavedHost {
    pub(super) night: Snapshot,
    pub(super) profile: Profile,
    pub(super) items: Vec<Item>,
    /// The files and bytes that the snapshots have of each item.
    pub(super) amounts: BTreeMap<String, Amount>,
}

impl SavedHost {
    /// Returns the last whole night that fits the user's words.
    pub(super) fn find<'s>(all: &'s Snapshots, name: &str, words: &str) -> Result<&'s Snapshot> {
        for night in all.0.iter().rev().filter(|it| is_own(it, name) && !it.has_tag(INCOMPLETE_TAG)) {
            if dates::is_meant(night, words, seconds_now())? {
                return Ok(night);
            }
        }
        fail!("there is no such backup of {name}: `runbook snapshots` lists them")
    }

    pub(super) fn open(backups: &Backups<'_>, all: &Snapshots, night: &Snapshot, accept: &[String]) -> Result<Self> {
        let (mut night, mut stored) = (night, SystemNight::read(backups, night)?);
        // The packages and units of a night go with its settings.
        let settings = stored.ledger.suspects().find(|(name, it, _)| *name == "/etc" && !it.is_named(name, accept));
        if let Some((_, record, good)) = settings {
            night = all.find(good).context("the last good night is gone: `accept` takes the suspect one")?;
            warn!(
                "/etc {}, so the whole night of {} is taken",
                record.suspect.as_deref().unwrap_or_default(),
                night.minute()
            );
            stored = SystemNight::read(backups, night)?;
        }
        let mut items = backups.items(night)?;
        for (name, record, _) in stored.ledger.suspects() {
            if !record.is_named(name, accept) && !items.iter().any(|it| it.name == *name) {
                let kind = if name.starts_with('/') { "path" } else { "database" }.to_owned();
                items.push(Item { kind, name: name.clone(), place: name.clone(), ..Item::default() });
            }
        }
        backups.locate(all, night, &mut items, accept)?;
        let amounts = items.iter().map(|it| it.name.clone()).zip(backups.saved_amounts(&items)?).collect();
        Ok(Self { night: night.clone(), profile: stored.profile, items, amounts })
    }

    fn dumps_of<'s>(&'s self, server: &'s Server) -> impl Iterator<Item = &'s Item> {
        self.items.iter().filter(|it| it.name.starts_with(&server.address()))
    }
}

/// True for a path that waits beside the saved settings, since it's merged or only shown.
fn goes_with_settings(path: &str) -> bool {
    is_in(path, "/etc") || is_among(IDENTITIES, path) || ATTACHED.contains(&path)
}

fn stage(disk: &Mount) -> String {
    join(&disk.point, ".runbook-stage")
}

/// The data of a restore.
pub(super) struct Transfer<'t> {
    pub(super) saved: &'t SavedHost,
    backups: &'t Backups<'t>,
    /// The disks of the new machine that get files.
    disks: Vec<Mount>,
    /// The disks that have outlived the saved host, with their newer data.
    kept: Vec<String>,
    /// Those, and the other paths that aren't restored.
    omitted: Vec<String>,
}

impl<'t> Transfer<'t> {
    pub(super) fn new(target: &Target<'_>, backups: &'t Backups<'t>, saved: &'t SavedHost, replaces: bool) -> Self {
        let (old, new) = (&saved.profile.mounts, &target.now.mounts);
        let has_survived = |it: &&Mount| {
            let is_data = !is_in("/var/lib", &it.point) && !it.is_of_the_system() && !replaces;
            is_data && old.iter().any(|old| (&old.point, &old.id) == (&it.point, &it.id))
        };
        let kept = Vec::from_iter(new.iter().filter(has_survived).map(|it| it.point.clone()));
        let mut omitted = Vec::from_iter(target.choices.omitted_paths().map(str::to_owned).chain(kept.clone()));
        // A server that was down has its files in the snapshot, beside its last good dumps.
        let dumped =
            saved.profile.servers.iter().filter(|it| it.dumped.is_empty() && saved.dumps_of(it).next().is_some());
        omitted.extend(dumped.map(|it| it.folder.clone()));
        let gets_files = |disk: &&Mount| {
            let mut paths = saved.items.iter().map(|it| &it.name).chain(&saved.profile.layout.attached);
            let is_skipped = saved.profile.layout.leaves_out(&disk.point);
            !kept.contains(&disk.point)
                && paths.any(|it| is_in(it, &disk.point) || !is_skipped && is_in(&disk.point, it))
        };
        Self { saved, backups, disks: new.iter().filter(gets_files).cloned().collect(), kept, omitted }
    }

    fn omits(&self, path: &str) -> bool {
        self.omitted.iter().any(|it| is_in(path, it))
    }

    fn folders(&self) -> impl Iterator<Item = &'t Item> {
        self.saved.items.iter().filter(|it| it.kind == "path" && !goes_with_settings(&it.name) && !self.omits(&it.name))
    }

    fn is_kept(&self, server: &Server) -> bool {
        server.dumped.iter().chain([&server.folder]).any(|it| self.kept.iter().any(|disk| is_in(it, disk)))
    }

    /// Returns the servers that are made anew from their dumps.
    pub(super) fn servers(&self) -> impl Iterator<Item = &'t Server> {
        self.saved
            .profile
            .servers
            .iter()
            .filter(move |it| self.saved.dumps_of(it).next().is_some() && !self.is_kept(it))
    }

    /// Returns the mount point of a path's disk, and the place where it waits.
    fn staged(&self, path: &str) -> [String; 2] {
        mount_of(&self.disks, path)
            .map(|it| [it.point.clone(), rebase(path, &it.point, &stage(it))])
            .unwrap_or_default()
    }

    /// Fails if a disk is missing that the backup doesn't have, or if one lacks the room.
    pub(super) fn check_disks(&self, target: &Target<'_>) -> Result<()> {
        let (old, new) = (&self.saved.profile, &target.now.mounts);
        self.kept
            .iter()
            .filter(|it| !old.layout.leaves_out(it))
            .for_each(|it| warn!("{it} is the saved host's own disk, so its data stay as they are"));
        let is_missing = |it: &&Mount| !it.is_of_the_system() && !new.iter().any(|own| own.point == it.point);
        for Mount { point, id, is_declared, kind, .. } in
            old.mounts.iter().filter(is_missing).filter(|it| !self.omits(&it.point))
        {
            let id = id.trim_end_matches(" /");
            let of_containers = old.layout.of_containers.iter().flatten().any(|it| is_in(point, it));
            if !old.layout.leaves_out(point) || of_containers {
                warn!("{point} was a disk of its own ({id}). None is mounted there, so its data go onto the one above");
            } else if (*is_declared || kind == "zfs") && !point.contains("docker") {
                fail!(
                    "the disk at {point} ({id}) isn't in the backup, and services would start without it. Mount it, or \
                     add it to `without`. Nothing was changed"
                );
            }
        }
        let unmounted = target.site.lines(Job::of("look_unmounted", self.folders().map(|it| &it.name)))?;
        ensure!(unmounted.is_empty(), "{}: mount it first. Nothing was changed", list(&unmounted));

        let mut needed = BTreeMap::new();
        for item in self.folders().chain(self.saved.items.iter().filter(|it| it.kind == "database")) {
            let (path, copies) = if item.kind == "path" { (&*item.name, 1) } else { ("/var/lib/x", 3) };
            let inner = new.iter().filter(|it| is_in(&it.point, path));
            let Some(disk) = inner.chain(mount_of(new, path)).max_by_key(|it| it.free) else { continue };
            let room = self.saved.amounts[&item.name].room();
            let room = item.expected.as_ref().filter(|it| it.room > 0).map_or(room, |it| it.room.min(room));
            let sum = needed.entry(&disk.point).or_insert(RESERVE);
            *sum = sum.saturating_add(room.saturating_mul(copies));
            ensure!(
                *sum <= disk.free || self.omitted.iter().any(|it| is_below(it, path)),
                "{} has {} free, and needs {} with {}. Mount another disk, or add that to `without`. Nothing was changed",
                disk.point,
                size(disk.free),
                size(*sum),
                item.name
            );
        }
        Ok(())
    }

    /// Returns restic's options for each snapshot, with the night's own first.
    fn options<'i>(&'i self, own: Vec<&'i str>, items: impl Iterator<Item = &'i Item>) -> Vec<(&'i str, Vec<String>)> {
        let (night, mut all) = (&*self.saved.night.id, BTreeMap::<_, Vec<_>>::new());
        for (id, path) in own.into_iter().map(|it| (night, it)).chain(items.map(|it| (&*it.snapshot.id, &*it.place))) {
            all.entry((id != night, id)).or_default().push(format!("--include={}", literal(path)));
        }
        all.into_iter().map(|((_, id), options)| (id, options)).collect()
    }

    fn attached(&self, with_settings: bool) -> Vec<&'t str> {
        let all = self.saved.profile.layout.attached.iter().map(String::as_str);
        all.filter(|it| (goes_with_settings(it) || is_in(it, "/usr")) == with_settings && !self.omits(it)).collect()
    }

    /// Fetches /etc, the dumps, and the additions to /usr.
    pub(super) fn fetch_settings(&self, target: &Target<'_>) -> Result<()> {
        let (notes, mut job) = (data_folder(target.name), Job::default());
        if !target.is_sandbox() {
            job.add("forget_restore", self.disks.iter().map(stage));
        }
        let items = self.saved.items.iter().filter(|it| it.kind == "database" || goes_with_settings(&it.name));
        for (id, options) in self.options([self.attached(true), vec![&notes]].concat(), items) {
            job = job.then("fetch_settings").args([&target.root, id]).args(options);
        }
        target
            .prepare(&self.backups.site, &format!("fetch the settings and dumps of {}", self.saved.night.said()), job)
            .map(drop)
    }

    /// Fetches the folders beside their places, and counts what has arrived.
    pub(super) fn fetch_folders(&self, target: &Target<'_>) -> Result<()> {
        let mut job = Job::default();
        let others =
            Vec::from_iter(self.disks.iter().filter(|it| it.point != "/").flat_map(|it| [stage(it), it.point.clone()]));
        for (id, options) in self.options(self.attached(false), self.folders().map(|it| it as &Item)) {
            let omitted = self.omitted.iter().map(|it| format!("--include=!{}", literal(it)));
            job = job.then("fetch_data").args([&target.root, id]).args(&others).arg("--").args(options).args(omitted);
        }
        let bytes = self.folders().map(|it| self.saved.amounts[&it.name]).sum::<Amount>().bytes;
        let summary = format!("fetch {}: {}", size(bytes), list(self.folders().map(|it| &it.name)));
        if target.prepare(&self.backups.site, &summary, job)?.is_none() {
            return Ok(());
        }
        let whole = Vec::from_iter(self.folders().filter(|it| !self.omitted.iter().any(|path| is_in(path, &it.name))));
        let count = |it: &&Item| {
            let inner = self.disks.iter().filter(|disk| is_below(&disk.point, &it.name)).map(stage);
            Job::of("look_amounts", [&self.staged(&it.name)[1]]).args(inner).args(["--", "/"])
        };
        for (item, ended) in
            whole.iter().zip(target.site.look(target.site.kit, &Vec::from_iter(whole.iter().map(count)))?)
        {
            let (arrived, saved) = (Amount::parse_all(&ended.ok()?, 1)?[0], self.saved.amounts[&item.name]);
            ensure!(
                arrived.files >= saved.files && arrived.bytes >= saved.bytes,
                "of {}, {arrived} came back, and the snapshot has {saved}",
                item.name
            );
        }
        Ok(())
    }

    /// Gives the fetched files their owners, and puts them in place.
    pub(super) fn place(&self, target: &Target<'_>, changes: &str) -> Result<()> {
        let (old, mut job) = (&self.saved.profile, Job::default());
        let of_containers = Vec::from_iter(old.layout.of_containers.iter().flatten());
        for (item, file) in self.saved.items.iter().filter_map(|it| Some((it, it.name.strip_prefix("sqlite://")?))) {
            if !self.omits(file) {
                let place = if goes_with_settings(file) { target.saved() + file } else { self.staged(file)[1].clone() };
                job.add("stage_sqlite", [&item.place, &place]);
            }
        }
        if !job.is_empty() {
            target.change("sqlite", "put the SQLite databases among their files", std::mem::take(&mut job))?;
        }
        for folder in self.disks.iter().map(stage).chain([target.saved()]).chain(self.kept.clone()) {
            let others = of_containers.iter().map(|it| literal(it)).chain(["*/overlay2".to_owned()]);
            job = job.then("renumber_owners").args([changes, &folder]).args(others);
        }
        for home in BTreeSet::from_iter(target.now.users.values().map(|it| &it.home)) {
            job.add("keep_login", [&self.staged(home)[1], home]);
        }
        let staying =
            Vec::from_iter(self.servers().map(|it| &it.folder).chain(&self.omitted).chain(&old.layout.skipped));
        for item in self.folders().filter(|it| is_among("/var/lib /var/www", &it.name)) {
            let inner = staying.iter().filter(|it| is_in(it, &item.name));
            job = job.then("set_aside").args(self.staged(&item.name)).arg(&item.name).args(inner);
        }
        job.add("keep_program", [&self.staged("/usr/local/bin/restic")[1], "/usr/local/bin/restic"]);
        target.change("owners", "give the files their owners", job)?;

        let job = self.disks.iter().fold(Job::default(), |job, disk| job.then("put_data").arg(&disk.point));
        let job = target.now.users.values().fold(job, |job, user| job.then("return_login").arg(&user.home));
        // Links and bind mounts lead there.
        let aliases =
            self.servers().flat_map(|it| it.dumped.iter().filter(|path| **path != it.folder && !path.contains("/PG_")));
        let job = job.then("make_missing_folders").args(aliases);
        target.change("data", "put the folders in place", job).map(drop)
    }

    /// Fails if a disk that was left alone lacks the saved data.
    pub(super) fn check_kept(&self, target: &Target<'_>) -> Result<()> {
        for item in self
            .saved
            .items
            .iter()
            .filter(|it| self.kept.iter().any(|disk| is_in(&it.name, disk) || is_in(disk, &it.name)))
        {
            let lines =
                target.site.lines(Job::of("look_amounts", [&item.name, &self.staged(&item.name)[1], "--", "/"]))?;
            let found = Amount::parse_all(&lines, 1)?[0];
            let fault = item.expected.as_ref().and_then(|it| it.shortfall(found)).map(|it| format!("has only {it}"));
            let fault = fault.or((item.snapshot.id != self.saved.night.id).then(|| "was suspect".to_owned()));
            if let Some(fault) = fault.filter(|_| !target.choices.omits(&item.name)) {
                fail!("{} on the old disk {fault}. `replace` restores it, and `without` leaves it so", item.name);
            }
        }
        Ok(())
    }

    /// Starts each server, loads its dumps, and compares their rows with those of the night.
    pub(super) fn load_databases(&self, target: &Target<'_>) -> Result<()> {
        for server in &self.saved.profile.servers {
            let is_kept = self.is_kept(server);
            if server.dumped.is_empty() && !is_kept && self.saved.dumps_of(server).next().is_some() {
                warn!(
                    "{} wasn't dumped that night. Only its users and its databases with rows come back, from earlier dumps. `accept` takes its files instead",
                    server.folder
                );
            }
            let (version, Server { name, port, .. }) = (target.version_of(server), server);
            let (create, unit) = match server.is_postgres() {
                true => {
                    let folder =
                        server.folder.replace(&format!("/{}/{name}", server.version), &format!("/{version}/{name}"));
                    let job = Job::of("create_cluster", [&server.version, &version, name, port, &folder]);
                    (job, format!("postgresql@{version}-{name}.service"))
                }
                false => {
                    let is_mariadb = self.saved.profile.packages.keys().any(|it| it.starts_with("mariadb-server"));
                    let unit = if is_mariadb { "mariadb.service" } else { "mysql.service" };
                    (Job::of("create_mysql", [&server.folder]), unit.to_owned())
                }
            };
            for item in self.saved.dumps_of(server).filter(|it| !target.choices.omits(&it.name)) {
                let mut start = Job::of("start_server", [&unit]);
                server.plugins.iter().for_each(|(name, library)| start.add("add_mysql_plugin", [name, library]));
                let (job, verb, advice) = match is_kept {
                    true => (start, "open", "the old disk has this database, and `replace` loads its dump instead"),
                    false => (
                        create.clone().and(start).then("load_dump").args([&item.name, &item.place]),
                        "load",
                        &*item.name,
                    ),
                };
                if target.change(&item.name, &format!("{verb} a database: {}", item.name), job).context(advice)? {
                    compare_rows(target, item).context(advice)?;
                }
            }
        }
        Ok(())
    }
}

fn compare_rows(target: &Target<'_>, item: &Item) -> Result<()> {
    let count = Address::parse(&item.name).context("a database has no address")?.count_job();
    let found = Measure { tables: read_tables(&target.site.lines(count)?)?, ..Measure::default() };
    match item.expected.as_ref().map(|saved| loss::of_rows(saved, &found)) {
        Some(Verdict::Suspect(why)) => fail!("{} {why}", item.name),
        _ => Ok(()),
    }
}
