//! `runbooks/microk8s-ha.toml`: machines become one cluster, and a new one takes the place of a dead one.

use std::path::PathBuf;

use runbook_tests::{LOGIN_FREE, MachineSpec, Outcome, Renderer, SshLab, TestEnv, apiserver_binds, tests_dir};
use serde_json::json;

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
        let spec = MachineSpec { binds, ..MachineSpec::default() };
        let lab = SshLab::start_on_lan_as(machines, Renderer::Ifupdown, &spec);
        let standin = std::fs::read(tests_dir().join("standins/house/microk8s")).expect("it is part of the project");
        for host in lab.hosts() {
            host.machine().put("/snap/bin/microk8s", &standin, 0o755);
            host.machine().put("/usr/local/bin/snap", &standin, 0o755);
            // sudo waits for a name server if the name isn't in /etc/hosts.
            let name = "hostname $0 && echo 127.0.1.1 $0 >> /etc/hosts";
            assert!(host.run(&["sh", "-c", name, host.name()]).status.success());
            let about = json!({ "address": host.address() });
            std::fs::write(shared.join(format!("{}.json", host.name())), about.to_string()).expect("it can be written");
        }
        let text = std::fs::read_to_string(tests_dir().join("../runbooks/microk8s-ha.toml"));
        env.write("microk8s-ha.toml", text.expect("it is shipped"));
        Self { lab, env, shared }
    }

    /// Gives the cluster of the first machine the real API server. That takes seconds, so tests that are about the snap or the journal go without.
    fn start_apiserver(&self) {
        let host = self.lab.host("h1");
        let output = host.run(&["/opt/house/apiserver", "microk8s", &host.address().to_string(), "/srv/house/h1.api"]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Runs a step on the first machine that the quorum of `rolling-upgrade.toml` has to allow.
    fn take_one_down(&self) -> Outcome {
        let shipped = std::fs::read_to_string(tests_dir().join("../runbooks/rolling-upgrade.toml"));
        let shipped: toml::Table = shipped.expect("it is shipped").parse().expect("it is TOML");
        let healthy = &shipped["quorum"]["control"]["healthy"];
        let text = format!(
            "schema = 1\nname = \"down\"\ninventory = \"hosts.toml\"\n\
             [quorum.control]\nhosts = \"microk8s\"\nhealthy = {healthy}\nalters = [\"service:microk8s\"]\nwithin = \"1s\"\n\
             [[step]]\nid = \"down\"\nuses = \"core/command\"\non = \"h1\"\n\
             with = {{ argv = [\"true\"], harmless = true, alters = [\"service:microk8s\"] }}\n"
        );
        self.env.write("down.toml", text);
        self.env.run(&["exec", "--abandon", "down.toml"])
    }

    /// These are in the inventory.
    fn has(&self, hosts: &[&str]) {
        let host = |name: &&str| {
            let host = self.lab.host(name);
            format!(
                "[hosts.{name}]\naddress = \"{}\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = {:?}\nhost_key = \"{}\"\nlabels = [\"microk8s\"]\n",
                host.address(),
                self.lab.identity(),
                host.fingerprint()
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
        // The kernel of the lab answers for machines that are off.
        assert!(self.lab.host(host).run(&["ip", "link", "set", "eth0", "down"]).status.success());
    }
}

const RUN: [&str; 2] = ["exec", "microk8s-ha.toml"];

#[test]
fn a_cluster_grows_and_replaces_a_dead_node() {
    let mut house = House::new(4);
    house.start_apiserver();
    house.has(&["h1", "h2", "h3"]);
    let plan = house.env.run(&["plan", "microk8s-ha.toml"]).ok();
    plan.stdout_has("install MicroK8s 1.32/stable").stdout_has("join the cluster of h1");
    house.env.run(&RUN).ok().nowhere(":25000/");
    assert_eq!(house.nodes("h2"), ["h1", "h2", "h3"]);
    house.env.run(&RUN).ok().stdout_has(" 0 changed,");

    // While one is missing, nobody joins.
    house.dies("h3");
    house.has(&["h4", "h1", "h2"]);
    house.env.run(&RUN).code(1).stderr_has("h3 of the cluster's control plane is not ready");
    assert_eq!(house.nodes("h1"), ["h1", "h2", "h3"]);
    // One that is alive is not taken out.
    let address = |host: &str| format!("dead_address={}", house.lab.host(host).address());
    let (alive, dead) = (address("h2"), address("h3"));
    let replace = |name: &'static str, address: &str| {
        let args = [
            "exec",
            "--abandon",
            "microk8s-ha.toml",
            "--var",
            name,
            "--var",
            address,
            "--approve",
            "fenced=it is off",
            "--approve",
            "removed",
        ];
        house.env.run(&args)
    };
    replace("dead=h2", &alive).code(1).stderr_has("h2 is alive");
    replace("dead=h3", &dead).ok();
    assert_eq!(house.nodes("h1"), ["h1", "h2", "h4"]);
    house.env.run(&RUN).ok().stdout_has(" 0 changed,");

    // The API server tells only those who log in that it's ready. A rolling upgrade still counts the healthy nodes.
    let allowed = house.take_one_down().ok().to_string();
    assert!(allowed.contains("3 of 3 are healthy"), "{allowed}");
    assert!(house.lab.host("h2").run(&["/snap/bin/microk8s", "stop"]).status.success());
    let denied = house.take_one_down();
    assert!(denied.code != Some(0) && denied.stderr.contains("2 of 3 are healthy"), "{denied}");
}

#[test]
fn an_upgrade_skips_no_version() {
    let house = House::new(1);
    house.has(&["h1"]);
    house.env.run(&RUN).ok();
    let to = |channel: &'static str| house.env.run(&["exec", "--abandon", "microk8s-ha.toml", "--var", channel]);
    to("channel=1.34/stable").code(1).stderr_has("first upgrade all nodes to 1.33, with the channel 1.33/stable");
    to("channel=1.31/stable").code(1).stderr_has("doesn't go back");
    to("channel=1.33/stable").ok().stdout_has(" 1 changed,");
}

#[test]
fn it_goes_on_although_the_laptop_dies_on_the_way() {
    let house = House::new(2);
    house.has(&["h1", "h2"]);
    house.env.cut_and_resume(&RUN, ["installed", "joined"][std::process::id() as usize % 2]);
    assert_eq!(house.nodes("h1"), ["h1", "h2"]);
    house.env.run(&RUN).ok().stdout_has(" 0 changed,");
    // Both are alone again, as they were before they joined.
    let runs = house.env.run(&["runs", "--json"]).ok().stdout;
    let first: serde_json::Value = serde_json::from_str(runs.lines().last().unwrap_or_default()).expect("a run");
    house.env.run(&["undo", first["run"].as_str().unwrap_or_default(), "--step", "joined"]).ok();
    assert_eq!((house.nodes("h1"), house.nodes("h2")), (vec!["h1".to_owned()], vec!["h2".to_owned()]));
}
