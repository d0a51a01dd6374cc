//! The arguments of the commands that help to write a runbook.

use std::path::PathBuf;

use super::Detail;

/// `runbook validate`.
#[derive(Debug, clap::Args)]
pub(crate) struct Validate {
    /// The runbooks
    #[arg(value_name = "FILE", required = true)]
    pub(crate) files: Vec<PathBuf>,
    /// Print mistakes and notes as JSON lines
    #[arg(long)]
    pub(crate) json: bool,
}

/// `runbook new`.
#[derive(Debug, clap::Args)]
pub(crate) struct NewRecovery {
    /// The recovery, or PACK/NAME for one of an installed pack; without it, all are listed
    #[arg(long, value_name = "NAME")]
    pub(crate) from: Option<String>,
    /// Accept the steps and permissions of a pack's recovery without being asked
    #[arg(long)]
    pub(crate) yes: bool,
}

/// `runbook update`.
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateCopy {
    /// Your copy of a recovery
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Only show the difference; the exit code is 10 if there is one
    #[arg(long, alias = "dry-run")]
    pub(crate) diff: bool,
    /// The text to take in conflicts
    #[arg(long, value_name = "SIDE")]
    pub(crate) prefer: Option<Prefer>,
    /// The recovery that it is a copy of, if that isn't recognised
    #[arg(long, value_name = "NAME")]
    pub(crate) from: Option<String>,
    /// Update it even if one of its runs is unfinished
    #[arg(long)]
    pub(crate) force: bool,
    /// Accept the changes and permissions of a pack's recovery without being asked
    #[arg(long)]
    pub(crate) yes: bool,
}

/// The values of `--prefer`.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Prefer {
    /// The text of your copy
    Mine,
    /// The text of the new version
    Shipped,
}

/// `runbook init`.
#[derive(Debug, clap::Args)]
pub(crate) struct Init {
    /// An Ansible inventory to include; needs ansible-inventory
    #[arg(long, value_name = "FILE")]
    pub(crate) ansible: Option<PathBuf>,
    /// Take everything that's found, without questions, and set up no backup
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Only set up the nightly backups of the machines in hosts.toml
    #[arg(long, conflicts_with_all = ["ansible", "yes", "access"])]
    pub(crate) backups: bool,
    /// Only give those hosts access to the backup's server, as a new machine needs it
    #[arg(long, conflicts_with_all = ["ansible", "yes"])]
    pub(crate) access: bool,
    /// Like --backups, and also save all of these hosts: packages, settings, users and data
    #[arg(long, value_name = "HOST", num_args = 1.., conflicts_with_all = ["ansible", "yes", "access"])]
    pub(crate) system: Vec<String>,
    /// The program for hosts with another processor, such as runbook-aarch64
    #[arg(long, value_name = "FILE", conflicts_with_all = ["yes", "access"])]
    pub(crate) program: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) detail: Detail,
}

/// `runbook explain`.
#[derive(Debug, clap::Args)]
pub(crate) struct Explain {
    /// The action; without it, all are listed
    #[arg(value_name = "PLUGIN/ACTION")]
    pub(crate) action: Option<String>,
    /// A runbook with plugins of its own
    #[arg(value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

/// `runbook schema`.
#[derive(Debug, clap::Args)]
pub(crate) struct Schema {
    /// Print the schema of inventories instead
    #[arg(long, conflicts_with = "file")]
    pub(crate) inventory: bool,
    /// Include this runbook's own plugins
    #[arg(value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

/// `runbook inspect`.
#[derive(Debug, clap::Args)]
pub(crate) struct InspectBackup {
    /// A repository, an archive, a folder or a disk, as the host reaches it; or a configuration on this computer
    #[arg(value_name = "BACKUP")]
    pub(crate) backup: String,
    /// The host to restore to: a name in hosts.toml, or what you type after ssh [default: this computer]
    #[arg(long, value_name = "HOST")]
    pub(crate) to: Option<String>,
    /// Look into the backup on another host; `here` is this computer
    #[arg(long, value_name = "HOST")]
    pub(crate) on: Option<String>,
    /// The saved host, if the backup has several
    #[arg(long, value_name = "NAME")]
    pub(crate) host: Option<String>,
    /// A snapshot, an archive or a day, in place of the newest
    #[arg(long, value_name = "ID")]
    pub(crate) snapshot: Option<String>,
    /// A file with the password; without it, $BACKUP_PASSWORD or the tool's own variable is read, or you're asked
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// A file with an identity of age, an armored secret key of GPG, or a key of borg
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// The repository, if a configuration has several
    #[arg(long, value_name = "ID")]
    pub(crate) repository: Option<String>,
    /// Where the repository of a configuration is now
    #[arg(long, value_name = "PLACE")]
    pub(crate) at: Option<String>,
    /// A folder on the host with Compose files that the backup doesn't have
    #[arg(long, value_name = "FOLDER")]
    pub(crate) compose: Vec<String>,
    /// Restore a path of the backup to another path, or into a volume
    #[arg(long, value_name = "PATH=PLACE", value_parser = super::name_and_value)]
    pub(crate) into: Vec<(String, String)>,
    /// Answer a question of an earlier inspection
    #[arg(long, value_name = "ID=ANSWER", value_parser = super::name_and_value)]
    pub(crate) answer: Vec<(String, String)>,
    /// Install the programs that the host needs to read the backup, without asking
    #[arg(long)]
    pub(crate) install: bool,
    /// Print the findings as JSON
    #[arg(long, conflicts_with = "install")]
    pub(crate) json: bool,
}
