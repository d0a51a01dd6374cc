//! Creates the missing containers, starts those that ran, and waits until they work.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use super::Restore;
use super::notes::NEW;
use super::objects::members;
use super::order::{Unit, waves};
use crate::catalog::{Container, Endpoint, Stack};
use crate::health::{self, Health, is_awaited, poll};
use crate::jobs::{Job, kit};
use crate::paths::is_in;
use crate::ports::Listeners;
use crate::project::{Config, Project};
use crate::words::list;

/// The way in which a stack's containers are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// Compose makes them from its files.
    Files,
    /// Docker makes them from their saved settings.
    Settings,
}

impl<'a> Restore<'a> {
    pub(super) fn choose_methods(&mut self) {
        for stack in &self.catalog.stacks {
            let has_files =
                stack.project.is_some() && (stack.is_as_its_files || self.edited.contains(stack.name.as_str()));
            let method = if has_files { Method::Files } else { Method::Settings };
            self.methods.insert(&stack.name, method);
            for container in self.containers_to_create(stack) {
                let can_be_built = self.trial.is_none() && stack.project.is_some() && (container.runs || has_files);
                if !self.lacks_image(stack, container) || can_be_built || container.runs && self.choice.newest_images {
                    continue;
                }
                let what = format!("{} isn't created: no registry has its image {}", container.name, container.image);
                self.dropped.insert(&container.name);
                if container.runs {
                    self.block([&stack.name], format!("{what}. Build or load it, and resume"))
                } else {
                    warn!("{what}")
                }
            }
        }
    }

    fn forget_places_of_dropped_containers(&mut self) {
        let is_dropped = |path: &str| {
            let owner = self.catalog.volume_of(path).and_then(|volume| volume.anonymous.as_ref());
            owner.is_some_and(|(container, _)| self.dropped.contains(container.as_str()))
        };
        self.missing = self.missing.iter().copied().filter(|place| !is_dropped(&place.path)).collect();
    }

    fn is_data_only(&self, stack: &Stack) -> bool {
        self.trial.as_ref().is_some_and(|trial| trial.data_only.contains(&stack.name))
    }

    pub(super) fn containers_to_create(&self, stack: &'a Stack) -> Vec<&'a Container> {
        let is_missing =
            |it: &&Container| self.container_now(stack, it).is_none() && !self.dropped.contains(it.name.as_str());
        let is_wanted =
            |it: &&Container| !self.is_data_only(stack) || stack.servers.iter().any(|server| server.runs_in(it));
        stack.containers.iter().filter(is_missing).filter(is_wanted).collect()
    }

    pub(super) fn containers_to_start(&self, stack: &'a Stack) -> Vec<&'a Container> {
        let is_due = |saved: &&Container| match self.container_now(stack, saved) {
            _ if self.stopped.contains(saved.name.as_str()) && self.is_plan => true,
            Some(now) if self.corrected.contains(&now.id) => true,
            Some(now) if now.is_running() || self.has_finished(now) => false,
            _ => {
                (saved.runs || self.stopped.contains(saved.name.as_str()))
                    && !self.dropped.contains(saved.name.as_str())
            }
        };
        stack.containers.iter().filter(is_due).collect()
    }

    /// True for a container that others only wait for until it has done its work, and that has done it.
    fn has_finished(&self, now: &crate::docker::Container) -> bool {
        let project: Vec<_> = self.docker.containers.iter().filter(|it| it.is_of(&now.project)).collect();
        now.status == "exited" && now.exit_code == 0 && is_awaited(now, &project)
    }

    /// Drops the missing containers whose services have been removed from a stack's files since the backup.
    pub(super) fn drop_removed_services(&mut self) -> Result<()> {
        let is_due =
            |it: &&'a Stack| self.edited.contains(it.name.as_str()) && !self.containers_to_create(it).is_empty();
        let due: Vec<_> =
            self.catalog.stacks.iter().filter(is_due).filter_map(|it| Some((it, it.project.as_ref()?))).collect();
        let jobs: Vec<Job> = due.iter().map(|(_, project)| project.config_job(true)).collect();
        for ((stack, _), ended) in due.into_iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
            let Ok(config) = Config::read(ended) else { continue };
            for container in self.containers_to_create(stack).into_iter().filter(|it| !config.has(&it.service)) {
                self.dropped.insert(&container.name);
                let (name, service) = (&stack.name, &container.service);
                warn!(
                    "the files of {name} no longer have {service}. Start what replaces it with `docker compose up -d`"
                );
            }
        }
        self.forget_places_of_dropped_containers();
        Ok(())
    }

    /// True if a stack's settings would give a container an anonymous volume that still exists.
    fn has_old_anonymous_volume(&self, stack: &Stack) -> bool {
        let own = self.catalog.volumes.iter().filter(|volume| volume.stacks.contains(&stack.name));
        own.filter(|volume| volume.is_in_settings).any(|volume| self.docker.volume(&volume.name).is_some())
    }

    /// True if all of a stack's files are in its own folder, as they were when Compose made its containers from them.
    fn has_all_it_had(&self, stack: &Stack) -> bool {
        let Some(project) = stack.project.as_ref().filter(|it| self.catalog.place(&it.folder).is_some()) else {
            return false;
        };
        let is_back = |file: &String| is_in(file, &project.folder) && self.catalog.place(file).is_some();
        let is_unchanged = !self.edited.contains(stack.name.as_str()) && !stack.definition.is_empty();
        is_unchanged && stack.unset.is_empty() && stack.definition.keys().all(is_back)
    }

    /// Checks that Compose can read the files of each stack that needs it, with all their variables.
    pub(super) fn check_compose_files(&mut self) -> Result<()> {
        let is_due = |stack: &&'a Stack| {
            let has_work = !self.containers_to_create(stack).is_empty() || !self.containers_to_start(stack).is_empty();
            !self.is_plan
                && has_work
                && !self.has_all_it_had(stack)
                && self.goes_on(stack)
                && self.methods[stack.name.as_str()] == Method::Files
        };
        let due: Vec<(&Stack, &Project)> =
            self.catalog.stacks.iter().filter(is_due).filter_map(|it| Some((it, it.project.as_ref()?))).collect();
        let jobs: Vec<Job> = due.iter().map(|(_, project)| project.config_job(true)).collect();
        for ((stack, _), ended) in due.into_iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
            let config = Config::read(ended).and_then(|config| {
                let unset = list(config.unset.iter().filter(|it| !stack.is_as_its_files || !stack.unset.contains(*it)));
                let settings = list(stack.containers.iter().filter_map(Container::settings_command));
                let advice = if settings.is_empty() {
                    settings
                } else {
                    format!(". Put them into its .env. For the old ones: {settings}")
                };
                ensure!(unset.is_empty(), "these variables have no value: {unset}{advice}");
                self.check_images_in_files(stack, &config)?;
                Ok(config)
            });
            let (name, missing) = (&stack.name, self.containers_to_create(stack));
            let can_do_without = missing.is_empty()
                || !self.edited.contains(name.as_str())
                    && missing.iter().all(|it| it.settings.is_some())
                    && !self.has_old_anonymous_volume(stack);
            match config {
                Ok(config) => {
                    if !config.unset.is_empty() && !missing.is_empty() {
                        warn!(
                            "{name} starts without values for {}, as Compose said when it was saved",
                            list(&config.unset)
                        );
                    }
                }
                Err(error) if can_do_without => {
                    warn!("{name} comes back without Compose, which can't use its files: {}", error.message());
                    self.methods.insert(name, Method::Settings);
                }
                Err(error) => self.block([name], format!("Compose can't use the files of {name}: {}", error.message())),
            }
        }
        Ok(())
    }

    /// Returns the project through which Compose handles a stack's containers, if it does.
    fn project_of(&self, stack: &Stack) -> Option<Project> {
        let mut project = stack.project.clone().filter(|_| self.methods[stack.name.as_str()] == Method::Files)?;
        if self.trial.is_some() && !project.files.is_empty() {
            project.files.push(sandbox_file(stack));
        }
        Some(project)
    }

    /// Returns the facets that change with the containers of these stacks.
    pub(super) fn facets<'s>(&self, stacks: impl IntoIterator<Item = &'s Stack>) -> BTreeSet<String> {
        let of = |stack: &'s Stack| {
            let containers = stack.containers.iter().map(|container| format!("container:{}", container.name));
            containers.chain(stack.project.iter().map(|project| format!("compose:{}", project.folder)))
        };
        stacks.into_iter().flat_map(of).collect()
    }

    fn units(&self, containers: impl Fn(&'a Stack) -> Vec<&'a Container>) -> Vec<Unit<'a>> {
        let mut units = Vec::new();
        for stack in self.catalog.stacks.iter().filter(|stack| self.goes_on(stack)) {
            match (containers(stack), self.project_of(stack)) {
                (containers, _) if containers.is_empty() => {}
                (containers, Some(_)) => units.push(Unit { stack, containers }),
                (containers, None) => {
                    units.extend(containers.into_iter().map(|it| Unit { stack, containers: vec![it] }))
                }
            }
        }
        units
    }

    /// Leaves out the units whose stacks can't go on, also because of a container that they need.
    fn still_due(&mut self, mut wave: Vec<Unit<'a>>) -> Vec<Unit<'a>> {
        for unit in &wave {
            let is_needed = |it: &Container| unit.containers.iter().any(|own| own.needs.contains(&it.name));
            let lacking = self.catalog.containers().find(|(stack, it)| is_needed(it) && !self.goes_on(stack));
            if let Some((_, needed)) = lacking.filter(|_| self.goes_on(unit.stack)) {
                self.block([&unit.stack.name], format!("{} needs {}, which isn't back", unit.stack.name, needed.name));
            }
        }
        wave.retain(|unit| self.goes_on(unit.stack));
        wave
    }

    /// True if nothing has to happen between the creation and the start of a whole stack, so that one `up` does both.
    fn is_plain(&self, unit: &Unit<'a>) -> bool {
        let Unit { stack, containers } = unit;
        let is_own = |name: &String| containers.iter().any(|container| container.name == *name);
        let is_needed =
            self.catalog.containers().any(|(other, it)| other.name != stack.name && it.needs.iter().any(is_own));
        let has_anonymous =
            self.catalog.volumes.iter().any(|it| it.anonymous.as_ref().is_some_and(|(owner, _)| is_own(owner)));
        let is_whole = containers.len() == stack.containers.len() && containers.iter().all(|container| container.runs);
        let is_ordinary =
            self.project_of(stack).is_some() && self.trial.is_none() && self.pins(stack, containers).is_empty();
        is_whole && is_ordinary && stack.servers.is_empty() && !is_needed && !has_anonymous
    }

    pub(super) fn create_containers(&mut self) -> Result<()> {
        let mut first = Self::note(NEW, self.new_anonymous_volumes());
        let (plain, units): (Vec<_>, Vec<_>) =
            self.units(|stack| self.containers_to_create(stack)).into_iter().partition(|it| self.is_plain(it));
        self.created_at_start.extend(plain.iter().map(|unit| unit.stack.name.as_str()));
        if units.is_empty() {
            return Ok(());
        }
        for wave in waves(units) {
            let wave = self.still_due(wave);
            let pins: Vec<Job> = wave.iter().map(|unit| self.pins(unit.stack, &unit.containers)).collect();
            let site = if pins.iter().all(Job::is_empty) { self.site.clone() } else { self.site.in_order() };
            let jobs = wave.iter().zip(pins).map(|(unit, pins)| first.clone().and(pins).and(self.create_job(unit)));
            let jobs: Vec<Job> = jobs.collect();
            first = Job::default();

            let stacks: BTreeSet<&str> = wave.iter().map(|unit| unit.stack.name.as_str()).collect();
            let mut filters = Vec::new();
            wave.iter()
                .for_each(|unit| filters.extend(self.filters(unit, |it| self.container_now(unit.stack, it).is_none())));
            let batch = site.change(format!("create the containers of {}", list(stacks)), kit::DOCKER, &jobs)?;
            let batch =
                batch.undo(Job::new("remove_containers").args(&filters), Job::new("look_existing").args(&filters))?;
            let facets = self.facets(wave.iter().map(|unit| unit.stack));
            for (unit, ended) in
                wave.iter().zip(self.make(batch.with(|change| change.alters(facets).alters(["quorum:none"])))?)
            {
                let Some(why) = ended.failure() else { continue };
                self.dropped.extend(unit.containers.iter().map(|container| container.name.as_str()));
                let stack = unit.containers.iter().any(|container| container.runs).then_some(&unit.stack.name);
                self.block(
                    stack,
                    format!("{} can't be created: {why}{}", name_of(unit), self.advice_on_digests(unit.stack)),
                );
            }
        }
        self.refresh()
    }

    /// Returns the filters for the containers that a unit's job may touch, and that satisfy `is_meant`. Compose
    /// also touches the services that others depend on.
    fn filters(&self, unit: &Unit<'a>, is_meant: impl Fn(&Container) -> bool) -> BTreeSet<String> {
        let Some(project) = self.project_of(unit.stack) else {
            return unit.containers.iter().map(|container| format!("name={}", container.name)).collect();
        };
        let is_untouched = !self.docker.containers.iter().any(|container| container.project == project.name);
        let project = format!("project={}", project.name);
        if is_untouched {
            return [project].into();
        }
        let is_whole =
            |service: &String| unit.stack.containers.iter().filter(|it| it.service == *service).all(&is_meant);
        let services = unit.stack.containers.iter().map(|container| &container.service).filter(|it| is_whole(it));
        services.map(|service| format!("{project} service={service}")).collect()
    }

    fn create_job(&self, unit: &Unit<'a>) -> Job {
        let Some(project) = self.project_of(unit.stack) else {
            return unit
                .containers
                .iter()
                .fold(Job::default(), |job, it| job.and(self.create_from_settings(unit.stack, it)));
        };
        let mut job = Job::default();
        if self.trial.is_some() {
            let known = unit.stack.containers.iter().filter(|it| !it.image.is_empty());
            let service = |it: &Container| {
                (it.service.clone(), json!({ "image": self.image_name(unit.stack, it), "pull_policy": "never" }))
            };
            let services: BTreeMap<String, Value> = known.map(service).collect();
            job = job.then("write_file").arg(sandbox_file(unit.stack)).arg(json!({ "services": services }).to_string());
        }
        job.and(self.compose_up(&project, unit, "--no-start"))
    }

    fn compose_up(&self, project: &Project, unit: &Unit<'a>, how: &str) -> Job {
        let is_edited = self.edited.contains(unit.stack.name.as_str());
        let present = Vec::from_iter(unit.containers.iter().filter_map(|it| self.container_now(unit.stack, it)));
        // Containers that have never run, or that this recovery has made, are made anew if their files have been corrected.
        let is_new =
            |it: &&crate::docker::Container| it.status == "created" || !self.earlier_containers.contains(&it.id);
        let is_corrected = is_edited && !present.is_empty() && present.iter().all(is_new);
        // An image that no registry had may be built. One of the same name in a registry is another.
        let is_lost = !is_edited && unit.containers.iter().any(|it| self.lacks_image(unit.stack, it));
        let pull = if is_lost && !self.choice.newest_images { "--pull=never" } else { "--pull=missing" };
        let job = project.compose().args(["up", how, pull]);
        job.args((!is_corrected).then_some("--no-recreate")).args(scaled_services(unit))
    }

    /// Says on which port a container listened when it was saved, and doesn't now. Edited files may choose others.
    pub(super) fn closed_port(
        &self,
        stack: &Stack,
        saved: &Container,
        now: &crate::docker::Container,
        listeners: &Listeners,
    ) -> Option<String> {
        listeners.complaint(saved, now, self.has_other_data(stack) || self.edited.contains(&*stack.name))
    }

    /// Finds the containers that this recovery has made, that don't work, and whose files have been edited since.
    fn find_corrected(&mut self) -> Result<()> {
        let edited = self.catalog.containers().filter(|(stack, _)| !self.is_plan && self.edited.contains(&*stack.name));
        let own = edited.filter_map(|(stack, saved)| Some((stack, saved, self.container_now(stack, saved)?)));
        let own = Vec::from_iter(own.filter(|(_, saved, now)| {
            !saved.was_unwell && now.is_running() && !self.earlier_containers.contains(&now.id)
        }));
        let listeners = Listeners::look(&self.site, own.iter().map(|(_, saved, _)| *saved))?;
        let broken = own.into_iter().filter(|(stack, saved, now)| {
            Health::of(now) != Health::Well || self.closed_port(stack, saved, now, &listeners).is_some()
        });
        self.corrected = broken.map(|(.., now)| now.id.clone()).collect();
        Ok(())
    }

    fn create_from_settings(&self, stack: &Stack, container: &Container) -> Job {
        let mut job = Job::default();
        let is_built = self.trial.is_none() && self.lacks_image(stack, container);
        if let Some(project) = stack.project.as_ref().filter(|_| is_built) {
            job = project.compose().arg("build").arg(&container.service);
        }
        let [mut changes, host_changes] = changes_to_settings(container);
        changes["Image"] = json!(self.image_name(stack, container));

        let settings = container.settings.as_ref().and_then(|settings| self.staging.get(settings)).unwrap_or_default();
        job = job
            .then("create_container")
            .arg(&container.name)
            .arg(settings)
            .arg(members(&changes))
            .arg(members(&host_changes));
        further_networks(container).into_iter().fold(job, |job, words| job.then("connect_network").args(words))
    }

    /// Starts the due containers that satisfy `is_wanted`, in waves.
    pub(super) fn start(&mut self, is_wanted: impl Fn(&Stack, &Container) -> bool) -> Result<()> {
        let is_planned = |it: &Container| self.planned.contains(it.name.as_str());
        let units = self.units(|stack| {
            self.containers_to_start(stack).into_iter().filter(|it| is_wanted(stack, it) && !is_planned(it)).collect()
        });
        let mut later = waves(units).into_iter();
        while let Some(wave) = later.next() {
            let wave = self.still_due(wave);
            let job = |unit: &Unit<'a>| match self.project_of(unit.stack) {
                Some(project) => self.compose_up(&project, unit, "--detach"),
                None => Job::new("start_containers").args(
                    unit.containers
                        .iter()
                        .map(|it| self.container_now(unit.stack, it).map_or(&it.name, |now| &now.name)),
                ),
            };
            // Compose makes the containers of edited files anew if their tags stand for other images.
            let pins = |unit: &Unit<'a>| match self.edited.contains(&*unit.stack.name) {
                true => self.pins(unit.stack, &Vec::from_iter(&unit.stack.containers)),
                false => Job::default(),
            };
            let site = if wave.iter().all(|it| pins(it).is_empty()) { self.site.clone() } else { self.site.in_order() };
            let jobs: Vec<Job> = wave
                .iter()
                .map(|unit| pins(unit).and(self.free_addresses(unit)).and(job(unit)).and(self.note_tags(unit.stack)))
                .collect();
            let (mut filters, mut created) = (Vec::new(), Vec::new());
            for unit in &wave {
                let own =
                    self.filters(unit, |it| !self.container_now(unit.stack, it).is_some_and(|now| now.is_running()));
                if self.created_at_start.contains(unit.stack.name.as_str()) {
                    created.extend(own.iter().cloned());
                }
                filters.extend(own);
            }
            let undo = Job::new("stop_matching").args(&filters).then("remove_containers").args(created);
            let batch = site.change(format!("start {}", list(wave.iter().map(name_of))), kit::DOCKER, &jobs)?;
            let batch = batch.undo(undo, Job::new("look_running").args(&filters))?;
            let facets = self.facets(wave.iter().map(|unit| unit.stack));
            for (unit, ended) in
                wave.iter().zip(self.make(batch.with(|change| change.alters(facets).alters(["quorum:up"])))?)
            {
                if let Some(why) = ended.failure() {
                    self.block(
                        [&unit.stack.name],
                        format!("{} doesn't start: {why}{}", name_of(unit), self.advice_on_digests(unit.stack)),
                    );
                }
            }
            if self.is_plan {
                self.planned.extend(wave.iter().flat_map(|unit| &unit.containers).map(|it| it.name.as_str()));
            }
            let is_awaited =
                |unit: &&Unit<'a>| later.as_slice().iter().flatten().any(|it| it.needs(unit) || it.may_use(unit));
            let awaited: Vec<Unit<'a>> = wave.iter().filter(is_awaited).cloned().collect();
            self.wait_for(&awaited, Period::seconds(0))?;
        }
        Ok(())
    }

    pub(super) fn start_stacks(&mut self) -> Result<()> {
        let data_only: BTreeSet<&String> =
            self.catalog.stacks.iter().filter(|it| self.is_data_only(it)).map(|it| &it.name).collect();
        self.find_corrected()?;
        self.start(|stack, _| !data_only.contains(&stack.name))?;
        let is_wanted = |stack: &Stack, it: &Container| {
            it.runs && !data_only.contains(&stack.name) && !self.dropped.contains(it.name.as_str())
        };
        let all = self.units(|stack| stack.containers.iter().filter(|it| is_wanted(stack, it)).collect());
        self.wait_for(&all, self.choice.steady)?;
        self.compare_images();
        Ok(())
    }

    /// Waits until the containers are well, and sets aside the stacks of those that don't become so.
    fn wait_for(&mut self, units: &[Unit<'a>], steady: Period) -> Result<()> {
        if self.is_plan {
            return Ok(());
        }
        let all = units
            .iter()
            .filter(|unit| self.goes_on(unit.stack))
            .flat_map(|unit| unit.containers.iter().map(|it| (unit.stack, *it)));
        let all: Vec<(&Stack, &Container)> = all.filter(|(_, container)| !container.was_unwell).collect();
        let mut unwell: Vec<(&Stack, Health)> = Vec::new();
        poll(self.choice.wait, || {
            let now;
            (self.docker.containers, now) = health::look(&self.site)?;
            let listeners = Listeners::look(&self.site, all.iter().map(|(_, saved)| *saved))?;
            let health = |(stack, saved): &(&'a Stack, &'a Container)| match self.container_now(stack, saved) {
                Some(container) if container.status == "paused" || self.has_finished(container) => {
                    (*stack, Health::Well)
                }
                Some(container) => {
                    match (Health::after(container, steady, now), self.closed_port(stack, saved, container, &listeners))
                    {
                        (Health::Well, Some(complaint)) => (*stack, Health::Waiting(complaint)),
                        (health, _) => (*stack, health),
                    }
                }
                None => (*stack, Health::Dead(format!("{} is gone", saved.name))),
            };
            unwell = all.iter().map(health).filter(|(_, health)| *health != Health::Well).collect();
            Ok(unwell
                .iter()
                .find(|(_, it)| matches!(it, Health::Waiting(_)))
                .and_then(|(_, it)| it.complaint())
                .map(str::to_owned))
        })?;
        for (stack, health) in unwell {
            let waited = if matches!(health, Health::Waiting(_)) {
                format!(" after {}", self.choice.wait)
            } else {
                String::new()
            };
            let hint = if self.trial.is_some() {
                "If it needs the internet or a device, add its stack to `data_only`"
            } else if self.edited.contains(&*stack.name) {
                "`docker logs` says why, and `docker compose up -d` applies corrected files"
            } else {
                "`docker logs` says why"
            };
            self.block([&stack.name], format!("{}{waited}. {hint}", health.complaint().unwrap_or_default()));
        }
        Ok(())
    }
}

/// Returns the last arguments of Compose's `up` for a unit: the numbers of replicas, and the services.
pub(crate) fn scaled_services(unit: &Unit<'_>) -> Vec<String> {
    let mut replicas: BTreeMap<&String, usize> = BTreeMap::new();
    unit.stack.containers.iter().for_each(|container| *replicas.entry(&container.service).or_default() += 1);
    let services: BTreeSet<&String> = unit.containers.iter().map(|container| &container.service).collect();
    let scaled = replicas.iter().filter(|(service, count)| **count > 1 && services.contains(*service));
    let scaled = scaled.map(|(service, count)| format!("--scale={service}={count}"));
    // Compose would make the missing container, from an image that no backup has.
    let alone = unit.stack.containers.iter().any(|it| it.lacks_dependency).then(|| "--no-deps".to_owned());
    scaled.chain(alone).chain(services.iter().map(|service| (*service).clone())).collect()
}

/// Returns the members that replace those of a container's saved `Config` and `HostConfig`.
pub(crate) fn changes_to_settings(container: &Container) -> [Value; 2] {
    let mut changes = json!({});
    if !container.has_hostname {
        changes["Hostname"] = json!("");
    }
    if container.references.contains_key("NetworkMode") {
        // Docker has added those of the image, and refuses them in somebody else's network.
        changes["ExposedPorts"] = Value::Null;
    }
    let is_custom = |endpoint: &&Endpoint| !matches!(endpoint.network.as_str(), "bridge" | "host" | "none");
    if let Some(first) = container.networks.first().filter(is_custom) {
        let addresses = json!({ "IPv4Address": first.ipv4, "IPv6Address": first.ipv6 });
        let has_addresses = !first.ipv4.is_empty() || !first.ipv6.is_empty();
        let mut endpoint = json!({ "Aliases": first.aliases, "IPAMConfig": has_addresses.then_some(addresses) });
        if !first.mac.is_empty() {
            endpoint["MacAddress"] = json!(first.mac);
        }
        changes["NetworkingConfig"] = json!({ "EndpointsConfig": { &first.network: endpoint } });
    }
    let mut host_changes = json!(container.references);
    // The file of `--cidfile` is the client's business, and there has to be one member.
    host_changes["ContainerIDFile"] = json!("");
    if let Some(first) = container.networks.first().filter(is_custom) {
        host_changes["NetworkMode"] = json!(first.network);
    }
    [changes, host_changes]
}

/// Returns the arguments of `docker network connect` for each network that a container isn't created in.
pub(crate) fn further_networks(container: &Container) -> Vec<Vec<String>> {
    let arguments = |endpoint: &Endpoint| {
        let addresses = [("ip", &endpoint.ipv4), ("ip6", &endpoint.ipv6)].into_iter().filter(|(_, it)| !it.is_empty());
        let mut words = vec![endpoint.network.clone(), container.name.clone()];
        words.extend(addresses.map(|(key, address)| format!("--{key}={address}")));
        words.extend(endpoint.aliases.iter().map(|alias| format!("--alias={alias}")));
        words
    };
    container.networks.iter().skip(1).map(arguments).collect()
}

/// Names a unit by its stack, unless it's only a part of that.
fn name_of(unit: &Unit<'_>) -> String {
    let is_whole = unit
        .stack
        .containers
        .iter()
        .filter(|it| it.runs)
        .all(|it| unit.containers.iter().any(|own| own.name == it.name));
    if is_whole { unit.stack.name.clone() } else { list(unit.containers.iter().map(|container| &container.name)) }
}

/// Returns the path of the Compose file that gives a stack the images in the sandbox.
fn sandbox_file(stack: &Stack) -> String {
    format!("/.runbook-sandbox/{}.json", stack.name)
}
