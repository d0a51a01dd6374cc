//! A stack, as its Compose files or Docker's records describe it.

mod files;
mod reader;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::files::{StackFiles, is_stack_file};
use crate::paths::usual_path;
use crate::records::Record;

/// The files that Compose looks for, in its order.
pub(crate) const FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// Words in the names of the images of backup tools.
const BACKUP_TOOLS: [&str; 9] =
    ["backup", "backrest", "borgmatic", "borg", "restic", "autorestic", "resticker", "resticprofile", "zerobyte"];

#[derive(Debug, Clone, Default)]
pub(crate) struct Network {
    pub(crate) name: String,
    pub(crate) is_external: bool,
    /// The service's fixed IPv4 address in it.
    pub(crate) address: String,
    pub(crate) aliases: Vec<String>,
}

/// A volume or a path that a service mounts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Mount {
    pub(crate) place: String,
    /// The path in the container.
    pub(crate) target: String,
    /// True for a volume whose data are on a share or another disk.
    pub(crate) is_elsewhere: bool,
    /// True if the file gives it as a path from the stack's folder.
    pub(crate) is_relative: bool,
    pub(crate) is_read_only: bool,
    /// True if the stack's own files don't say so, as for a volume without a name.
    pub(crate) is_added: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Service {
    pub(crate) name: String,
    /// Empty if it's built.
    pub(crate) image: String,
    pub(crate) container_name: String,
    pub(crate) environment: BTreeMap<String, String>,
    /// The ports that it has on the host, such as "53/udp", each behind its address, which may be empty.
    pub(crate) published: Vec<(String, String)>,
    pub(crate) networks: Vec<Network>,
    pub(crate) network_mode: String,
    pub(crate) devices: Vec<String>,
    pub(crate) needs_gpu: bool,
    pub(crate) is_built: bool,
    pub(crate) user: String,
    pub(crate) command: Vec<String>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) env_files: Vec<String>,
    /// True if it has a profile that isn't switched on.
    pub(crate) has_profile: bool,
    /// Whether it ran, if Docker's records tell.
    pub(crate) ran: Option<bool>,
}

impl Service {
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.environment.get(name).map(String::as_str).filter(|it| !it.is_empty())
    }

    /// True if one of these is a word in the name of its image.
    pub(crate) fn image_has(&self, words: &[&str]) -> bool {
        let name = self.image.split('@').next().unwrap_or_default().to_lowercase();
        let name = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(&*name, |(name, _)| name);
        let path = name.split_once('/').filter(|(registry, _)| registry.contains(['.', ':'])).map_or(name, |it| it.1);
        path.split(['/', '-', '_']).any(|word| words.contains(&word))
    }

    pub(crate) fn makes_backups(&self) -> bool {
        self.image_has(&BACKUP_TOOLS)
    }

    /// True if a recovery starts it. A backup tool would write to the backup, and remove its old snapshots.
    pub(crate) fn is_started(&self) -> bool {
        self.ran.unwrap_or(!self.has_profile) && !self.makes_backups()
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Stack {
    pub(crate) project: String,
    /// Its folder on the recovered host.
    pub(crate) folder: String,
    pub(crate) services: Vec<Service>,
    pub(crate) unset: BTreeSet<String>,
    pub(crate) defaulted: BTreeSet<String>,
    pub(crate) has_env: bool,
    pub(crate) is_env_encrypted: bool,
    /// True if it has `include` or `extends`, whose files aren't read.
    pub(crate) names_other_files: bool,
    /// Its Compose files and those with its variables, from its folder.
    pub(crate) files: Vec<String>,
    pub(crate) env_files: Vec<String>,
    /// True if Compose finds those files by itself.
    pub(crate) is_default: bool,
    /// The places of all files that Compose reads.
    pub(crate) texts: Vec<String>,
    /// The folder that `~` stands for, if the files use that.
    pub(crate) home: Option<String>,
    /// True if its files are on the host, and not in the backup.
    pub(crate) is_on_host: bool,
    /// For a container without Compose files.
    pub(crate) record: Option<Record>,
}

impl Stack {
    /// Returns its folder, and Compose's options for it.
    pub(crate) fn options(&self) -> Vec<String> {
        let files = self.files.iter().filter(|_| !self.is_default).map(|it| format!("--file={it}"));
        [usual_path(&self.folder)]
            .into_iter()
            .chain(files)
            .chain(self.env_files.iter().map(|it| format!("--env-file={it}")))
            .collect()
    }

    /// True if this is the name of a service's container.
    pub(crate) fn is_container(&self, service: &Service, name: &str) -> bool {
        let usual = ['-', '_'].map(|it| format!("{}{it}{}{it}1", self.project, service.name));
        !name.is_empty() && (service.container_name == name || usual.iter().any(|it| it == name))
    }

    pub(crate) fn started(&self) -> impl Iterator<Item = &Service> + Clone {
        self.services.iter().filter(|service| service.is_started())
    }

    pub(crate) fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.services.iter().flat_map(|service| &service.mounts)
    }
}
