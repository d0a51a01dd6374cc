//! The form of the files in `tables/`. tests/README.md describes each key.

use std::path::PathBuf;

use serde::Deserialize;

/// The situations in which one action is tried.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Table {
    pub(crate) action: String,
    #[serde(default)]
    pub(crate) host: HostKind,
    /// Shell functions and variables for all scripts of the table.
    #[serde(default)]
    pub(crate) shell: String,
    /// Runs on each fresh host, before the row's own script.
    #[serde(default)]
    pub(crate) prepare: String,
    /// Prints the state in force, as the real tool reports it.
    pub(crate) observe: String,
    /// Puts the step into a block. This script runs as the next step there, and its output is kept in `/run/within`.
    pub(crate) within: Option<String>,
    /// The inputs of all rows.
    #[serde(default)]
    pub(crate) with: toml::Table,
    #[serde(rename = "row")]
    pub(crate) rows: Vec<Row>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum HostKind {
    /// Has files of its own, and shares this computer's network.
    #[default]
    Plain,
    /// Also has a network of its own.
    Lan,
    Systemd,
    Docker,
    /// A plain host with kubectl, Helm and a fresh namespace in the lab's cluster.
    Cluster,
}

/// One situation.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) state: StartingState,
    /// The bug report of another project that the situation comes from.
    pub(crate) report: Option<String>,
    /// True if an ordinary test run tries the row.
    #[serde(default)]
    pub(crate) ci: bool,
    /// Overrides the table's kind of host.
    pub(crate) host: Option<HostKind>,
    /// Brings the host into the starting state.
    #[serde(default)]
    pub(crate) given: String,
    /// Inputs of runs that come before the one that is judged.
    #[serde(default)]
    pub(crate) earlier: Vec<toml::Table>,
    /// Runs after the earlier runs.
    #[serde(default)]
    pub(crate) later: String,
    /// Inputs that are added to the table's.
    #[serde(default)]
    pub(crate) with: toml::Table,
    /// Names of the table's inputs that the row leaves out.
    #[serde(default)]
    pub(crate) without: Vec<String>,
    /// Other keys of the step, such as `as_user`.
    #[serde(default)]
    pub(crate) step: toml::Table,
    pub(crate) expect: Expectation,
    /// Text that the run must print.
    #[serde(default)]
    pub(crate) says: String,
    /// Must succeed after the run.
    #[serde(default)]
    pub(crate) then: String,
    /// Somebody else's change before the undo, which must then stop and leave it.
    #[serde(default)]
    pub(crate) meanwhile: String,
    /// Must succeed after the undo, where that can't restore all that is observed.
    #[serde(default)]
    pub(crate) undone: String,
    /// The reason why the row isn't undone.
    pub(crate) no_undo: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StartingState {
    Absent,
    Right,
    Wrong,
    Damaged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Expectation {
    /// The first run changes the host, and the second one doesn't.
    Changed,
    /// Each run changes the host, as a restart does.
    Always,
    /// Each run changes the host until its block ends.
    Temporary,
    Unchanged,
    /// Plan and run both fail, and the host stays as it is.
    Refused,
    /// The run fails, which a plan can't know. The host stays as it is, or `then` says what holds.
    Failed,
}

/// Reads all tables, in the order of their files' names.
pub(crate) fn tables() -> Vec<Table> {
    let folder = runbook_tests::tests_dir().join("e2e_ssh_actions/tables");
    let mut files: Vec<PathBuf> =
        folder.read_dir().expect("it is a folder").flatten().map(|file| file.path()).collect();
    files.sort();
    let read = |file: &PathBuf| {
        let text = std::fs::read_to_string(file).expect("a table is text");
        toml::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
    };
    files.iter().map(read).collect()
}
