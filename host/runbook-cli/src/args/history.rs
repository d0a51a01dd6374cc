//! The arguments of the commands that show past runs.

use std::path::PathBuf;

/// `runbook runs`.
#[derive(Debug, clap::Args)]
pub(crate) struct Runs {
    /// Print the runs as JSON lines
    #[arg(long)]
    pub(crate) json: bool,
    /// Delete the runs that began longer ago than this, such as 90d
    ///
    /// Unfinished runs stay, the last one and the newest artifacts of each runbook, and what a receipt needs.
    #[arg(long, value_name = "AGE", conflicts_with = "json")]
    pub(crate) delete_older: Option<String>,
}

/// `runbook show`.
#[derive(Debug, clap::Args)]
pub(crate) struct Show {
    /// The run, or the beginning of its name [default: the last one]
    #[arg(value_name = "RUN")]
    pub(crate) run: Option<String>,
    /// Print the journal as JSON lines
    #[arg(long, conflicts_with = "kept")]
    pub(crate) json: bool,
    /// Print what was there before the change with this journal record
    #[arg(long, value_name = "RECORD")]
    pub(crate) kept: Option<u64>,
}

/// `runbook replay`.
#[derive(Debug, clap::Args)]
pub(crate) struct Replay {
    /// The run, or the beginning of its name [default: the last one]
    #[arg(value_name = "RUN")]
    pub(crate) run: Option<String>,
    /// Only this step
    #[arg(long, value_name = "ID")]
    pub(crate) step: Option<String>,
    /// Print every recorded call with its grant and its time
    #[arg(long)]
    pub(crate) trace: bool,
}

/// `runbook report`.
#[derive(Debug, clap::Args)]
pub(crate) struct Report {
    /// The run, or the beginning of its name [default: the last one]
    #[arg(value_name = "RUN")]
    pub(crate) run: Option<String>,
    /// Format of the report
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = Format::Md)]
    pub(crate) format: Format,
    /// Where to write it [default: stdout]
    #[arg(long, short, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// Short for --format html --output FILE
    #[arg(long, value_name = "FILE", conflicts_with_all = ["format", "output"])]
    pub(crate) html: Option<PathBuf>,
}

/// The format of a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Markdown
    Md,
    /// One HTML page
    Html,
}
