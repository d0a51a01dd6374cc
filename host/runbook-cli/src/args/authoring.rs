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

/// `runbook init`.
#[derive(Debug, clap::Args)]
pub(crate) struct Init {
    /// An Ansible inventory to include; needs ansible-inventory
    #[arg(long, value_name = "FILE")]
    pub(crate) ansible: Option<PathBuf>,
    /// Take everything that's found, without questions
    #[arg(long, short)]
    pub(crate) yes: bool,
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
    /// Include this runbook's own plugins
    #[arg(value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}
