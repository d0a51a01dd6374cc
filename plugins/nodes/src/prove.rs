//! `prove`: waits until a node is back in its cluster, with its API server and its vote.

use runbook_sdk::prelude::*;

use crate::check::describe_trouble;
use crate::patience::patiently;
use crate::survey::Survey;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The host that must be back.
    node: String,
    /// The minor version that its kubelet must have, such as "1.33" or "1.33/stable". By default, any.
    #[input(default)]
    version: String,
    /// How long it may take.
    #[input(default = "15m")]
    timeout: Period,
}

pub(crate) fn converge(Wanted { node, version, timeout }: Wanted) -> Result<()> {
    patiently(&format!("{node} to be back"), timeout, || require_back(&Survey::read()?, &node, &version))
}

pub(crate) fn require_back(survey: &Survey, host: &str, version: &str) -> Result<()> {
    let node = survey.node_of(host)?;
    let name = &node.name;
    // Kubernetes calls a node ready for most of a minute after its kubelet's last report.
    let is_stale = node.host.as_ref().is_some_and(|host| !node.boot_id.is_empty() && node.boot_id != host.boot_id);
    ensure!(!is_stale, "the kubelet of {name} hasn't reported since the machine has booted");
    ensure!(node.is_healthy(), "{}", describe_trouble(node));
    let is_missing = survey.voters.iter().any(|voter| voter.name == *name && !voter.is_healthy);
    ensure!(!is_missing, "{name} doesn't vote in the datastore");
    let has_version = version.is_empty() || minor(&node.version) == minor(version);
    ensure!(has_version, "{name} runs Kubernetes {}, not {version}", node.version);
    Ok(())
}

/// Returns the first two numbers of "v1.33.2" or "1.33/stable".
fn minor(version: &str) -> Vec<&str> {
    version.trim_start_matches('v').split(|c: char| !c.is_ascii_digit()).take(2).collect()
}
