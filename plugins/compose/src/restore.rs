//! `restore`: brings back what a Docker host lacks of a backup, up to healthy containers.
//!
//! It looks at the whole host first, and refuses what would stop it halfway. Then come the files, Docker's objects, the
//! databases, and the other containers. A stack in trouble is set aside, and the others go on.

pub(crate) mod containers;
mod differences;
pub(crate) mod images;
mod loading;
mod moment;
mod needs;
pub(crate) mod notes;
pub(crate) mod objects;
pub(crate) mod order;
mod placing;
mod rounds;
mod staging;

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use self::containers::Method;
use self::loading::Load;
use self::notes::Notes;
use self::staging::{Fetch, Staging};
use crate::catalog::{self, Catalog, Stack};
use crate::describe::{self, Check};
use crate::docker::{self, Docker};
use crate::files::Mounts;
use crate::jobs::{Batch, ENTER, Ended, Job, Site, kit};
use crate::paths::rebase;
use crate::repository::{
    CATALOG, INCOMPLETE_TAG, Repository, Snapshot, Snapshots, choose, has_catalog, read_catalog, seconds_now,
    wanted_with_key,
};
use crate::survey::left_out_lines;
use crate::words::list;

/// The inputs that choose what is restored.
#[derive(Input)]
pub(crate) struct Choice {
    /// The backup to take: a date such as "2026-12-24", a time such as "2026-12-24 03:00", or a snapshot's ID. If empty, the newest one.
    #[input(default = "")]
    pub(crate) night: String,
    /// Names of stacks. By default, all of them, and also the volumes and networks that no stack uses.
    #[input(default)]
    only: Vec<String>,
    /// Stacks, paths, volumes or databases that are taken as that night saved them, although they are suspect, torn, or lack files.
    /// Also excluded data, without which a stack may start.
    #[input(default)]
    accept: Vec<String>,
    /// If a registry no longer has an image, takes what its tag stands for today.
    #[input(default = false)]
    newest_images: bool,
    /// How long to wait until containers are healthy.
    #[input(default = "10m")]
    wait: Period,
    /// How long each container must run without a restart.
    #[input(default = "3s")]
    steady: Period,
    /// Only opens the backup, and describes it in the outputs. `runbook ready` and `runbook print` switch this on.
    #[input(default = false)]
    pub(crate) describe: bool,
}

impl Choice {
    pub(crate) fn is_whole(&self) -> bool {
        self.only.is_empty() && self.accept.is_empty()
    }

    /// Reduces a backup's catalog to what is chosen.
    pub(crate) fn apply(&self, mut catalog: Catalog, backup: &Snapshot, all: &Snapshots) -> Result<Catalog> {
        catalog.rename_snapshots(all, |snapshot| &snapshot.id);
        catalog.accept(&self.accept)?;
        catalog.keep_removed_stacks_down(&self.only);
        let catalog = catalog.only(&self.only)?;
        ensure!(
            !catalog.is_empty(),
            "the backup of {} has nothing in it. To take an earlier one, give its `night`",
            backup.minute()
        );
        if let Some((item, ..)) = catalog.ledger.suspects().find(|it| catalog.without_good_copy.contains(it.0)) {
            fail!(
                "{item} was suspect, and its good copy couldn't be read. Choose another `night`, or name it in `accept`"
            );
        }
        for alarm in catalog.ledger.alarms(all) {
            warn!(
                "on that night, {alarm}. The good copy is taken, unless `accept` names it. What was added since then is only in the suspect copy"
            );
        }
        Ok(catalog)
    }
}

wanted_with_key! {
    #[input(flatten)]
    choice: Choice,
    /// After `compose/set-aside`: its output of this name. These paths stay as they are, and the stack still gets its saved images.
    staying: Option<Vec<String>>,
}

/// What later steps can refer to.
#[derive(Default, Output)]
pub(crate) struct Restored {
    /// ID of the snapshot.
    snapshot: String,
    /// When it was made.
    time: String,
    /// Names of the stacks that are back.
    stacks: Vec<String>,
    /// Folders, files, volumes and databases that had data, and stayed as they were.
    kept: Vec<String>,
    /// True if `only` has left something out. The run then measures no recovery time.
    partial: bool,
    /// With `describe`: the age of each stack's backup and test restore, and services that would be lost with the host.
    checks: Vec<Check>,
    /// With `describe`: commands for a root shell that restore the backup without runbook.
    by_hand: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Restored> {
    let machine = Machine::target("host")?;
    let (host, is_outdated) = Site::even_in_a_plan(&machine, kit::DOCKER)?;
    let repository = Repository::new(&host, wanted.key());
    let (all, backup, catalog) = open(&repository, &wanted.choice.night)?;
    let catalog = wanted.choice.apply(catalog?, &backup, &all)?;
    let restored = Restored { snapshot: backup.id.clone(), time: backup.time.clone(), ..Restored::default() };
    if wanted.choice.describe {
        let checks = describe::checks(&all, &backup, &catalog, seconds_now());
        let by_hand = describe::by_hand(&all, &backup, &catalog, wanted.choice.is_whole());
        return Ok(Restored { checks, by_hand, ..restored });
    }
    let mut restore = Restore::new(&host, &repository, (&all, &backup), &catalog, &wanted.choice, None)?;
    restore.staying.clone_from(&wanted.staying);
    // A plan may end early, since the rest depends on what it hasn't done.
    restore.run().inspect_err(|_| restore.problems.iter().for_each(|problem| warn!("{problem}")))?;
    if is_outdated && !restore.is_plan {
        return Err(Error::unknown("nothing is missing today, but earlier steps change the host"));
    }
    restore.conclude()?;
    catalog.ledger.shrunk(&all).iter().for_each(|sentence| warn!("{sentence}"));
    let stacks = catalog.stacks.iter().map(|stack| stack.name.clone()).collect();
    Ok(Restored { stacks, kept: restore.kept, partial: !wanted.choice.only.is_empty(), ..restored })
}

/// Returns all snapshots, the chosen backup, and its catalog.
pub(crate) fn open(repository: &Repository<'_>, night: &str) -> Result<(Snapshots, Snapshot, Result<Catalog>)> {
    // Each start of restic takes most of a second, so with a snapshot's whole id, both run at once.
    let early = (night.len() == 64).then(|| repository.file_job(night, CATALOG));
    let jobs: Vec<Job> = [Repository::snapshots_job()].into_iter().chain(early).collect();
    let mut results = repository.site.look(kit::DOCKER, &jobs)?.into_iter();
    let snapshots = repository.snapshots(&results.next().unwrap_or_default())?;
    let backup = choose(&snapshots, &repository.key.name, night)?;
    let catalog = match results.next().filter(|ended| has_catalog(backup) && ended.code == 0) {
        Some(ended) => Catalog::parse(&ended.lines.join("\n"), &backup.id),
        None => read_catalog(repository, backup, &snapshots),
    };
    let backup = backup.clone();
    Ok((snapshots, backup, catalog))
}

/// The settings of a restore into a sandbox.
pub(crate) struct Trial<'a> {
    pub(crate) folder: &'a str,
    /// The host's own Docker, which lends its images.
    pub(crate) outer: &'a Docker,
    /// The stacks of which only the database servers start.
    pub(crate) data_only: &'a BTreeSet<String>,
}

/// A restore that is under way.
pub(crate) struct Restore<'a> {
    /// The host, or the sandbox on it.
    site: Site<'a>,
    repository: &'a Repository<'a>,
    all: &'a Snapshots,
    backup: &'a Snapshot,
    catalog: &'a Catalog,
    choice: &'a Choice,
    trial: Option<Trial<'a>>,
    /// If a stack goes back to an earlier night: the paths that don't go with it.
    staying: Option<Vec<String>>,

    docker: Docker,
    /// The ids of the containers that were there before the first attempt of this step.
    earlier_containers: BTreeSet<String>,
    /// The ids of the running containers that Compose makes anew, since their files have been corrected.
    corrected: BTreeSet<String>,
    mounts: Mounts,
    notes: Notes,
    staging: Staging,
    /// The places to restore.
    missing: Vec<&'a catalog::Place>,
    /// The paths of those that are in anonymous volumes which nobody has used yet.
    in_new_volumes: BTreeSet<&'a str>,
    /// The paths of the places that have data.
    present: BTreeSet<&'a str>,
    /// The stacks of which older data than the backup's, or newer ones, are on the host.
    with_own_data: BTreeSet<&'a str>,
    /// The stacks whose files differ from the saved ones.
    edited: BTreeSet<&'a str>,
    /// The folders that existed already, and the files of the servers that have data. An undo leaves both in place.
    found: BTreeSet<String>,
    kept_server_files: Vec<String>,
    methods: BTreeMap<&'a str, Method>,
    /// In a plan, the containers that would have been started by now.
    planned: BTreeSet<&'a str>,
    /// The containers that aren't created, although they are missing.
    dropped: BTreeSet<&'a str>,
    /// The stacks whose containers Compose creates when it starts them.
    created_at_start: BTreeSet<&'a str>,
    /// The containers that this restore has stopped, by their saved names.
    stopped: BTreeSet<&'a str>,

    /// True once a change has only been planned. From then on, the host can't be asked what has become of it.
    is_plan: bool,
    has_changed: bool,
    /// True if the host has rebooted since the first attempt of this step.
    has_rebooted: bool,
    /// The stacks that can't go on.
    blocked: BTreeSet<String>,
    /// The large stacks, while the small ones are restored.
    later: BTreeSet<&'a str>,
    /// The networks whose network cards are missing.
    impossible_networks: BTreeSet<&'a str>,
    problems: Vec<String>,
    kept: Vec<String>,
    /// In a sandbox, the number of rows in each database.
    pub(crate) rows: BTreeMap<String, u64>,
    /// The bytes that have arrived for each place.
    pub(crate) bytes: BTreeMap<String, u64>,
}

impl<'a> Restore<'a> {
    pub(crate) fn new(
        host: &Site<'a>,
        repository: &'a Repository<'a>,
        (all, backup): (&'a Snapshots, &'a Snapshot),
        catalog: &'a Catalog,
        choice: &'a Choice,
        trial: Option<Trial<'a>>,
    ) -> Result<Self> {
        let site = Site {
            sandbox: trial.as_ref().map(|trial| ["sh", "-c", ENTER, "enter", trial.folder].map(str::to_owned).into()),
            ..host.clone()
        };
        let [a, b, c, d, e] = Docker::jobs();
        let [a, b, c, d, e, mounts, notes] = site.look_at([a, b, c, d, e, Mounts::job(), Notes::job()])?;
        let docker = match a.code {
            127 if !site.reads.is_empty() => {
                let facts = site.machine.facts().if_known()?;
                Docker { architecture: facts.map_or("", |it| docker::architecture_of(&it.arch)), ..Docker::fresh() }
            }
            127 => fail!("Docker is missing on {}: install it first", site.machine.name()),
            _ => Docker::read([a, b, c, d, e])?,
        };
        // Only the sandbox's root is visible from outside, where restic runs.
        let mounts = if trial.is_some() { Mounts::default() } else { Mounts::read(mounts)? };
        Ok(Self {
            site,
            repository,
            all,
            backup,
            catalog,
            choice,
            trial,
            staying: None,
            earlier_containers: run::baseline(
                "containers",
                &docker.containers.iter().map(|it| it.id.clone()).collect(),
            )?,
            corrected: BTreeSet::new(),
            docker,
            mounts,
            notes: Notes::read(notes)?,
            staging: Staging::default(),
            missing: Vec::new(),
            in_new_volumes: BTreeSet::new(),
            present: BTreeSet::new(),
            with_own_data: BTreeSet::new(),
            edited: BTreeSet::new(),
            found: BTreeSet::new(),
            kept_server_files: Vec::new(),
            methods: BTreeMap::new(),
            planned: BTreeSet::new(),
            dropped: BTreeSet::new(),
            created_at_start: BTreeSet::new(),
            stopped: BTreeSet::new(),
            is_plan: false,
            has_changed: false,
            has_rebooted: false,
            blocked: BTreeSet::new(),
            later: BTreeSet::new(),
            impossible_networks: BTreeSet::new(),
            problems: Vec::new(),
            kept: Vec::new(),
            rows: BTreeMap::new(),
            bytes: BTreeMap::new(),
        })
    }

    pub(crate) fn run(&mut self) -> Result<()> {
        self.find_missing_places()?;
        self.distrust_new_data()?;
        let volumes = self.used_volumes();
        let mut loads = self.find_missing_databases()?;
        self.name_what_is_kept(&loads)?;
        if self.staying.is_some() {
            self.with_own_data.clear();
        } else {
            self.refuse_suspect_data(&loads);
            self.refuse_other_data()?;
        }
        self.refuse_mixed_nights();
        self.refuse_torn_files();
        self.check_what_was_left_out()?;
        self.choose_methods();
        self.drop_removed_services()?;
        self.check_holes()?;
        self.check_machine()?;
        let mut fetches = self.plan_fetch(self.items_to_fetch(&loads))?;
        self.discard_torn_images()?;

        self.later = self.large_stacks();
        if !self.later.is_empty() {
            let is_later = |place: &&catalog::Place| place.stacks.iter().any(|it| self.later.contains(it.as_str()));
            let (large, small) = self.missing.iter().copied().partition(is_later);
            let mut first = Vec::from_iter(loads.extract_if(.., |it| !self.later.contains(it.stack.name.as_str())));
            self.missing = small;
            fetches = self.plan_fetch(self.items_to_fetch(&first))?;
            self.bring_back(fetches, &mut first, &volumes)?;
            (self.missing, self.later) = (large, BTreeSet::new());
            fetches = self.plan_fetch(self.items_to_fetch(&loads))?;
        }
        self.bring_back(fetches, &mut loads, &volumes)
    }

    fn bring_back(
        &mut self,
        fetches: Vec<Fetch<'a>>,
        loads: &mut Vec<Load<'a>>,
        volumes: &BTreeSet<String>,
    ) -> Result<()> {
        self.fetch_with_images(fetches)?;
        self.check_arrivals()?;
        self.stop_users(loads)?;
        self.empty_torn_servers(loads)?;
        self.create_volumes_and_networks()?;
        self.avoid_registries();
        self.put_places()?;
        self.check_compose_files()?;

        self.claim_new_servers(loads)?;
        self.create_containers()?;
        self.fill_anonymous_volumes(volumes)?;
        self.load_databases(loads)?;
        self.start_stacks()
    }

    /// Returns the started containers that have neither a port nor a health check.
    pub(crate) fn unchecked(&self) -> impl Iterator<Item = (&Stack, &catalog::Container)> {
        self.catalog.containers().filter(|(stack, it)| {
            let has_check = self.container_now(stack, it).is_none_or(|now| !now.health.is_empty());
            it.runs && !it.was_unwell && it.ports.is_empty() && !has_check && !self.blocked.contains(&stack.name)
        })
    }

    /// Says what the person has to know, and fails if something hasn't come back.
    pub(crate) fn conclude(&self) -> Result<()> {
        if !self.kept.is_empty() {
            warn!("kept, since they have data: {}", list(&self.kept));
        }
        if self.has_changed {
            let lacking = self.catalog.left_out.iter().filter(|it| !it.is_lost && it.why != catalog::SYSTEM);
            left_out_lines(lacking).iter().for_each(|line| warn!("not in the backup: {line}"));
            let unwell = list(self.catalog.containers().filter(|(_, it)| it.was_unwell).map(|(_, it)| &it.name));
            if !unwell.is_empty() {
                warn!("not checked, since they didn't work when they were saved: {unwell}");
            }
            let started = list(self.unchecked().map(|(_, it)| &it.name));
            if !started.is_empty() {
                info!("only started, since no port or health check shows that they work: {started}");
            }
            for stack in &self.catalog.stacks {
                let Stack { name, as_of: Some(time), .. } = stack else { continue };
                let is_down = stack.absence == Some(catalog::Absence::Removed) && stack.containers.is_empty();
                let state = if is_down { ". It stays down, without its databases, unless `only` names it" } else { "" };
                warn!("{name} was gone by that night: it's from {time}{state}");
            }
        }
        let mut problems = self.problems.clone();
        if self.backup.has_tag(INCOMPLETE_TAG) {
            let what =
                "that night's backup failed in part: what couldn't be saved is missing, or from an earlier night";
            if self.trial.is_some() { problems.push(what.to_owned()) } else { warn!("{what}") }
        }
        if self.is_plan {
            problems.iter().for_each(|problem| warn!("{problem}"));
            return Ok(());
        }
        let stacks = if self.blocked.is_empty() {
            "not everything".to_owned()
        } else {
            format!("{} did not", list(&self.blocked))
        };
        let verb = if self.blocked.is_empty() { "came" } else { "come" };
        ensure!(problems.is_empty(), "{stacks} {verb} back:\n{}", problems.join("\n"));
        Ok(())
    }

    /// Runs a change, and returns a result for each of its jobs. In a plan, there are none.
    fn make(&mut self, batch: Batch<'_>) -> Result<Vec<Ended>> {
        let results = batch.run()?;
        self.is_plan |= results.is_none();
        self.has_changed |= results.as_ref().is_none_or(|results| !results.is_empty());
        Ok(results.unwrap_or_default())
    }

    /// Looks at Docker again after a change.
    fn refresh(&mut self) -> Result<()> {
        if !self.is_plan {
            self.docker.refresh(&self.site)?;
        }
        Ok(())
    }

    /// Notes a problem, because of which these stacks can't go on.
    fn block(&mut self, stacks: impl IntoIterator<Item = impl AsRef<str>>, problem: impl Into<String>) {
        self.blocked.extend(stacks.into_iter().map(|stack| stack.as_ref().to_owned()));
        self.problems.push(problem.into());
    }

    /// Restores no files of a stack. Those that share them can't go on either.
    fn leave_alone(&mut self, stack: &Stack, problem: String) {
        let places = Vec::from_iter(self.missing.extract_if(.., |place| place.stacks.contains(&stack.name)));
        self.block(places.iter().flat_map(|place| &place.stacks).chain([&stack.name]), problem);
    }

    fn goes_on(&self, stack: &Stack) -> bool {
        !self.blocked.contains(&stack.name) && !self.later.contains(stack.name.as_str())
    }

    /// Returns the host's container for a saved one. Compose 1 names containers differently.
    fn container_now(&self, stack: &Stack, saved: &catalog::Container) -> Option<&docker::Container> {
        let project = stack.project.as_ref().map_or("", |project| &project.name);
        let is_its = |it: &&docker::Container| match project.is_empty() || saved.service.is_empty() {
            // Some applications start containers of their own, and label them with their project.
            true => it.name == saved.name,
            false => it.is_of(project) && it.service == saved.service && it.number == saved.number,
        };
        self.docker.containers.iter().find(is_its)
    }

    /// Returns the path that a saved path has on this host. That isn't known for an anonymous volume without its
    /// container.
    fn destination(&self, path: &str) -> Option<String> {
        let Some(volume) = self.catalog.volume_of(path) else { return Some(path.to_owned()) };
        let name = match &volume.anonymous {
            None => &volume.name,
            Some(_) if self.is_reattached(volume) => &volume.name,
            Some((container, inside)) => {
                let (stack, saved) = self.catalog.containers().find(|(_, it)| it.name == *container)?;
                let mount =
                    self.container_now(stack, saved)?.mounts.iter().find(|mount| mount.destination == *inside)?;
                return Some(rebase(path, &volume.path, self.docker.source_of(mount)));
            }
        };
        let future = || format!("{}/volumes/{name}/_data", self.docker.root);
        Some(rebase(path, &volume.path, &self.docker.volume(name).map_or_else(future, |it| it.data().to_owned())))
    }

    /// True if an anonymous volume still exists, and its container has it, or gets it back from its settings.
    fn is_reattached(&self, volume: &catalog::Volume) -> bool {
        let owner = volume.anonymous.as_ref().map(|(container, _)| container);
        let Some((stack, saved)) = self.catalog.containers().find(|(_, it)| Some(&it.name) == owner) else {
            return false;
        };
        match self.container_now(stack, saved) {
            Some(now) => now.status != "created" && now.mounts.iter().any(|mount| mount.name == volume.name),
            None => volume.is_in_settings && !stack.is_as_its_files && self.docker.volume(&volume.name).is_some(),
        }
    }

    /// Returns a job that adds a line for each key to the notes.
    fn note(state: &str, keys: impl IntoIterator<Item = impl AsRef<str>>) -> Job {
        let mut keys = keys.into_iter().peekable();
        if keys.peek().is_none() { Job::default() } else { Job::new("note_state").arg(state).args(keys) }
    }
}
