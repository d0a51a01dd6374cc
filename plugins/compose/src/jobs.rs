//! The shell libraries of this plugin, which the backup core's runner calls.

pub(crate) use runbook_backup_core::jobs::{Batch, Ended, Job, Site};

/// Runs a program in the sandbox of a proof.
pub(crate) const ENTER: &str = include_str!("../scripts/enter.sh");

/// The folder on the host with the plugin's notes.
pub(crate) const NOTES: &str = "/var/lib/runbook-compose";

/// The sets of libraries that the manifest asks for.
pub(crate) mod kit {
    pub(crate) use runbook_backup_core::jobs::{DATABASES, RESTIC};
    use runbook_backup_core::jobs::{FILES_SCRIPT, Kit, RESTIC_SCRIPT};

    const COMPOSE: &str = include_str!("../scripts/compose.sh");

    pub(crate) const DOCKER: Kit = &[FILES_SCRIPT, include_str!("../scripts/docker.sh"), COMPOSE, RESTIC_SCRIPT];
    pub(crate) const MOMENT: Kit = &[
        FILES_SCRIPT,
        RESTIC_SCRIPT,
        DATABASES[1],
        DATABASES[2],
        DATABASES[3],
        DATABASES[5],
        include_str!("../scripts/moment.sh"),
    ];
    pub(crate) const ASIDE: Kit =
        &[FILES_SCRIPT, DOCKER[1], RESTIC_SCRIPT, MOMENT[6], include_str!("../scripts/aside.sh")];
    pub(crate) const BACKUPS: Kit = &[COMPOSE, RESTIC_SCRIPT];
    pub(crate) const SANDBOX: Kit = &[include_str!("../scripts/sandbox.sh")];
}

#[cfg(test)]
pub(crate) fn run_here(mode: &str, before: &str, jobs: &[Job]) -> Vec<Ended> {
    runbook_backup_core::jobs::run_here(mode, kit::DOCKER, before, jobs)
}
