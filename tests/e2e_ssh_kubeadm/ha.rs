//! `runbooks/kubeadm-ha.toml`: fresh machines become a cluster, and any of them may fail.

use runbook_tests::wait_until;
use rustix::process::Signal;

use crate::house::{House, SOON, shipped};

const RUNBOOK: &str = "kubeadm-ha.toml";

#[test]
fn fresh_machines_become_a_control_plane_behind_one_address() {
    let mut house = House::new(3);
    house.has(&["h2", "h1", "h3"], &[]);
    house.run("plan", RUNBOOK, &[]).ok().stdout_has("begin a cluster").stdout_has("join the cluster of h1");
    house.run("exec", RUNBOOK, &[]).ok();
    house.assert_secrets_stay();
    // Cilium's own choice is all of 10.0.0.0/8, which many networks at home are part of.
    assert!(house.sh("h1", "grep '^cilium install' /var/log/kube-calls").contains("PodCIDRList={10.244.0.0/16}"));
    let all = ["h1", "h2", "h3"].map(|name| (name.to_owned(), true));
    assert_eq!(house.members("h1"), all);
    house.run("exec", RUNBOOK, &[]).ok().stdout_has(" 0 changed,");

    // The one that has the address is switched off.
    wait_until("one machine has the address", SOON, || house.holders().len() == 1);
    let holder = house.holders().remove(0);
    house.switch_off(&holder);
    let other = ["h1", "h2", "h3"].into_iter().find(|host| *host != holder).expect("there are three");
    house.works(other);
    let taints = format!("kubectl get node {other} --output 'jsonpath={{.spec.taints[*].key}}'");
    assert_eq!(house.sh(other, &taints), "", "it runs pods");
}

#[test]
fn a_cluster_that_is_down_gets_no_second_one_beside_it() {
    let house = House::with_cluster(3, &["h1", "h2"], &[]);
    house.has(&["h3", "h2", "h1"], &[]);
    house.sh("h2", "systemctl stop kubelet");
    let words = "there is a cluster already, and no API server answers: h1 has /etc/kubernetes/admin.conf";
    house.run("exec", RUNBOOK, &[]).code(1).stderr_has(words);
    assert!(!house.lab.host("h3").path("/etc/kubernetes").exists());
    house.sh("h2", "systemctl start kubelet");
    wait_until("both vote again", SOON, || House::answers(&house.address()));
    // Somebody who lists the new machine alone gets no second one, either.
    house.has(&["h3"], &[]);
    house.run("exec", RUNBOOK, &["--abandon"]).code(1).stderr_has("a cluster answers at ");
    house.has(&["h3", "h2", "h1"], &[]);
    // Leftovers and the name of another machine are refused before anything is installed.
    house.sh("h3", "mkdir -p /var/lib/etcd/member");
    house.run("exec", RUNBOOK, &["--abandon"]).code(1).stderr_has("h3 has data of another cluster");
    house.sh("h3", "rm -r /var/lib/etcd; echo 127.0.1.1 h2 >> /etc/hosts; hostname h2");
    house.run("exec", RUNBOOK, &["--abandon"]).code(1).stderr_has("both have the host name h2");
    house.sh("h3", "hostname h3");
    assert!(!house.lab.host("h3").path("/usr/share/kubeadm").exists());
    // Machines that are in the cluster stay as they are.
    let out = house.run("exec", RUNBOOK, &["--abandon"]).ok();
    let changed: Vec<&str> =
        out.stderr.lines().filter(|line| line.starts_with("~ ") && !line.contains(" on h3 ")).collect();
    assert_eq!(changed, Vec::<&str>::new(), "{out}");
    assert_eq!(house.members("h1").len(), 3);
}

#[test]
fn nobody_joins_while_a_vote_is_missing() {
    let mut house = House::with_cluster(4, &["h1", "h2", "h3"], &[]);
    house.switch_off("h3");
    house.works("h1");
    house.has(&["h4", "h1", "h2"], &[]);
    let out = house.run("exec", RUNBOOK, &[]).code(1);
    // etcd knows first; Kubernetes takes a while to call the node not ready.
    let reasons = ["h3 of the control plane is not ready", "2 of 3 members of etcd are healthy"];
    assert!(reasons.iter().any(|reason| out.stderr.contains(reason)), "{out}");
    assert_eq!(house.members("h1").len(), 3);
    assert!(!house.lab.host("h4").path("/usr/share/kubeadm").exists(), "it's refused before anything is installed");
}

#[test]
fn it_needs_a_yes_and_a_free_address_and_number() {
    let house = House::new(2);
    house.has(&["h1"], &[]);
    let address = house.address();
    // Without a yes, the machine stays as it is.
    let args = house.args("exec", RUNBOOK, &[]);
    let unanswered: Vec<&str> = args.iter().map(String::as_str).filter(|word| *word != "--yes").collect();
    let state = || house.sh("h1", "ls /etc/apt/sources.list.d; systemctl show --property=InvocationID containerd");
    let before = state();
    house.env.run(&unanswered).code(2).stderr_has("agreed");
    assert_eq!(state(), before);

    let pods = ["--var", "pods=198.18.0.0/15"];
    house.run("exec", RUNBOOK, &pods).code(1).stderr_has("pods would get 198.18.0.0/15: choose other addresses");
    house.sh("h2", &format!("ip addr add {address}/24 dev eth0"));
    house.run("exec", RUNBOOK, &["--abandon"]).code(1).stderr_has(&format!("{address} belongs to somebody"));
    let other = "vrrp_instance x {\n interface eth0\n virtual_router_id 101\n priority 1\n virtual_ipaddress {\n 198.18.250.7\n }\n}\n";
    house.lab.host("h2").machine().put("/etc/keepalived/keepalived.conf", other, 0o644);
    house.sh("h2", &format!("ip addr del {address}/24 dev eth0; systemctl start keepalived"));
    wait_until("it announces its number", SOON, || house.sh("h2", "ip -o addr").contains(" 198.18.250.7/"));
    house.run("exec", RUNBOOK, &["--abandon"]).code(1).stderr_has("another keepalived has the number 101");
    assert_eq!(state(), before);
}

#[test]
fn a_machine_joins_although_it_failed_to_before() {
    let house = House::with_cluster(2, &["h1"], &[]);
    house.has(&["h1", "h2"], &[]);
    // containerd watches this folder.
    let folder = || house.sh("h2", "mkdir -p /etc/cni/net.d; stat -c %i /etc/cni/net.d");
    let watched = folder();
    house.sh("h2", "touch /srv/old-kubeadm");
    let args = house.args("exec", RUNBOOK, &[]);
    let running = house.env.start(&args.iter().map(String::as_str).collect::<Vec<_>>());
    // The cluster has its node, and it has no vote yet.
    wait_until("h2 joins", SOON, || house.lab.host("h2").path("/etc/kubernetes/kubelet.conf").exists());
    house.sh("h2", "pkill -x kubeadm");
    running.wait().code(1).stderr_has("x joined on h2");
    // A newer kubeadm breaks off when etcd has its member, and the cluster doesn't know the node yet.
    house.sh("h2", "rm /srv/old-kubeadm");
    let running = house.env.start(&["resume"]);
    let joins = || house.sh("h2", "grep -c '^kubeadm join' /var/log/kube-calls") == "2";
    wait_until("h2 joins again", SOON, || joins() && house.members("h1").len() == 2);
    house.sh("h2", "pkill -x kubeadm");
    running.wait().code(1).stderr_has("remove what is left of an attempt that broke off");
    house.env.run(&["resume"]).ok().stderr_has("remove the vote of an attempt that broke off");
    assert_eq!(folder(), watched);
    assert_eq!(house.members("h1").len(), 2);
}

#[test]
fn it_goes_on_although_the_laptop_dies_on_the_way() {
    let house = House::new(2);
    house.has(&["h1"], &["h2"]);
    // In the middle of `kubeadm init`, and again in the middle of `kubeadm join`.
    let mut args = house.args("exec", RUNBOOK, &[]);
    for (host, command) in [("h1", "kubeadm init"), ("h2", "kubeadm join")] {
        let running = house.env.start(&args.iter().map(String::as_str).collect::<Vec<_>>());
        let line = format!("grep -c '^{command}' /var/log/kube-calls; true");
        wait_until(command, SOON, || house.sh(host, &line) == "1");
        running.signal(Signal::KILL);
        drop(running);
        args = vec!["resume".to_owned()];
    }
    house.env.run(&["resume"]).ok();
    house.assert_secrets_stay();
    house.works("h1");
    house.run("exec", RUNBOOK, &[]).ok().stdout_has(" 0 changed,");

    // The proof fails if keepalived is down, and if the address leads to the API server of another cluster.
    let address = house.address();
    house.sh("h1", &format!("systemctl stop keepalived; ip addr add {address}/32 dev eth0"));
    house.sh(
        "h2",
        "cd /etc/kubernetes/pki; openssl req -x509 -newkey ed25519 -nodes -subj /CN=x -keyout x.key -out ca.crt",
    );
    let text = shipped(RUNBOOK);
    let (head, _) = text.split_once("[[step]]").expect("it has steps");
    let (_, proof) = text.rsplit_once("[[step]]").expect("it has steps");
    let proof = proof.replace("{{ steps.seen.outputs.first }}", "h1");
    house.env.write("proof.toml", format!("{head}[[step]]{proof}with.timeout = \"1s\"\n"));
    let out = house.run("exec", "proof.toml", &["--var", &format!("address={address}")]);
    let out = out.code(1).stderr_has("keepalived doesn't run");
    out.stderr_has(&format!("no ready API server of its cluster answers at {address}"));
}
