//! Loads the dumps into new servers, and the databases that an existing server lacks.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use super::Restore;
use super::notes::{DONE, FILE, NEW, Notes, database_key, server_key};
use crate::catalog::{Container, Database, Server, Stack};
use crate::databases::{Answer, Engine};
use crate::docker;
use crate::files::Contents;
use crate::health::poll;
use crate::jobs::{Ended, Job, NOTES, kit};
use crate::ports::Listeners;
use crate::words::list;

/// A server, and the dumps to load into it.
pub(super) struct Load<'a> {
    pub(super) stack: &'a Stack,
    pub(super) server: &'a Server,
    /// True if it has no data of its own, so that it becomes exactly as it was saved.
    pub(super) is_new: bool,
    /// The databases to load. For an existing server, that is only known once it has answered.
    pub(super) databases: Vec<&'a Database>,
    has_answered: bool,
    /// True if its files are from a restore that was cut off, and may not let it start.
    is_torn: bool,
}

impl Load<'_> {
    /// True if its stack starts even if it can't be loaded.
    pub(super) fn is_cache(&self) -> bool {
        self.server.engine == Engine::Redis
    }

    fn is_due(&self) -> bool {
        self.is_new || !self.databases.is_empty()
    }
}

impl<'a> Restore<'a> {
    fn server_now(&self, stack: &Stack, server: &Server) -> Option<&docker::Container> {
        let saved = stack.containers.iter().find(|container| container.name == server.container);
        let plain = |name: &str| name.replace('_', "-");
        let by_name = || self.docker.containers.iter().find(|it| plain(&it.name) == plain(&server.container));
        saved.and_then(|saved| self.container_now(stack, saved)).or_else(by_name)
    }

    /// True if a database server runs in this container's namespaces, or with its volumes.
    pub(super) fn provides_for_a_server(&self, container: &Container) -> bool {
        let is_server = |(stack, it): &(&Stack, &Container)| stack.servers.iter().any(|server| server.runs_in(it));
        self.catalog.containers().filter(is_server).any(|(_, server)| server.needs.contains(&container.name))
    }

    pub(super) fn find_missing_databases(&mut self) -> Result<Vec<Load<'a>>> {
        let servers: Vec<(&Stack, &Server)> =
            self.catalog.stacks.iter().flat_map(|it| it.servers.iter().map(move |server| (it, server))).collect();
        let files: BTreeSet<String> =
            servers.iter().flat_map(|(_, it)| it.files()).filter_map(|it| self.destination(it)).collect();
        let foreign = self.not_own_data();
        // A file that is mounted into a server's folder is no sign of its data.
        let patterns = |path: &'_ String| {
            Vec::from_iter(super::needs::patterns_in(path, &foreign).filter(|it| !it.ends_with("/*")).cloned())
        };
        let jobs: Vec<Job> =
            files.iter().map(|path| Job::new("look_contents").arg(path).args(patterns(path))).collect();
        let mut with_data = BTreeSet::new();
        for (path, ended) in files.iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
            with_data.extend((Contents::read(ended)? == Contents::Files).then_some(path));
        }

        let mut loads = Vec::new();
        for (stack, server) in servers {
            let now = self.server_now(stack, server);
            let paths: Vec<String> = server.files().filter_map(|path| self.destination(path)).collect();
            // Without a mount, its files are in the container.
            let has_data = paths.iter().any(|it| with_data.contains(it))
                || now.is_some_and(|it| it.is_running() || paths.is_empty() && it.status != "created");
            let is_unfinished = self.notes.is(&server_key(&server.container), NEW);
            let doubt = if is_unfinished && has_data { self.sign_of_use(stack, server) } else { None };
            if let Some(sign) = doubt.as_ref().filter(|_| server.engine != Engine::Redis) {
                let problem = format!(
                    "the dumps of {} were never loaded, but it may have data by now: {sign}. To load them, stop its stack \
                     and move its files away. To keep it as it is, remove {NOTES}/{FILE}",
                    server.container
                );
                self.block([&stack.name], problem);
                continue;
            }
            let is_in_use = doubt.is_some();
            let is_new = !has_data || is_unfinished && !is_in_use;
            let is_torn = is_new && has_data && (self.has_rebooted || now.is_some_and(|it| it.status == "restarting"));
            if !is_new {
                self.kept_server_files.extend(paths);
            }
            let databases = if is_new { server.databases.iter().collect() } else { Vec::new() };
            loads.push(Load { stack, server, is_new, databases, has_answered: false, is_torn });
        }
        self.ask(&mut loads, |load| !load.is_new)?;
        Ok(loads)
    }

    /// Returns a reason to believe that somebody has used a server since a restore left it unfinished.
    fn sign_of_use(&self, stack: &Stack, server: &Server) -> Option<String> {
        if self.notes.is_stale(&server_key(&server.container)) {
            return Some("that was more than a day ago".to_owned());
        }
        let own = stack.containers.iter().find(|container| server.runs_in(container));
        let is_up = self.server_now(stack, server).is_some_and(docker::Container::is_running);
        let networks: Vec<&String> =
            own.iter().flat_map(|it| &it.networks).map(|it| &it.network).filter(|it| *it != "none").collect();
        let is_client = |(other, it): &(&Stack, &Container)| {
            // The servers, and what they depend on, start before the load.
            let is_first = other.servers.iter().any(|server| server.runs_in(it))
                || other.containers.iter().any(|server| server.has_database && server.after.contains(&it.name))
                || self.provides_for_a_server(it);
            !is_first
                && (other.name == stack.name || is_up && it.networks.iter().any(|it| networks.contains(&&it.network)))
        };
        let mut clients =
            self.catalog.containers().filter(is_client).filter_map(|(stack, it)| self.container_now(stack, it));
        clients.find(|client| client.is_running()).map(|client| format!("{} is running", client.name))
    }

    /// Asks the running servers that haven't answered yet, and returns why the others don't, by container.
    fn ask(&self, loads: &mut [Load<'a>], is_asked: impl Fn(&Load<'a>) -> bool) -> Result<BTreeMap<&'a str, String>> {
        let running = |load: &Load<'a>| self.server_now(load.stack, load.server).filter(|now| now.status == "running");
        let due = loads.iter_mut().filter(|load| !load.has_answered && is_asked(load));
        let due: Vec<_> = due.filter_map(|load| Some((running(load)?, load))).collect();
        let jobs: Vec<Job> = due.iter().map(|(now, load)| load.server.engine.ask(&now.name)).collect();
        let mut silent = BTreeMap::new();
        for ((now, load), ended) in due.into_iter().zip(self.site.look(kit::DATABASES, &jobs)?) {
            match Answer::read(ended) {
                Ok(answer) if !load.is_new => load.databases = self.lacking(load.server, now, &answer),
                Ok(_) => {}
                Err(error) => drop(silent.insert(load.server.container.as_str(), error.message().to_owned())),
            }
            load.has_answered = !silent.contains_key(load.server.container.as_str());
        }
        Ok(silent)
    }

    /// Returns the saved databases that an existing server lacks.
    fn lacking(&self, server: &'a Server, now: &docker::Container, answer: &Answer) -> Vec<&'a Database> {
        let is_lacking = |database: &&Database| {
            let key = database_key(&server.container, &database.name);
            let count = answer.count_of(&database.name);
            // A queue without keys has been worked off, unless its load has failed.
            if server.engine == Engine::Redis {
                return count == Some(0) && self.notes.is(&server_key(&server.container), NEW);
            }
            // An old backup doesn't say whether a dump has tables.
            let is_as_loaded = database.dump.bytes == 0 && self.notes.is_done_with(&key, &now.id);
            count.is_none()
                || self.notes.is(&key, NEW) && !self.notes.is_stale(&key)
                || count == Some(0) && database.count > 0 && !is_as_loaded
        };
        server.databases.iter().filter(is_lacking).collect()
    }

    /// Moves aside the files of the servers that were cut off while they were set up, so that they begin anew.
    pub(super) fn empty_torn_servers(&mut self, loads: &[Load<'a>]) -> Result<()> {
        for Load { stack, server, .. } in loads.iter().filter(|load| load.is_torn) {
            let paths = Vec::from_iter(server.files().filter_map(|it| self.destination(it)));
            let Some(first) = paths.first().filter(|_| self.goes_on(stack)) else { continue };
            let summary =
                format!("move the half-made files of {} to {}", server.container, self.aside(first, "undone"));
            self.found.extend(Vec::from_iter(server.folders.iter().filter_map(|it| self.destination(it))));
            let stop = self.server_now(stack, server).map(|now| Job::new("stop_containers").arg(&now.name));
            let (moves, _) = self.moving_aside(&Vec::from_iter(paths.iter().map(String::as_str)), Job::default());
            let batch = self.site.change(summary, kit::DOCKER, &[stop.unwrap_or_default().and(moves)])?;
            let facets = self.facets([*stack]).into_iter().chain(paths.iter().map(|path| format!("path:{path}")));
            self.make(batch.with(|change| change.alters(facets)))?.into_iter().try_for_each(|it| it.ok().map(drop))?;
            self.refresh()?;
        }
        Ok(())
    }

    /// Notes which servers are new, before their images fill them.
    pub(super) fn claim_new_servers(&mut self, loads: &[Load<'a>]) -> Result<()> {
        let is_due = |load: &&Load<'a>| {
            load.is_new && self.goes_on(load.stack) && !self.notes.is(&server_key(&load.server.container), NEW)
        };
        let servers: Vec<&Server> = loads.iter().filter(is_due).map(|load| load.server).collect();
        if servers.is_empty() {
            return Ok(());
        }
        let keys: Vec<String> = servers.iter().map(|server| server_key(&server.container)).collect();
        let summary = format!("note the servers without data: {}", list(servers.iter().map(|it| &it.container)));
        let mut batch = self.site.change(summary, kit::DOCKER, &[Self::note(NEW, &keys)])?;
        let paths: Vec<String> =
            servers.iter().flat_map(|server| server.files()).filter_map(|it| self.destination(it)).collect();
        self.found.extend(
            servers.iter().flat_map(|it| &it.folders).filter_map(|it| self.destination(it)).collect::<Vec<_>>(),
        );
        let (undo, state) =
            self.moving_aside(&Vec::from_iter(paths.iter().map(String::as_str)), Self::note(DONE, &keys));
        batch = batch.undo(undo, if paths.is_empty() { Job::new("look_is_nothing") } else { state })?;
        self.make(batch.with(|change| change.alters(["compose:new"])))?.into_iter().try_for_each(|it| it.ok().map(drop))
    }

    pub(super) fn load_databases(&mut self, loads: &mut Vec<Load<'a>>) -> Result<()> {
        if self.is_plan {
            self.site.depends_on(self.facets(&self.catalog.stacks))?;
        }
        let providers: BTreeSet<&String> = self
            .catalog
            .containers()
            .filter(|(_, it)| self.provides_for_a_server(it))
            .map(|(_, it)| &it.name)
            .collect();
        self.start(|stack, it| providers.contains(&it.name) || stack.servers.iter().any(|server| server.runs_in(it)))?;
        loads.retain(|load| self.goes_on(load.stack));
        if !self.is_plan && loads.iter().any(|load| !load.has_answered) {
            let known: BTreeSet<&str> =
                loads.iter().filter(|it| it.is_due()).map(|it| it.server.container.as_str()).collect();
            self.wait_for_servers(loads)?;
            let late = loads.iter().filter(|load| load.has_answered && !known.contains(load.server.container.as_str()));
            let fetches = self.plan_fetch(late.flat_map(Self::dumps_to_fetch).collect())?;
            self.fetch(fetches, &[])?;
        }
        let is_ready = |load: &&Load<'a>| load.is_due() && (load.has_answered || self.is_plan);
        let (new, existing): (Vec<&Load<'a>>, Vec<&Load<'a>>) =
            loads.iter().filter(is_ready).partition(|it| it.is_new || it.is_cache());
        self.load(&new, false)?;
        self.load(&existing, true)
    }

    fn wait_for_servers(&mut self, loads: &mut [Load<'a>]) -> Result<()> {
        let mut silent = BTreeMap::new();
        poll(self.choice.wait, || {
            self.docker.containers = crate::health::look(&self.site)?.0;
            // While an image sets its server up, that may listen on another port.
            let saved = |load: &Load<'a>| load.stack.containers.iter().find(|it| it.name == load.server.container);
            let listeners = Listeners::look(&self.site, loads.iter().filter_map(saved))?;
            let listens = |load: &Load<'a>| {
                saved(load)
                    .zip(self.server_now(load.stack, load.server))
                    .is_none_or(|(saved, now)| self.closed_port(load.stack, saved, now, &listeners).is_none())
            };
            silent = self.ask(loads, listens)?;
            let is_starting = |it: &&Load<'a>| {
                !it.has_answered && self.server_now(it.stack, it.server).is_some_and(docker::Container::is_running)
            };
            Ok(loads.iter().find(is_starting).map(|load| format!("{} doesn't answer yet", load.server.container)))
        })?;
        for load in loads.iter().filter(|load| !load.has_answered) {
            let name = load.server.container.as_str();
            let why =
                silent.get(name).map_or("it doesn't run, or listen as before. `docker logs` says why", String::as_str);
            self.give_up_server(load, format!("{name} doesn't answer: {why}"))?;
        }
        Ok(())
    }

    /// Sets a server's stack aside. A new server is stopped, so that no other stack takes it for an empty one.
    fn give_up_server(&mut self, load: &Load<'a>, problem: String) -> Result<()> {
        self.block((!load.is_cache()).then_some(&load.stack.name), problem);
        let Some(now) = self.server_now(load.stack, load.server).filter(|_| load.is_new && !load.is_cache()) else {
            return Ok(());
        };
        let stop = self.site.change(
            format!("stop {} until its dumps are loaded", now.name),
            kit::DOCKER,
            &[Job::new("stop_containers").arg(&now.name)],
        )?;
        let facets = self.facets([load.stack]);
        self.make(stop.with(|change| change.alters(facets))).map(drop)
    }

    fn load(&mut self, loads: &[&Load<'a>], are_existing: bool) -> Result<()> {
        let loads: Vec<(&Load<'a>, Job)> =
            loads.iter().filter_map(|load| Some((*load, self.load_job(load)?))).collect();
        let described = |(load, _): &(&Load<'a>, Job)| match load.is_new || load.is_cache() {
            true => format!("the dumps of {}", load.server.container),
            false => format!("{} into {}", list(load.databases.iter().map(|it| &it.name)), load.server.container),
        };
        let what = list(loads.iter().map(described));
        let jobs: Vec<Job> = loads.iter().map(|(_, job)| job.clone()).collect();
        let urls = loads.iter().flat_map(|(it, _)| {
            it.databases.iter().map(|database| it.server.engine.url(&it.server.container, &database.name))
        });
        let mut batch = self
            .site
            .long_change(format!("load {what}"), kit::DATABASES, &jobs)?
            .with(|it| it.alters(urls.map(|url| format!("database:{url}"))).alters(["compose:new"]));
        if are_existing {
            let by_hand = format!("drop what was loaded: {what}");
            batch = batch.again_after_a_crash().with(|change| change.undo_by_hand(by_hand));
        }
        let results = self.make(batch)?;
        for ((load, _), ended) in loads.iter().zip(results) {
            match ended.failure() {
                Some(why) => {
                    self.give_up_server(load, format!("the dumps of {} can't be loaded: {why}", load.server.container))?
                }
                None if self.trial.is_some() => self.compare_rows(load)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Returns the job that loads a server, or `None` if its dumps couldn't be fetched.
    fn load_job(&self, load: &Load<'a>) -> Option<Job> {
        let Load { stack, server, is_new, databases, .. } = load;
        let now = self.server_now(stack, server);
        let (name, id) = now.map_or((server.container.as_str(), "-"), |now| (&now.name, &now.id));
        let call = |function: &str, folder: &str| Job::new(server.engine.function(function)).arg(name).arg(folder);
        let settings = self.staging.get(&server.settings)?;
        let is_whole = *is_new || load.is_cache();

        let mut job = call(if is_whole { "prepare_*" } else { "add_*_users" }, settings);
        for database in databases {
            let key = database_key(&server.container, &database.name);
            job = job.and(Self::note(NEW, (!is_whole).then_some(&key)));
            job = job.and(call("load_*", self.staging.get(&database.dump)?)).arg(&database.name).and(Notes::set(
                DONE,
                id,
                [&key],
            ));
        }
        Some(if is_whole {
            job.and(call("finish_*", settings)).and(Self::note(DONE, [server_key(&server.container)]))
        } else {
            job
        })
    }

    /// Compares the rows that a server returns with those in its dumps.
    fn compare_rows(&mut self, load: &Load<'a>) -> Result<()> {
        let name = self.server_now(load.stack, load.server).map_or(&load.server.container, |now| &now.name).clone();
        let job = |database: &&Database| {
            let dump = self.staging.get(&database.dump).unwrap_or_default();
            Job::new(load.server.engine.function("look_*_rows")).arg(&name).arg(dump).arg(&database.name)
        };
        let results = self.site.in_order().look(kit::DATABASES, &load.databases.iter().map(job).collect::<Vec<_>>())?;
        for (database, ended) in load.databases.iter().zip(results) {
            let url = load.server.engine.url(&load.server.container, &database.name);
            match same_rows(ended) {
                Ok(rows) => drop(self.rows.insert(url, rows)),
                Err(error) => self.block([&load.stack.name], format!("{url}: {}", error.message())),
            }
        }
        Ok(())
    }
}

/// Returns the number of rows, if the dump and the server have the same.
fn same_rows(ended: Ended) -> Result<u64> {
    let lines = ended.ok()?;
    let side =
        |label: &str| lines.iter().find_map(|line| line.strip_prefix(label)?.strip_prefix('\t')?.split_once('\t'));
    let (dump, server) = side("dump").zip(side("server")).context("its rows can't be counted")?;
    ensure!(
        dump == server,
        "the server's tables differ from the dump: it has {} rows, and the dump has {}",
        server.0,
        dump.0
    );
    dump.0.parse().ok().context("its rows can't be counted")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_only_the_same_if_both_sides_say_so() {
        let compared =
            |text: &str| same_rows(Ended { lines: text.lines().map(str::to_owned).collect(), ..Ended::default() });
        assert_eq!(compared("dump\t7\tab\nserver\t7\tab"), Ok(7));
        assert!(
            ["dump\t7\tab\nserver\t6\tcd", "dump\t7\tab\nserver\t7\tcd", "dump\t7\tab", ""]
                .iter()
                .all(|it| compared(it).is_err())
        );
    }
}
