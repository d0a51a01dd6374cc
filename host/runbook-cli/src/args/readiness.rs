//! The arguments of the commands that prepare for a disaster: `ready`, `status`, `rehearse`, `drift`, `schedule`,
//! `print` and `bundle`.

use std::path::PathBuf;

use super::{Detail, Inputs, Monitors, name_and_value};

/// A runbook, and values for its inputs.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct RunbookAndVars {
    /// The runbook
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Set an input
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = name_and_value)]
    pub(crate) vars: Vec<(String, String)>,
}

/// `runbook ready`.
#[derive(Debug, clap::Args)]
pub(crate) struct Ready {
    #[command(flatten)]
    pub(crate) given: RunbookAndVars,
    /// Print each check as a JSON line
    #[arg(long)]
    pub(crate) json: bool,
}

/// `runbook status`.
#[derive(Debug, clap::Args)]
pub(crate) struct Status {
    /// The folder with the runbooks
    #[arg(value_name = "FOLDER", default_value = ".")]
    pub(crate) folder: PathBuf,
    /// First open the repositories, and fetch the results of jobs on other hosts or in clusters
    #[arg(long)]
    pub(crate) refresh: bool,
    /// Stop expecting backups of this dataset or PVC, until it's saved again. Nothing is deleted
    #[arg(long, value_name = "NAME")]
    pub(crate) retire: Vec<String>,
    /// Note in waived.txt that an unprotected disk, service or guest needs no backup
    #[arg(long, value_name = "HOST:NAME")]
    pub(crate) waive: Vec<String>,
    /// Print the status as one JSON object
    #[arg(long)]
    pub(crate) json: bool,
    /// Also write the status as a web page
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Print the results of this runbook, for `--refresh` on another computer
    #[arg(long, value_name = "FILE", hide = true)]
    pub(crate) export: Option<PathBuf>,
    /// Open the repositories of this runbook, for `--refresh` on another computer
    #[arg(long, value_name = "FILE", hide = true)]
    pub(crate) open: Option<PathBuf>,
    /// Set one of its inputs
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = name_and_value, hide = true, requires = "open")]
    pub(crate) vars: Vec<(String, String)>,
}

/// The programs that can run throw-away machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Runner {
    /// systemd-nspawn
    Nspawn,
    /// Podman
    Podman,
    /// Incus or LXD
    Incus,
}

/// `runbook rehearse`.
#[derive(Debug, clap::Args)]
pub(crate) struct Rehearse {
    #[command(flatten)]
    pub(crate) given: RunbookAndVars,
    /// What runs the machines [default: the first of these that is installed]
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) with: Option<Runner>,
    /// The file system of the machines [default: Debian, made once with debootstrap]
    #[arg(long, value_name = "FOLDER")]
    pub(crate) root: Option<PathBuf>,
    /// Answer yes to every question
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Answer this step's question with yes, or with VALUE: the words to type, or a choice
    #[arg(long, value_name = "STEP[=VALUE]", action = clap::ArgAction::Append)]
    pub(crate) approve: Vec<String>,
    /// Let the machines read the real backup, with its real password. They can't write to it
    #[arg(long)]
    pub(crate) real_backup: bool,
    /// Leave the machines running until you press Enter
    #[arg(long)]
    pub(crate) keep: bool,
    /// Write the report as an HTML page
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) detail: Detail,
    /// Inside of the rehearsal's network: its folder
    #[arg(long, value_name = "FOLDER", hide = true)]
    pub(crate) inside: Option<PathBuf>,
}

/// `runbook drift`.
#[derive(Debug, clap::Args)]
pub(crate) struct Drift {
    #[command(flatten)]
    pub(crate) inputs: Inputs,
    /// List all differences, also those that were reported before
    #[arg(long)]
    pub(crate) all: bool,
    /// Send the message to this address, such as https://ntfy.sh/your-topic, or to the standard input of this command
    #[arg(long, value_name = "ADDRESS|COMMAND")]
    pub(crate) notify: Option<String>,
    #[command(flatten)]
    pub(crate) monitors: Monitors,
    /// Accept this step's differences
    #[arg(long, value_name = "STEP", requires = "until")]
    pub(crate) accept: Option<String>,
    /// Until the end of this day
    #[arg(long, value_name = "YYYY-MM-DD", requires = "accept")]
    pub(crate) until: Option<jiff::civil::Date>,
    /// Why
    #[arg(long, value_name = "TEXT", requires = "accept", default_value = "", hide_default_value = true)]
    pub(crate) because: String,
}

/// `runbook schedule`.
#[derive(Debug, clap::Args)]
pub(crate) struct Schedule {
    /// The runbook; with --update, also a folder
    #[arg(value_name = "FILE", required_unless_present = "update")]
    pub(crate) file: Option<PathBuf>,
    /// Set an input
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = name_and_value)]
    pub(crate) vars: Vec<(String, String)>,
    /// Give all jobs today's files, secrets and program. Their times and notifications stay
    #[arg(long, group = "on_host", conflicts_with_all = ["vars", "exec", "yes", "at", "notify", "ping", "metrics", "start", "output"])]
    pub(crate) update: bool,
    /// Run the runbook instead of checking for drift
    #[arg(long)]
    pub(crate) exec: bool,
    /// Answer yes to every question of the runbook
    #[arg(long, short, requires = "exec")]
    pub(crate) yes: bool,
    /// When, as for systemd or cron: 04:00, "mon..fri 04:00", hourly, "0 4 * * 0"
    #[arg(long, value_name = "TIME", default_value = "04:00")]
    pub(crate) at: String,
    /// Send messages about drift, or with --exec about failed runs, to this address, or to the standard input of this
    /// command
    #[arg(long, value_name = "ADDRESS|COMMAND")]
    pub(crate) notify: Option<String>,
    #[command(flatten)]
    pub(crate) monitors: Monitors,
    /// Store the secrets that the job needs, readable only by its user, without asking
    #[arg(long, conflicts_with = "kubernetes")]
    pub(crate) store_secrets: bool,
    /// Start the timer, too
    #[arg(long, conflicts_with_all = ["output", "kubernetes"])]
    pub(crate) start: bool,
    /// Install and start the job on this host of the runbook, which is always on
    #[arg(long, value_name = "HOST", group = "on_host", conflicts_with_all = ["output", "kubernetes"])]
    pub(crate) on: Option<String>,
    /// With --on or --update: the program for that host, such as runbook-aarch64 [default: this one]
    #[arg(long, value_name = "FILE", requires = "on_host")]
    pub(crate) program: Vec<PathBuf>,
    /// Where to write the units [default: systemd's folder, yours or root's]
    #[arg(long, short, value_name = "FOLDER")]
    pub(crate) output: Option<PathBuf>,
    /// Print a Kubernetes CronJob that uses this image, instead of writing a systemd timer
    #[arg(long, value_name = "IMAGE", conflicts_with = "output")]
    pub(crate) kubernetes: Option<String>,
    /// For the unit of a job: report its end, unless the job has. Takes the runbook's name
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) ended: Option<String>,
    /// For the second timer of a job: start its service again if that is due
    #[arg(long, value_name = "UNIT", hide = true)]
    pub(crate) retry: Option<String>,
}

/// `runbook print`.
#[derive(Debug, clap::Args)]
pub(crate) struct Print {
    #[command(flatten)]
    pub(crate) given: RunbookAndVars,
    /// Write it as an HTML page that prints well
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Don't look into the backup for its commands
    #[arg(long)]
    pub(crate) offline: bool,
}

/// `runbook bundle`.
#[derive(Debug, clap::Args)]
pub(crate) struct Bundle {
    #[command(flatten)]
    pub(crate) given: RunbookAndVars,
    /// The new folder
    #[arg(value_name = "FOLDER")]
    pub(crate) folder: PathBuf,
    /// A program to include, such as runbook-aarch64 [default: this one]
    #[arg(long, value_name = "FILE")]
    pub(crate) program: Vec<PathBuf>,
    /// Include secrets, SSH keys and kubeconfigs, encrypted with a passphrase
    #[arg(long)]
    pub(crate) secrets: bool,
    /// Don't look into the backup for the commands of the printable sheet
    #[arg(long)]
    pub(crate) offline: bool,
}

/// `runbook unseal`, for the script of a bundle.
#[derive(Debug, clap::Args)]
pub(crate) struct Unseal {
    /// The secrets of a bundle
    pub(crate) file: PathBuf,
    /// Where to put them
    pub(crate) folder: PathBuf,
}
