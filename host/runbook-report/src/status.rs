//! The status of a folder of runbooks, which answers "could we recover today?", and its HTML.
//!
//! The serialised form is the output of `status --json`. Times are in milliseconds since 1970.

mod markup;

use minijinja::value::Serde;
use minijinja::{Error, Value, context};
use serde::Serialize;

use crate::page;
use crate::report::html::digest;

/// The rules that the status adds to [`page::STYLE`].
pub const STYLE: &str = include_str!("status/status.css");

/// The most characters of a text. Texts may come from other hosts.
const MAX_TEXT: usize = 300;

/// Everything that is known about a folder of runbooks.
#[derive(Debug, Default, Serialize)]
pub struct Status {
    /// The sentence that comes first: all is well, or the first entry of `attention`.
    pub sentence: String,
    /// The time at which the status was gathered.
    pub at: u64,
    /// That time for people, with its zone.
    pub as_of: String,
    /// The things to do, the most urgent first. It is empty if all is well.
    pub attention: Vec<NextAction>,
    /// The dates of the nights, the oldest first.
    pub dates: Vec<String>,
    /// The hosts and clusters, each followed by its stacks and datasets.
    pub items: Vec<StatusItem>,
    /// The things that no backup has.
    pub unprotected: Vec<Fact>,
    /// The disks, services and guests of the saved hosts.
    pub coverage: Vec<HostCoverage>,
    /// The repositories, as they were last opened.
    pub repositories: Vec<RepositoryStatus>,
    /// The scheduled jobs.
    pub jobs: Vec<JobStatus>,
    /// The runbooks of the folder.
    pub runbooks: Vec<RunbookStatus>,
    /// The unfinished runs, and then the most recent ones.
    pub runs: Vec<RunLine>,
}

/// The things that the last night has found on a host.
#[derive(Debug, Default, Serialize)]
pub struct HostCoverage {
    /// Its name.
    pub host: String,
    /// The sum, such as "12 GB of 1.9 TB are saved".
    pub summary: String,
    /// Each thing with its verdict.
    pub facts: Vec<Fact>,
    /// Those that are neither saved nor waived, each as HOST:NAME.
    pub open: Vec<String>,
}

/// Something that needs attention.
#[derive(Debug, Serialize)]
pub struct NextAction {
    /// A sentence that says what is wrong.
    pub text: String,
    /// The command to run next.
    pub command: Option<String>,
}

/// The judgement of a fact, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FactState {
    /// There is nothing to judge.
    Neutral,
    /// Recent evidence shows that it is fine.
    Good,
    /// There is no evidence, or it is too old.
    Unknown,
    /// Evidence shows that it isn't fine.
    Bad,
}

/// A finding with its age.
#[derive(Debug, Clone, Serialize)]
pub struct Fact {
    /// The judgement.
    pub state: FactState,
    /// The finding and its age, in words.
    pub text: String,
    /// The time of the evidence, if there is any.
    pub at: Option<u64>,
}

impl Fact {
    /// Creates a fact whose text is one line of limited length.
    pub fn new(state: FactState, text: impl AsRef<str>, at: Option<u64>) -> Self {
        Self { state, text: one_line(text.as_ref()), at }
    }
}

/// Shortens untrusted text to one line without control characters.
pub fn one_line(text: &str) -> String {
    if text.len() <= MAX_TEXT && !text.contains(char::is_control) {
        return text.to_owned();
    }
    let line = text.chars().take(MAX_TEXT).map(|c| if c.is_control() { ' ' } else { c });
    line.chain(text.chars().nth(MAX_TEXT).map(|_| '…')).collect()
}

/// The result of one night, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Night {
    /// Nothing was due, and nothing ran.
    NotDue,
    /// The night's last run succeeded.
    Good,
    /// A run was due, and its result isn't known here.
    Unknown,
    /// A run was due, and none started.
    Missed,
    /// The night's last run didn't succeed.
    Failed,
}

/// The kind of a [`StatusItem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ItemKind {
    /// A host of the inventory.
    Host,
    /// A cluster of the inventory.
    Cluster,
    /// A stack inside a backup.
    Stack,
    /// Any other subject of a backup's receipt.
    Dataset,
}

/// A host, cluster, stack or dataset.
#[derive(Debug, Clone, Serialize)]
pub struct StatusItem {
    /// The kind.
    pub kind: ItemKind,
    /// The name.
    pub name: String,
    /// The host, cluster or dataset that it belongs to.
    pub on: Option<String>,
    /// The last finding about the connection to a host or cluster.
    pub reach: Option<Fact>,
    /// The last backup.
    pub backup: Fact,
    /// The last test restore.
    pub restore: Fact,
    /// The measured recovery time, against its target.
    pub recovery: Fact,
    /// The last check for drift.
    pub drift: Fact,
    /// The backups of the nights in [`Status::dates`]. Empty if no run has made one.
    pub nights: Vec<Night>,
    /// The names of the unfinished runs that use it.
    pub unfinished: Vec<String>,
}

/// A repository of backups.
#[derive(Debug, Serialize)]
pub struct RepositoryStatus {
    /// Its name, if the inventory declares it, and its address.
    pub name: String,
    /// The findings, each with its label.
    pub facts: Vec<(&'static str, Fact)>,
}

/// A scheduled job.
#[derive(Debug, Serialize)]
pub struct JobStatus {
    /// The name of its units or its CronJob.
    pub name: String,
    /// The place and the times at which it runs, in words.
    pub schedule: String,
    /// Its last result.
    pub last: Fact,
    /// The last fetch of its results, if it runs elsewhere.
    pub fetched: Option<Fact>,
    /// Its runs in the nights of [`Status::dates`]. Empty for a check for drift.
    pub nights: Vec<Night>,
}

/// A runbook of the folder.
#[derive(Debug, Serialize)]
pub struct RunbookStatus {
    /// The name of its file.
    pub file: String,
    /// Its name.
    pub name: String,
    /// Its description, which may be empty.
    pub description: String,
    /// The last result of `ready`.
    pub readiness: Fact,
}

/// A run in the list of runs.
#[derive(Debug, Serialize)]
pub struct RunLine {
    /// The name of the run.
    pub run: String,
    /// The place of its journal, unless that is this computer.
    pub on: Option<String>,
    /// True if the run is live, or was broken off.
    pub is_unfinished: bool,
    /// Its outcome.
    pub outcome: Fact,
}

/// Renders the inner HTML of `<main>`. With links, runbooks lead to `/runbook/FILE` and runs to `/run/RUN`.
///
/// # Errors
///
/// The template fails, which is a bug in the program.
pub fn fragment(status: &Status, with_links: bool) -> Result<String, Error> {
    let mut env = page::environment()?;
    env.add_filter("segment", markup::path_segment);
    env.add_filter("fact", markup::fact);
    env.add_filter("strip", markup::strip);
    env.add_template("status", include_str!("status/status.html.j2"))?;
    env.get_template("status")?.render(context! { s => Serde(status), with_links })
}

/// Renders a self-contained page, without scripts or requests.
///
/// # Errors
///
/// A template fails, which is a bug in the program.
pub fn html(status: &Status) -> Result<String, Error> {
    let style = format!("{}{STYLE}", page::STYLE);
    let (digest, main) = (digest(&style), Value::from_safe_string(fragment(status, false)?));
    let (style, title) = (Value::from_safe_string(style), status.sentence.clone());
    let mut env = page::environment()?;
    env.add_template("page", include_str!("status/page.html.j2"))?;
    env.get_template("page")?.render(context! { style, digest, main, title })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_encoded_and_text_stays_text() {
        let readiness = Fact::new(FactState::Bad, "<script>\nx", None);
        let (file, name) = ("a b#\".toml".to_owned(), "a".to_owned());
        let runbooks = vec![RunbookStatus { file, name, description: String::new(), readiness }];
        let status = Status { runbooks, ..Status::default() };
        let linked = fragment(&status, true).expect("it renders");
        assert!(linked.starts_with("<h1") && linked.contains("href=\"/runbook/a%20b%23%22.toml\""), "{linked}");
        assert!(linked.contains("&lt;script&gt; x"), "{linked}");
        assert!(!html(&status).expect("it renders").contains("href"));
    }
}
