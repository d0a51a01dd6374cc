//! The decision of `diagnose`, which the other actions carry out.

use runbook_sdk::prelude::*;

/// The origin of the controller's data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Input, Output)]
pub(crate) enum Origin {
    /// It keeps the data that it has.
    #[default]
    Own,
    /// Its files are copied from the machine that it leaves.
    Files,
    /// A person restores a backup.
    Backup,
    /// It has no earlier settings.
    Nothing,
}

/// A repository of MongoDB.
#[derive(Debug, Clone, PartialEq, Eq, Input, Output)]
pub(crate) struct Repository {
    /// The system that it's for.
    pub(crate) system: String,
    /// The code name of that system's release.
    pub(crate) suite: String,
    /// The release series of MongoDB.
    pub(crate) series: String,
}

/// How the controller is recovered.
#[derive(Debug, Clone, Default, Input, Output)]
pub(crate) struct Plan {
    /// The machine that runs the controller afterwards.
    pub(crate) target: String,
    /// The machine that it leaves, or empty.
    pub(crate) source: String,
    /// The machines that don't answer, and have to be off first.
    pub(crate) fence: Vec<String>,
    /// Other machines on which a stopped controller would start at the next boot.
    pub(crate) disable: Vec<String>,
    /// The machines on which the controller stops.
    pub(crate) stop: Vec<String>,
    /// True if the target has data, which are kept.
    pub(crate) keep: bool,
    /// The version of the controller.
    pub(crate) version: String,
    /// True if that version has to be installed.
    pub(crate) install: bool,
    /// The version that the target has now, or empty.
    pub(crate) installed: String,
    /// True if MongoDB has to be installed, too.
    pub(crate) mongodb: bool,
    /// The repository of MongoDB that apt needs for that.
    pub(crate) repository: Option<Repository>,
    /// The origin of the controller's data.
    pub(crate) data: Origin,
    /// The name of the backup that is restored, or empty.
    pub(crate) backup: String,
    /// A sentence about the devices that this backup lacks, or empty.
    pub(crate) missing: String,
    /// The MAC addresses of the devices that have to come back.
    pub(crate) devices: Vec<String>,
}

impl Plan {
    /// True if the target's data are replaced.
    pub(crate) fn replaces_data(&self) -> bool {
        matches!(self.data, Origin::Files | Origin::Backup)
    }

    /// True if the controller keeps its data, and gets another version.
    pub(crate) fn upgrades(&self) -> bool {
        self.data == Origin::Own && self.install
    }
}
