//! Recognises database servers. Their files can't be copied while they run, so they are dumped or stopped.

use runbook_backup_core::address::Address;
use runbook_sdk::prelude::*;

use crate::docker::{Image, repository_of};
use crate::jobs::{Ended, Job};

/// A database server that the scripts can dump and load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Engine {
    Postgres,
    /// MySQL or MariaDB.
    Mysql,
    /// Redis or Valkey.
    Redis,
}

/// The name of the one dump that has all databases of a Redis.
pub(crate) const ALL_OF_REDIS: &str = "all";

/// The variables by which the official images of the engines are known.
const ENGINE_VARIABLES: [(&str, Engine); 6] = [
    ("PG_MAJOR", Engine::Postgres),
    ("MARIADB_VERSION", Engine::Mysql),
    ("MYSQL_VERSION", Engine::Mysql),
    ("MYSQL_MAJOR", Engine::Mysql),
    ("REDIS_VERSION", Engine::Redis),
    ("VALKEY_VERSION", Engine::Redis),
];

/// The variables that the images of other databases set.
const OTHER_VARIABLES: [&str; 6] = [
    "MONGO_VERSION",
    "INFLUXDB_VERSION",
    "COUCHDB_VERSION",
    "CLICKHOUSE_VERSION",
    "NEO4J_EDITION",
    "PROMETHEUS_VERSION",
];

/// Words in the names of images that set no such variable, or have a database inside, such as jacobalberty/unifi.
const OTHER_NAMES: &str = "arangodb cassandra clickhouse cockroach couchdb elasticsearch gitlab influxdb mariadb \
    meilisearch mongo mongodb mysql neo4j omada opensearch percona postgis postgres postgresql prometheus qdrant questdb \
    rethinkdb surrealdb timescaledb typesense unifi victoria weaviate";

/// Words in the names of images that only work with a database.
const TOOL_NAMES: &str = "admin backup client dashboards exporter express operator poller runner";

/// A pattern for the programs that reveal a database inside any image.
pub(crate) const SERVER_PROGRAMS: &str = "postgres|mysqld|mariadbd|mongod|influxd";

impl Engine {
    /// Recognises an engine by its image. A container's own variables don't count: an `env_file` may set any.
    pub(crate) fn of(image: &Image) -> Option<Self> {
        let is_set = |variable: &str| image.variables.iter().any(|name| name == variable);
        ENGINE_VARIABLES.iter().find(|(variable, _)| is_set(variable)).map(|(_, engine)| *engine)
    }

    /// Returns the name of one of its shell functions, in which `*` stands for the engine.
    pub(crate) fn function(self, pattern: &str) -> String {
        let name = match self {
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
            Self::Redis => "redis",
        };
        pattern.replace('*', name)
    }

    /// True if this is the name of its server's process.
    pub(crate) fn is_server(self, program: &str) -> bool {
        match self {
            Self::Postgres => matches!(program, "postgres" | "postmaster"),
            Self::Mysql => matches!(program, "mysqld" | "mariadbd"),
            Self::Redis => matches!(program, "redis-server" | "valkey-server"),
        }
    }

    /// Returns the name that the plugin `backup` has for a database.
    pub(crate) fn url(self, container: &str, database: &str) -> String {
        match self {
            Self::Postgres => format!("postgres://{container}/{database}"),
            Self::Mysql => format!("mariadb://{container}/{database}"),
            Self::Redis => format!("redis://{container}"),
        }
    }

    /// Splits such a name into the engine, the container and the database.
    pub(crate) fn parse_url(url: &str) -> Option<(Self, &str, &str)> {
        let Address { engine, container, database, .. } = Address::parse(url)?;
        match engine {
            "postgres" => Some((Self::Postgres, container, database)),
            "mysql" => Some((Self::Mysql, container, database)),
            "redis" => Some((Self::Redis, container, ALL_OF_REDIS)),
            _ => None,
        }
    }

    /// Returns the look whose result [`Answer::read`] takes. It fails until the server is really up.
    pub(crate) fn ask(self, container: &str) -> Job {
        Job::new(self.function("look_*")).arg(container)
    }
}

/// True if an image has a database that can't be dumped, by its variables or its name.
pub(crate) fn has_other_database(name: &str, image: Option<&Image>) -> bool {
    let name = repository_of(name).rsplit('/').next().unwrap_or_default();
    let has = |words: &str| name.split(['-', '_']).any(|part| words.split(' ').any(|word| word == part));
    let mut variables = image.iter().flat_map(|image| &image.variables);
    variables.any(|variable| OTHER_VARIABLES.contains(&variable.as_str())) || has(OTHER_NAMES) && !has(TOOL_NAMES)
}

/// A running server's description of its files and databases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Answer {
    /// The folders with its files, inside the container.
    pub(crate) folders: Vec<String>,
    /// If there are any, only these entries of the folders are the server's.
    pub(crate) entries: Vec<String>,
    /// The name of each database, with its number of tables or keys.
    pub(crate) databases: Vec<(String, u64)>,
    /// The user whose databases alone can be seen, if root's password is unknown.
    pub(crate) limited_to: Option<String>,
}

impl Answer {
    pub(crate) fn read(ended: Ended) -> Result<Self> {
        let mut answer = Self::default();
        for line in ended.ok()? {
            match line.splitn(3, '\t').collect::<Vec<_>>()[..] {
                ["files", folder] if folder.starts_with('/') => answer.folders.push(crate::paths::join("/", folder)),
                ["limited", user] => answer.limited_to = Some(user.to_owned()),
                ["name", entry] => answer.entries.push(entry.to_owned()),
                ["database", count, name] => {
                    answer.databases.push((name.to_owned(), count.parse().ok().context("a count is no number")?));
                }
                _ => fail!("the server's answer can't be read: {line:?}"),
            }
        }
        ensure!(!answer.folders.is_empty(), "the server doesn't say where its files are");
        Ok(answer)
    }

    /// Returns the number of tables or keys in a database, or `None` if there is no such database.
    pub(crate) fn count_of(&self, database: &str) -> Option<u64> {
        self.databases.iter().find(|(name, _)| name == database).map(|(_, count)| *count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_with_other_databases_are_known_by_their_names() {
        let has = |name| has_other_database(name, None);
        assert!(
            ["lscr.io/linuxserver/mariadb:latest", "jc21/mariadb-aria", "a:5000/prometheus@sha256:1"].map(has)
                == [true; 3]
        );
        assert!(!["mysql/backup:1", "prom/mysqld-exporter", "mongo-express", "postgres/app"].into_iter().any(has));
    }
}
