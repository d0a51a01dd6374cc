//! `datastore`: compares the datastores of all nodes, for runbooks that copy the files of one node themselves.

use runbook_sdk::prelude::*;

use super::facts::Facts;
use super::history::Reach;
use super::loss::Loss;
use super::survey::{Node, Survey, read_all};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder of the datastore.
    #[input(default = "/var/snap/microk8s/current/var/kubernetes/backend")]
    path: TargetPath,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Judged {
    /// The node with the newest undamaged data.
    pub(super) source: String,
    /// Files on that node that would prevent a start, or hide that something is missing.
    pub(super) aside: Vec<String>,
    /// True if all nodes have the same, undamaged data.
    pub(super) well: bool,
    /// Nodes whose datastore is in use, so that their data change while they're read.
    running: Vec<String>,
    /// Entries that are known to be lost. If it's 0, `summary` says whether others may be.
    pub(super) lost: u64,
    /// All of this as a text for people.
    pub(super) summary: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Judged> {
    let judged = judge(&read_all(&Machine::targets("nodes"), &wanted.path, "")?)?;
    let level = if judged.well { run::Level::Info } else { run::Level::Warn };
    judged.summary.lines().for_each(|line| run::log(level, line));
    Ok(judged)
}

pub(super) fn judge(facts: &[Facts]) -> Result<Judged> {
    let survey = Survey::new(facts, Reach::Loadable)?;
    let source = survey.newest()?;
    let loss = Loss::of(source, &survey);
    let mut lines = survey.describe(Some(&source.data));
    lines.extend(Loss::describe_absent(&loss.members));
    lines.push(format!("{} has the newest data{}", source.name(), loss.describe(&source.data)));
    let is_well = |node: &Node<'_>| node.problems.is_empty() && node.data.end() == source.data.end();
    Ok(Judged {
        source: source.name().to_owned(),
        aside: unused_files(source),
        well: loss.count == 0 && survey.nodes.iter().all(is_well),
        running: survey.nodes.iter().filter(|node| node.facts.is_in_use).map(|node| node.name().to_owned()).collect(),
        lost: loss.count,
        summary: lines.join("\n"),
    })
}

/// Returns the files without which dqlite loads exactly the node's history.
fn unused_files(node: &Node<'_>) -> Vec<String> {
    let (folder, used) = (&node.facts.folder, node.data.segments());
    let snapshots = folder.snapshots.iter().filter(|one| !one.is_whole() || one.index() > node.data.base());
    let segments = folder.segments.iter().filter(|one| one.set_aside_at().is_none() && !used.contains(&*one.name));
    let segments = segments.filter(|one| one.size > 0 || one.counter().is_none()).map(|one| one.name.clone());
    snapshots.flat_map(|one| [one.name.clone(), format!("{}.meta", one.name)]).chain(segments).collect()
}
