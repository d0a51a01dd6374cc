//! `etcd`: whether the control plane agrees, and who has the newest data if it doesn't.
//!
//! talosctl prints tables for people here: cells have blanks in them, and columns come and go with the version.

use std::fmt;

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

/// How the etcd of a cluster is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input, Output)]
pub(crate) enum State {
    /// All of the nodes are healthy members, and there are no others.
    Well,
    /// There's a leader, but a member is missing, unhealthy, or still catching up.
    Degraded,
    /// There's no leader, because too few members are left.
    Lost,
    /// No node has any data, and all of them wait for a bootstrap.
    Empty,
}

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Addresses of the control-plane nodes. Don't use the shared address (VIP), because it depends on etcd.
    #[input(min_items = 1)]
    nodes: Vec<String>,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
    /// The state that etcd should have. Otherwise, the step fails.
    want: Option<State>,
    /// How long to wait for this state.
    #[input(default = "0s")]
    timeout: Period,
}

/// What later steps can refer to.
#[derive(Debug, PartialEq, Eq, Output)]
pub(crate) struct Seen {
    /// The state of etcd.
    state: State,
    /// Address of the node with the newest data. Empty if none has any.
    source: String,
    /// How many members have a vote. 0 if there's no leader to ask.
    voters: u64,
    /// All of this as a text for people.
    summary: String,
}

/// Asks each node.
pub(crate) const ETCD: &str = include_str!("../scripts/etcd.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<Seen> {
    let machine = Machine::target("host")?;
    let config = wanted.talosconfig.as_deref().unwrap_or_default();
    let look = || -> Result<Seen> {
        let look = machine.cmd(["sh", "-c", ETCD, "etcd", config]).args(&wanted.nodes).reads(["talos"]);
        let lines = look.observe()?.ok()?.lines();
        require_all(&lines)?;
        judge(&Node::read(&lines))
    };
    let Some(state) = wanted.want else {
        let seen = look()?;
        if seen.state != State::Well {
            for line in seen.summary.lines() {
                warn!("{line}");
            }
        }
        return Ok(seen);
    };
    let seen = look()?;
    if seen.state == state {
        return Ok(seen);
    }
    ensure!(wanted.timeout.millis() > 0, "etcd isn't {}:\n{}", word(state), seen.summary);
    wait_until(&format!("etcd to be {}", word(state)), wanted.timeout, Period::seconds(5), || {
        let seen = look()?;
        Ok(if seen.state == state { Probe::Ready(seen) } else { Probe::NotYet(seen.summary) })
    })
}

/// Nodes that are cut off from the others know no leader, and the others may have one: then a recovery would make a second cluster.
fn require_all(lines: &[String]) -> Result<()> {
    let others: Vec<&str> = lines.iter().filter_map(|line| line.strip_prefix("other ")).collect();
    if !others.is_empty() {
        conflict!(
            "these nodes know no etcd leader, but {} of the control plane answers, too, and may have one: name all control-plane nodes that answer",
            others.join(", ")
        );
    }
    Ok(())
}

fn word(state: State) -> &'static str {
    match state {
        State::Well => "well",
        State::Degraded => "degraded",
        State::Lost => "lost",
        State::Empty => "empty",
    }
}

/// What a node says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Node {
    address: String,
    /// "Running", "Preparing"; empty: it doesn't answer.
    service: String,
    is_healthy: bool,
    /// None: it knows no leader.
    members: Option<Vec<Member>>,
    /// Why it doesn't say.
    said: String,
    /// How far its data go, as far as a majority has them. All members have the same up to there, whatever their term.
    index: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Member {
    id: String,
    /// Its row, in which its addresses are.
    row: String,
    is_learner: bool,
}

impl Member {
    fn is_at(&self, address: &str) -> bool {
        self.row.contains(&format!("//{address}:")) || self.row.contains(&format!("//[{address}]:"))
    }
}

/// Cells have single blanks in them, such as "25 MB".
fn cells(row: &str) -> Vec<&str> {
    row.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect()
}

impl Node {
    /// Parses the tables of `talosctl service etcd`, `talosctl etcd members` and `talosctl etcd status`. The script
    /// puts a key before each line.
    fn read(lines: &[String]) -> Vec<Self> {
        let mut nodes: Vec<Self> = Vec::new();
        // Where the column of the log's position begins in a table.
        let mut column = None;
        for line in lines {
            let (key, rest) = line.split_once(' ').unwrap_or((line, ""));
            if key == "node" {
                nodes.push(Self { address: rest.to_owned(), ..Self::default() });
                continue;
            }
            let Some(node) = nodes.last_mut() else { continue };
            match key {
                "service" => match rest.split_once(' ') {
                    Some(("STATE", state)) => state.trim().clone_into(&mut node.service),
                    Some(("HEALTH", health)) => node.is_healthy = health.trim() == "OK",
                    _ => {}
                },
                "member" => {
                    let members = node.members.get_or_insert_default();
                    // Older ones leave out zeros at its beginning.
                    let id =
                        |cell: &&str| (8..=16).contains(&cell.len()) && cell.chars().all(|c| c.is_ascii_hexdigit());
                    if let Some(id) = cells(rest).into_iter().find(id) {
                        let is_learner = rest.trim_end().ends_with("true");
                        members.push(Member { id: id.to_owned(), row: rest.to_owned(), is_learner });
                    }
                }
                "said" => rest.clone_into(&mut node.said),
                "status" if rest.contains("RAFT INDEX") => column = rest.find("RAFT INDEX"),
                "status" => {
                    let cell = column.and_then(|at| rest.get(at..)).unwrap_or_default();
                    node.index = cell.split_whitespace().next().and_then(|cell| cell.parse().ok()).unwrap_or_default();
                }
                _ => {}
            }
        }
        nodes
    }
}

/// The health of etcd on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Unreachable,
    /// The node has no data, and waits for a bootstrap or for the other nodes.
    Preparing,
    NotMember,
    Learner,
    /// etcd runs, but fails its health check or has no leader. `index` is its last Raft entry, or 0 if unknown.
    Unhealthy {
        index: u64,
    },
    Healthy,
}

impl Health {
    /// Determines a node's health. `members` is `None` if no node knows a leader.
    fn of(node: &Node, members: Option<&[Member]>) -> Self {
        let member = members.and_then(|members| members.iter().find(|member| member.is_at(&node.address)));
        match (node.service.as_str(), member) {
            ("", _) => Self::Unreachable,
            ("Preparing", _) => Self::Preparing,
            (_, None) if members.is_some() => Self::NotMember,
            (_, Some(member)) if member.is_learner => Self::Learner,
            _ if !node.is_healthy || members.is_none() => Self::Unhealthy { index: node.index },
            _ => Self::Healthy,
        }
    }
}

/// Completes a sentence that begins with "etcd".
impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable => f.write_str("doesn't answer"),
            Self::Preparing => f.write_str("waits for a bootstrap or for the others, without data"),
            Self::NotMember => f.write_str("isn't a member"),
            Self::Learner => f.write_str("is still learning"),
            Self::Unhealthy { index: 0 } => f.write_str("runs, but isn't healthy"),
            Self::Unhealthy { index } => write!(f, "runs, but isn't healthy, with data up to entry {index}"),
            Self::Healthy => f.write_str("is healthy"),
        }
    }
}

fn judge(nodes: &[Node]) -> Result<Seen> {
    if let Some(silent) =
        nodes.iter().find(|node| !node.said.is_empty()).filter(|_| nodes.iter().all(|n| n.service.is_empty()))
    {
        fail!("no control-plane node answers; {} says: {}", silent.address, silent.said);
    }
    let members = nodes.iter().find_map(|node| node.members.as_ref());
    let mut lines = Vec::new();
    let mut are_all_healthy = true;
    for node in nodes {
        let health = Health::of(node, members.map(Vec::as_slice));
        are_all_healthy &= health == Health::Healthy;
        lines.push(format!("{}: etcd {health}", node.address));
    }
    let others = members.into_iter().flatten().filter(|member| !nodes.iter().any(|node| member.is_at(&node.address)));
    let mut strangers = 0;
    for other in others {
        strangers += 1;
        lines.push(format!("{} is a member, too, and isn't in `nodes`: {}", other.id, cells(&other.row).join(" ")));
    }
    let has_data = |node: &&Node| !["", "Preparing"].contains(&node.service.as_str());
    let state = if members.is_some() {
        if strangers == 0 && are_all_healthy { State::Well } else { State::Degraded }
    } else if nodes.iter().any(|node| has_data(&node)) {
        State::Lost
    } else if nodes.iter().all(|node| node.service == "Preparing") {
        State::Empty
    } else {
        State::Lost
    };
    if state == State::Lost && nodes.iter().all(|node| has_data(&node)) {
        lines.push(
            "if these are all control-plane nodes, wait 5 minutes first: after a power cut, they find a leader by themselves"
                .to_owned(),
        );
    }
    if state == State::Lost {
        lines.push("there is no etcd leader: `talos-recover` brings the cluster back".to_owned());
    }
    // The first one where several are as good.
    let source = nodes.iter().rev().filter(has_data).max_by_key(|node| node.index);
    let voters = members.into_iter().flatten().filter(|member| !member.is_learner).count();
    Ok(Seen {
        state,
        source: source.map(|node| node.address.clone()).unwrap_or_default(),
        voters: u64::try_from(voters).unwrap_or_default(),
        summary: lines.join("\n"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: &str = "\
member NODE        ID                 HOSTNAME   PEER URLS                CLIENT URLS              LEARNER
member 10.0.0.11   6457a4e8ecba5c61   cp-1       https://10.0.0.11:2380   https://10.0.0.11:2379   false
member 10.0.0.11   7d3c4c7e8f9a1b2c   cp-2       https://10.0.0.12:2380   https://10.0.0.12:2379   false";
    const STATUS: &str = "\
status NODE        MEMBER             DB SIZE   IN USE           LEADER             RAFT INDEX   RAFT TERM   RAFT APPLIED INDEX   LEARNER   ERRORS
status 10.0.0.11   6457a4e8ecba5c61   25 MB     18 MB (72.00%)   6457a4e8ecba5c61   123456       12          123456               false     ";
    const UP: &str = "service NODE     10.0.0.11\nservice ID       etcd\nservice STATE    Running\nservice HEALTH   OK";

    fn seen(text: &str) -> Seen {
        judge(&Node::read(&text.lines().map(str::to_owned).collect::<Vec<_>>())).unwrap()
    }

    #[test]
    fn a_healthy_cluster_is_told_from_one_with_a_missing_member() {
        let both = seen(&format!("node 10.0.0.11\n{UP}\n{MEMBERS}\n{STATUS}\nnode 10.0.0.12\n{UP}\n{MEMBERS}"));
        assert_eq!((both.state, both.voters, both.source.as_str()), (State::Well, 2, "10.0.0.11"));
        // Before 1.2, there is no column for learners, and an id may be shorter.
        let old =
            MEMBERS.replace("   LEARNER", "").replace("   false", "").replace(" 6457a4e8ecba5c61", " 57a4e8ecba5c61");
        assert_eq!(seen(&format!("node 10.0.0.11\n{UP}\n{old}\nnode 10.0.0.12\n{UP}\n{old}")).state, State::Well);
        let one = seen(&format!("node 10.0.0.11\n{UP}\n{MEMBERS}"));
        assert_eq!(one.state, State::Degraded);
        assert!(one.summary.contains("7d3c4c7e8f9a1b2c is a member, too"), "{}", one.summary);
    }

    #[test]
    fn the_newest_data_are_found_where_no_leader_is() {
        let said = "said error: etcdserver: no leader";
        let down = UP.replace("OK", "Fail");
        let old = STATUS.replace("123456  ", "123400  ");
        let lost = seen(&format!("node 10.0.0.12\n{down}\n{said}\n{old}\nnode 10.0.0.11\n{down}\n{said}\n{STATUS}"));
        assert_eq!((lost.state, lost.source.as_str()), (State::Lost, "10.0.0.11"));
        assert!(lost.summary.contains("up to entry 123400"), "{}", lost.summary);
        assert!(lost.summary.contains("wait 5 minutes first"), "{}", lost.summary);
        let empty = UP.replace("Running", "Preparing");
        assert_eq!(seen(&format!("node 10.0.0.11\n{empty}\n{said}")).state, State::Empty);
        let other = require_all(&["node a".to_owned(), "other 10.0.0.13".to_owned()]).unwrap_err();
        assert!(other.message().contains("10.0.0.13 of the control plane answers, too"), "{other}");
        assert!(judge(&Node::read(&["node a".to_owned(), "said connection refused".to_owned()])).is_err());
    }
}
