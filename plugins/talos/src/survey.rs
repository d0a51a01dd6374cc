//! Asks the control-plane nodes about their etcd, and judges the answers.
//!
//! `talosctl etcd` has no JSON. In its tables, cells have blanks in them, and columns come and go with the version.

use std::fmt;

use runbook_sdk::prelude::*;

use crate::talosctl::{Service, Talosctl, reason};

/// The state of a cluster's etcd.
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

/// The answers of one node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Node {
    pub(crate) address: String,
    /// None if the node doesn't answer.
    pub(crate) service: Option<Service>,
    /// None if it knows no leader.
    members: Option<Vec<Member>>,
    /// The error that came in place of the service or the members.
    error: String,
    /// The last Raft entry that it knows a majority to have, or 0 if etcd doesn't say.
    pub(crate) index: u64,
    /// False if etcd's database is known not to be there.
    pub(crate) has_data: bool,
}

/// A row of `talosctl etcd members`.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) name: String,
    urls: String,
    pub(crate) is_learner: bool,
}

impl Member {
    pub(crate) fn is_at(&self, address: &str) -> bool {
        self.urls.contains(&format!("//{address}:")) || self.urls.contains(&format!("//[{address}]:"))
    }

    /// Returns the members, or why the node doesn't list them. That needs a leader.
    pub(crate) fn list(talosctl: &Talosctl, node: &str) -> Result<Result<Vec<Self>, String>> {
        let output = talosctl.ask("members", node, &[])?;
        let members = Self::parse(&output.text());
        Ok(if output.success() && !members.is_empty() { Ok(members) } else { Err(reason(&output)) })
    }

    fn parse(table: &str) -> Vec<Self> {
        let member = |row: &str| {
            let cells: Vec<&str> = row.split_whitespace().collect();
            let first_url = cells.iter().position(|cell| cell.contains("://"))?;
            // Older versions leave out the zeros at the beginning of an id. A member that hasn't started has no name.
            let is_id = |cell: &&str| (8..=16).contains(&cell.len()) && cell.chars().all(|c| c.is_ascii_hexdigit());
            let id = cells[..first_url].iter().position(is_id)?;
            Some(Self {
                id: cells[id].to_owned(),
                name: cells[id + 1..first_url].join(" "),
                urls: cells[first_url..].join(" "),
                is_learner: cells.last() == Some(&"true"),
            })
        };
        table.lines().filter_map(member).collect()
    }
}

/// Reads the column of the log's position from `talosctl etcd status`.
fn parse_index(table: &str) -> Option<u64> {
    let mut rows = table.lines();
    let column = rows.find_map(|row| row.find("RAFT INDEX"))?;
    rows.next()?.get(column..)?.split_whitespace().next()?.parse().ok()
}

impl Node {
    fn ask(talosctl: &Talosctl, address: &str) -> Result<Self> {
        let mut node = Self { address: address.to_owned(), ..Self::default() };
        let service = match talosctl.service(address, "etcd")? {
            Ok(service) => service,
            Err(error) => return Ok(Self { error, ..node }),
        };
        match Member::list(talosctl, address)? {
            Ok(members) => node.members = Some(members),
            Err(error) => node.error = error,
        }
        if service.state == "Running" {
            node.index = parse_index(&talosctl.ask("status", address, &[])?.text()).unwrap_or_default();
            node.has_data = true;
        } else {
            let error = talosctl.ask("database", address, &[])?.stderr_text();
            node.has_data = !(error.contains("/var/lib/etcd") && error.contains("no such file or directory"));
        }
        Ok(Self { service: Some(service), ..node })
    }

    /// True if etcd waits for a bootstrap or for the other nodes.
    pub(crate) fn is_waiting_to_join(&self) -> bool {
        !self.has_data && self.service.as_ref().is_some_and(|service| service.state == "Preparing")
    }

    /// True if etcd hasn't been started, for a reason that isn't in its data.
    fn is_held_up(&self) -> bool {
        let Some(Service { state, event, .. }) = &self.service else { return false };
        match state.as_str() {
            "Running" | "Finished" => false,
            // Talos also shows "Waiting" between two starts of an etcd that keeps ending.
            "Waiting" => !event.contains("going to restart") && !event.starts_with("Health check"),
            // A node with data passes this state quickly, unless it can't pull etcd's image.
            "Preparing" => self.has_data,
            "Failed" => event.to_lowercase().contains("condition failed") || event.contains("pull image"),
            _ => true,
        }
    }
}

/// The health of etcd on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Health {
    Unreachable,
    /// The node has no data, and waits for a bootstrap or for the other nodes.
    Preparing,
    /// etcd doesn't run. The text is the state of its service.
    Stopped(String),
    NotMember,
    Learner,
    /// etcd runs, but fails its health check or has no leader. `index` is its last Raft entry, or 0 if unknown.
    Unhealthy {
        index: u64,
    },
    Healthy,
}

/// Completes a sentence that begins with "etcd".
impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable => f.write_str("doesn't answer"),
            Self::Preparing => f.write_str("waits for a bootstrap or for the others, without data"),
            Self::Stopped(state) => write!(f, "doesn't run: {state}"),
            Self::NotMember => f.write_str("isn't a member"),
            Self::Learner => f.write_str("is still learning"),
            Self::Unhealthy { index: 0 } => f.write_str("runs, but isn't healthy"),
            Self::Unhealthy { index } => write!(f, "runs, but isn't healthy, with data up to entry {index}"),
            Self::Healthy => f.write_str("is healthy"),
        }
    }
}

/// The answers of all nodes.
#[derive(Debug)]
pub(crate) struct Survey {
    pub(crate) nodes: Vec<Node>,
    /// Control-plane nodes that answer, but weren't named. They are only looked for if there's no leader.
    unnamed: Result<Vec<String>>,
}

impl Survey {
    pub(crate) fn take(talosctl: &Talosctl, addresses: &[String]) -> Result<Self> {
        let nodes = addresses.iter().map(|address| Node::ask(talosctl, address)).collect::<Result<_>>()?;
        let mut survey = Self { nodes, unnamed: Ok(Vec::new()) };
        if survey.members().is_none() {
            survey.unnamed = survey.find_unnamed(talosctl, addresses);
        }
        Ok(survey)
    }

    fn find_unnamed(&self, talosctl: &Talosctl, named: &[String]) -> Result<Vec<String>> {
        let mut candidates = Vec::new();
        for node in self.nodes.iter().filter(|node| node.service.is_some()) {
            let discovered = talosctl.discovered(&node.address)?;
            let others =
                discovered.into_iter().filter(|other| other.machine_type != "worker" && !other.is_among(named));
            candidates.extend(others.map(|other| other.addresses));
        }
        candidates.sort();
        candidates.dedup();
        let mut unnamed = Vec::new();
        for addresses in candidates {
            for address in addresses {
                if talosctl.tag(&address)?.is_ok() {
                    unnamed.push(address);
                    break;
                }
            }
        }
        Ok(unnamed)
    }

    /// Returns etcd's members, if a node knows a leader.
    pub(crate) fn members(&self) -> Option<&[Member]> {
        self.nodes.iter().find_map(|node| node.members.as_deref())
    }

    /// Returns the members that aren't among the nodes.
    pub(crate) fn other_members(&self) -> Vec<&Member> {
        let is_named = |member: &Member| self.nodes.iter().any(|node| member.is_at(&node.address));
        self.members().unwrap_or_default().iter().filter(|member| !is_named(member)).collect()
    }

    pub(crate) fn health(&self, node: &Node) -> Health {
        let Some(service) = &node.service else { return Health::Unreachable };
        match self.members().map(|members| members.iter().find(|member| member.is_at(&node.address))) {
            _ if node.is_waiting_to_join() => Health::Preparing,
            _ if service.state != "Running" => Health::Stopped(service.describe()),
            Some(None) => Health::NotMember,
            Some(Some(member)) if member.is_learner => Health::Learner,
            Some(Some(_)) if service.is_healthy && node.members.is_some() => Health::Healthy,
            _ => Health::Unhealthy { index: node.index },
        }
    }

    pub(crate) fn state(&self) -> State {
        let is_healthy = |node: &Node| self.health(node) == Health::Healthy;
        match self.members() {
            Some(_) if self.other_members().is_empty() && self.nodes.iter().all(is_healthy) => State::Well,
            Some(_) => State::Degraded,
            None if self.nodes.iter().all(|node| node.service.is_some() && !node.has_data) => State::Empty,
            None => State::Lost,
        }
    }

    /// Describes each node, and each member that isn't among them, in a line.
    pub(crate) fn describe(&self) -> String {
        let nodes = self.nodes.iter().map(|node| format!("{}: etcd {}", node.address, self.health(node)));
        let others = self.other_members().into_iter().map(|other| {
            let url = other.urls.split([' ', ',']).next().unwrap_or_default();
            format!("{} is a member, too, and wasn't named: {} {url}", other.id, other.name)
        });
        nodes.chain(others).collect::<Vec<_>>().join("\n")
    }

    pub(crate) fn require_an_answer(&self) -> Result<()> {
        match self.nodes.first() {
            Some(first) if self.nodes.iter().all(|node| node.service.is_none()) => {
                fail!("no control-plane node answers; {} says: {}", first.address, first.error)
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn require_all_answers(&self) -> Result<()> {
        self.require_an_answer()?;
        match self.nodes.iter().find(|node| node.service.is_none()) {
            Some(Node { address, error, .. }) => {
                conflict!("{address} does not answer: switch it on, or leave it out if it is gone for good ({error})")
            }
            None => Ok(()),
        }
    }

    /// Refuses if no node knows a leader, but that doesn't show that the quorum is lost.
    pub(crate) fn require_a_verdict(&self) -> Result<()> {
        if self.members().is_some() {
            return Ok(());
        }
        self.require_an_answer()?;
        // A recovery of nodes that are only cut off would make a second cluster.
        let unnamed = self.unnamed.clone().context("looking for further control-plane nodes")?;
        if !unnamed.is_empty() {
            conflict!(
                "these nodes know no etcd leader, but {} of the control plane answers, too, and may have one: name all \
                 control-plane nodes that answer",
                unnamed.join(", ")
            );
        }
        for node in &self.nodes {
            let (address, Some(service)) = (&node.address, &node.service) else { continue };
            if node.is_held_up() {
                let advice = match service.event.contains("time sync") {
                    true => "Let the node reach a time server: `talosctl get timeservers` names them",
                    false => "`talosctl service etcd` and `talosctl dmesg` say more",
                };
                conflict!(
                    "etcd hasn't started on {address}: {}. That is no lost quorum, and a wipe wouldn't help. {advice}",
                    service.describe()
                );
            }
            if service.state == "Running" && service.is_healthy {
                conflict!("etcd on {address} is healthy, but doesn't list its members ({}): try again", node.error);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const MEMBERS: &str = "\
NODE        ID                 HOSTNAME   PEER URLS                CLIENT URLS              LEARNER
10.0.0.11   6457a4e8ecba5c61   cp-1       https://10.0.0.11:2380   https://10.0.0.11:2379   false
10.0.0.11   7d3c4c7e8f9a1b2c   cp-2       https://10.0.0.12:2380   https://10.0.0.12:2379   false";
    const STATUS: &str = "\
NODE        MEMBER             DB SIZE   IN USE           LEADER             RAFT INDEX   RAFT TERM   LEARNER   ERRORS
10.0.0.11   6457a4e8ecba5c61   25 MB     18 MB (72.00%)   6457a4e8ecba5c61   123456       12          false     ";

    /// Returns the node 10.0.0.`last`, which has data and knows no leader.
    pub(crate) fn node(last: u8, state: &str, event: &str) -> Node {
        let service = Service { state: state.to_owned(), is_healthy: false, event: event.to_owned() };
        Node { address: format!("10.0.0.{last}"), service: Some(service), has_data: true, ..Node::default() }
    }

    /// Returns a healthy node of a cluster whose members are at 10.0.0.`lasts`.
    pub(crate) fn member(last: u8, lasts: &[u8]) -> Node {
        let table: Vec<String> = lasts.iter().map(|last| format!("{last:016} cp https://10.0.0.{last}:2380")).collect();
        let service = Service { state: "Running".to_owned(), is_healthy: true, event: String::new() };
        Node { service: Some(service), members: Some(Member::parse(&table.join("\n"))), ..node(last, "", "") }
    }

    pub(crate) fn survey<const N: usize>(nodes: [Node; N]) -> Survey {
        Survey { nodes: nodes.into(), unnamed: Ok(Vec::new()) }
    }

    #[test]
    fn the_tables_of_old_and_new_versions_are_read() {
        let rows = |table: &str| -> Vec<String> {
            Member::parse(table).iter().map(|it| format!("{} {} {}", it.id, it.name, it.is_learner)).collect()
        };
        assert_eq!(rows(MEMBERS), ["6457a4e8ecba5c61 cp-1 false", "7d3c4c7e8f9a1b2c cp-2 false"]);
        // Before 1.2, there is no column for learners, and an id may be shorter.
        let old = MEMBERS.replace("   false", "").replace(" 6457", " 57");
        assert_eq!(rows(&old)[0], "57a4e8ecba5c61 cp-1 false");
        assert_eq!(rows(&MEMBERS.replace("cp-2", "    ").replace("false", "true"))[1], "7d3c4c7e8f9a1b2c  true");
        assert_eq!((parse_index(STATUS), parse_index("")), (Some(123_456), None));
    }

    #[test]
    fn a_healthy_cluster_is_told_from_one_with_a_missing_member() {
        assert_eq!(survey([member(11, &[11, 12]), member(12, &[11, 12])]).state(), State::Well);
        assert_eq!(survey([member(11, &[11, 12]), Node { members: None, ..member(12, &[]) }]).state(), State::Degraded);
        let one = survey([member(11, &[11, 12])]);
        assert_eq!(one.state(), State::Degraded);
        assert!(one.describe().contains("0000000000000012 is a member, too"), "{}", one.describe());
    }

    #[test]
    fn an_etcd_that_has_not_started_is_no_lost_quorum() {
        let verdict = |state, event| survey([node(11, "Running", ""), node(12, state, event)]).require_a_verdict();
        assert!(verdict("Waiting", "Waiting for time sync").unwrap_err().message().contains("reach a time server"));
        for (state, event) in [
            ("Waiting", "Waiting for service \"cri\" to be \"up\""),
            ("Waiting", ""),
            ("Preparing", "Running pre state"),
            ("Failed", "Failed to run pre stage: failed to pull image \"etcd\""),
            ("Starting", "Starting service"),
        ] {
            assert!(verdict(state, event).unwrap_err().message().contains(event), "{state} {event}");
        }
        assert_eq!(verdict("Waiting", "Error running Containerd(etcd), going to restart forever: exit 2"), Ok(()));
        assert_eq!(verdict("Running", "Health check failed"), Ok(()));
        assert!(survey([Node { members: None, ..member(11, &[]) }]).require_a_verdict().is_err());
    }

    #[test]
    fn nodes_are_only_empty_if_all_say_so() {
        let empty = |state| Node { has_data: false, ..node(11, state, "") };
        assert_eq!(survey([empty("Preparing"), empty("Failed")]).state(), State::Empty);
        let silent = survey([empty("Preparing"), Node::default()]);
        assert_eq!((silent.state(), silent.require_all_answers().is_ok()), (State::Lost, false));
        assert!(survey([Node::default()]).require_a_verdict().is_err());
    }
}
