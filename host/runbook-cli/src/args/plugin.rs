//! `runbook plugin`.

use std::path::PathBuf;

use clap::{Subcommand, ValueEnum};

/// `runbook plugin`.
#[derive(Debug, Subcommand)]
pub(crate) enum Plugin {
    /// Show a plugin's actions, inputs, outputs and permissions, without running it
    #[command(after_help = "Examples:
  runbook plugin inspect core
  runbook plugin inspect core/file
  runbook plugin inspect ./mine.wasm")]
    Inspect(Inspect),
    /// Create a plugin project with tests and an example that works
    #[command(after_help = "Examples:
  runbook plugin new journal                     the folder ./journal, in Rust
  runbook plugin new journal --lang python
  runbook plugin new journal --dir ~/plugins/journal
  runbook plugin new --update --dir journal      update vendor/ to this version of runbook")]
    New(New),
    /// Build a plugin, and check that it works with this version of runbook
    Build(Project),
    /// Test a plugin: unit tests, build, cassettes and cases
    Test(Project),
    /// Write a plugin's reference page; its examples are checked first
    #[command(after_help = "Examples:
  runbook plugin doc                    the project in this folder
  runbook plugin doc journal -o journal/ACTIONS.md
  runbook plugin doc core               a standard plugin
  runbook plugin doc core --examples ./examples
  runbook plugin doc ./mine.wasm")]
    Doc(Doc),
    /// Record a step of a run as a cassette, which `runbook plugin test` replays without any host
    ///
    /// Put the JSON file into the project's cassettes/. It holds the host's answers, with addresses, but secrets only
    /// by name.
    #[command(after_help = "Examples:
  runbook plugin record --step registry -o cassettes/registry.json   from the last run
  runbook plugin record 20261121 --step registry")]
    Record(Record),
    /// Check that a plugin keeps the laws: true plans, safe interruptions, a complete undo
    ///
    /// Each case is a runbook (cases/NAME.toml) and a simulated world for it (cases/NAME.world.toml). For a broken law,
    /// you get the command that repeats it. A law that couldn't be checked doesn't count as kept.
    #[command(after_help = "The laws:
  1 a plan changes nothing               5 an undo puts back what was there before
  2 a plan predicts what the run does    6 sabotage is noticed
  3 a second run finds nothing to do     7 it stays within its grants and limits,
  4 interrupted, it ends the same          whatever hosts do, and tells no secret
                                         8 an undo destroys nothing that the run didn't write

Examples:
  runbook plugin verify .                             the project in this folder, with its cases/
  runbook plugin verify ./mine.wasm --cases tests
  runbook plugin verify core --cases plugins/core/cases --case files --law 4")]
    Verify(Laws),
}

/// `runbook plugin inspect`.
#[derive(Debug, clap::Args)]
pub(crate) struct Inspect {
    /// A plugin, one of its actions, an installed pack, or a component's path; without it, all standard plugins
    #[arg(value_name = "PLUGIN")]
    pub(crate) plugin: Option<String>,
    /// Print the manifest as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// The languages in which a plugin can be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Language {
    /// Rust, compiled by cargo
    Rust,
    /// Python 3.11 or later, with componentize-py
    Python,
    /// JavaScript, with Node.js 26 or later and componentize-qjs
    Js,
}

/// `runbook plugin new`.
#[derive(Debug, clap::Args)]
pub(crate) struct New {
    /// The plugin's name, the first half of `uses` in runbooks: lower-case letters, digits and hyphens
    #[arg(value_name = "NAME", required_unless_present = "update")]
    pub(crate) name: Option<String>,
    /// Its language
    #[arg(long, value_enum, default_value = "rust")]
    pub(crate) lang: Language,
    /// The project's folder [default: ./NAME]
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Only update the SDK in the project's vendor/ to this version of runbook
    #[arg(long, conflicts_with = "name")]
    pub(crate) update: bool,
}

/// A plugin's project.
#[derive(Debug, clap::Args)]
pub(crate) struct Project {
    /// The project's folder
    #[arg(value_name = "DIR", default_value = ".")]
    pub(crate) dir: PathBuf,
}

/// `runbook plugin doc`.
#[derive(Debug, clap::Args)]
pub(crate) struct Doc {
    /// A project's folder, a standard plugin, or a component's path
    #[arg(value_name = "PLUGIN", default_value = ".")]
    pub(crate) plugin: String,
    /// Folder with example runbooks [default: the project's examples/]
    #[arg(long, value_name = "DIR")]
    pub(crate) examples: Option<PathBuf>,
    /// Where to write the page [default: stdout]
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
}

/// `runbook plugin verify`.
#[derive(Debug, clap::Args)]
pub(crate) struct Laws {
    /// A project's folder, a standard plugin, or a component's path
    #[arg(value_name = "PLUGIN", default_value = ".")]
    pub(crate) plugin: String,
    /// Folder with the cases [default: cases/ of the project, or beside the component]
    #[arg(long, value_name = "DIR")]
    pub(crate) cases: Option<PathBuf>,
    /// Only this case
    #[arg(long, value_name = "NAME")]
    pub(crate) case: Option<String>,
    /// Only these laws
    #[arg(long = "law", value_name = "NUMBER", value_delimiter = ',')]
    pub(crate) laws: Vec<usize>,
    /// Only this attempt, as the report of a broken law names it; or K/N for one of N shards of the crash points
    #[arg(long, value_name = "TRIAL")]
    pub(crate) at: Option<String>,
}

/// `runbook plugin record`.
#[derive(Debug, clap::Args)]
pub(crate) struct Record {
    /// The run, or the beginning of its name [default: the last one]
    #[arg(value_name = "RUN")]
    pub(crate) run: Option<String>,
    /// The step, as `runbook show` names it [default: the only one]
    #[arg(long, value_name = "ID")]
    pub(crate) step: Option<String>,
    /// Include the contents of files that may be private
    #[arg(long)]
    pub(crate) with_private: bool,
    /// Where to write it [default: ./STEP.json]
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
}

impl Laws {
    /// Selects all laws and all cases of a project.
    pub(crate) fn of_project(dir: &std::path::Path) -> Self {
        Self { plugin: dir.display().to_string(), cases: None, case: None, laws: Vec::new(), at: None }
    }
}
