//! Decides how each database server comes back: from its files, from dumps, or from whichever has more.

use std::collections::BTreeMap;

use runbook_backup_core::machine::is_among;

use super::Survey;
use crate::databases::{Configured, Dump, Engine, Files, Server};
use crate::dates::{self, DAY};
use crate::logins::Login;
use crate::paths::{file_name, is_in, parent, said};
use crate::questions::choice;
use crate::server::{ROLES, ServerFiles};
use crate::words::{mentions, telling};

/// The words in the name of a dump that don't name a database.
const COMMON: &str = "db database dump sql pg postgres* mysql* mariadb stdin export nightly 1";

/// The way in which a server comes back.
#[derive(Debug, Clone)]
pub(crate) struct Load {
    /// The index of its stack.
    pub(crate) stack: usize,
    pub(crate) service: String,
    pub(crate) engine: Engine,
    /// The volume or folder of its data.
    pub(crate) data: String,
    pub(crate) files: Option<ServerFiles>,
    /// The dumps by the names of their databases, each with its place.
    pub(crate) dumps: BTreeMap<String, (Dump, String)>,
    pub(crate) logins: Vec<Login>,
}

impl Load {
    fn has_dump_of(&self, database: &str) -> bool {
        self.dumps.iter().any(|(name, (dump, _))| {
            name == database && !dump.has("names") || dump.all("names").any(|it| it == database)
        })
    }

    /// Returns the database that a dump is of, if its contents or its name leave no doubt.
    fn database_of(&self, server: &Server<'_>, dump: &Dump, is_alone: bool) -> Option<String> {
        let is_system = |name: &&str| is_among("template1 postgres mysql", name);
        let only = |fits: &dyn Fn(&Login) -> bool| {
            let mut names = self.logins.iter().filter(|it| fits(it)).map(|it| &it.database);
            names.next().filter(|first| names.all(|it| it == *first)).cloned()
        };
        let owners = format!("{} {} {}", server.stack.project, server.service.name, server.service.container_name);
        let words = Vec::from_iter(
            telling(&dump.name).into_iter().filter(|it| !is_among(COMMON, it) && !mentions(&owners, it)),
        );
        let is_its_user = |login: &Login| dump.all("owner").any(|it| it == login.user);
        let usual = if self.logins.is_empty() && self.engine == Engine::Postgres {
            Some("postgres".to_owned())
        } else {
            only(&|_| true)
        };
        match Vec::from_iter(dump.all("names"))[..] {
            [] if !dump.has("rows") => Some(ROLES.to_owned()),
            [] => (dump.all("of").next().map(str::to_owned))
                .or(dump.server.as_ref().map(|_| dump.name.clone()))
                .or_else(|| {
                    only(&|it| {
                        mentions(&dump.name, &it.database) && words.iter().all(|word| mentions(&it.database, word))
                    })
                })
                .or(usual.filter(|_| {
                    words.is_empty() || is_alone && (!dump.has("owner") || self.logins.iter().any(is_its_user))
                })),
            [name] => Some(name.to_owned()),
            ref names => {
                Some(format!("all of {}", names.iter().copied().find(|it| !is_system(it)).unwrap_or("postgres")))
            }
        }
    }
}

impl Survey<'_> {
    pub(super) fn plan_loads(&mut self, configured: &[Configured]) {
        let stacks = self.stacks.clone();
        let is_here = |it: &Server<'_>| {
            it.service.mounts.iter().any(|mount| !mount.is_elsewhere && Some(&*mount.place) == it.data())
        };
        let servers = Vec::from_iter(Server::all(&stacks).into_iter().filter(is_here));
        let load = |it: &Server<'_>| Load {
            stack: stacks.iter().position(|stack| std::ptr::eq(stack, it.stack)).unwrap_or_default(),
            service: it.service.name.clone(),
            engine: it.engine,
            data: it.data().unwrap_or_default().to_owned(),
            files: None,
            dumps: BTreeMap::new(),
            logins: it.logins(&stacks),
        };
        self.loads = servers.iter().map(load).collect();
        let mut dumps = Vec::new();
        for dump in self.dumps.clone() {
            let Some(place) = self.layout.place_of(dump.series, &dump.source) else { continue };
            let is_seed = self.mounts().any(|it| it.2.target.contains("initdb") && is_in(&place, &it.2.place));
            match dump.engine {
                Some(Engine::Sqlite) => match self.sqlite_file(&dump, configured) {
                    Some(file) => drop(self.sqlite.insert(file, place)),
                    None => self.unloaded(&place, "the folder of its database isn't in the backup"),
                },
                None if dump.has("kind unread") => self.unloaded(&place, "it can't be read"),
                None if !dump.has("kind unknown") => {
                    self.unloaded(&place, "only single files of PostgreSQL, MariaDB and MySQL can be")
                }
                _ if is_seed => self.unloaded(&place, "its server runs it at its first start"),
                _ if !dump.is_usable() => self.unloaded(&place, "it's empty, cut short, or has no rows"),
                _ => dumps.push((self.server_of(&servers, &dump, &place, configured), dump, place)),
            }
        }
        dumps.sort_by_key(|it| -it.1.time);
        for (server, dump, place) in &dumps {
            let others =
                dumps.iter().filter(|it| it.0 == *server && it.1.has("rows") && it.1.time > dump.time - 2 * DAY);
            let is_alone = others.count() == 1;
            let clear = server.and_then(|at| Some((at, self.loads[at].database_of(&servers[at], dump, is_alone)?)));
            match self.choose_database(&servers, dump, *server, clear) {
                None => self.unloaded(place, "it isn't known to be of a server that starts"),
                Some((at, name)) if self.loads[at].has_dump_of(&name) || self.loads[at].dumps.contains_key(&name) => {
                    self.unloaded(place, "there is a newer one")
                }
                Some((at, _)) if is_in(place, &self.loads[at].data) => {
                    self.unloaded(place, "it is among the server's own files")
                }
                Some((at, name)) => drop(self.loads[at].dumps.insert(name, (dump.clone(), place.clone()))),
            }
        }
        for (server, load) in servers.iter().zip(std::mem::take(&mut self.loads)) {
            self.finish(server, load);
        }
    }

    fn unloaded(&mut self, place: &str, why: &str) {
        self.lack(format!("dump {}", said(place)), format!("restored, but not loaded: {why}"), "");
    }

    fn files_of(&self, load: &Load) -> Option<&Files> {
        let is_its = |it: &&Files| {
            it.engine == load.engine
                && self.layout.place_of(it.series, &it.source).is_some_and(|it| is_in(&it, &load.data))
        };
        self.databases.iter().filter(is_its).max_by_key(|it| it.is_hot)
    }

    /// Returns the index of the one server that a dump fits best.
    fn server_of(&self, servers: &[Server<'_>], dump: &Dump, place: &str, configured: &[Configured]) -> Option<usize> {
        let fitting = servers.iter().enumerate().filter(|(_, server)| Some(server.engine) == dump.engine);
        let mut rated =
            Vec::from_iter(fitting.map(|(at, it)| (it.rate(&self.loads[at].logins, dump, place, configured), at)));
        rated.sort_unstable();
        match rated[..] {
            [(rating, only)] => {
                (rating > 0 || dump.server.is_some() || self.files_of(&self.loads[only]).is_none()).then_some(only)
            }
            [.., (second, _), (best, index)] if best > second => Some(index),
            _ => None,
        }
    }

    /// Asks about a dump that isn't clear, unless all servers that it may be of have their files.
    fn choose_database(
        &mut self,
        servers: &[Server<'_>],
        dump: &Dump,
        server: Option<usize>,
        clear: Option<(usize, String)>,
    ) -> Option<(usize, String)> {
        let source = self.series[dump.series].said(&dump.source);
        let read = |answer: &str| {
            let mut all = servers.iter().enumerate().filter(|it| Some(it.1.engine) == dump.engine);
            all.find_map(|(at, it)| {
                Some((at, answer.strip_prefix(&it.said())?.strip_prefix('/').filter(|it| !it.is_empty())?.to_owned()))
            })
        };
        let (id, mut choices) = (format!("dump@{source}"), Vec::new());
        let given = self.questions.given(&id);
        if let Some(known) = given.as_deref().map_or(clear, read) {
            return Some(known);
        }
        for (at, load) in self
            .loads
            .iter()
            .enumerate()
            .filter(|it| Some(it.1.engine) == dump.engine && server.is_none_or(|at| at == it.0))
        {
            let used = load.logins.iter().map(|it| it.database.clone()).filter(|it| !load.has_dump_of(it));
            let names = load
                .database_of(&servers[at], dump, false)
                .map_or_else(|| [dump.name.clone()].into_iter().chain(used).collect(), |it| vec![it]);
            let names = names.into_iter().filter(|it| !it.is_empty() && self.files_of(load).is_none());
            choices.extend(
                names.map(|it| {
                    choice(format!("{}/{it}", servers[at].said()), "load it there, as STACK/SERVICE/DATABASE")
                }),
            );
        }
        if choices.is_empty() && given.is_none() {
            return None;
        }
        choices.push(choice("skip", "only restore the file"));
        read(&self.questions.ask(id, format!("The dump {source} doesn't say which database it is of"), choices))
    }

    /// Chooses between the files and the dumps of a server.
    fn finish(&mut self, server: &Server<'_>, mut load: Load) {
        let newest = load.dumps.values().map(|it| it.0.time).max();
        if let Some((is_hot, series)) = self.files_of(&load).map(|it| (it.is_hot, &self.series[it.series])) {
            let (age, is_disk) =
                (newest.map(|it| series.snapshot.time - it), series.snapshot.is_tree && series.tree.has("/etc/passwd"));
            let (id, text) = (
                format!("server@{}", server.said()),
                format!("The dumps of {} are newer than its files", server.said()),
            );
            let mut choices = vec![
                choice("dumps", "load them, and keep the files beside them"),
                choice("files", "start it on its files"),
            ];
            let answer = match age {
                Some(age) if age < -DAY / 8 => self.questions.ask(id, text, choices),
                Some(_) => {
                    choices.insert(0, choice("both", "take whichever has more"));
                    self.questions.offer(id, "It has files and dumps", choices)
                }
                None => "files".to_owned(),
            };
            load.files = Some(match answer.as_str() {
                "dumps" => ServerFiles::Aside,
                _ if !is_hot => ServerFiles::Clean,
                "both" if !is_disk && age < Some(2 * DAY) => ServerFiles::Second,
                _ => ServerFiles::First,
            });
        } else {
            let (had, lacks): (Vec<_>, Vec<_>) =
                load.logins.iter().cloned().partition(|it| load.has_dump_of(&it.database));
            for (dump, place) in load.dumps.values() {
                let age = self.series[0].snapshot.time - dump.time;
                if age > 2 * DAY {
                    self.lack(
                        format!("dump {place}"),
                        format!("it was {} old at the last backup", runbook_backup_core::time::age(age)),
                        "",
                    );
                }
            }
            for it in &lacks {
                self.lack(
                    format!("server {}", server.said()),
                    format!("the backup lacks the database {}", it.database),
                    "",
                );
            }
            let has_rows = load.dumps.values().any(|it| it.0.has("rows"));
            self.starved.extend((!lacks.is_empty() || !has_rows).then(|| load.data.clone()));
            load.logins = had;
            if !has_rows {
                return;
            }
        }
        if load.files.is_some() && server.service.image_has(&["bitnami", "bitnamilegacy"]) {
            return self.lack(
                format!("server {}", server.said()),
                "it starts on its files unchecked, since its image has other logins",
                "",
            );
        }
        self.loads.push(load);
    }

    /// Returns the place of the file that an SQLite dump was made of.
    fn sqlite_file(&self, dump: &Dump, configured: &[Configured]) -> Option<String> {
        let series = &self.series[dump.series];
        if let Some(known) = configured.iter().find(|it| it.name == dump.name && it.path.starts_with('/')) {
            let place = series.place_of(&known.path);
            let has_folder = self.layout.source_of(parent(&place)).is_some() || self.layout.source_of(&place).is_some();
            return has_folder.then_some(place);
        }
        let files = self.databases.iter().filter(|it| it.engine == Engine::Sqlite);
        match files.filter(|it| dates::stem(file_name(&it.source)) == dump.name).collect::<Vec<_>>()[..] {
            [only] => self.layout.place_of(only.series, &only.source),
            _ => None,
        }
    }

    /// True if the database files at a place are tried, or replaced by a dump.
    pub(crate) fn is_replaced(&self, place: &str) -> bool {
        self.sqlite.contains_key(place) || self.loads.iter().any(|load| is_in(place, &load.data))
    }
}
