//! `member`: a member joins as a learner, gets its vote, or leaves.

use runbook_sdk::prelude::*;

use crate::cluster::{Etcd, needed};

/// What becomes of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum State {
    /// It's a member without a vote, and can catch up. Start it next, with the output `initial_cluster` of this step.
    Learner,
    /// It's a member with a vote.
    Voter,
    /// It isn't a member.
    Absent,
}

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Address at which the others reach it, such as "https://192.168.1.13:2380".
    #[input(pattern = "^https?://[^\\s,]+$")]
    peer: String,
    /// What the member should be.
    state: State,
    /// Name for a new member.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9._-]*$")]
    name: Option<String>,
    /// Address of the etcd to ask. By default, port 2379 on the host itself.
    #[input(pattern = "^https?://[^\\s]+$")]
    endpoint: Option<String>,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Members {
    /// Value for `--initial-cluster` when you start the new member, together with `--initial-cluster-state=existing`.
    initial_cluster: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Members> {
    let machine = Machine::target("host")?;
    let etcd = Etcd { machine: &machine, endpoint: wanted.endpoint.as_deref() };
    let Wanted { peer, state, name, .. } = &wanted;
    let name = name.as_deref().unwrap_or_default();
    let cluster = etcd.cluster()?;
    let known = cluster.members.iter().find(|member| member.peer == *peer);
    let ctl = |verb: &str| etcd.ctl(verb, &[peer]);
    match (state, known) {
        (State::Learner, None) => {
            if name.is_empty() {
                invalid!("a new member needs a `name`");
            }
            // With a vote it would count at once, before it runs.
            let add = etcd.ctl("add", &[peer, name]).change(format!("let {name} join as a learner"));
            add.done_when(ctl("listed")).undo(ctl("remove")).checked_by(ctl("listed")).alters(["etcd"]).run()?;
            let more = format!("{name}={peer}");
            let known = cluster.initial(name);
            return Ok(Members { initial_cluster: format!("{known},{more}") });
        }
        (State::Learner, Some(_)) => {}
        (State::Voter, None) => fail!("{peer} isn't a member: add it with `state = \"learner\"`, and start it"),
        (State::Voter, Some(member)) if !member.learner => {}
        (State::Voter, Some(_)) => {
            let promote = ctl("promote").change(format!("give {peer} its vote"));
            let promote = promote.done_when(ctl("voter")).undo_by_hand(format!("remove {peer}, and add it again"));
            promote.alters(["etcd"]).run()?;
        }
        (State::Absent, None) => {}
        (State::Absent, Some(_)) if cluster.asked == *peer => invalid!(
            "{peer} is the very member that {} asks, and stops as soon as it's removed: run the step on another member",
            machine.name()
        ),
        (State::Absent, Some(member)) => {
            if !member.learner {
                let voters = cluster.voters().saturating_sub(1);
                let left = cluster.healthy() - usize::from(member.healthy);
                ensure!(
                    voters > 0 && left >= needed(voters),
                    "without {peer}, only {left} of {voters} would be healthy, and {} are needed: bring another member back first",
                    needed(voters)
                );
            }
            let remove = ctl("remove").change(format!("take {peer} out of the cluster")).done_when(ctl("gone"));
            remove.undo_by_hand(format!("add {peer} again, with an empty data folder")).alters(["etcd"]).run()?;
        }
    }
    Ok(Members { initial_cluster: cluster.initial(name) })
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{Machine, World};

    use super::*;

    #[test]
    fn a_member_does_not_remove_itself() {
        let members = r#"{"header":{"member_id":2},"members":[{"ID":1,"name":"a","peerURLs":["http://a:2380"]},
            {"ID":2,"name":"b","peerURLs":["http://b:2380"]}]}"#;
        let node = Machine::new("b")
            .answers(["sh", "-c", "*", "run", "", "member", "list", "-w", "json"], members)
            .answers(["sh", "-c", "*", "run", "", "endpoint", "status", "--cluster", "-w", "json"], "[]");
        let run = World::new().machine(node).plan(converge, json!({ "peer": "http://b:2380", "state": "absent" }));
        let error = run.outputs.unwrap_err();
        assert!(error.message().contains("run the step on another member"), "{error}");
    }
}
