//! The notes that restores keep on the host, so that a later run can tell what one has left unfinished.
//!
//! Each line has a state, a stamp and a key. The last line of a key counts.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::catalog::Catalog;
use crate::docker::Docker;
use crate::files::File;
use crate::jobs::{Ended, Job};
use crate::repository::seconds_now;

/// The name of the file in the folder of notes.
pub(crate) const FILE: &str = "restores";

/// A place is being filled. It may look as if it had data.
pub(crate) const MOVING: &str = "moving";
/// A server, a database or an anonymous volume is ours, and hasn't got its data yet.
pub(super) const NEW: &str = "new";
pub(crate) const DONE: &str = "done";

#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// The state and the stamp of each key.
    last: BTreeMap<String, (String, String)>,
    /// The key of each line.
    pub(crate) keys: Vec<String>,
}

impl Notes {
    pub(crate) fn job() -> Job {
        Job::new("look_note").arg(FILE)
    }

    pub(crate) fn read(ended: Ended) -> Result<Self> {
        let entry = |line: &String| {
            let [state, stamp, key] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { return None };
            Some((key.to_owned(), (state.to_owned(), stamp.to_owned())))
        };
        let entries =
            Vec::from_iter(ended.ok().context("reading the notes of earlier restores")?.iter().filter_map(entry));
        Ok(Self { keys: entries.iter().map(|(key, _)| key.clone()).collect(), last: entries.into_iter().collect() })
    }

    /// Returns a job that adds a line for each key.
    pub(super) fn set(state: &str, stamp: &str, keys: impl IntoIterator<Item = impl AsRef<str>>) -> Job {
        let lines: Vec<String> = keys.into_iter().map(|key| format!("{state} {stamp} {}", key.as_ref())).collect();
        if lines.is_empty() { Job::default() } else { Job::new("append_note").arg(FILE).args(lines) }
    }

    pub(crate) fn is(&self, key: &str, state: &str) -> bool {
        self.last.get(key).is_some_and(|(noted, _)| noted == state)
    }

    /// True if a key has been new for more than a day. By then, somebody may have filled it by hand.
    pub(super) fn is_stale(&self, key: &str) -> bool {
        let noted = self.last.get(key).filter(|(state, _)| state == NEW).and_then(|(_, time)| time.parse().ok());
        noted.is_some_and(|noted| seconds_now().saturating_sub(noted) > 86400)
    }

    pub(super) fn is_done_with(&self, key: &str, stamp: &str) -> bool {
        self.last.get(key).is_some_and(|(state, noted)| state == DONE && noted == stamp)
    }

    /// True if a restore has dealt with a key on this host since a night.
    pub(crate) fn has_since(&self, night: &Catalog, host: &Docker, key: &str) -> bool {
        let lines = if host.id == night.docker_id { night.notes } else { 0 };
        self.keys.iter().skip(if lines <= self.keys.len() { lines } else { 0 }).any(|it| it == key)
    }

    /// Returns a text that changes each time that a place or a server has been restored.
    pub(crate) fn stamp(&self, key: &str) -> String {
        let line = self.keys.iter().rposition(|it| it == key).unwrap_or_default();
        self.last.get(key).filter(|(state, _)| state == DONE).map(|(_, it)| format!("{line}:{it}")).unwrap_or_default()
    }

    /// True if a place was last restored from this snapshot.
    pub(super) fn is_from(&self, path: &str, snapshot: &str) -> bool {
        self.last.get(path).is_some_and(|(state, stamp)| state == DONE && stamp.starts_with(snapshot))
    }

    /// Returns the stamp of a key, if its last line comes after that of another key.
    pub(super) fn stamp_after(&self, key: &str, other: &str) -> Option<&str> {
        let last = self.keys.iter().rfind(|it| *it == key || *it == other).filter(|it| *it == key)?;
        self.last.get(last).map(|(_, stamp)| stamp.as_str())
    }

    /// True if a folder is exactly as a restore from this snapshot has left it.
    pub(super) fn is_untouched(&self, path: &str, snapshot: &str, file: &File) -> bool {
        self.is_done_with(path, &format!("{snapshot}:{}:{}", file.inode, file.modified))
    }

    /// Returns a place that a restore has begun to fill, and hasn't finished.
    pub(crate) fn unfinished_move(&self) -> Option<&str> {
        self.last.iter().find(|(_, (state, _))| state == MOVING).map(|(path, _)| path.as_str())
    }

    /// True if a restore hasn't finished loading this server, or one of its databases.
    pub(crate) fn is_loading(&self, container: &str) -> bool {
        let (server, databases) = (server_key(container), database_key(container, ""));
        self.last.iter().any(|(key, (state, _))| state == NEW && (*key == server || key.starts_with(&databases)))
    }
}

/// Returns the key of a server. It's the same for the names that Compose 1 and 2 give its container.
pub(crate) fn server_key(container: &str) -> String {
    format!("server:{}", container.replace('_', "-"))
}

pub(crate) fn database_key(container: &str, database: &str) -> String {
    format!("{}/{database}", server_key(container))
}

pub(super) fn volume_key(name: &str) -> String {
    format!("volume:{name}")
}

/// Returns the key that says which images a stack's tags stood for when a restore started it.
pub(super) fn tags_key(stack: &str) -> String {
    format!("tags:{stack}")
}
