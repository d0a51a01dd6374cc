//! `prove`: waits until a node is back in its cluster, with its API server and its vote.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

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
    let wait_until_back = || {
        patiently(&format!("{node} to be back"), timeout, || {
            let survey = Survey::read()?;
            require_back(&survey, &node, &version)?;
            Ok(survey.node_of(&node)?.name.clone())
        })
    };
    let name = wait_until_back()?;
    if let Some(cluster) = Cluster::optional()
        && wait_for_heartbeat(&cluster, &name, timeout).if_known()? == Some(true)
    {
        wait_until_back()?;
    }
    Ok(())
}

/// Waits until a kubelet renews its Lease, which it does every 10 seconds. The node of a kubelet that has just died is
/// still ready, and has the right boot. Returns false if there is no Lease.
fn wait_for_heartbeat(cluster: &Cluster, name: &str, timeout: Period) -> Result<bool> {
    let lease = ObjectRef::new("Lease.coordination.k8s.io", name).namespace("kube-node-lease");
    let renewed = || cluster.get(&lease).map(|lease: Option<Value>| lease.map(|it| it["spec"]["renewTime"].clone()));
    let Some(before) = patiently(&format!("the Lease of {name}"), timeout, renewed)? else {
        warn!("{name} has no Lease, so its kubelet may have stopped within the last minute");
        return Ok(false);
    };
    wait_until(&format!("the kubelet of {name} to report"), timeout, Period::seconds(2), || {
        Ok(match renewed() {
            Ok(Some(now)) if now != before => Probe::Ready(true),
            Ok(_) => Probe::NotYet(format!("its Lease was last renewed at {before}")),
            Err(error) if error.kind() == Kind::Failed => Probe::NotYet(error.message().to_owned()),
            Err(error) => return Err(error),
        })
    })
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
