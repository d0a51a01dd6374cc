//! Starts the services of the project in a folder, for the actions that work on one stack.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::docker::{Container, Docker};
use crate::files;
use crate::health::{self, Health, has_done_its_work, is_awaited, poll};
use crate::jobs::{Job, Site, kit};
use crate::paths::is_system;
use crate::project::{Config, Hashes, Project};
use crate::words::list;

/// The way in which services are started.
pub(crate) struct Start<'a> {
    pub(crate) images: &'a BTreeMap<String, String>,
    pub(crate) newest_images: bool,
    pub(crate) pull: bool,
    pub(crate) build: bool,
    pub(crate) remove_orphans: bool,
    pub(crate) check: Option<DataCheck<'a>>,
    pub(crate) wait: Option<Period>,
    pub(crate) steady: Period,
}

/// The exceptions from the rule that nothing may be missing.
pub(crate) struct DataCheck<'a> {
    pub(crate) new_volumes: &'a [String],
    pub(crate) unset: &'a [String],
}

/// Some services of the project in a folder.
pub(crate) struct Stack<'a> {
    pub(crate) site: Site<'a>,
    pub(crate) project: Project,
    /// Empty for all of them.
    pub(crate) services: &'a [String],
    /// The project's containers. `None` in a plan in which an earlier step changes the folder.
    pub(crate) containers: Option<Vec<Container>>,
}

impl<'a> Stack<'a> {
    pub(crate) fn open(
        machine: &'a Machine,
        project: Project,
        env: BTreeMap<String, Text>,
        services: &'a [String],
    ) -> Result<Self> {
        if let Some(wrong) = services.iter().find(|name| name.is_empty() || name.starts_with('-')) {
            invalid!("services: {wrong:?} isn't the name of a service");
        }
        let reads = vec![format!("path:{}", project.folder), format!("compose:{}", project.folder)];
        let site = Site { reads, env, ..Site::new(machine, kit::DOCKER) };
        let (project, containers) = match project.clone().complete(&site).if_known()? {
            Some((project, all)) => {
                (project.clone(), Some(all.into_iter().filter(|it| it.is_of(&project.name)).collect()))
            }
            None => (project, None),
        };
        Ok(Self { site, project, services, containers })
    }

    pub(crate) fn facet(&self) -> String {
        format!("compose:{}", self.project.folder)
    }

    /// Returns the names of the services that run.
    pub(crate) fn running(&self) -> BTreeSet<&str> {
        self.containers.iter().flatten().filter(|it| it.is_running()).map(|it| it.service.as_str()).collect()
    }

    /// Returns what the files say, and the hashes of their services.
    fn read_files(&self) -> Result<(Config, Hashes)> {
        let same = Job::new("look_note").arg(format!("{}.same", self.project.name));
        let jobs = [self.project.config_job(!self.services.is_empty()), self.project.hashes_job(), same];
        let [config, hashes, same] = self.site.look_at(jobs)?;
        let context = format!("Compose can't read the files of {}", self.project.folder);
        // A profile that isn't in use may name a file that is missing.
        let config = match Config::read(config) {
            Err(_) if !self.services.is_empty() => Config::read(self.look(self.project.config_job(false))?),
            config => config,
        };
        let config = config.context(&context)?;
        if let Some(wrong) = self.services.iter().find(|service| !config.has(service)) {
            fail!("{} has no service {wrong}", self.project.folder);
        }
        let mut hashes = match Hashes::read(hashes) {
            Ok(hashes) => hashes,
            Err(_) => {
                Hashes::read(self.look(Job::new("look_hashes").args(self.project.options(true)))?).context(context)?
            }
        };
        if self.containers.iter().flatten().any(|container| !hashes.matches(container)) {
            hashes.add(&self.look(self.project.resolved_hashes_job())?.ok().unwrap_or_default());
            hashes.add_equals(&same.ok()?);
        }
        Ok((config, hashes))
    }

    pub(crate) fn look(&self, job: Job) -> Result<crate::jobs::Ended> {
        self.site.look_at([job]).map(|[ended]| ended)
    }

    /// Starts what doesn't run as the files say, waits as `start` asks, and returns the project's containers.
    pub(crate) fn start(&self, start: &Start<'_>) -> Result<Vec<Container>> {
        let files = self.containers.as_ref().map(|_| self.read_files()).transpose()?;
        let containers = self.containers.clone().unwrap_or_default();
        let Some((config, hashes)) = &files else { return self.run_up(start).map(|_| containers) };
        let services = config.started_by(self.services);
        let all: Vec<&Container> = containers.iter().collect();
        // A service that has been stopped looks like one that has done its work, unless it has run in this step.
        let run = |container: &Container| format!("{} {}", container.id, container.started);
        let earlier: BTreeSet<String> = run::baseline("containers", &containers.iter().map(run).collect())?;
        let is_excused = |it: &Container| {
            is_awaited(it, &all) || !earlier.contains(&run(it)) || start.check.is_some() && !self.running().is_empty()
        };
        let is_up = |service: &String| {
            let mut own = containers.iter().filter(|it| it.service == *service).peekable();
            let is_done =
                |it: &Container| !self.services.contains(service) && has_done_its_work(it, &all) && is_excused(it);
            own.peek().is_some() && own.all(|it| hashes.matches(it) && (it.is_running() || is_done(it)))
        };
        if start.pull || start.build || !services.iter().all(is_up) {
            self.refuse_ciphertext(config, &services)?;
            if let Some(check) = &start.check {
                self.check_data(config, &services, check)?;
            }
            if !self.run_up(start)? {
                return Ok(Vec::new());
            }
            self.note_equal_hashes(&services)?;
        } else if start.wait.is_none() {
            return Ok(containers);
        }
        self.wait_for(&services, start)
    }

    /// Fails if services would get the ciphertext of sops as their passwords. A new database would keep those.
    fn refuse_ciphertext(&self, config: &Config, services: &BTreeSet<String>) -> Result<()> {
        let services = config.encrypted_services.intersection(services);
        let encrypted = match (list(&config.encrypted_files), list(services)) {
            (files, _) if !files.is_empty() => files,
            (_, names) if !names.is_empty() => format!("the `env_file` or `environment` of {names}"),
            _ => return Ok(()),
        };
        fail!(
            "{encrypted} on {} is encrypted with sops, so nothing was started. Declare an input with `type = \"secret\"` and \
             `from = {{ sops = \"FILE\" }}`, and write it there first with `core/file`",
            self.site.machine.name()
        )
    }

    /// Fails if Compose would start with something empty that may have had data.
    fn check_data(&self, config: &Config, services: &BTreeSet<String>, check: &DataCheck<'_>) -> Result<()> {
        let (path, host) = (&self.project.folder, self.site.machine.name());
        let unset = list(config.unset.iter().filter(|name| !check.unset.contains(name)));
        ensure!(
            unset.is_empty(),
            "{path} on {host} uses variables without a value: {unset}. Is its .env missing? If they're empty on purpose, name them in `unset`"
        );
        let binds: Vec<String> =
            config.binds(services).into_iter().filter(|it| !is_system(it) && !check.new_volumes.contains(it)).collect();
        let site = Site { reads: binds.iter().map(|path| format!("path:{path}")).collect(), ..self.site.clone() };
        if let Some(files) = files::describe(&site, &binds).if_known()? {
            let missing: Vec<&String> = binds.iter().filter(|path| !files.contains_key(*path)).collect();
            ensure!(
                missing.is_empty(),
                "{} missing on {host}: restore or mount it first. Compose would go on with an empty folder",
                is(&missing)
            );
        }

        // Compose makes those with options itself: their data are elsewhere.
        let volumes: Vec<_> =
            config.volumes(&self.project.name, services).into_iter().filter(|it| !it.has_options).collect();
        let site = Site {
            reads: volumes.iter().map(|it| format!("container:volume:{}", it.name)).collect(),
            ..self.site.clone()
        };
        let jobs: Vec<Job> = (!volumes.is_empty()).then(|| Job::new("look_volumes")).into_iter().collect();
        let Some(ended) = site.look(kit::DOCKER, &jobs).if_known()?.and_then(|mut all| all.pop()) else {
            return Ok(());
        };
        let docker = Docker { volumes: ended.json()?, ..Docker::default() };
        let missing = volumes.iter().filter(|volume| docker.volume(&volume.name).is_none());
        let (new, missing): (Vec<_>, Vec<_>) = missing.partition(|volume| check.new_volumes.contains(&volume.name));
        ensure!(
            missing.is_empty(),
            "the volume {} missing on {host}: bring its data back first. For a stack that is new, name it in `new_volumes`; if it should be \
             there, the stack had another `project` name",
            is(&Vec::from_iter(missing.iter().map(|volume| &volume.name)))
        );
        for name in new.iter().filter(|volume| volume.is_external).map(|volume| &volume.name) {
            let create = self.site.change(
                format!("make the volume {name}"),
                kit::DOCKER,
                &[Job::new("create_volume").args(["--", name])],
            )?;
            create.with(|change| change.alters([format!("container:volume:{name}")])).run_all()?;
        }
        Ok(())
    }

    fn get_images(&self, start: &Start<'_>) -> Result<()> {
        let site = Site { reads: vec!["container:image".to_owned()], ..self.site.clone() };
        let jobs: Vec<Job> = (!start.images.is_empty()).then(|| Job::new("look_images")).into_iter().collect();
        let images = site.look(kit::DOCKER, &jobs).if_known()?.and_then(|mut all| all.pop());
        let docker =
            Docker { images: images.map(|it| it.json()).transpose()?.unwrap_or_default(), ..Docker::default() };
        let missing: Vec<_> = start.images.iter().filter(|(name, _)| docker.image(name).is_none()).collect();
        let pull = |(name, source): &(&String, &String)| {
            Job::new("pull_image").arg(source).arg(if start.newest_images { name } else { "" }).arg(name)
        };
        let summary = format!("fetch {} as it was", list(missing.iter().map(|(name, _)| name)));
        let fetch = self.site.long_change(summary, kit::DOCKER, &missing.iter().map(pull).collect::<Vec<_>>())?;
        let hint = "if its registry no longer has it as it was, `newest_images = true` takes what the tag means today";
        fetch.with(|change| change.alters(["container:image"])).run_all().context(hint)?;

        for (_, command, verb) in
            [(start.pull, "pull", "fetch"), (start.build, "build", "build")].into_iter().filter(|it| it.0)
        {
            let summary = format!("{verb} the images of {}", self.project.folder);
            let change = self.site.long_change(
                summary,
                kit::DOCKER,
                &[self.project.compose_live().arg(command).args(self.services)],
            )?;
            change.with(|change| change.repeats().alters(["container:image"])).run_all()?;
        }
        Ok(())
    }

    /// Runs `up`. Returns false in a plan.
    fn run_up(&self, start: &Start<'_>) -> Result<bool> {
        self.get_images(start)?;
        let Project { name, folder, .. } = &self.project;
        let up = self
            .project
            .compose_live()
            .args(["up", "--detach"])
            .args(start.remove_orphans.then_some("--remove-orphans"))
            .args(self.services);
        let what = if self.services.is_empty() { "the services".to_owned() } else { list(self.services) };
        let before = self.running();
        let undo = match self.containers.iter().flatten().next() {
            None => Job::new("take_down").arg(name).args(self.project.options(true)),
            Some(_) => Job::new("keep_services").arg(name).args(&before),
        };
        let change = self.site.long_change(format!("start {what} of {folder}"), kit::DOCKER, &[up])?;
        let change = change.undo(undo, Job::new("look_other_services").arg(name).args(&before))?.with(|change| {
            // Services that run may be replaced.
            let change = change.alters(before.is_empty().then_some("quorum:up")).alters([self.facet()]);
            let change = if before.is_empty() { change } else { change.undo_loses("containers that were replaced") };
            if start.pull || start.build { change.repeats() } else { change }
        });
        match change.run_all() {
            // Newer versions of Docker no longer report the field that Compose 1 reads when it replaces a container.
            Err(error) if error.message().contains("ContainerConfig") => fail!(
                "this old docker-compose can't replace containers of a newer Docker: run `docker-compose down` in {folder} (never with -v), then resume"
            ),
            other => other,
        }
    }

    /// Notes the hashes that differ although Compose has just compared the containers with the files itself.
    fn note_equal_hashes(&self, services: &BTreeSet<String>) -> Result<()> {
        let containers = health::look(&self.site)?.0.into_iter().filter(|it| it.is_of(&self.project.name)).collect();
        let after = Stack {
            site: self.site.clone(),
            project: self.project.clone(),
            services: self.services,
            containers: Some(containers),
        };
        let (_, hashes) = after.read_files()?;
        let different =
            after.containers.iter().flatten().filter(|it| services.contains(&it.service) && !hashes.matches(it));
        let lines: Vec<String> = different
            .filter_map(|it| Some(format!("{} {} {}", it.service, hashes.of(&it.service)?, it.config_hash)))
            .collect();
        let jobs: Vec<Job> = (!lines.is_empty())
            .then(|| Job::new("append_note").arg(format!("{}.same", self.project.name)).args(lines))
            .into_iter()
            .collect();
        let note = self.site.change("note that the containers are as their files say", kit::DOCKER, &jobs)?;
        note.with(|change| change.alters([self.facet(), "quorum:none".to_owned()])).run_all().map(drop)
    }

    fn wait_for(&self, services: &BTreeSet<String>, start: &Start<'_>) -> Result<Vec<Container>> {
        let (mut containers, mut unwell) = (Vec::new(), Vec::new());
        let waited = poll(start.wait.unwrap_or(Period::seconds(0)), || {
            let (all, now) = health::look(&self.site)?;
            containers = all.into_iter().filter(|container| container.is_of(&self.project.name)).collect::<Vec<_>>();
            let all: Vec<&Container> = containers.iter().collect();
            let is_wanted = |it: &&&Container| {
                services.contains(&it.service) && (self.services.contains(&it.service) || !has_done_its_work(it, &all))
            };
            unwell = all
                .iter()
                .filter(is_wanted)
                .map(|it| Health::after(it, start.steady, now))
                .filter(|it| *it != Health::Well)
                .collect::<Vec<_>>();
            let absent = services.iter().filter(|service| !all.iter().any(|it| it.service == **service));
            unwell.extend(absent.map(|service| Health::Dead(format!("there is no container of {service}"))));
            let is_over = unwell.iter().any(|health| matches!(health, Health::Dead(_)));
            Ok(unwell.first().filter(|_| !is_over).and_then(Health::complaint).map(str::to_owned))
        });
        let Some(timeout) = waited.if_known()?.and(start.wait).filter(|_| !unwell.is_empty()) else {
            return Ok(containers);
        };
        let (said, host) =
            (unwell.iter().filter_map(Health::complaint).collect::<Vec<_>>().join("; "), self.site.machine.name());
        if unwell.iter().any(|health| matches!(health, Health::Dead(_))) {
            fail!("{said}: `docker ps -a` and `docker logs` on {host} say why");
        }
        Err(Error::timed_out(format!(
            "waited {timeout} for the services of {} to be healthy; last seen: {said}",
            self.project.folder
        )))
    }
}

fn is(names: &[&String]) -> String {
    format!("{} {}", list(names), if names.len() == 1 { "is" } else { "are" })
}
