//! Describes a recovery, for the actions that carry it out.

use runbook_sdk::prelude::*;

use crate::facts::{BackupFile, Datastore};

/// The facet of the server's service.
pub(crate) const SERVICE: &str = "service:k3s";

/// The backup that a server gets.
#[derive(Debug, Clone, Input, Output)]
pub(crate) struct Plan {
    /// The kind of datastore that has the cluster's objects.
    pub(crate) datastore: Datastore,
    /// The files that are copied to the server.
    pub(crate) files: Vec<PlannedFile>,
    /// Identifies the backup.
    pub(crate) mark: String,
    /// True if the machine is an agent, which keeps its own name and addresses.
    pub(crate) promote: bool,
    /// True if the data in an external database are replaced.
    pub(crate) replace: bool,
    /// The file on the server that will name an external database.
    pub(crate) settings: String,
}

/// A file of the backup.
#[derive(Debug, Clone, Input, Output)]
pub(crate) struct PlannedFile {
    /// Its path on the host with the backup.
    pub(crate) path: String,
    /// The name of its copy on the server.
    pub(crate) name: String,
    /// Its size in bytes, after unpacking.
    pub(crate) size: u64,
    /// Its checksum after unpacking, or empty for the token and the settings.
    pub(crate) sha256: String,
}

impl PlannedFile {
    pub(crate) fn new(name: &str, file: &BackupFile) -> Self {
        Self { path: file.path.clone(), name: name.to_owned(), size: file.size, sha256: file.sha256.clone() }
    }
}

/// The folders of one recovery on a server.
pub(crate) struct Workspace<'a> {
    pub(crate) machine: &'a Machine,
    /// k3s' data folder.
    pub(crate) data: &'a str,
    /// The name of the recovery, with which the folders' names end.
    pub(crate) name: &'a str,
}

impl<'a> Workspace<'a> {
    /// Returns a command that asks a script about these folders.
    pub(crate) fn look(&self, script: &str, verb: &str) -> Cmd<'a> {
        self.machine.cmd(["sh", "-c", script, verb, self.data, self.name]).privileged().reads([self.facet()])
    }

    /// Returns a command that lets a script change them.
    pub(crate) fn run(&self, script: &str, verb: &str) -> Cmd<'a> {
        self.machine.cmd(["sh", "-e", "-c", script, verb, self.data, self.name]).privileged()
    }

    pub(crate) fn facet(&self) -> String {
        format!("path:{}", self.data)
    }
}
