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
    /// The recovery; without it, all are listed
    #[arg(long, value_name = "NAME")]
    pub(crate) from: Option<String>,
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
    /// Only set up the nightly backup of the Docker hosts in hosts.toml
    #[arg(long, conflicts_with_all = ["ansible", "yes", "access"])]
    pub(crate) backups: bool,
    /// Only give those hosts access to the backup's server, as a new machine needs it
    #[arg(long, conflicts_with_all = ["ansible", "yes"])]
    pub(crate) access: bool,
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
