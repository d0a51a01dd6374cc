//! The judgement of `survey` and `prove-cluster`. The machine `nN` has the address 192.0.2.N.

use runbook_sdk::prelude::*;

use super::facts::Candidate;
use super::prove::count_servers;
use super::survey::{Existing, Survey, Wanted, choose_member};
use crate::members::DqliteMember;
use crate::nodes::{Node, Status};

const CHANNEL: &str = "1.32/stable";

fn ip(number: u8) -> String {
    format!("192.0.2.{number}")
}

fn node(number: u8, is_ready: bool) -> Node {
    Node { name: format!("n{number}"), address: ip(number), is_ready, is_control_plane: true, version: String::new() }
}

fn voter(number: u8, is_online: bool) -> DqliteMember {
    DqliteMember { endpoint: format!("{}:19001", ip(number)), ip: ip(number), is_voter: true, is_online }
}

fn fresh(number: u8) -> Candidate {
    let name = format!("n{number}");
    Candidate { host: name.clone(), hostname: name, addresses: vec![ip(number)], ..Candidate::default() }
}

fn in_state(number: u8, state: Status) -> Candidate {
    Candidate { snap: Some((CHANNEL.to_owned(), state)), ..fresh(number) }
}

fn running(number: u8, nodes: &[Node]) -> Candidate {
    Candidate { nodes: nodes.to_vec(), ..in_state(number, Status::Running) }
}

fn alone(number: u8, namespaces: &[&str]) -> Candidate {
    let namespaces = namespaces.iter().map(|&name| name.to_owned()).collect();
    Candidate { namespaces, ..running(number, &[node(number, true)]) }
}

fn dead(name: &str, address: u8) -> Wanted {
    Wanted { dead: name.to_owned(), dead_address: ip(address), ..Wanted::default() }
}

fn survey(candidates: &[Candidate], members: &[DqliteMember], wanted: Wanted) -> Result<Survey> {
    let wanted = Wanted { channel: CHANNEL.to_owned(), ..wanted };
    Existing { member: choose_member(candidates, &wanted.workers)?, members }.survey(candidates, &wanted)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T>, words: &str) {
    let error = result.unwrap_err();
    assert!(error.message().contains(words), "{error}");
}

#[test]
fn the_machine_with_something_to_lose_is_joined() {
    let member =
        |candidates: &[Candidate], workers: &[String]| choose_member(candidates, workers).unwrap().host.clone();
    assert_eq!(member(&[fresh(1), fresh(2)], &[]), "n1");
    assert_eq!(member(&[fresh(1), fresh(2)], &["n1".to_owned()]), "n2");
    assert_eq!(member(&[fresh(1), alone(2, &[]), alone(3, &["media"])], &[]), "n3");
    assert_eq!(member(&[alone(1, &["media"]), running(2, &[node(2, true), node(3, true)])], &[]), "n2");
}

#[test]
fn the_summary_names_what_restarts_and_what_is_deleted() {
    let old = Candidate { snap: Some(("1.31/stable".to_owned(), Status::Running)), ..alone(1, &["media"]) };
    let wanted = Wanted { workers: vec!["n3".to_owned()], ..Wanted::default() };
    let lines = [
        "n1 is upgraded from 1.31/stable to 1.32/stable: it restarts, and can't go back.",
        "n2 joins n1. Its own cluster is deleted.",
        "n3 gets MicroK8s 1.32/stable.",
        "n3 joins n1 as a worker.",
    ];
    assert_eq!(survey(&[old, alone(2, &[]), fresh(3)], &[], wanted).unwrap().summary, lines.join("\n"));
    assert_eq!(survey(&[alone(1, &[])], &[], Wanted::default()).unwrap().summary, "");
}

#[test]
fn a_machine_that_cannot_join_is_refused() {
    let ours = [node(1, true), node(2, true), node(3, true)];
    let named = |hostname: &str| Candidate { hostname: hostname.to_owned(), ..fresh(4) };
    let old = Candidate { snap: Some(("1.30/stable".to_owned(), Status::Running)), ..alone(4, &[]) };
    for (machine, words) in [
        (alone(4, &["media"]), "with pods in media"),
        (running(4, &[node(4, true), node(5, true)]), "different clusters"),
        (in_state(4, Status::Stopped), "its cluster is unknown"),
        (in_state(4, Status::Down(String::new())), "microk8s-recover"),
        (in_state(4, Status::Worker), "is a worker of a cluster"),
        (named("N4"), "capital letters"),
        (named("n1"), "the same host name"),
        (named("n2"), "has a node n2 already"),
        (Candidate { addresses: vec![ip(3)], ..fresh(4) }, "still lists a dead node"),
        (old, "skips a version"),
    ] {
        assert_refused(survey(&[running(1, &ours), machine], &[voter(3, false)], Wanted::default()), words);
    }
}

#[test]
fn a_dead_voter_counts_with_and_without_its_node() {
    let members = [voter(1, true), voter(2, true), voter(3, false)];
    let with_node = [running(1, &[node(1, true), node(2, true), node(3, false)]), fresh(4)];
    let without_node = [running(1, &[node(1, true), node(2, true)]), fresh(4)];
    assert_refused(survey(&with_node, &members, Wanted::default()), "dead=n3 and dead_address=192.0.2.3");
    assert_refused(survey(&without_node, &members, Wanted::default()), "a member at 192.0.2.3 that doesn't answer");
    for candidates in [&with_node, &without_node] {
        assert!(survey(candidates, &members, dead("n3", 3)).unwrap().has_dead_node);
        assert_refused(survey(candidates, &members, dead("n2", 2)), "n2 is alive");
        assert_refused(survey(candidates, &members, dead("n3", 2)), "is the address of n2");
    }
    assert_refused(survey(&with_node, &members, dead("n3", 9)), "n3 had the address 192.0.2.3");
    assert_refused(survey(&without_node, &[voter(3, true)], dead("n3", 3)), "its datastore answers");
    assert!(!survey(&without_node, &members[..2], dead("n3", 3)).unwrap().has_dead_node);
}

#[test]
fn a_stopped_node_is_started() {
    let candidates = [running(1, &[node(1, true), node(2, true), node(3, false)]), in_state(3, Status::Stopped)];
    assert_eq!(survey(&candidates, &[voter(3, false)], Wanted::default()).unwrap().summary, "n3 starts MicroK8s.");
}

#[test]
fn the_proof_needs_three_living_voters() {
    let expected = [1, 2, 3].map(|number| (format!("n{number}"), vec![ip(number)]));
    let nodes = [1, 2, 3].map(|number| node(number, true));
    let with = |third: DqliteMember| count_servers(&expected, &nodes, &[voter(1, true), voter(2, true), third]);
    assert_eq!(with(voter(3, true)).unwrap(), 3);
    assert_refused(with(voter(3, false)), "192.0.2.3 doesn't answer");
    assert_refused(with(voter(4, true)), "n3 is in the control plane, but isn't a member");
    assert_refused(with(DqliteMember { is_voter: false, ..voter(3, true) }), "2 of the 3 voters");
    assert_refused(count_servers(&expected, &nodes, &[]), "0 of the 3 voters");
    assert_refused(count_servers(&expected, &nodes[..2], &[]), "no node n3");
    assert_refused(count_servers(&expected[..1], &[node(1, false)], &[]), "n1 isn't ready");
}
