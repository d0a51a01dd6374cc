//! The decision of `choose`, which the other actions of a restore carry out.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::guest::Guest;

/// The tag of a guest that a restored one has replaced.
pub(crate) const REPLACED: &str = "replaced";

/// How a guest is restored.
#[derive(Debug, Clone, Input, Output)]
pub(crate) struct Plan {
    /// The backup, named as in `pvesm list`.
    pub(crate) backup: String,
    /// The restored guest.
    pub(crate) guest: Guest,
    /// The guest that it replaces.
    pub(crate) earlier: Option<Guest>,
    /// The tag that names the backup, by which a later run recognises the guest.
    pub(crate) tag: String,
    /// Its other tags.
    pub(crate) tags: Vec<String>,
    /// The options that say where its volumes are made.
    pub(crate) options: Vec<String>,
    /// The storage of each volume.
    pub(crate) storages: BTreeMap<String, String>,
    /// The mount points that are folders or devices of the host, with their settings.
    pub(crate) host_mounts: BTreeMap<String, String>,
    /// The drives whose ISO image this machine lacks.
    pub(crate) ejected: Option<Vec<String>>,
    /// The volumes whose data the earlier guest has, and the backup doesn't.
    pub(crate) lacking: Vec<String>,
    /// True if it starts with its machine.
    pub(crate) onboot: bool,
    /// True for a template, which can't be started.
    pub(crate) is_template: bool,
}

impl Plan {
    /// Formats the storages, as in "mp0 on tank, rootfs on local-lvm".
    pub(crate) fn places(&self) -> String {
        self.storages.iter().map(|(key, storage)| format!("{key} on {storage}")).collect::<Vec<_>>().join(", ")
    }
}

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct WithPlan {
    /// The output `plan` of `proxmox/choose`.
    pub(crate) plan: Plan,
}
