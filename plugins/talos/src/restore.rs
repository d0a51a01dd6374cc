//! `wipe` and `bootstrap`: remove etcd's data from all nodes, and start it again from a copy.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::backup::require_unchanged;
use crate::keep::{Plan, SavedNode};
use crate::survey::{Node, Survey};
use crate::talosctl::{INTERVAL, NODES, Progress, Talosctl, await_effect, reason};

/// The errors of `talosctl bootstrap` on a node that is still starting.
const TOO_EARLY: [&str; 4] =
    ["not ready for recovery", "time is not in sync", "bootstrap is not available yet", "connection refused"];

/// The `with` of both actions.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The `nodes` of `talos/keep`. etcd starts on the first one.
    #[input(min_items = 1, item_pattern = "^[^\\s,]+$")]
    nodes: Vec<String>,
    /// The output `plan` of `talos/keep`.
    plan: Plan,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
    /// How long to wait for a node.
    #[input(default = "20m")]
    timeout: Period,
}

/// Counts the nodes whose etcd is in a state.
fn count_in_state(talosctl: &Talosctl, nodes: &[String], state: &str) -> Result<usize> {
    let mut count = 0;
    for node in nodes {
        count += usize::from(talosctl.service(node, "etcd")?.is_ok_and(|service| service.state == state));
    }
    Ok(count)
}

pub(crate) fn wipe(Wanted { nodes, plan, talosconfig, timeout }: Wanted) -> Result<()> {
    let talosctl = Talosctl::new(talosconfig)?;
    if count_in_state(&talosctl, &nodes, "Preparing")? == nodes.len() {
        return Ok(());
    }
    // Time has passed since the data were saved.
    let survey = Survey::take(&talosctl, &nodes)?;
    let mut wipes = Vec::new();
    for node in wipe_order(&survey, &plan.saved)? {
        wipes.push((&node.address, talosctl.etcd_partitions(&node.address)?));
    }
    require_unchanged(&talosctl.machine, &plan.file, &plan.sha256)?;

    let mut outcomes = Vec::new();
    for (node, partitions) in wipes {
        let wipe = talosctl.command("wipe", node, &[partitions]).change(format!("wipe /var on {node}, and restart it"));
        let wipe = wipe.done_when(talosctl.question("etcd-is", node, &["Preparing"])).alters([NODES]);
        let undo = format!("/var on {node} can't be brought back. etcd's data are in and beside {}", plan.file);
        outcomes.push((node, wipe.undo_by_hand(undo).run_unjudged()?));
    }
    for (node, outcome) in outcomes {
        await_effect(&format!("etcd on {node} to wait for a bootstrap"), outcome, timeout, || {
            Ok(match talosctl.service(node, "etcd")? {
                Ok(service) if service.state == "Preparing" => Progress::Done,
                Ok(service) if service.event.starts_with("Waiting for") => Progress::Underway(service.describe()),
                Ok(service) => Progress::Unchanged(format!("etcd on {node} is {}", service.describe())),
                Err(error) => Progress::Underway(error),
            })
        })?;
    }
    Ok(())
}

/// Returns the nodes to wipe, or refuses if that would destroy data that weren't saved.
fn wipe_order<'a>(survey: &'a Survey, saved: &[SavedNode]) -> Result<Vec<&'a Node>> {
    if survey.members().is_some() {
        conflict!("etcd has a leader again, so nothing is wiped:\n{}", survey.describe());
    }
    survey.require_a_verdict()?;
    survey.require_all_answers()?;
    let mut nodes: Vec<&Node> = survey.nodes.iter().filter(|node| !node.is_waiting_to_join()).collect();
    let position = |node: &Node| saved.iter().position(|saved| saved.address == node.address);
    for node in nodes.iter().filter(|node| node.has_data) {
        let saved_index = position(node).map(|at| saved[at].index);
        if saved_index.is_none_or(|index| index > 0 && node.index > index) {
            conflict!("{} has data that weren't saved. Start anew, with `runbook exec --abandon`", node.address);
        }
    }
    nodes.sort_by_key(|node| position(node));
    Ok(nodes)
}

pub(crate) fn bootstrap(Wanted { nodes, plan, talosconfig, timeout }: Wanted) -> Result<()> {
    let talosctl = Talosctl::new(talosconfig)?;
    if count_in_state(&talosctl, &nodes, "Running")? > 0 {
        return Ok(());
    }
    require_unchanged(&talosctl.machine, &plan.file, &plan.sha256)?;
    let node = nodes.first().context("`nodes` is empty")?;
    let from = format!("--recover-from={}", plan.file);
    let args: &[&str] = if plan.has_checksum { &[&from] } else { &[&from, "--recover-skip-hash-check"] };
    wait_until(&format!("{node} to accept the data"), timeout, INTERVAL, || {
        let start =
            talosctl.command("bootstrap", node, args).change(format!("start etcd on {node} from {}", plan.file));
        let start = start.done_when(talosctl.question("etcd-is", node, &["Running"])).alters([NODES]);
        let start = start.undo_by_hand("etcd runs with the recovered data; only another recovery replaces them");
        let Some(output) = start.run_unjudged()?.output()? else { return Ok(Probe::Ready(())) };
        let error = reason(&output);
        // An earlier attempt has filled the folder. The proof shows whether it has the right data.
        if output.success() || error.contains("data directory is not empty") {
            Ok(Probe::Ready(()))
        } else if TOO_EARLY.iter().any(|words| error.contains(words)) {
            Ok(Probe::NotYet(error))
        } else {
            Err(output.error())
        }
    })?;
    wait_until(&format!("etcd to run on {node}"), timeout, INTERVAL, || {
        Ok(match talosctl.service(node, "etcd")? {
            Ok(service) if service.state == "Running" => Probe::Ready(()),
            Ok(service) if service.state == "Failed" => fail!("etcd doesn't start on {node}: {}", service.event),
            Ok(service) => Probe::NotYet(service.describe()),
            Err(error) => Probe::NotYet(error),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::tests::{member, node, survey};

    fn running(last: u8, index: u64) -> Node {
        let mut node = node(last, "Running", "");
        node.index = index;
        node
    }

    fn order(survey: &Survey) -> Result<Vec<&str>> {
        let saved = [("10.0.0.12", 5), ("10.0.0.11", 9)];
        let saved = saved.map(|(address, index)| SavedNode { address: address.to_owned(), index });
        Ok(wipe_order(survey, &saved)?.into_iter().map(|node| node.address.as_str()).collect())
    }

    #[test]
    fn the_newest_data_are_wiped_last_and_empty_nodes_not_at_all() {
        let mut empty = node(13, "Preparing", "");
        empty.has_data = false;
        assert_eq!(order(&survey([running(11, 9), running(12, 5), empty])).unwrap(), ["10.0.0.12", "10.0.0.11"]);
    }

    #[test]
    fn nothing_is_wiped_if_the_cluster_has_changed_since_its_data_were_saved() {
        let refusal = |survey: Survey| order(&survey).unwrap_err().message().to_owned();
        assert!(refusal(survey([member(11, &[11]), running(12, 5)])).contains("has a leader again"));
        assert!(refusal(survey([running(11, 10), running(12, 5)])).contains("10.0.0.11 has data that weren't saved"));
        assert!(refusal(survey([running(11, 9), running(13, 5)])).contains("10.0.0.13 has data that weren't saved"));
        assert!(refusal(survey([running(11, 9), Node::default()])).contains("does not answer"));
        assert!(refusal(survey([running(11, 9), node(12, "Waiting", "Waiting for time sync")])).contains("time sync"));
    }
}
