//! The arguments of `backup`, `snapshots`, `restore` and `recover`.

use clap::Args;

use super::Detail;

#[derive(Debug, Args)]
pub(crate) struct SaveNow {
    /// A stack or anything else in a backup. Only its host or its cluster is saved
    pub(crate) what: Option<String>,
    /// A stack or an item that is right as it is, although data are gone
    #[arg(long, value_name = "NAME")]
    pub(crate) accept: Vec<String>,
    /// A disk or a folder that the backup of a whole host has from now on
    #[arg(long, value_name = "HOST:PATH")]
    pub(crate) include: Vec<String>,
    /// A path or a pattern that it leaves out from now on
    #[arg(long, value_name = "HOST:PATH")]
    pub(crate) exclude: Vec<String>,
    #[command(flatten)]
    pub(crate) detail: Detail,
}

/// The choice of a night.
#[derive(Debug, Args)]
pub(crate) struct NightChoice {
    /// yesterday, tuesday, 3 days ago, 2026-12-24, 2026-12-24 03:00, or an id
    #[arg(value_name = "NIGHT")]
    pub(crate) words: Vec<String>,
    /// The same
    #[arg(long, conflicts_with = "words")]
    pub(crate) night: Option<String>,
    /// Another repository than the usual one, such as the second copy
    #[arg(long, value_name = "NAME")]
    pub(crate) repository: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ListNights {
    /// A host, or anything that `runbook restore` takes
    pub(crate) what: Option<String>,
    #[command(flatten)]
    pub(crate) choice: NightChoice,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreItem {
    /// /PATH, STACK, VOLUME[/PATH], CONTAINER/DATABASE or NAMESPACE/PVC, perhaps with HOST: in front
    pub(crate) what: String,
    #[command(flatten)]
    pub(crate) choice: NightChoice,
    /// Put it beside the present data, and stop nothing
    #[arg(long)]
    pub(crate) beside: bool,
    /// Put it into this folder of its host
    #[arg(long, value_name = "FOLDER")]
    pub(crate) to: Option<String>,
    /// Restore it on another host that saves into the same repository
    #[arg(long, value_name = "HOST")]
    pub(crate) on: Option<String>,
    /// A mounted path or a volume of the stack that stays as it is
    #[arg(long, value_name = "PATH")]
    pub(crate) keep: Vec<String>,
    /// Take the night although it's suspect or incomplete
    #[arg(long)]
    pub(crate) accept: bool,
    /// Only show the plan
    #[arg(long, alias = "dry-run", conflicts_with = "yes")]
    pub(crate) plan: bool,
    /// Restore without the plan and the question
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) detail: Detail,
}

#[derive(Debug, Args)]
pub(crate) struct RecoverHome {
    /// The address of a repository. Without one, the current folder's runbooks are used
    pub(crate) repository: Option<String>,
    /// Open it on this machine, and not on this computer
    #[arg(long, value_name = "USER@ADDRESS", requires = "repository")]
    pub(crate) via: Option<String>,
    /// The fingerprint on your printed sheet. With it, your own runbooks and schedules are used
    #[arg(long, value_name = "SHA256:...", requires = "repository")]
    pub(crate) signer: Option<String>,
    /// Take an earlier backup of the Docker hosts, as after a break-in
    #[arg(long, value_name = "DATE")]
    pub(crate) night: Option<String>,
    /// Take a suspect or torn stack as it is, or start one without these excluded data
    #[arg(long, value_name = "NAME")]
    pub(crate) accept: Vec<String>,
    /// A package, unit or path that a whole host comes back without, or ssh, sudo, firewall, containers
    #[arg(long, value_name = "NAME")]
    pub(crate) without: Vec<String>,
    /// Also restore a whole host onto a machine that is in use. Its files are moved aside
    #[arg(long)]
    pub(crate) replace: bool,
    /// The program for jobs on another processor
    #[arg(long, value_name = "FILE")]
    pub(crate) program: Vec<std::path::PathBuf>,
    #[command(flatten)]
    pub(crate) detail: Detail,
}
