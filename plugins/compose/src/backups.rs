//! `backups`: checks that a Docker host's backup opens, and says what is in it.

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::jobs::{Job, Site, kit};
use crate::repository::{Repository, Snapshot, backups, choose, wanted_with_key};

wanted_with_key! {
    /// The backup to look at: a date such as "2026-12-24", a time such as "2026-12-24 03:00", or a snapshot's ID. If empty, the newest one.
    #[input(default = "")]
    night: String,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Found {
    /// ID of the snapshot.
    snapshot: String,
    /// When it was made.
    time: String,
    /// How old it is, such as "2 days".
    age: String,
    /// The times of the last 100 backups, the newest first.
    nights: Vec<String>,
    /// True if the host has Docker and Compose, which a restore needs.
    has_docker: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Found> {
    let machine = Machine::target("host")?;
    let (host, _) = Site::even_in_a_plan(&machine, kit::DOCKER)?;
    let repository = Repository::new(&host, wanted.key());
    let [snapshots, compose] = repository
        .site
        .look_with(kit::BACKUPS, [Repository::snapshots_job(), Job::new("look_compose_is_installed")])?;
    let snapshots = repository.snapshots(&snapshots)?;
    let backup = choose(&snapshots, &wanted.name, &wanted.night)?;
    Ok(Found {
        snapshot: backup.id.clone(),
        time: backup.time.clone(),
        age: time::age(backup.age()),
        nights: backups(&snapshots, &wanted.name).rev().take(100).map(Snapshot::minute).collect(),
        has_docker: compose.failure().is_none(),
    })
}
