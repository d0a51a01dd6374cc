//! `runbooks/kubeadm-ha.toml` with the real kubeadm, kubelet, etcd, containerd and keepalived, and any machine may fail.

use std::process::Stdio;

use runbook_tests::{tests_dir, wait_until};

use crate::house::{House, SOON};

/// The lab's stand-in for GitHub has this release of the Gateway API. Kubernetes has the runbook's default version.
const VERSIONS: [&str; 2] = ["--var", "gateway=lab"];

/// Runs `runbook` to its end. That takes longer than other runs of tests may: three nodes share this computer's processors.
fn run(house: &House, args: &[String]) -> String {
    let mut command = house.env.command(&args.iter().map(String::as_str).collect::<Vec<_>>());
    let output = command.stderr(Stdio::inherit()).output().expect("it is built");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{args:?}: {said}");
    said
}

fn exec(house: &House, file: &str, more: &[&str]) -> String {
    run(house, &house.args("exec", file, more))
}

/// Makes the cluster, once.
fn make(house: &House) {
    exec(house, "kubeadm-ha.toml", &VERSIONS);
    let again = exec(house, "kubeadm-ha.toml", &VERSIONS);
    assert!(again.contains(" 0 changed,"), "{again}");
}

/// Machines on which containers can run. The network plugin and its page on GitHub are stand-ins.
fn machines() -> House {
    let house = House::of(3, "kubeadm-lab/packages", true);
    let part =
        |name: &str| std::fs::read(tests_dir().join("kubeadm-lab").join(name)).expect("it is part of the project");
    let names = ["h1", "h2", "h3"];
    let etcdctl = tests_dir().join("../plugins/kubeadm/scripts/etcdctl.sh");
    let etcdctl = std::fs::read(etcdctl).expect("it is part of the project");
    house.on_all(&names, |name| {
        let host = house.lab.host(name);
        host.machine().put("/srv/etcdctl", &etcdctl, 0o644);
        host.machine().put("/srv/machine", part("machine"), 0o755);
        host.machine().put("/usr/local/bin/cilium", part("cilium"), 0o755);
        format!(
            "dpkg --purge --force-depends etcd-client > /dev/null 2>&1\n/srv/machine {name} {} /srv/packages",
            host.root().display()
        )
    });
    house
}

/// All nodes are ready, and all members of etcd vote: a host says so. A node counts as ready for 50 seconds after it was switched off.
fn is_whole(house: &House, host: &str) -> bool {
    let line = "k='kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout 10s'\n\
                [ \"$($k get nodes --no-headers | grep -cw Ready)\" = 3 ] && sh -c \"$(cat /srv/etcdctl)\" run '' endpoint health --cluster && echo whole; true";
    house.sh(host, line).ends_with("whole")
}

/// Switches each machine off and on again. Meanwhile, the cluster can be written to at the shared address.
fn survives_each(house: &mut House, control: &[&str]) {
    for off in ["h1", "h2", "h3"] {
        let other = control.iter().find(|host| **host != off).expect("there are several");
        house.switch_off(off);
        house.works(other);
        house.switch_on(off);
        wait_until("the cluster is whole again", SOON, || is_whole(house, other));
    }
}

#[test]
#[ignore = "it takes minutes, and a Kubernetes: cargo xtask soak kubeadm"]
fn any_of_three_machines_may_be_switched_off() {
    let mut house = machines();
    house.has(&["h1", "h2", "h3"], &[]);
    make(&house);
    survives_each(&mut house, &["h1", "h2", "h3"]);
}

#[test]
#[ignore = "it takes minutes, and a Kubernetes: cargo xtask soak kubeadm"]
fn with_a_worker_that_votes_any_machine_may_be_switched_off() {
    let mut house = machines();
    house.has(&["h1", "h2"], &["h3"]);
    make(&house);
    exec(&house, "etcd-third-member.toml", &["--var", "worker=h3"]);
    exec(
        &house,
        "node-failure-drill.toml",
        &["--var", "node=h1", "--var", "seconds=40", "--var", "allowed=60", "--yes"],
    );
    survives_each(&mut house, &["h1", "h2"]);
}

#[test]
#[ignore = "it takes minutes, and a Kubernetes: cargo xtask soak kubeadm"]
fn a_machine_that_loses_its_power_while_it_joins_joins_afterwards() {
    let mut house = machines();
    house.has(&["h1", "h2", "h3"], &[]);
    let args = house.args("exec", "kubeadm-ha.toml", &VERSIONS);
    let running = house.env.start(&args.iter().map(String::as_str).collect::<Vec<_>>());
    // etcd counts it already, and it has no data yet.
    let manifest = "/etc/kubernetes/manifests/etcd.yaml";
    wait_until("h3 joins", 2 * SOON, || house.lab.host("h3").path(manifest).exists());
    house.switch_off("h3");
    drop(running);
    house.switch_on("h3");
    // Nobody but a person can say what became of it.
    house.env.run(&["resume"]).code(5);
    let id = house.env.last_run().file_name().expect("it has a name").to_string_lossy().into_owned();
    house.env.run(&["resolve", &id, "joined", "--host", "h3", "--not-done"]).ok();
    run(&house, &["resume".to_owned()]);
    wait_until("the cluster is whole", SOON, || is_whole(&house, "h1"));
}
