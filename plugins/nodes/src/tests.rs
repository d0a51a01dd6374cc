//! The judgement of `check` and `prove`. The node `nN` has the address 192.0.2.N, and is the host `hN`.

use runbook_sdk::prelude::*;

use crate::check::{Checked, check};
use crate::prove::require_back;
use crate::survey::{Host, Node, Survey, assign};
use crate::voters::{Member, of_labels, of_members};

fn host(number: u8, serves: Option<&str>) -> Host {
    let (name, hostname) = (format!("h{number}"), format!("n{number}"));
    Host { name, hostname, boot_id: "2".to_owned(), serves: serves.map(str::to_owned), ..Host::default() }
}

fn node(number: u8, roles: &[&str]) -> Node {
    let labels: serde_json::Map<_, _> =
        roles.iter().map(|role| (format!("node-role.kubernetes.io/{role}"), json!("true"))).collect();
    Node::read(&json!({
        "metadata": { "name": format!("n{number}"), "labels": labels },
        "status": {
            "addresses": [{ "type": "InternalIP", "address": format!("192.0.2.{number}") }],
            "conditions": [{ "type": "Ready", "status": "True" }],
            "nodeInfo": { "bootID": "2", "kubeletVersion": "v1.33.2+k3s1" },
        },
    }))
}

/// Builds a k3s cluster with a letter for each node: a `w`orker, a `v`oting server, one whose API server is `d`own, a
/// `s`erver on an external database, or a node with only `e`tcd.
fn k3s(letters: &str) -> Survey {
    let machine = |(letter, number)| match letter {
        'v' => (node(number, &["control-plane", "etcd"]), host(number, Some("k3s"))),
        'd' => (node(number, &["control-plane", "etcd"]), host(number, None)),
        's' => (node(number, &["control-plane"]), host(number, Some("k3s"))),
        'e' => (node(number, &["etcd"]), host(number, None)),
        _ => (node(number, &[]), host(number, None)),
    };
    let (nodes, hosts) = letters.chars().zip(1..).map(machine).unzip();
    let nodes = assign(nodes, hosts).unwrap();
    Survey { voters: of_labels(&nodes), nodes }
}

fn check_all(survey: &Survey, allow_outage: bool) -> Result<Checked> {
    let hosts: Vec<String> = survey.nodes.iter().flat_map(|node| &node.host).map(|host| host.name.clone()).collect();
    check(survey, &hosts, allow_outage)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T>, words: &str) {
    let error = result.unwrap_err();
    assert!(error.message().contains(words), "{error}");
}

#[test]
fn workers_do_not_count_as_voters() {
    let checked = check_all(&k3s("wwvvvww"), false).unwrap();
    assert_eq!(checked.summary, "The datastore has 3 of 3 voters healthy, and needs 2.");
    let order: Vec<&str> = checked.nodes.iter().map(|node| node.host.as_str()).collect();
    assert_eq!(order, ["h3", "h4", "h5", "h1", "h2", "h6", "h7"]);
    assert_refused(check_all(&k3s("vvdwwww"), true), "Without n1, too few would be left: bring back or replace n3");
    assert_refused(check_all(&k3s("vvw"), true), "add a third voter");
    assert!(check_all(&k3s("vve"), false).is_ok());
    assert_eq!(check_all(&k3s("ssw"), false).unwrap().summary, "No node votes in the datastore.");
}

#[test]
fn the_only_server_goes_down_only_if_that_is_allowed() {
    for letters in ["v", "vw", "sww", "vee"] {
        assert!(check_all(&k3s(letters), true).unwrap().summary.contains("n1 has the only API server"));
        assert_refused(check_all(&k3s(letters), false), "without n1, no API server would be left");
    }
    assert_refused(check(&k3s("vdeee"), &["h1".to_owned()], true), "no healthy API server would be left");
}

#[test]
fn a_sick_or_unknown_node_is_refused() {
    assert_refused(check_all(&k3s("vvvvd"), true), "the API server of n5 isn't ready");
    assert_eq!(check(&k3s("dvvvv"), &["h2".to_owned()], false).unwrap().observer, "h3");
    assert_refused(check(&k3s("vvv"), &["h9".to_owned()], true), "h9 isn't the host of any");
}

#[test]
fn a_member_without_a_node_counts() {
    let member = |number: u8, votes, answers| Member { address: format!("192.0.2.{number}"), votes, answers };
    let nodes = k3s("sss").nodes;
    let members = [member(1, true, true), member(2, true, true), member(3, false, true), member(9, true, false)];
    let voters = of_members(&members, &nodes, |node| node.is_server).unwrap();
    assert_refused(of_members(&members[1..], &nodes, |node| node.is_server), "no member at an address of n1");
    let survey = Survey { nodes, voters };
    assert_refused(check_all(&survey, true), "bring back or replace 192.0.2.9");
    assert!(check(&survey, &["h3".to_owned()], false).is_ok());
}

#[test]
fn a_host_finds_its_node_whatever_the_inventory_calls_it() {
    let nodes = || vec![node(1, &[]), node(2, &[]), node(3, &[])];
    let hosts = vec![
        Host { name: "n2".to_owned(), ..host(1, None) },
        Host { addresses: vec!["192.0.2.2".to_owned()], ..host(8, None) },
        Host { name: "n3".to_owned(), ..host(9, None) },
    ];
    let names: Vec<String> = assign(nodes(), hosts).unwrap().into_iter().map(|node| node.host.unwrap().name).collect();
    assert_eq!(names, ["n2", "h8", "n3"]);
    assert_refused(assign(nodes(), vec![host(1, None), host(1, None)]), "both seem to be the node n1");
}

#[test]
fn the_proof_fails_until_all_of_a_node_is_back() {
    let with = |damage: fn(&mut Survey)| {
        let mut survey = k3s("vvv");
        damage(&mut survey);
        require_back(&survey, "h1", "1.33/stable")
    };
    assert!(with(|_| ()).is_ok());
    assert_refused(with(|it| it.nodes[0].boot_id = "1".to_owned()), "hasn't reported since the machine has booted");
    assert_refused(with(|it| it.nodes[0].is_ready = false), "n1 isn't ready");
    assert_refused(with(|it| it.voters[0].is_healthy = false), "n1 doesn't vote");
    assert_refused(with(|it| it.nodes[0].version = "v1.32.9".to_owned()), "runs Kubernetes v1.32.9");
    assert_refused(require_back(&k3s("dvv"), "h1", ""), "the API server of n1 isn't ready");
}
