//! Finds the running databases, and decides for each whether it's dumped or stopped.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use super::{Picture, Survey, Way};
use crate::catalog::{Database, Server, Stored};
use crate::databases::{Answer, Engine, SERVER_PROGRAMS, has_other_database};
use crate::docker::{Container, Docker};
use crate::health::poll;
use crate::host::Host;
use crate::jobs::{Ended, Job, kit};
use crate::paths::{is_system, join};
use crate::ports::Listeners;

/// How long a server that is just starting may take to answer.
const PATIENCE: Period = Period::seconds(20);

impl Survey<'_> {
    pub(super) fn ask_servers(&mut self) -> Result<()> {
        let docker = self.docker;
        let running: Vec<&Container> = docker.containers.iter().filter(|container| container.is_running()).collect();
        let caches = Job::of("look_containers_of", ["redis-server|valkey-server"]);
        let looks =
            [Job::of("look_containers_running", [SERVER_PROGRAMS]), caches, Listeners::job(), Host::job([""; 0])];
        let [with_programs, caches, listeners, host] = self.site.look_at(looks)?.map(Ended::ok);
        let (with_programs, caches) = (with_programs?, caches?);
        self.note_ports(&Listeners(listeners?));
        self.picture.catalog.host = Host::read(host?);
        let engine_of = |container: &Container| {
            Engine::of(docker.image(&container.image_id)?).or(caches.contains(&container.id).then_some(Engine::Redis))
        };
        let is_asked = |it: &&&Container| {
            let is_dumped = self.stack_of.get(&it.name).is_some_and(|it| self.wishes.way_of(it) != Some(Way::Stop));
            is_dumped && !it.is_one_off() && it.status == "running"
        };
        let servers: Vec<(&Container, Engine)> =
            running.iter().filter(is_asked).filter_map(|it| Some((*it, engine_of(it)?))).collect();
        let mut answers = self.ask(&servers)?;

        for container in running {
            let (name, engine) = (&container.name, engine_of(container));
            let has_database = engine.is_some()
                || has_other_database(&container.image, docker.image(&container.image_id))
                || with_programs.contains(&container.id);
            let Some(stack) = self.stack_of.get(name).cloned() else {
                // Another stack may mount a folder above its files.
                if has_database {
                    self.excepted.extend(self.written_by(container));
                }
                continue;
            };
            let folders = self.written_by(container);
            self.written.entry(stack.clone()).or_default().extend(folders);
            let (way, stands_still) = (self.wishes.way_of(&stack), container.status == "paused");
            match (answers.remove(name.as_str()), engine) {
                (Some(Some(Ok(answer))), Some(engine)) => self.add_server(&stack, container, engine, answer),
                (Some(None), _) => {
                    self.add_writer(&stack, container);
                    continue;
                }
                // Stopping it might lose what it only has in memory, and it replaces its files as a whole.
                (Some(Some(Err(why))), Some(Engine::Redis)) => {
                    let what = format!("the keys that {name} hasn't written to its files");
                    self.leave_out(what, format!("it can't be asked: {}", why.message()), &[stack.clone()].into());
                }
                (Some(Some(Err(why))), _) if way.is_none() => {
                    let warning =
                        format!("{name} can't be dumped, so it's stopped while its files are read: {}", why.message());
                    self.picture.warnings.push(warning);
                    self.hold(&stack, container);
                }
                // A paused one stands still already, and one that `compose run` has made is a client.
                _ if stands_still => continue,
                _ if way.map_or(has_database, |way| way == Way::Stop) && !container.is_one_off() => {
                    self.hold(&stack, container)
                }
                _ => self.add_writer(&stack, container),
            }
            if !has_database || container.is_one_off() {
                continue;
            }
            let saved = self.picture.catalog.stacks.iter_mut().flat_map(|stack| &mut stack.containers);
            saved.filter(|it| it.name == *name).for_each(|it| it.has_database = true);
        }
        Ok(())
    }

    /// Returns each server's answer, or `None` for a container that only has the image of one, such as a backup job.
    fn ask<'c>(&self, servers: &[(&'c Container, Engine)]) -> Result<BTreeMap<&'c str, Option<Result<Answer>>>> {
        let mut answers = BTreeMap::new();
        let mut silent = servers.to_vec();
        let asked = poll(PATIENCE, || {
            let jobs: Vec<Job> = silent.iter().map(|(container, engine)| engine.ask(&container.name)).collect();
            for ((container, _), ended) in silent.iter().zip(self.site.look(kit::DATABASES, &jobs)?) {
                answers.insert(container.name.as_str(), Some(Answer::read(ended)));
            }
            silent.retain(|(container, _)| !matches!(answers.get(container.name.as_str()), Some(Some(Ok(_)))));

            let jobs: Vec<Job> = silent.iter().map(|(it, _)| Job::new("look_processes").arg(&it.name)).collect();
            for ((container, engine), ended) in silent.iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
                let has_server = |lines: Vec<String>| {
                    lines.iter().flat_map(|it| it.split_whitespace()).any(|it| engine.is_server(it))
                };
                if ended.ok().is_ok_and(|lines| !has_server(lines)) {
                    answers.insert(&container.name, None);
                }
            }
            silent.retain(|(container, _)| answers.get(container.name.as_str()).is_some_and(Option::is_some));
            Ok(silent.first().map(|(container, _)| format!("{} doesn't answer", container.name)))
        });
        asked.if_known()?;
        Ok(answers)
    }

    fn add_server(&mut self, stack: &str, container: &Container, engine: Engine, answer: Answer) {
        let on_host = |inside: &String| self.docker.host_path(container, inside);
        let (mut folders, mut entries) = (Vec::new(), Vec::new());
        for folder in &answer.folders {
            if answer.entries.is_empty() {
                folders.extend(on_host(folder));
            }
            entries.extend(answer.entries.iter().filter_map(|entry| on_host(&join(folder, entry))));
        }
        if let Some(user) = &answer.limited_to {
            let what = format!("the users of {}, and databases that {user} can't see", container.name);
            self.leave_out(what, "the password of root is unknown", &[stack.to_owned()].into());
        }
        let folder = format!("{}/databases/{}", self.wishes.data_folder, container.name);
        let database = |(name, count): (String, u64)| Database {
            dump: Stored::at(format!("{folder}/{}", folder_name(&name))),
            name,
            count,
        };
        let server = Server {
            engine,
            container: container.name.clone(),
            services: vec![container.service.clone()],
            folders,
            entries,
            settings: Stored::at(format!("{folder}/server")),
            databases: answer.databases.into_iter().map(database).collect(),
        };
        let stacks = self.picture.catalog.stacks.iter_mut();
        stacks.filter(|it| it.name == stack).for_each(|it| it.servers.push(server.clone()));
    }

    /// Returns the sources of the mounts that a container can write to.
    pub(super) fn written_by(&self, container: &Container) -> BTreeSet<String> {
        let mounts = container.mounts.iter().filter(|mount| mount.has_data() && mount.is_writable);
        mounts.map(|mount| self.docker.source_of(mount).to_owned()).filter(|path| !is_system(path)).collect()
    }

    fn hold(&mut self, stack: &str, container: &Container) {
        let folders = self.written_by(container);
        self.picture.hold(self.docker, stack, container, folders);
    }
}

impl Picture {
    /// Has a container stand still while some folders are read.
    pub(crate) fn hold(&mut self, docker: &Docker, stack: &str, container: &Container, folders: BTreeSet<String>) {
        // Stopping would remove it, or cut others off from its network.
        let is_shared = |other: &Container| {
            other.namespace_owners().any(|it| docker.container(it).is_some_and(|it| it.id == container.id))
        };
        let is_paused =
            container.auto_remove || !container.orchestrator.is_empty() || docker.containers.iter().any(is_shared);
        if is_paused && !folders.is_empty() {
            let why = "a stop would remove it, or cut others off its network";
            self.warnings.push(format!("{} is paused instead of stopped, since {why}", container.name));
        }
        let hold = self.holds.entry(stack.to_owned()).or_default();
        hold.containers.insert(container.name.clone(), is_paused);
        hold.folders.extend(folders);
    }
}

/// Returns a folder name that no other name gives. It stays the same each night, so restic finds the last dump.
pub(crate) fn folder_name(name: &str) -> String {
    // FNV-1a.
    let hash = name
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    let readable: String = crate::paths::file_name(name).chars().filter(char::is_ascii_alphanumeric).take(40).collect();
    format!("{readable}-{hash:016x}")
}
