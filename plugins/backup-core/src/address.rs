//! The names of databases: ENGINE://USER@CONTAINER:PORT/DATABASE, and sqlite://VOLUME/FILE.

use crate::jobs::Job;

/// The parts of a database's name. Those that it lacks are empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Address<'a> {
    /// "postgres", "mysql", "redis" or "sqlite".
    pub engine: &'a str,
    /// The user who logs in.
    pub user: &'a str,
    /// The server's container, or the volume of an SQLite file. It's empty for the host itself.
    pub container: &'a str,
    /// The server's port.
    pub port: &'a str,
    /// The database, or the path of an SQLite file.
    pub database: &'a str,
}

impl<'a> Address<'a> {
    /// Returns `None` for an unknown engine.
    pub fn parse(url: &'a str) -> Option<Self> {
        let (engine, rest) = url.split_once("://")?;
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, server) = server.split_once('@').unwrap_or(("", server));
        let (container, port) = server.split_once(':').unwrap_or((server, ""));
        let engine = if engine == "mariadb" { "mysql" } else { engine };
        let is_known = matches!(engine, "postgres" | "mysql" | "redis" | "sqlite");
        is_known.then_some(Self { engine, user, container, port, database })
    }

    /// True for SQLite, which has no server.
    pub fn is_file(&self) -> bool {
        self.engine == "sqlite"
    }

    /// Returns the look that has its server count the rows of each table.
    pub fn count_job(&self) -> Job {
        Job::of("look_server_tables", [self.engine, self.user, self.container, self.port, self.database])
    }
}
