//! `talos-recover.toml` and `talos-ladder.toml` with the real talosctl, on mock nodes that lose their etcd as real ones do.

use runbook_tests::{LOGIN_FREE, MachineSpec, Outcome, Renderer, SshLab, TestEnv, programs, tests_dir};
use serde_json::{Value, json};

use crate::support::{on_lan, sh, ship};

/// The machine with `talosctl`. The nodes are addresses of its own network namespace, and their state is a file.
struct House {
    lab: SshLab,
    env: TestEnv,
}

/// A node of the control plane, with data of etcd.
fn control(version: &str) -> Value {
    let kubelet = if version == "v1.9.5" { "1.32.1" } else { "1.23.1" };
    json!({ "version": version, "kubelet": kubelet, "role": "controlplane", "etcd": "house=home", "index": 123_456 })
}

impl House {
    fn new(runbook: &str, nodes: &[(&str, Value)]) -> Self {
        let binds =
            vec![(programs("talos"), "/opt/talos".into()), (tests_dir().join("standins/talos"), "/opt/nodes".into())];
        let lab = SshLab::start_on_lan_as(1, Renderer::Ifupdown, &MachineSpec { binds, ..MachineSpec::default() });
        let it = Self { lab, env: TestEnv::new() };
        // The runbooks count their tries, and the nodes count calls: neither needs the five seconds in between.
        it.lab.host("h1").machine().put("/usr/local/bin/sleep", "#!/bin/sh\nexec /bin/sleep 0.1\n", 0o755);
        sh(&it.lab, "h1", &format!("/opt/nodes/start {LOGIN_FREE}"));
        let voters = nodes.iter().filter(|(_, node)| node["role"] == "controlplane").enumerate();
        let members: serde_json::Map<String, Value> =
            voters.map(|(at, (address, _))| (format!("{}", at + 1).repeat(16), json!(address))).collect();
        let nodes: serde_json::Map<String, Value> =
            nodes.iter().map(|(address, node)| ((*address).to_owned(), node.clone())).collect();
        it.put(&json!({ "nodes": nodes, "members": members }));
        ship(&it.env, runbook);
        if runbook == "talos-ladder.toml" {
            ship(&it.env, "talos-ladder/rung.toml");
        }
        let text = std::fs::read_to_string(it.env.work().join(runbook)).expect("it was written");
        let here = on_lan(&it.lab, "here", "");
        let text = text.replace("[hosts.here]\ntransport = \"local\"\n", &here);
        it.env.write(runbook, text.replace("\"192.168.1.11\"", "\"10.0.0.11 10.0.0.12\""));
        it
    }

    fn put(&self, state: &Value) {
        self.lab.host("h1").machine().put("/srv/talos/state.json", state.to_string(), 0o666);
    }

    /// Moves talosctl's settings away from their usual place, to `/srv/talosconfig`.
    fn move_settings(&self) {
        sh(&self.lab, "h1", &format!("mv /home/{LOGIN_FREE}/.talos/config /srv/talosconfig"));
    }

    fn state(&self) -> Value {
        serde_json::from_str(&sh(&self.lab, "h1", "cat /srv/talos/state.json")).expect("the nodes write JSON")
    }

    /// What somebody types himself.
    fn talosctl(&self, node: &str, words: &str) -> bool {
        let line = format!("talosctl --talosconfig /srv/talos/talosconfig --nodes {node} --endpoints {node} {words}");
        self.lab.host("h1").run(&["sh", "-c", &line]).status.success()
    }
}

fn recover(house: &House, more: &[&str]) -> Outcome {
    let all = ["exec", "--abandon", "talos-recover.toml", "--approve", "wiped=recover"];
    house.env.run(&[&all, more].concat())
}

fn is_back(house: &House) {
    let state = house.state();
    for node in ["10.0.0.11", "10.0.0.12"] {
        assert_eq!(state["nodes"][node]["etcd"], "house=home", "{state:#}");
    }
    assert_eq!(state["members"].as_object().map(serde_json::Map::len), Some(2));
    recover(house, &[]).ok().stdout_has(" 0 changed,");
}

#[test]
fn a_cluster_without_a_leader_comes_back() {
    let house = House::new("talos-recover.toml", &[("10.0.0.11", control("v1.1.2")), ("10.0.0.12", control("v1.1.2"))]);
    recover(&house, &[]).ok().stdout_has(" 0 changed,");

    // The old one is reset although its vote is needed: it can't leave, and is wiped.
    assert!(!house.talosctl("10.0.0.11", "reset"));
    assert!(!house.talosctl("10.0.0.12", "etcd members"));
    house.talosctl("10.0.0.11", "version");
    house.talosctl("10.0.0.11", "version");
    let plan = house.env.run(&["plan", "talos-recover.toml"]).ok();
    assert!(format!("{plan}").contains("there is no etcd leader"), "{plan}");
    house.env.run(&["exec", "talos-recover.toml", "--approve", "wiped=no"]).code(5).stderr_has("it was not confirmed");
    assert_eq!(house.state()["nodes"]["10.0.0.12"]["etcd"], "house=home");
    recover(&house, &[]).ok();
    is_back(&house);

    // Without a leader no snapshot can be had: then the file below it is copied. Here, that is on a partition of its own.
    let mut state = house.state();
    state["nodes"]["10.0.0.11"]["etcd"] = Value::Null;
    state["nodes"]["10.0.0.12"]["version"] = json!("v1.14.0");
    state["nodes"]["10.0.0.12"]["disk"] = json!("/dev/sdb1");
    state["no_snapshot"] = json!(true);
    house.put(&state);
    recover(&house, &[]).ok();
    is_back(&house);

    // Nobody has anything left but a snapshot of last week.
    let saved = sh(&house.lab, "h1", "ls /var/tmp/talos/recovery-*.db | head -n 1; chmod -R a+rX /var/tmp/talos");
    for node in ["10.0.0.11", "10.0.0.12"] {
        state["nodes"][node]["etcd"] = Value::Null;
    }
    state["members"] = json!({});
    house.put(&state);
    recover(&house, &[]).code(1).stderr_has("no node has any etcd data");
    recover(&house, &["--var", &format!("snapshot={saved}")]).ok();
    is_back(&house);

    // One that is cut off from the others is no reason to begin anew.
    let mut state = house.state();
    state["nodes"]["10.0.0.12"]["alone"] = json!(true);
    house.put(&state);
    let words = "10.0.0.11 of the control plane answers, too";
    recover(&house, &["--var", "control=10.0.0.12"]).code(1).stderr_has(words);
    state["nodes"]["10.0.0.12"]["alone"] = json!(false);
    house.put(&state);
    house.move_settings();
    recover(&house, &[]).code(1).stderr_has("no control-plane node answers");
    recover(&house, &["--var", "talosconfig=/srv/talosconfig"]).ok().stdout_has(" 0 changed,");
}

#[test]
fn the_recovery_fails_if_the_cluster_is_not_healthy_afterwards() {
    let house = House::new("talos-recover.toml", &[("10.0.0.11", control("v1.1.2")), ("10.0.0.12", control("v1.1.2"))]);
    let mut state = house.state();
    state["nodes"]["10.0.0.11"]["etcd"] = Value::Null;
    state["unhealthy"] = json!(true);
    house.put(&state);
    let out = recover(&house, &[]).stderr_has("healthcheck error");
    assert!(matches!(out.code, Some(1 | 5)), "{out}");
}

#[test]
fn it_comes_back_although_the_laptop_dies_on_the_way() {
    let house = House::new("talos-recover.toml", &[("10.0.0.11", control("v1.9.5")), ("10.0.0.12", control("v1.9.5"))]);
    house.talosctl("10.0.0.11", "reset");
    let step = ["saved", "wiped", "bootstrapped"][std::process::id() as usize % 3];
    house.env.cut_and_resume(&["exec", "talos-recover.toml", "--approve", "wiped=recover"], step);
    is_back(&house);
}

/// Releases as GitHub and Kubernetes name them, and talosctl in each version.
fn releases(house: &House) -> Vec<String> {
    let address = house.lab.host("h1").address();
    sh(
        &house.lab,
        "h1",
        &format!(
            "mkdir -p /srv/www/tags /srv/www/k8s; cd /srv/www\n\
             for v in v1.1.0 v1.1.2 v1.2.9 v1.3.7 v1.9.5 v1.10.3; do\n\
             printf '[{{\"ref\":\"refs/tags/%s\"}},{{\"ref\":\"refs/tags/%s-beta.0\"}}]' $v $v > tags/${{v%.*}}.\n\
             mkdir -p dl/$v; cp /opt/nodes/release dl/$v/talosctl-linux-amd64\n\
             (cd dl/$v; sha256sum talosctl-linux-amd64 > sha256sum.txt)\n\
             done\n\
             echo v1.24.17 > k8s/1.24.txt\n\
             setsid /usr/bin/python3 -m http.server 8080 --bind {address} > /dev/null 2>&1 < /dev/null &\n\
             until curl -fs http://{address}:8080/tags/ > /dev/null; do sleep 0.2; done"
        ),
    );
    let url = format!("http://{address}:8080");
    [format!("releases={url}/dl"), format!("talos_releases={url}/tags/"), format!("kubernetes_releases={url}/k8s/")]
        .into_iter()
        .flat_map(|value| ["--var".to_owned(), value])
        .collect()
}

fn ladder(house: &House, verb: &str, vars: &[String], more: &[&str]) -> Outcome {
    let mut all = vec![verb, "talos-ladder.toml"];
    if verb == "exec" {
        all.push("--abandon");
    }
    all.extend(vars.iter().map(String::as_str));
    all.extend(more);
    house.env.run(&all)
}

#[test]
fn an_old_cluster_gets_to_a_new_version_step_by_step() {
    let own = "factory.example/installer/376567988ad3";
    let worker = json!({ "version": "v1.1.2", "kubelet": "1.23.1", "role": "worker", "etcd": null, "image": own });
    let house = House::new("talos-ladder.toml", &[("10.0.0.11", control("v1.1.0")), ("10.0.0.21", worker)]);
    let mut vars = releases(&house);
    vars.extend(["--var", "control=10.0.0.11", "--var", "workers=10.0.0.21"].map(str::to_owned));
    vars.extend(["--var", "talosconfig=/srv/talosconfig"].map(str::to_owned));
    house.move_settings();

    ladder(&house, "plan", &vars, &["--var", "talos=1.3"]).ok().stdout_has("10.0.0.21 v1.3.7");
    assert_eq!(house.state()["done"], Value::Null);
    // The laptop dies on the way.
    let cut = format!("@{}", 20 + std::process::id() % 40);
    let vars_of: Vec<&str> = vars.iter().map(String::as_str).collect();
    house.env.cut_and_resume(&[&["exec", "talos-ladder.toml", "--var", "talos=1.3"], &vars_of[..]].concat(), &cut);
    let state = house.state();
    let done = [
        "10.0.0.11 v1.1.2",
        "10.0.0.11 v1.2.9",
        "10.0.0.21 v1.2.9",
        "kubernetes 1.24.17",
        "10.0.0.11 v1.3.7",
        "10.0.0.21 v1.3.7",
    ];
    assert_eq!(state["done"], json!(done));
    let installers = ["10.0.0.11", "10.0.0.21"].map(|node| state["nodes"][node]["installed_from"].as_str());
    assert_eq!(installers, [Some("ghcr.io/siderolabs/installer"), Some(own)]);
    assert_eq!(state["nodes"]["10.0.0.11"]["etcd"], "house=home");
    ladder(&house, "exec", &vars, &["--var", "talos=1.3"]).ok().stdout_has(" 0 changed,");
    ladder(&house, "exec", &vars, &["--var", "talos=1.2"]).code(1).stderr_has("Talos isn't downgraded");
}

#[test]
fn a_node_whose_vote_is_needed_is_not_reset() {
    let nodes = [("10.0.0.11", control("v1.9.5")), ("10.0.0.12", control("v1.9.5"))];
    let house = House::new("talos-ladder.toml", &nodes);
    let vars = releases(&house);
    ladder(&house, "exec", &vars, &[]).code(1).stderr_has("say which version you want");
    ladder(&house, "exec", &vars, &["--var", "talos=1.10"])
        .code(1)
        .stderr_has("with two control-plane nodes, etcd stops");
    let retire = |word: &str| ladder(&house, "exec", &vars, &["--var", "retire=10.0.0.11", "--approve", word]);
    // The new one is down.
    let mut state = house.state();
    state["nodes"]["10.0.0.12"]["off"] = json!(true);
    house.put(&state);
    retire("left=retire").code(1).stderr_has("10.0.0.11 still needs its vote");
    assert_eq!(house.state()["nodes"]["10.0.0.11"]["etcd"], "house=home");

    state["nodes"]["10.0.0.12"]["off"] = json!(false);
    house.put(&state);
    retire("left=retire").ok();
    let state = house.state();
    assert_eq!(state["members"], json!({ "2222222222222222": "10.0.0.12" }));
    assert_eq!(
        (&state["nodes"]["10.0.0.11"]["etcd"], &state["nodes"]["10.0.0.12"]["etcd"]),
        (&Value::Null, &json!("house=home"))
    );
    retire("left=retire").ok().stdout_has(" 0 changed,");

    // One that is dead can't leave by itself.
    let mut state = state;
    for (node, id) in [("10.0.0.13", "3333333333333333"), ("10.0.0.14", "4444444444444444")] {
        state["nodes"][node] = control("v1.9.5");
        state["members"][id] = json!(node);
    }
    state["nodes"]["10.0.0.14"]["off"] = json!(true);
    house.put(&state);
    let dead =
        ["--var", "control=10.0.0.12 10.0.0.13 10.0.0.14", "--var", "retire=10.0.0.14", "--approve", "left=retire"];
    ladder(&house, "exec", &vars, &dead).ok();
    assert_eq!(house.state()["members"], json!({ "2222222222222222": "10.0.0.12", "3333333333333333": "10.0.0.13" }));
}
