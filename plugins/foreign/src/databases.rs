//! Finds database folders and dumps in a backup, and the servers that the dumps belong to.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::dates;
use crate::layout::Series;
use crate::logins::Login;
use crate::paths::{below, file_name, is_in, join, parent};
use crate::stacks::{Service, Stack};
use crate::words::{mentions, telling};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Engine {
    Postgres,
    MySql,
    Mongo,
    Sqlite,
}

impl Engine {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Postgres => "PostgreSQL",
            Self::MySql => "MariaDB or MySQL",
            Self::Mongo => "MongoDB",
            Self::Sqlite => "SQLite",
        }
    }

    /// Returns the server that a service runs.
    pub(crate) fn of(service: &Service) -> Option<Self> {
        let postgres = ["postgres", "postgresql", "postgis", "pgvecto", "pgvector", "timescaledb", "pgautoupgrade"];
        match () {
            () if !service.is_started() || service.image_has(&["exporter", "admin", "rest"]) => None,
            () if service.image_has(&postgres) => Some(Self::Postgres),
            () if service.image_has(&["mariadb", "mysql", "percona"]) => Some(Self::MySql),
            () if service.variable("PG_MAJOR").is_some() => Some(Self::Postgres),
            () if service.mounts.iter().any(|it| is_in(&it.target, "/var/lib/postgresql"))
                && service.variable("POSTGRES_PASSWORD").is_some() =>
            {
                Some(Self::Postgres)
            }
            () => None,
        }
    }
}

/// The files of a database, as they were on the disk.
#[derive(Debug, Clone)]
pub(crate) struct Files {
    pub(crate) series: usize,
    /// Its folder, or for SQLite, its file.
    pub(crate) source: String,
    pub(crate) engine: Engine,
    /// True if it was open when it was copied.
    pub(crate) is_hot: bool,
}

/// Finds database files by their names, and by the files that a server removes when it stops.
pub(crate) fn find_files(index: usize, series: &Series<'_>) -> Vec<Files> {
    let tree = &series.tree;
    let has_bytes = |path: &str| tree.get(path).is_some_and(|entry| entry.bytes > 0);
    let recognise = |(path, entry): (&str, &crate::tree::Entry)| {
        let (folder, name) = (parent(path), file_name(path));
        let beside = |name: &str| tree.has(&join(folder, name));
        let is_sqlite = [".db", ".db3", ".sqlite", ".sqlite3"].iter().any(|ending| name.ends_with(ending));
        let (source, engine, is_hot) = match name {
            _ if !entry.is_file => return None,
            "PG_VERSION" if file_name(parent(folder)) != "base" => (folder, Engine::Postgres, beside("postmaster.pid")),
            "ibdata1" => (folder, Engine::MySql, beside("ibtmp1")),
            "mongod.lock" => (folder, Engine::Mongo, entry.bytes > 0),
            _ if is_sqlite => {
                (path, Engine::Sqlite, ["-wal", "-journal"].iter().any(|log| has_bytes(&format!("{path}{log}"))))
            }
            _ => return None,
        };
        Some(Files { series: index, source: source.to_owned(), engine, is_hot })
    };
    tree.all_in("/").filter_map(recognise).collect()
}

/// A dump of one database, or of all that a server has.
#[derive(Debug, Clone, Default)]
pub(crate) struct Dump {
    pub(crate) series: usize,
    pub(crate) source: String,
    /// `None` until the file has been read, and if it's no dump that can be loaded.
    pub(crate) engine: Option<Engine>,
    /// The name of its database, as far as the file's name tells.
    pub(crate) name: String,
    /// The names and ports by which borgmatic reached its server. `None` if it isn't borgmatic's.
    pub(crate) server: Option<Vec<String>>,
    /// Seconds since 1970.
    pub(crate) time: i64,
    /// The lines of `look_dump`.
    pub(crate) facts: Vec<String>,
}

impl Dump {
    pub(crate) fn all<'d>(&'d self, fact: &'d str) -> impl Iterator<Item = &'d str> {
        self.facts.iter().filter_map(move |it| it.strip_prefix(fact)).map(str::trim)
    }

    pub(crate) fn has(&self, fact: &str) -> bool {
        self.all(fact).next().is_some()
    }

    pub(crate) fn is_usable(&self) -> bool {
        self.engine == Some(Engine::Sqlite)
            || self.has("whole") && (self.has("rows") || self.has("roles") && !self.has("names"))
    }

    /// Returns a pattern for `find -path` that matches a path with any date in its name.
    pub(crate) fn pattern(path: &str) -> String {
        let escape = |text: &str| {
            text.chars().flat_map(|c| "[]*?\\".contains(c).then_some('\\').into_iter().chain([c])).collect::<String>()
        };
        format!("{}/{}", escape(parent(path).trim_end_matches('/')), dates::replace(&escape(file_name(path)), "[0-9]*"))
    }
}

pub(crate) fn is_named_like_a_dump(name: &str) -> bool {
    let name = [".gz", ".zst", ".xz", ".bz2"].iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name);
    [".sql", ".psql", ".dump", ".pgdump", "toc.dat"].iter().any(|ending| name.ends_with(ending))
}

/// Sorts files into families whose names only differ in dates. Each has its newest first.
pub(crate) fn families<'p>(index: usize, series: &Series<'_>, paths: impl Iterator<Item = &'p str>) -> Vec<Vec<Dump>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for path in paths {
        let time = runbook_backup_core::time::parse(&series.tree.nearest(path).time).unwrap_or(series.snapshot.time);
        all.entry(dates::family(path)).or_default().push((path, time));
    }
    let sort = |files: Vec<(&str, i64)>| {
        let dump = |((path, _), time): (&(&str, i64), i64)| {
            let name = dates::stem(&dates::family(file_name(path)).replace('*', ""));
            Dump { series: index, source: (*path).to_owned(), name, time, ..Dump::default() }
        };
        let mut dumps = Vec::from_iter(files.iter().zip(dates::times(&files)).map(dump));
        dumps.sort_by_key(|it| -it.time);
        dumps
    };
    all.into_values().map(sort).collect()
}

/// Finds borgmatic's dumps, and the newest of each other set of files that are named like dumps.
pub(crate) fn find_dumps(index: usize, series: &Series<'_>) -> Vec<Dump> {
    let dump = |path: &str, engine, name: String, server| Dump {
        series: index,
        source: path.to_owned(),
        engine,
        name,
        server,
        time: series.snapshot.time,
        facts: Vec::new(),
    };
    let mut dumps = Vec::new();
    for hook in series.hooks() {
        let engine = match file_name(hook) {
            "postgresql_databases" => Some(Engine::Postgres),
            "mariadb_databases" | "mysql_databases" => Some(Engine::MySql),
            "sqlite_databases" => Some(Engine::Sqlite),
            _ => None,
        };
        for path in series.tree.children(hook).into_iter().flat_map(|host| series.tree.children(host)) {
            let server = file_name(parent(path)).split(':').map(str::to_owned).collect();
            let engine = engine.filter(|_| series.tree.nearest(path).is_file);
            dumps.push(dump(path, engine, file_name(path).to_owned(), Some(server)));
        }
    }
    let named = series.tree.files_in("/").map(|it| it.0).filter(|it| is_named_like_a_dump(it));
    dumps.extend(families(index, series, named).into_iter().filter_map(|it| it.into_iter().next()));
    dumps
}

/// A database in borgmatic's configuration.
#[derive(Debug, Clone, Default, Input)]
pub(crate) struct Configured {
    /// Its name.
    pub(crate) name: String,
    /// The file of an SQLite database.
    #[input(default = "")]
    pub(crate) path: String,
    /// The names and ports of its server: the label, container, host name and port, and the words of its dump command.
    #[input(default)]
    pub(crate) server: Vec<String>,
}

impl Configured {
    /// Reads the databases of a configuration, also from the section `hooks` of versions before 1.8.
    pub(crate) fn read(text: &str) -> Vec<Self> {
        let document: runbook_yaml::Value = runbook_yaml::from_str(text).unwrap_or_default();
        let sections = [&document, &document["hooks"]].into_iter().filter_map(|section| section.as_mapping()).flatten();
        let hooks = sections.filter(|(key, _)| key.as_str().is_some_and(|key| key.ends_with("_databases")));
        let read = |database: &runbook_yaml::Value| {
            let text = |key: &str| database[key].as_str().unwrap_or_default().to_owned();
            let keys =
                ["label", "container", "hostname", "pg_dump_command", "mariadb_dump_command", "mysql_dump_command"];
            let words = keys.map(text).join(" ");
            let port = database["port"].as_u64().map(|port| port.to_string());
            Self {
                name: text("name"),
                path: text("path"),
                server: words.split_whitespace().map(str::to_owned).chain(port).collect(),
            }
        };
        hooks.flat_map(|(_, databases)| databases.as_sequence().into_iter().flatten()).map(read).collect()
    }
}

/// A service that runs a database server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Server<'a> {
    pub(crate) stack: &'a Stack,
    pub(crate) service: &'a Service,
    pub(crate) engine: Engine,
}

impl<'a> Server<'a> {
    pub(crate) fn all(stacks: &'a [Stack]) -> Vec<Self> {
        let services = stacks.iter().flat_map(|stack| stack.services.iter().map(move |service| (stack, service)));
        services.filter_map(|(stack, service)| Some(Self { stack, service, engine: Engine::of(service)? })).collect()
    }

    /// Returns the volume or folder in which it keeps its data.
    pub(crate) fn data(&self) -> Option<&'a str> {
        let own = self.service.environment.get("PGDATA").map(String::as_str);
        let usual: &[&str] = match self.engine {
            Engine::Postgres => &["/var/lib/postgresql/data", "/var/lib/postgresql", "/bitnami/postgresql"],
            _ => &["/var/lib/mysql", "/bitnami/mariadb", "/bitnami/mysql", "/config"],
        };
        let holding = |folder: &str| {
            self.service.mounts.iter().filter(|it| is_in(folder, &it.target)).max_by_key(|it| it.target.len())
        };
        let inner = self
            .service
            .mounts
            .iter()
            .find(|it| it.target.starts_with("/var/lib/postgresql/") && it.target.ends_with("/docker"));
        own.into_iter().chain(usual.iter().copied()).find_map(holding).or(inner).map(|mount| mount.place.as_str())
    }

    /// Returns the database that its image creates.
    pub(crate) fn database(&self) -> Option<&'a str> {
        let names = ["POSTGRES_DB", "POSTGRES_USER", "MARIADB_DATABASE", "MYSQL_DATABASE"];
        names
            .iter()
            .filter_map(|name| self.service.environment.get(*name))
            .map(String::as_str)
            .find(|it| !it.is_empty())
    }

    /// Rates how sure it is that a dump at `place` is one of this server.
    pub(crate) fn rate(&self, logins: &[Login], dump: &Dump, place: &str, configured: &[Configured]) -> u32 {
        let own =
            configured.iter().filter(|it| dump.server.is_some() && it.name == dump.name).flat_map(|it| &it.server);
        let names = Vec::from_iter(dump.server.iter().flatten().chain(own).map(String::as_str));
        let has_port = |port: &str| self.service.published.iter().any(|it| it.1 == format!("{port}/tcp"));
        let mounts = self.stack.mounts().map(|mount| &mount.place).filter(|mounted| *mounted != "/");
        let is_used = |name: &str| name != "postgres" && logins.iter().any(|it| it.database == name);
        let labels =
            [&self.stack.project, &self.service.container_name].into_iter().chain(logins.iter().map(|it| &it.database));
        let signs = [
            (64, names.iter().any(|it| self.stack.is_container(self.service, it) || has_port(it))),
            (32, dump.all("of").chain(dump.all("names")).any(is_used)),
            (16, dump.all("owner").any(|owner| owner != "postgres" && logins.iter().any(|it| it.user == owner))),
            (8, mounts.chain([&self.stack.folder]).any(|folder| below(place, folder).is_some())),
            (4, labels.clone().any(|it| telling(&dump.name) == telling(it) && !it.is_empty())),
            (2, labels.into_iter().any(|it| it != "postgres" && mentions(place, it))),
            (
                1,
                names.contains(&&*self.service.name)
                    || names.contains(&"localhost") && (has_port("5432") || has_port("3306")),
            ),
        ];
        signs.into_iter().filter(|(_, holds)| *holds).map(|(weight, _)| weight).sum()
    }

    pub(crate) fn said(&self) -> String {
        format!("{}/{}", self.stack.project, self.service.name)
    }
}
