//! `runbooks/microk8s-ha.toml` and `runbooks/rolling-upgrade.toml`: machines become one cluster, get their updates, and a
//! new one takes the place of a dead one. The members of the datastore are those of a real dqlite.

use std::path::PathBuf;

use runbook_tests::{
    LOGIN_FREE, MachineSpec, Outcome, Renderer, SshHost, SshLab, System, TestEnv, apiserver_binds, tests_dir,
};
use serde_json::json;

/// One package has an update. Installing it runs /srv/mishap, if that exists.
const APT: &str = r#"#!/bin/sh
case "$*" in
*--simulate*dist-upgrade) [ -e /srv/upgraded ] || echo 'Inst runc [1.1] (1.2 Debian:12)' ;;
*--simulate*) ;;
*dist-upgrade) touch /srv/upgraded; hostname >> /srv/house/upgrades; [ ! -e /srv/mishap ] || sh /srv/mishap ;;
esac
"#;

/// Machines on a LAN, with stand-ins that form clusters as the real ones do.
struct House {
    lab: SshLab,
    env: TestEnv,
    shared: PathBuf,
}

impl House {
    fn new(machines: usize) -> Self {
        let env = TestEnv::new();
        let shared = env.dir().join("house");
        std::fs::create_dir(&shared).expect("a fresh directory can be written to");
        let binds = [apiserver_binds(), vec![(shared.clone(), "/srv/house".into())]].concat();
        let spec = MachineSpec { binds, ..System::Debian12.into() };
        let lab = SshLab::start_on_lan_as(machines, Renderer::Ifupdown, &spec);
        let standin = |name: &str| std::fs::read(tests_dir().join("standins").join(name)).expect("it is ours");
        for host in lab.hosts() {
            host.machine().put("/snap/bin/microk8s", standin("house/microk8s"), 0o755);
            host.machine().put("/usr/local/bin/snap", standin("house/microk8s"), 0o755);
            host.machine().put("/usr/local/bin/dqlite-member", standin("dqlite/microk8s"), 0o755);
            host.machine().put("/snap/microk8s/current/bin/dqlite", standin("dqlite/dqlite"), 0o755);
            host.machine().put("/etc/dqlite-member", format!("address={}\n", host.address()), 0o644);
            host.machine().put("/usr/bin/apt-get", APT, 0o755);
            // sudo waits for a name server if the name isn't in /etc/hosts.
            let name = "hostname $0 && echo 127.0.1.1 $0 >> /etc/hosts";
            assert!(host.run(&["sh", "-c", name, host.name()]).status.success());
            let about = json!({ "address": host.address() });
            std::fs::write(shared.join(format!("{}.json", host.name())), about.to_string()).expect("it can be written");
        }
        for file in ["microk8s-ha.toml", "rolling-upgrade.toml", "rolling-upgrade/node.toml"] {
            env.write(
                file,
                // The upgrades begin with an earlier version.
                std::fs::read_to_string(tests_dir().join("../runbooks").join(file))
                    .expect("it is shipped")
                    .replace("1.35/stable", "1.32/stable"),
            );
        }
        Self { lab, env, shared }
    }

    /// Gives the cluster of the first machine the real API server. That takes seconds, so tests that are about the snap or the journal go without.
    fn start_apiserver(&self) {
        let host = self.lab.host("h1");
        let output = host.run(&["/opt/house/apiserver", "microk8s", &host.address().to_string(), "/srv/house/h1.api"]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    fn sh(&self, host: &str, line: &str) -> String {
        let output = self.lab.host(host).run(&["sh", "-ec", line]);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Returns the members that dqlite itself lists, as "h1 voter".
    fn members(&self) -> Vec<String> {
        let listed = self.sh("h1", &format!("dqlite --servers {}:19001 demo .cluster", self.lab.host("h1").address()));
        let member = |host: &SshHost| {
            let role = listed.split(&format!("|{}:19001|", host.address())).nth(1)?.lines().next()?;
            Some(format!("{} {role}", host.name()))
        };
        self.lab.hosts().iter().filter_map(member).collect()
    }

    /// Runs a copy of a runbook that waits only a second where it would wait for some minutes.
    fn run_impatiently(&self, file: &str, minutes: &str, args: &[&str]) -> Outcome {
        let text = std::fs::read_to_string(self.env.work().join(file)).expect("it was written");
        assert!(text.contains(&format!("timeout = {minutes:?}")));
        self.env.write(file, text.replace(&format!("timeout = {minutes:?}"), "timeout = \"1s\""));
        let outcome = self.env.run(args);
        self.env.write(file, text);
        outcome
    }

    /// Puts these hosts into the inventory.
    fn has(&self, hosts: &[&str]) {
        self.has_with_workers(hosts, &[]);
    }

    fn has_with_workers(&self, hosts: &[&str], workers: &[&str]) {
        let host = |name: &&str| {
            let host = self.lab.host(name);
            format!(
                "[hosts.{name}]\naddress = \"{}\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = {:?}\nhost_key = \"{}\"\nlabels = [\"microk8s\", \"nodes\"]\n{}",
                host.address(),
                self.lab.identity(),
                host.fingerprint(),
                if workers.contains(name) { "vars = { worker = true }\n" } else { "" }
            )
        };
        self.env.write("hosts.toml", hosts.iter().map(host).collect::<String>());
    }

    fn nodes(&self, host: &str) -> Vec<String> {
        let output = self.lab.host(host).run(&["/snap/bin/microk8s", "kubectl", "get", "nodes", "--output", "name"]);
        String::from_utf8_lossy(&output.stdout).lines().map(|line| line.replace("node/", "")).collect()
    }

    fn dies(&mut self, host: &str) {
        std::fs::write(self.shared.join(format!("{host}.off")), "").expect("it can be written");
        self.sh(host, "/usr/local/bin/dqlite-member power-cut");
        // The kernel of the lab answers for machines that are off.
        assert!(self.lab.host(host).run(&["ip", "link", "set", "eth0", "down"]).status.success());
    }
}

const RUN: [&str; 5] = ["exec", "--abandon", "microk8s-ha.toml", "--approve", "begin"];
const APPROVALS: [&str; 4] = ["--approve", "fenced=it is off", "--approve", "removed"];

#[test]
fn a_cluster_grows_and_replaces_a_dead_node() {
    let mut house = House::new(4);
    house.has(&["h1", "h2", "h3"]);
    let plan = house.env.run(&["plan", "microk8s-ha.toml"]).ok();
    plan.stdout_has("install MicroK8s 1.32/stable").stdout_has("join the cluster of h1");
    house.env.run(&RUN).ok().nowhere(":25000/");
    assert_eq!(house.nodes("h2"), ["h1", "h2", "h3"]);
    assert_eq!(house.members(), ["h1 voter", "h2 voter", "h3 voter"]);

    // While one is missing, nobody joins, and one that is alive isn't removed.
    house.dies("h3");
    house.has(&["h4", "h1", "h2"]);
    house.env.run(&RUN).code(1).stderr_has("h3 of the cluster's control plane is not ready");
    let replace = |host: &str| {
        let (name, address) = (format!("dead={host}"), format!("dead_address={}", house.lab.host(host).address()));
        house.env.run(&[&RUN[..], &APPROVALS, &["--var", &name, "--var", &address]].concat())
    };
    replace("h2").code(1).stderr_has("h2 is alive");

    // Deleting its node leaves the dead voter in dqlite. The survey sees that, and so does the proof by itself.
    house.sh("h1", "/snap/bin/microk8s kubectl delete node h3");
    house.env.run(&RUN).code(1).stderr_has("deleting a node in Kubernetes doesn't remove it");
    assert!(!house.lab.host("h4").run(&["snap", "list", "microk8s"]).status.success());
    house.env.write("proof.toml", PROOF);
    house.env.run(&["exec", "--abandon", "proof.toml"]).code(1).stderr_has("the member of dqlite at");
    assert_eq!(house.members(), ["h1 voter", "h2 voter", "h3 voter"]);

    replace("h3").ok();
    assert_eq!(house.nodes("h1"), ["h1", "h2", "h4"]);
    assert_eq!(house.members(), ["h1 voter", "h2 voter", "h4 voter"]);
    replace("h3").ok().stdout_has(" 0 changed,");
}

const PROOF: &str = r#"schema = 1
name = "proof"
inventory = "hosts.toml"
[[step]]
id = "safe"
uses = "microk8s/prove-cluster"
on = { nodes = ["h1", "h2"], member = "h1" }
with.timeout = "1s"
"#;

#[test]
fn nodes_are_upgraded_while_the_quorum_allows_it() {
    let house = House::new(4);
    house.start_apiserver();
    house.has_with_workers(&["h4", "h1", "h2", "h3"], &["h4"]);
    house.env.run(&RUN).ok();
    assert_eq!(house.members(), ["h1 voter", "h2 voter", "h3 voter"]);
    let kubeconfig = format!("kubeconfig={}", house.shared.join("h1.api/kubeconfig").display());
    let unanswered = ["exec", "--abandon", "rolling-upgrade.toml", "--var", &kubeconfig];
    let upgrade = [&unanswered[..], &["--approve", "begin"]].concat();
    let upgraded = || std::fs::read_to_string(house.shared.join("upgrades")).unwrap_or_default().replace('\n', " ");

    // Nothing is touched without an answer, with a version too far, or with a voter down that the worker can't replace.
    house.env.run(&unanswered).code(2).stderr_has("begin");
    house.env.run(&[&upgrade[..], &["--var", "channel=1.34/stable"]].concat()).code(1).stderr_has("skips a version");
    house.sh("h3", "/snap/bin/microk8s stop");
    let weak = house.run_impatiently("rolling-upgrade.toml", "1m", &upgrade);
    weak.code(1).stderr_has("2 of 3 voters healthy, and needs 2. Without h1, too few would be left");
    assert_eq!(upgraded(), "");
    house.sh("h3", "/snap/bin/microk8s start");

    // The proof finds a node that its packages have broken, and the others wait for its repair.
    house.lab.host("h2").machine().put("/srv/mishap", "/snap/bin/microk8s stop", 0o644);
    house.run_impatiently("rolling-upgrade/node.toml", "15m", &upgrade).code(1).stderr_has("still_ready");
    assert_eq!(upgraded(), "h1 h2 ");
    house.sh("h2", "/snap/bin/microk8s start");

    // Voters that aren't in the inventory count, too.
    house.has(&["h4", "h3"]);
    house.env.run(&[&upgrade[..], &["--var", "channel=1.33/stable"]].concat()).ok();
    assert_eq!(upgraded(), "h1 h2 h3 h4 ");
    let columns = "custom-columns=V:.status.nodeInfo.kubeletVersion,C:.spec.unschedulable";
    let nodes =
        house.sh("h1", &format!("/snap/bin/microk8s kubectl get nodes --no-headers --output {columns} | xargs"));
    assert_eq!(nodes, "v1.32.7 <none> v1.32.7 <none> v1.33.7 <none> v1.33.7 <none>");

    // The node of a kubelet that has just died is still ready. Only its Lease shows that.
    let renew = |count: u32| {
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": { "name": "h4", "namespace": "kube-node-lease" },
            "spec": { "renewTime": format!("2026-01-31T03:00:00.{count:06}Z") },
        });
        house.sh("h1", &format!("echo '{lease}' | /snap/bin/microk8s kubectl apply --server-side --filename -"));
    };
    renew(0);
    house.env.write("back.toml", BACK.replace("KUBECONFIG", &kubeconfig["kubeconfig=".len()..]));
    let prove = ["exec", "back.toml"];
    house.env.run(&["plan", "back.toml"]).ok();
    house.run_impatiently("back.toml", "2m", &prove).code(1).stderr_has("the kubelet of h4 to report");
    let (mut running, mut count) = (house.env.start(&[&prove[..], &["--abandon"]].concat()), 0);
    while running.is_running() {
        count += 1;
        renew(count);
    }
    running.wait().ok();
}

const BACK: &str = r#"schema = 1
name = "back"
inventory = "hosts.toml"
clusters.home.kubeconfig = "KUBECONFIG"
[[step]]
id = "back"
uses = "nodes/prove"
on = "nodes"
cluster = "home"
with = { node = "h4", timeout = "2m" }
"#;

#[test]
fn an_upgrade_asks_first_and_skips_no_version() {
    let house = House::new(1);
    house.has(&["h1"]);
    house.env.run(&RUN).ok();
    let to = |channel: &'static str| house.env.run(&[&RUN[..], &["--var", channel]].concat());
    to("channel=1.34/stable").code(1).stderr_has("first upgrade all nodes to 1.33, with the channel 1.33/stable");
    to("channel=1.31/stable").code(1).stderr_has("doesn't go back");
    house
        .env
        .run(&["exec", "--abandon", "microk8s-ha.toml", "--var", "channel=1.33/stable"])
        .code(2)
        .stderr_has("begin");
    assert!(house.sh("h1", "snap list microk8s").contains(" 1.32/stable "));
    to("channel=1.33/stable").ok();
    assert!(house.sh("h1", "snap list microk8s").contains(" 1.33/stable "));
}

#[test]
fn it_goes_on_although_the_laptop_dies_on_the_way() {
    let house = House::new(2);
    house.has(&["h1", "h2"]);
    house.env.cut_and_resume(&RUN, ["installed", "joined"][runbook_tests::seed() % 2]);
    assert_eq!(house.nodes("h1"), ["h1", "h2"]);
    house.env.run(&RUN).ok().stdout_has(" 0 changed,");
    // Both are alone again, as they were before they joined.
    let runs = house.env.run(&["runs", "--json"]).ok().stdout;
    let first: serde_json::Value = serde_json::from_str(runs.lines().last().unwrap_or_default()).expect("a run");
    house.env.run(&["undo", first["run"].as_str().unwrap_or_default(), "--step", "joined"]).ok();
    assert_eq!((house.nodes("h1"), house.nodes("h2")), (vec!["h1".to_owned()], vec!["h2".to_owned()]));
}
