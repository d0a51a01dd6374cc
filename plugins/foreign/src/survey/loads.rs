//! Decides which databases come back from dumps.

use std::collections::BTreeMap;

use super::Survey;
use crate::databases::{Configured, Dump, Engine, Server, server_of};
use crate::dates;
use crate::paths::{file_name, is_in, parent, said};

/// A server that starts empty, and gets dumps.
#[derive(Debug, Clone)]
pub(crate) struct Load {
    pub(crate) project: String,
    pub(crate) service: String,
    pub(crate) image: String,
    /// The volume or folder of its data.
    pub(crate) data: String,
    /// The dumps by the names of their databases, each with its place.
    pub(crate) dumps: BTreeMap<String, (Dump, String)>,
}

impl Survey<'_> {
    pub(super) fn plan_loads(&mut self, configured: &[Configured]) {
        let (servers, mut unused) = (Server::all(&self.stacks), Vec::new());
        let mut by_server: BTreeMap<usize, Vec<(&Dump, String)>> = BTreeMap::new();
        let mut sqlite = BTreeMap::new();
        for dump in &self.dumps {
            let Some(place) = self.layout.place_of(dump.series, &dump.source) else { continue };
            match dump.engine {
                Some(Engine::Sqlite) => match self.sqlite_file(dump, configured) {
                    Some(file) => drop(sqlite.insert(file, place)),
                    None => unused.push((place, "the folder of its database isn't in the backup")),
                },
                None => unused.push((place, "only single files of PostgreSQL, MariaDB, MySQL and SQLite can be")),
                Some(_) => match server_of(&servers, dump, &place, configured) {
                    Some(server) => by_server.entry(server).or_default().push((dump, place)),
                    None => unused.push((place, "it isn't clear which service it is from")),
                },
            }
        }
        let mut loads = Vec::new();
        for (server, dumps) in by_server {
            match self.load(&servers[server], &dumps) {
                Ok(load) => loads.extend(load),
                Err(why) => unused.extend(dumps.into_iter().map(|(_, place)| (place, why))),
            }
        }
        (self.loads, self.sqlite) = (loads, sqlite);
        for (place, why) in unused {
            self.lack(
                format!("dump {}", said(&place)),
                format!("restored, but not loaded: {why}"),
                "load it yourself if it's needed",
            );
        }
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

    /// Returns how a server gets its dumps, or `None` if its own files are better, since it was stopped for the backup.
    fn load(&self, server: &Server<'_>, dumps: &[(&Dump, String)]) -> Result<Option<Load>, &'static str> {
        const LONGEST_GAP: i64 = 2 * dates::DAY;
        let data = server.data().ok_or("its service has no volume for its data")?;
        let place =
            |files: &&crate::databases::Files| self.layout.place_of(files.series, &files.source).unwrap_or_default();
        let saved = self.databases.iter().find(|it| it.engine == server.engine && is_in(&place(it), data));
        if saved.is_some_and(|files| !files.is_hot) {
            return Ok(None);
        }
        if dumps.iter().any(|(_, place)| is_in(place, data)) {
            return Err("it is among the server's own files");
        }
        // Somebody may have made a single dump long ago.
        let made = |dump: &Dump| runbook_backup_core::time::parse(&dump.time).unwrap_or_default();
        let newest = dumps.iter().map(|(dump, _)| made(dump)).max().unwrap_or_default();
        if saved.is_some_and(|files| self.series[files.series].snapshot.time - newest > LONGEST_GAP) {
            return Err("it is days older than the server's files");
        }
        let mut current: Vec<_> = dumps.iter().filter(|(dump, _)| newest - made(dump) <= LONGEST_GAP).collect();
        current.sort_by_key(|(dump, _)| made(dump));
        let default = server.database().unwrap_or("postgres");
        let is_alone = current.len() == 1;
        let name = |dump: &Dump| {
            let is_named = dump.server.is_some() || !is_alone && !dump.name.is_empty();
            if is_named { dump.name.clone() } else { default.to_owned() }
        };
        Ok(Some(Load {
            project: server.stack.project.clone(),
            service: server.service.name.clone(),
            image: server.service.image.clone(),
            data: data.to_owned(),
            dumps: current.into_iter().map(|(dump, place)| (name(dump), ((*dump).clone(), place.clone()))).collect(),
        }))
    }

    /// True if a dump replaces the database files at a place.
    pub(crate) fn is_replaced(&self, place: &str) -> bool {
        self.sqlite.contains_key(place) || self.loads.iter().any(|load| is_in(place, &load.data))
    }
}
