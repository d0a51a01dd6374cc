//! The arguments of the commands that plan, start or continue a run.

use std::path::PathBuf;

use clap::ArgAction;
use clap::builder::FalseyValueParser;

use super::name_and_value;

/// A runbook, with its inputs and a choice of steps.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Inputs {
    /// The runbook
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Set an input
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = name_and_value)]
    pub(crate) vars: Vec<(String, String)>,
    /// Only these steps
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Only steps with any of these tags
    #[arg(long, value_name = "TAG", value_delimiter = ',', conflicts_with = "only")]
    pub(crate) tags: Vec<String>,
    /// Skip steps with any of these tags
    #[arg(long, value_name = "TAG", value_delimiter = ',', conflicts_with = "only")]
    pub(crate) skip_tags: Vec<String>,
    /// Start at this step
    #[arg(long, value_name = "STEP")]
    pub(crate) from: Option<String>,
    /// Print events as JSON lines
    #[arg(long)]
    pub(crate) json: bool,
}

impl Inputs {
    /// Names a runbook without any options.
    pub(crate) fn of(file: impl Into<PathBuf>) -> Self {
        let file = file.into();
        Self { file, vars: vec![], only: vec![], tags: vec![], skip_tags: vec![], from: None, json: false }
    }
}

/// The choice between the short output and the full one.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Detail {
    /// Show every step and change, with conditions, scripts and long diffs
    #[arg(long, short, env = "RUNBOOK_VERBOSE", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub(crate) verbose: bool,
}

/// The services that watch a job.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Monitors {
    /// Report start, success and failure to this check of healthchecks, or push monitor of Uptime Kuma
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) ping: Option<String>,
    /// Write the result to this text file for Prometheus' node exporter
    #[arg(long, value_name = "FILE.prom")]
    pub(crate) metrics: Option<PathBuf>,
}

/// `runbook exec`.
#[derive(Debug, clap::Args)]
pub(crate) struct Exec {
    #[command(flatten)]
    pub(crate) inputs: Inputs,
    /// Answer yes to every question
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Answer this step's question with yes, or with VALUE: the words to type, or a choice
    #[arg(long, value_name = "STEP[=VALUE]", action = ArgAction::Append)]
    pub(crate) approve: Vec<String>,
    /// Give up an unfinished run that uses the same hosts
    #[arg(long)]
    pub(crate) abandon: bool,
    /// For schedules: afterwards, delete the runs of this file that had this option and are older than AGE, at least
    /// 35d
    #[arg(long, value_name = "AGE")]
    pub(crate) prune_after: Option<String>,
    /// If the run fails, send a message to this address, such as https://ntfy.sh/your-topic, or to the standard input
    /// of this command
    #[arg(long, value_name = "ADDRESS|COMMAND")]
    pub(crate) notify: Option<String>,
    #[command(flatten)]
    pub(crate) monitors: Monitors,
    #[command(flatten)]
    pub(crate) detail: Detail,
    #[command(flatten)]
    pub(crate) drill: Drill,
}

/// The faults of a drill.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Drills: cause a failure on purpose")]
pub(crate) struct Drill {
    /// Fail the step's first change, or the one with this number (see `show --json`)
    #[arg(long = "drill-fail", value_name = "STEP[:CALL]")]
    pub(crate) fail: Vec<String>,
    /// Fail every undo
    #[arg(long = "drill-undo-fail")]
    pub(crate) undo_fail: bool,
    /// Treat this host or cluster as unreachable
    #[arg(long = "drill-unreachable", value_name = "HOST")]
    pub(crate) unreachable: Vec<String>,
    /// Kill runbook before this change, after it (STEP:CALL:after), or after a journal record (@RECORD, @last)
    #[arg(long = "drill-kill", value_name = "STEP[:CALL[:after]]|@RECORD|@last")]
    pub(crate) kill: Vec<String>,
}

/// The new location of an earlier run's runbook.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Moved {
    /// The runbook, if it's in another place now, such as a copy on another computer
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

/// `runbook resume`.
#[derive(Debug, clap::Args)]
pub(crate) struct Resume {
    /// The run, or the beginning of its name [default: the newest unfinished one]
    #[arg(value_name = "RUN")]
    pub(crate) run: Option<String>,
    #[command(flatten)]
    pub(crate) moved: Moved,
    /// Change an input
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = name_and_value)]
    pub(crate) vars: Vec<(String, String)>,
    /// Answer yes to every question
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Answer this step's question with yes, or with VALUE: the words to type, or a choice
    #[arg(long, value_name = "STEP[=VALUE]", action = ArgAction::Append)]
    pub(crate) approve: Vec<String>,
    /// Print events as JSON lines
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) detail: Detail,
    #[command(flatten)]
    pub(crate) drill: Drill,
}

/// `runbook undo`.
#[derive(Debug, clap::Args)]
pub(crate) struct Undo {
    /// The run, or the beginning of its name [default: the newest unfinished one, or else the newest]
    #[arg(value_name = "RUN")]
    pub(crate) run: Option<String>,
    #[command(flatten)]
    pub(crate) moved: Moved,
    /// Only this step or block
    #[arg(long, value_name = "STEP")]
    pub(crate) step: Option<String>,
    /// Overwrite what has changed since
    #[arg(long)]
    pub(crate) force: bool,
    /// An undo asks nothing, but people repeat this from the command that they undo
    #[arg(long = "yes", hide = true)]
    _yes: bool,
    /// Revert the last undo
    #[arg(long)]
    pub(crate) redo: bool,
    /// Print events as JSON lines
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) detail: Detail,
    #[command(flatten)]
    pub(crate) drill: Drill,
}

/// `runbook next`.
#[derive(Debug, clap::Args)]
pub(crate) struct Next {
    /// The run, or the beginning of its name [default: the newest unfinished one]
    #[arg(value_name = "RUN")]
    pub(crate) run: Option<String>,
}

/// `runbook done`.
#[derive(Debug, clap::Args)]
pub(crate) struct Done {
    /// The step
    #[arg(value_name = "STEP")]
    pub(crate) step: String,
    /// What you did
    #[arg(long, value_name = "TEXT")]
    pub(crate) because: String,
    /// The run, or the beginning of its name [default: the newest unfinished one]
    #[arg(long, value_name = "RUN")]
    pub(crate) run: Option<String>,
    #[command(flatten)]
    pub(crate) moved: Moved,
}

/// `runbook resolve`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("verdict").required(true))]
pub(crate) struct Resolve {
    /// The run, or the beginning of its name
    #[arg(value_name = "RUN")]
    pub(crate) run: String,
    /// The step, as `runbook next` shows it, or a held block
    #[arg(value_name = "STEP")]
    pub(crate) step: String,
    /// The host, if the step runs on several
    #[arg(long, value_name = "HOST")]
    pub(crate) host: Option<String>,
    /// It was done; for an undo: it was undone
    #[arg(long, group = "verdict")]
    pub(crate) done: bool,
    /// It wasn't done, and may be tried again
    #[arg(long, group = "verdict")]
    pub(crate) not_done: bool,
    /// Run what the held block left for its end
    #[arg(long, group = "verdict")]
    pub(crate) release: bool,
    /// How you know
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) because: String,
}

/// `runbook plan`.
#[derive(Debug, clap::Args)]
pub(crate) struct Plan {
    #[command(flatten)]
    pub(crate) inputs: Inputs,
    /// Exit with 10 if there are changes
    #[arg(long)]
    pub(crate) detailed_exitcode: bool,
    /// Also show the text of files that only their owner can read
    #[arg(long)]
    pub(crate) show_private: bool,
    #[command(flatten)]
    pub(crate) detail: Detail,
}
