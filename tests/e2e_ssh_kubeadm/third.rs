//! `runbooks/etcd-third-member.toml` and `runbooks/node-failure-drill.toml`: any machine may fail, and a drill shows it.

use runbook_tests::wait_until;

use crate::house::{House, SOON};

const THIRD: &str = "etcd-third-member.toml";
const DRILL: &str = "node-failure-drill.toml";

/// Prints "yes" if all members are healthy.
const HEALTHY: &str = "ETCDCTL_API=3 etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt \
                       --cert=/etc/kubernetes/pki/etcd/server.crt --key=/etc/kubernetes/pki/etcd/server.key \
                       endpoint health --cluster > /dev/null 2>&1 && echo yes; true";

/// Returns a command that raises or clears the alarm of a full database.
fn set_alarm(action: &str) -> String {
    format!(
        "cd /etc/kubernetes/pki/etcd; curl -fsS --noproxy '*' --cacert ca.crt --cert server.crt --key server.key \
         https://127.0.0.1:2379/v3/maintenance/alarm -d '{{\"action\":\"{action}\",\"memberID\":1,\"alarm\":\"NOSPACE\"}}'"
    )
}

fn all_vote(house: &House) -> bool {
    house.members("h1") == ["h1", "h2", "h3"].map(|name| (name.to_owned(), true))
}

#[test]
fn with_a_third_vote_any_machine_may_be_switched_off() {
    let mut house = House::with_cluster(3, &["h1", "h2"], &["h3"]);
    house.has(&["h2", "h1"], &["h3"]);
    let drill = ["--var", "node=h2", "--yes"];
    let words = "2 of 2 voters healthy, and needs 2. Without h2, too few would be left";
    house.run("exec", DRILL, &drill).code(1).stderr_has(words);
    house
        .run("exec", THIRD, &["--var", "worker=h2"])
        .code(1)
        .stderr_has("h2 is in the control plane, and votes already");

    let third = ["--abandon", "--var", "worker=h3"];
    house.run("exec", THIRD, &third).ok();
    assert!(all_vote(&house));
    house.run("exec", THIRD, &third).ok().stdout_has(" 0 changed,");

    // Three healthy members are no proof while etcd refuses writes.
    house.sh("h1", &set_alarm("ACTIVATE"));
    house.run("exec", THIRD, &third).code(1).stderr_has("etcd refuses writes");
    house.sh("h1", &set_alarm("DEACTIVATE"));

    for (off, other) in [("h1", "h2"), ("h2", "h1"), ("h3", "h2")] {
        house.switch_off(off);
        house.works(other);
        house.switch_on(off);
        wait_until("all are healthy again", SOON, || house.sh(other, HEALTHY) == "yes");
    }

    // After an upgrade of the others, its etcd has to restart: not while another vote is missing.
    let old = house.sh("h3", "pidof etcd");
    house.sh("h3", "sed -i 's/etcd:3.6.5-0/etcd:3.6.4-0/' /etc/kubernetes/manifests/etcd.yaml");
    wait_until("it has another version", SOON, || {
        house.sh("h3", "pidof etcd; true") != old && house.sh("h1", HEALTHY) == "yes"
    });
    house.switch_off("h2");
    house.has(&["h1"], &["h3"]);
    house.run("exec", THIRD, &third).code(1).stderr_has("h3 has to restart its etcd");
    assert!(house.sh("h3", "cat /etc/kubernetes/manifests/etcd.yaml").contains("etcd:3.6.4-0"));
}

#[test]
fn a_drill_measures_what_survives() {
    let house = House::with_cluster(3, &["h1", "h2", "h3"], &[]);
    house.has(&["h1", "h2", "h3"], &[]);
    // Nothing begins with a service that is down already, or without an answer.
    let typo = format!("services=[\"http://{}:1/\"]", house.lab.host("h2").address());
    house
        .run("exec", DRILL, &["--var", "node=h1", "--var", &typo, "--yes"])
        .code(1)
        .stderr_has("even before the drill");
    house.run("exec", DRILL, &["--abandon", "--var", "node=h1"]).code(2).stderr_has("watch");
    assert_eq!(house.sh("h1", "ls /var/tmp | grep -c drill; true"), "0");
    // h1 has the shared address.
    let drill = ["--var", "node=h1", "--var", "seconds=40", "--var", "allowed=60", "--approve", "watch=yes"];
    house.run("exec", DRILL, &[&drill[..], &["--abandon"]].concat()).ok();
    let said = house.env.run(&["show", "--json"]).ok();
    said.stdout_has("the machine was away for ")
        .stdout_has("the API server was away for ")
        .stdout_has("home/chime had no replica left");
    wait_until("the address is on one machine", SOON, || house.holders().len() == 1);
    assert!(all_vote(&house));
}

#[test]
fn a_machine_that_was_switched_off_comes_back() {
    let mut house = House::with_cluster(3, &["h1", "h2", "h3"], &[]);
    house.has(&["h1", "h2", "h3"], &[]);
    // This service runs only on the machine that is switched off.
    let service = format!("https://{}:6443/readyz", house.lab.host("h3").address());
    let services = format!("services=[{service:?}]");
    let drill =
        ["exec", DRILL, "--var", "node=h3", "--var", "power=true", "--var", "seconds=20", "--var", &services, "--yes"];
    let running = house.env.start(&drill);
    wait_until("it is off", SOON, || house.lab.host("h3").machine().processes().is_empty());
    house.switch_off("h3");
    let report = "ls /var/tmp/*-node-failure-drill-????/report > /dev/null 2>&1 && echo yes; true";
    wait_until("the others were watched", SOON, || house.sh("h1", report) == "yes");
    house.switch_on("h3");
    // The drill fails, and the machine is back all the same.
    running.wait().code(1).stderr_has(&format!("{service} was away for ")).stderr_has("wasn't back at the end");
    wait_until("it votes again", SOON, || all_vote(&house));
}

#[test]
fn a_vote_is_given_once_although_the_laptop_dies_on_the_way() {
    let house = House::with_cluster(3, &["h1", "h2"], &["h3"]);
    house.has(&["h1", "h2"], &["h3"]);
    house.env.cut_and_resume(&["exec", THIRD, "--var", "worker=h3"], "voted");
    assert!(all_vote(&house));
    house.run("exec", THIRD, &["--var", "worker=h3"]).ok().stdout_has(" 0 changed,");
    // As it was before.
    let runs = house.env.run(&["runs", "--json"]).ok().stdout;
    let first: serde_json::Value = serde_json::from_str(runs.lines().last().unwrap_or_default()).expect("a run");
    house.env.run(&["undo", first["run"].as_str().unwrap_or_default()]).ok();
    assert_eq!(house.members("h1").len(), 2);
    // The data of the removed member are kept, and not in the way of a new one.
    assert!(house.sh("h3", "ls /var/lib").contains("etcd.undone-"));
    house.run("exec", THIRD, &["--var", "worker=h3"]).ok();
    assert!(all_vote(&house));
}
