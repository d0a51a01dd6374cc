//! Adapts an inventory to the always-on host that runs a scheduled job.

use std::collections::BTreeMap;

use runbook_language::plan::Transport;
use runbook_machine::connector::Become;
use serde::{Deserialize, Serialize};

use crate::error::ControllerError;
use crate::inventory::Inventory;

/// The environment variable that names the file with a [`JobHost`].
pub(crate) const VARIABLE: &str = "RUNBOOK_JOB";

/// The view that the job's host has of the others. Installed jobs store it as JSON, so fields may only be added.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct JobHost {
    /// The name of the host that runs the job, as root.
    pub(crate) name: String,
    /// The paths of its private key, and of the host keys of the others.
    pub(crate) identity_file: String,
    pub(crate) known_hosts: String,
    pub(crate) logins: BTreeMap<String, JobLogin>,
}

/// The way to another host.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JobLogin {
    pub(crate) address: String,
    pub(crate) port: u16,
    pub(crate) user: String,
    /// The name of the jump host.
    pub(crate) jump: Option<String>,
}

impl JobHost {
    /// Reads the settings, if this process is an installed job.
    pub(crate) fn from_env() -> Result<Option<Self>, ControllerError> {
        let Ok(file) = std::env::var(VARIABLE) else { return Ok(None) };
        let damaged = |why: &dyn std::fmt::Display| {
            ControllerError::invalid(format!("{file}: {why}")).hint("install the job again with `runbook schedule`")
        };
        let text = runbook_files::read(&file).map_err(|error| damaged(&error))?;
        serde_json::from_slice(&text).map_err(|error| damaged(&error))
    }

    /// Makes the job's host the local one, and gives the others the job's logins.
    pub(crate) fn adapt(&self, inventory: &mut Inventory) {
        for (name, host) in &mut inventory.hosts {
            if *name == self.name {
                host.transport = Transport::Local;
                inventory.elevation.insert(name.clone(), Become::None);
            } else if let Some(login) = self.logins.get(name) {
                host.addresses = vec![login.address.clone()];
                (host.user, host.port, host.jump) = (Some(login.user.clone()), Some(login.port), login.jump.clone());
                host.identity_file = Some(self.identity_file.clone());
                (host.known_hosts, host.host_key) = (Some(self.known_hosts.clone()), None);
            }
        }
    }
}
