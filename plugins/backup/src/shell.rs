//! The shell libraries of this plugin, which the backup core's runner calls.

use runbook_backup_core::jobs::{DATABASES, Job, Kit, RESTIC_SCRIPT};

const ITEMS: &str = include_str!("../scripts/items.sh");

macro_rules! kit {
    ($($script:literal),* $(; $($more:ident),*)?) => {
        &[
            DATABASES[0], DATABASES[1], DATABASES[2], DATABASES[3], DATABASES[4], DATABASES[5],
            RESTIC_SCRIPT, ITEMS, $(include_str!($script),)* $($($more),*)?
        ]
    };
}

/// Stops and starts the users of the data.
pub(crate) const USERS: Kit = &[DATABASES[0], DATABASES[1], ITEMS];
pub(crate) const SAVE: Kit = kit!("../scripts/save.sh");
pub(crate) const PROVE: Kit = kit!("../scripts/prove.sh");
pub(crate) const RESTORE: Kit = kit!("../scripts/restore.sh", "../scripts/replace.sh");

/// Returns a job that calls a function for a backup.
pub(crate) fn call(backup: &str, function: &str) -> Job {
    Job::new("look_at_backup").arg(backup).then(function)
}

const MACHINE: &str = runbook_backup_core::machine::KIT[0];
const SURVEYING: &str = include_str!("../scripts/system/survey.sh");

/// Looks at a whole host, and saves it.
pub(crate) const SAVE_SYSTEM: Kit = kit!("../scripts/save.sh"; MACHINE, SURVEYING);

/// Restores a whole host.
pub(crate) const REBUILD: Kit = kit!(
    "../scripts/replace.sh", "../scripts/system/files.sh", "../scripts/system/packages.sh",
    "../scripts/system/services.sh", "../scripts/system/sandbox.sh"; MACHINE, SURVEYING
);
