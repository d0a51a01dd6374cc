//! `retire`: takes a control-plane node out of etcd, and erases it only once it has no vote.

use runbook_sdk::prelude::*;

use crate::backup::take_snapshot;
use crate::survey::{Health, Member, Survey};
use crate::talosctl::{NODES, Progress, Talosctl, await_effect};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Address of the control-plane node that leaves for good.
    #[input(pattern = "^[^\\s,]+$")]
    node: String,
    /// Addresses of the control-plane nodes that stay.
    #[input(item_pattern = "^[^\\s,]+$")]
    staying: Vec<String>,
    /// File for a snapshot of etcd, which is taken before the node leaves.
    #[input(pattern = "^/")]
    snapshot: TargetPath,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
}

pub(crate) fn converge(Wanted { node, staying, snapshot, talosconfig }: Wanted) -> Result<()> {
    let (talosctl, node) = (Talosctl::new(talosconfig)?, node.as_str());
    let Some(other) = staying.first() else { invalid!("{node} is the only control-plane node: add another one first") };
    if staying.iter().any(|address| address == node) {
        invalid!("{node} can't both leave and stay");
    }
    let survey = Survey::take(&talosctl, &staying)?;
    let member = survey.members().unwrap_or_default().iter().find(|member| member.is_at(node));
    let is_on = talosctl.tag(node)?.is_ok();
    if survey.members().is_some() && member.is_none() && !is_on {
        warn!("{node} is off, and no member of etcd. If Kubernetes still lists it: `kubectl delete node NAME`");
        return Ok(());
    }
    require_spare(&survey, node)?;
    let mut partitions = None;
    if is_on {
        if let Err(error) = talosctl.service(node, "etcd")? {
            conflict!("{node} doesn't seem to be a control-plane node, so it isn't reset: {error}");
        }
        partitions = Some(format!("STATE,{}", talosctl.etcd_partitions(node)?));
    }

    if let Some(member) = member {
        take_snapshot(&talosctl, other, &snapshot)?;
        let command = match is_on {
            true => talosctl.command("leave", node, &[]),
            false => talosctl.command("remove", other, &[&member.id, &member.name]),
        };
        let change = command.change(format!("take {node} out of etcd")).alters([NODES]);
        let change = change.done_when(talosctl.question("lacks-member", other, &[&member.id]));
        change.undo_by_hand(format!("to let {node} join again, reset it and apply its machine configuration")).run()?;
        if let Some(members) = Member::list(&talosctl, other).if_known()? {
            let members = members.map_err(|error| Error::failed(format!("{other} lists no members: {error}")))?;
            ensure!(!members.iter().any(|member| member.is_at(node)), "{node} still has a vote: it is not reset");
        }
    }
    match partitions {
        Some(partitions) => erase(&talosctl, node, &partitions)?,
        None => warn!("{node} doesn't answer, so it wasn't wiped: reset it before you connect it again"),
    }
    warn!("Kubernetes still lists {node}: remove it there with `kubectl delete node NAME`");
    Ok(())
}

/// Refuses unless the nodes that stay are healthy, and a majority without this one.
fn require_spare(survey: &Survey, node: &str) -> Result<()> {
    for other in &survey.nodes {
        let health = survey.health(other);
        if health != Health::Healthy {
            conflict!("etcd on {} {health}, so {node} still needs its vote", other.address);
        }
    }
    let (leaving, unnamed): (Vec<_>, Vec<_>) = survey.other_members().into_iter().partition(|it| it.is_at(node));
    // It may be one of these members, under another of its addresses.
    if leaving.is_empty() && !unnamed.is_empty() {
        conflict!("etcd has no member at {node}. Use the address that etcd knows:\n{}", survey.describe());
    }
    if unnamed.iter().filter(|member| !member.is_learner).count() >= survey.nodes.len() {
        conflict!("the nodes that were named are no majority without {node}:\n{}", survey.describe());
    }
    Ok(())
}

fn erase(talosctl: &Talosctl, node: &str, partitions: &str) -> Result<()> {
    let change = talosctl.command("erase", node, &[partitions]).change(format!("wipe {node}, and switch it off"));
    let change = change.done_when(talosctl.question("is-off", node, &[])).alters([NODES]);
    let change = change.undo_by_hand(format!("switch {node} on, and apply its machine configuration"));
    await_effect(&format!("{node} to switch off"), change.run_unjudged()?, Period::minutes(10), || {
        Ok(talosctl.tag(node)?.map_or(Progress::Done, |_| Progress::Unchanged(format!("{node} is still on"))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::tests::{member, node, survey};

    #[test]
    fn a_node_only_leaves_if_its_vote_is_not_needed() {
        let refusal = |survey: Survey| require_spare(&survey, "10.0.0.11").err().map(|it| it.message().to_owned());
        assert_eq!(refusal(survey([member(12, &[11, 12])])), None);
        assert_eq!(refusal(survey([member(12, &[12])])), None);
        let sick = survey([member(12, &[11, 12, 13]), node(13, "Running", "")]);
        assert!(refusal(sick).unwrap().contains("still needs its vote"));
        assert!(refusal(survey([member(12, &[11, 12, 13])])).unwrap().contains("no majority"));
        assert!(refusal(survey([member(12, &[12, 21])])).unwrap().contains("Use the address that etcd knows"));
    }
}
