//! `talos-recover.toml` and `talos-ladder.toml` with the real talosctl, on mock nodes that lose their etcd as real ones do.

use std::path::PathBuf;

use runbook_tests::{
    LOGIN_FREE, MachineSpec, Outcome, Renderer, SshLab, System, TestEnv, apiserver_binds, programs, tests_dir,
};
use serde_json::{Value, json};

use crate::story::{Story, on};
use crate::support::{on_lan, sh, ship};

/// The machine with `talosctl`. The nodes are addresses of its own network namespace, and their state is a file.
struct House {
    lab: SshLab,
    env: TestEnv,
}

/// A node of the control plane, with data of etcd.
fn control(version: &str) -> Value {
    let kubelet = if version.starts_with("v1.1.") { "1.23.1" } else { "1.33.1-slim" };
    json!({ "version": version, "kubelet": kubelet, "role": "controlplane", "etcd": "new", "index": 123_456 })
}

fn binds() -> Vec<(PathBuf, PathBuf)> {
    vec![(programs("talos"), "/opt/talos".into()), (tests_dir().join("standins/talos"), "/opt/nodes".into())]
}

impl House {
    fn new(runbook: &str, nodes: &[(&str, Value)]) -> Self {
        let binds = binds();
        let lab = SshLab::start_on_lan_as(1, Renderer::Ifupdown, &MachineSpec { binds, ..System::Debian12.into() });
        let it = Self { lab, env: TestEnv::new() };
        sh(&it.lab, "h1", &format!("/opt/nodes/start {LOGIN_FREE}"));
        let voters = nodes.iter().filter(|(_, node)| node["role"] == "controlplane").enumerate();
        let members: serde_json::Map<String, Value> =
            voters.map(|(at, (address, _))| (format!("{}", at + 1).repeat(16), json!(address))).collect();
        let nodes: serde_json::Map<String, Value> =
            nodes.iter().map(|(address, node)| ((*address).to_owned(), node.clone())).collect();
        it.put(&json!({ "nodes": nodes, "members": members }));
        ship(&it.env, runbook);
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

    fn edit(&self, change: impl FnOnce(&mut Value)) {
        let mut state = self.state();
        change(&mut state);
        self.put(&state);
    }

    /// Returns the names of the data that the two control-plane nodes have.
    fn data(&self) -> Value {
        let state = self.state();
        json!(["10.0.0.11", "10.0.0.12"].map(|node| &state["nodes"][node]["etcd"]))
    }

    /// Checks that no record of the last run has the cluster's token, or the one on the kernel's command line.
    fn assert_no_secrets(&self) {
        let token = sh(&self.lab, "h1", "awk '$1 == \"token:\" { print $2; exit }' /srv/talos/controlplane.yaml");
        let journal = std::fs::read_to_string(self.env.last_run().join(runbook_model::journal::FILE))
            .expect("a run has a journal");
        assert!(journal.contains("type controlplane"), "the journal doesn't have the answers as text");
        assert!(token.len() > 10 && !journal.contains(&token) && !journal.contains("hush-link"));
    }

    /// Runs talosctl as a person would.
    fn talosctl(&self, node: &str, words: &str) -> bool {
        let line = format!("talosctl --talosconfig /srv/talos/talosconfig --nodes {node} --endpoints {node} {words}");
        self.lab.host("h1").run(&["sh", "-c", &line]).status.success()
    }
}

fn recover(house: &House, more: &[&str]) -> Outcome {
    let all = ["exec", "--abandon", "talos-recover.toml", "--approve", "wiped=recover"];
    house.env.run(&[&all, more].concat())
}

fn two_nodes(version: &str) -> House {
    House::new("talos-recover.toml", &[("10.0.0.11", control(version)), ("10.0.0.12", control(version))])
}

const CRASHES: &str = "Error running Containerd(etcd), going to restart forever: task \"etcd\" failed: exit code 2";
const OLD_SNAPSHOT: &str = "snapshot=/srv/talos/old.snapshot";

#[test]
fn a_cluster_without_a_leader_comes_back() {
    let house = two_nodes("v1.1.2");
    // The old one is reset although its vote is needed: it can't leave, and is wiped.
    assert!(!house.talosctl("10.0.0.11", "reset"));
    assert!(!house.talosctl("10.0.0.12", "etcd members"));
    house.talosctl("10.0.0.11", "version");
    let broken = house.state();
    let plan = house.env.run(&["plan", "talos-recover.toml"]).ok();
    assert!(format!("{plan}").contains("there is no etcd leader"), "{plan}");
    house.env.run(&["exec", "talos-recover.toml", "--approve", "wiped=no"]).code(5).stderr_has("it was not confirmed");
    assert_eq!(house.state(), broken);
    let out = recover(&house, &["--var", OLD_SNAPSHOT]).ok();
    assert!(format!("{out}").contains("The snapshot isn't used"), "{out}");
    assert_eq!(house.data(), json!(["new", "new"]));
    house.assert_no_secrets();

    house.move_settings();
    recover(&house, &[]).code(1).stderr_has("no control-plane node answers");
    recover(&house, &["--var", "talosconfig=/srv/talosconfig"]).ok().stdout_has(" 0 changed,");
}

#[test]
fn the_data_of_every_node_are_saved_and_the_newest_are_used() {
    let house = two_nodes("v1.14.0");
    // Neither etcd answers, so their files are copied. One is on a partition of its own.
    house.edit(|state| {
        state["nodes"]["10.0.0.11"]["etcd"] = json!("old");
        state["nodes"]["10.0.0.11"]["waits"] = json!(CRASHES);
        state["nodes"]["10.0.0.12"]["disk"] = json!("/dev/sdb1");
        state["no_snapshot"] = json!(true);
    });
    recover(&house, &[]).ok();
    assert_eq!(house.data(), json!(["new", "new"]));
    let compare = "cd /var/tmp/talos; cmp *-10.0.0.11.db /srv/talos/data/old; cmp *-10.0.0.12.db /srv/talos/data/new";
    assert_eq!(sh(&house.lab, "h1", &format!("{compare}; stat -c %a . *")), "700\n600\n600");
}

#[test]
fn damaged_data_are_noticed_before_the_wipe_and_a_snapshot_takes_their_place() {
    let house = two_nodes("v1.12.6");
    house.edit(|state| {
        state["nodes"]["10.0.0.11"]["etcd"] = Value::Null;
        state["nodes"]["10.0.0.12"]["etcd"] = json!("damaged");
        state["nodes"]["10.0.0.12"]["waits"] = json!(CRASHES);
    });
    let broken = house.state();
    recover(&house, &[]).code(1).stderr_has("the copy of 10.0.0.12 is damaged: its page");
    sh(&house.lab, "h1", "cd /srv; cp talos/old.snapshot bad.db; sed -i s/home/hole/ bad.db");
    recover(&house, &["--var", "snapshot=/srv/bad.db"]).code(1).stderr_has("doesn't match its checksum");
    assert_eq!(house.state(), broken);
    recover(&house, &["--var", OLD_SNAPSHOT]).ok();
    assert_eq!(house.data(), json!(["old", "old"]));
}

#[test]
fn nothing_is_wiped_unless_the_quorum_is_lost_and_can_be_restored() {
    let house = two_nodes("v1.12.6");
    let healthy = house.state();
    let refuses = |changes: &[(&str, &str, Value)], control: &str, words: &str| {
        let mut state = healthy.clone();
        changes.iter().for_each(|(node, key, value)| state["nodes"][node][key] = value.clone());
        house.put(&state);
        recover(&house, &["--var", &format!("control={control}")]).code(1).stderr_has(words);
        assert_eq!(house.state(), state);
    };
    let (first, second, both) = ("10.0.0.11", "10.0.0.12", "10.0.0.11 10.0.0.12");
    refuses(&[(second, "waits", json!("Waiting for time sync"))], both, "(Waiting for time sync). That is no lost");
    refuses(&[(second, "alone", json!(true))], second, "10.0.0.11 of the control plane answers, too");
    refuses(&[(second, "alone", json!(true))], both, "etcd has a leader, so nothing is wiped");
    refuses(&[(second, "off", json!(true))], both, "10.0.0.12 does not answer");
    refuses(&[(second, "off", json!(true)), (first, "type", json!("init"))], first, "machine type `init`");
}

#[test]
fn the_recovery_fails_if_the_cluster_is_not_healthy_or_has_other_data() {
    let house = two_nodes("v1.1.2");
    house.edit(|state| {
        state["nodes"]["10.0.0.11"]["etcd"] = Value::Null;
        state["gone"] = json!(["10.0.0.13"]);
        state["cancelled"] = json!(true);
        state["starts_with"] = json!("old");
    });
    recover(&house, &[]).code(1).stderr_has("healthcheck error").stderr_has("still lists 10.0.0.13, which");
    house.edit(|state| state["gone"] = json!([]));
    house.env.run(&["resume"]).code(1).stderr_has("has ended before its last check");
    house.edit(|state| state["cancelled"] = json!(false));
    house.env.run(&["resume"]).code(1).stderr_has("it has revision 2, and the copy has 3");
}

#[test]
fn it_comes_back_although_the_laptop_dies_on_the_way() {
    let house = two_nodes("v1.9.5");
    house.edit(|state| state["nodes"]["10.0.0.11"]["etcd"] = Value::Null);
    let step = ["saved", "wiped", "bootstrapped"][runbook_tests::seed() % 3];
    house.env.cut_and_resume(&["exec", "talos-recover.toml", "--approve", "wiped=recover"], step);
    assert_eq!(house.data(), json!(["new", "new"]));
}

/// Releases as GitHub and Kubernetes name them, and talosctl in each version.
fn releases(house: &House) -> Vec<String> {
    let address = house.lab.host("h1").address();
    sh(
        &house.lab,
        "h1",
        &format!(
            "mkdir -p /srv/www/tags /srv/www/k8s; cd /srv/www\n\
             for v in v1.1.0 v1.1.2 v1.2.9 v1.3.7 v1.9.5 v1.10.3 v1.13.9 v1.14.1; do\n\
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
    ladder(&house, "exec", &vars, &["--var", "talos=1.3"]).code(2).stderr_has("agreed");
    assert_eq!(house.state()["done"], Value::Null);
    // The laptop dies on the way.
    let cut = format!("@{}", 100 + runbook_tests::seed() % 200);
    let vars_of: Vec<&str> = vars.iter().map(String::as_str).collect();
    house
        .env
        .cut_and_resume(&[&["exec", "talos-ladder.toml", "--yes", "--var", "talos=1.3"], &vars_of[..]].concat(), &cut);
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
    assert_eq!(state["nodes"]["10.0.0.11"]["etcd"], "new");
    ladder(&house, "exec", &vars, &["--var", "talos=1.3"]).ok().stdout_has(" 0 changed,");
    ladder(&house, "exec", &vars, &["--var", "talos=1.2"]).code(1).stderr_has("Talos isn't downgraded");
}

#[test]
fn nodes_keep_their_extensions_or_the_upgrades_stop() {
    let schematic = "5a".repeat(32);
    let worker = |extensions: Value| json!({ "version": "v1.13.9", "kubelet": "1.33.1", "role": "worker", "etcd": null, "extensions": extensions });
    // All configurations name Talos' plain installer.
    let nodes = [
        ("10.0.0.11", control("v1.13.9")),
        ("10.0.0.21", worker(json!({ "zfs": "2.3.4", "modules.dep": "6.18", "schematic": schematic }))),
        ("10.0.0.22", worker(json!({ "iscsi-tools": "v0.2.0" }))),
        ("10.0.0.23", worker(json!({}))),
    ];
    let house = House::new("talos-ladder.toml", &nodes);
    let mut vars = releases(&house);
    let more = ["control=10.0.0.11", "workers=10.0.0.21 10.0.0.22 10.0.0.23", "talos=1.14"];
    vars.extend(more.into_iter().flat_map(|value| ["--var", value]).map(str::to_owned));
    ladder(&house, "exec", &vars, &["--yes"]).code(1).stderr_has("10.0.0.22 would lose extensions (iscsi-tools)");
    assert_eq!(house.state()["done"], Value::Null);

    // Its configuration now names an installer that should have the extension, but doesn't.
    house.edit(|state| state["nodes"]["10.0.0.22"]["image"] = json!("registry.example:5000/me/talos"));
    ladder(&house, "exec", &vars, &["--yes"]).code(1).stderr_has("10.0.0.22 lacks extensions: iscsi-tools");
    house.assert_no_secrets();
    let state = house.state();
    let installers = nodes.map(|(node, _)| state["nodes"][node]["installed_from"].clone());
    let plain = "factory.talos.dev/metal-installer/376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba";
    let own = format!("factory.example/metal-installer/{schematic}");
    assert_eq!(json!(installers), json!([plain, own, "registry.example:5000/me/talos", null]));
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
    assert_eq!(house.state()["nodes"]["10.0.0.11"]["etcd"], "new");

    state["nodes"]["10.0.0.12"]["off"] = json!(false);
    house.put(&state);
    retire("left=no").code(6).stderr_has("it was not confirmed");
    assert_eq!(house.state(), state);
    retire("left=retire").ok().stderr_has("Kubernetes still lists 10.0.0.11");
    let state = house.state();
    assert_eq!(state["members"], json!({ "2222222222222222": "10.0.0.12" }));
    assert_eq!(
        (&state["nodes"]["10.0.0.11"]["etcd"], &state["nodes"]["10.0.0.12"]["etcd"]),
        (&Value::Null, &json!("new"))
    );
    retire("left=retire").ok().stdout_has(" 0 changed,");

    // One that is dead can't leave by itself.
    let mut state = state;
    for (node, id) in [("10.0.0.13", "3333333333333333"), ("10.0.0.14", "4444444444444444")] {
        state["nodes"][node] = control("v1.9.5");
        state["members"][id] = json!(node);
    }
    state["nodes"]["10.0.0.14"]["off"] = json!(true);
    state["nodes"]["10.0.0.21"] = json!({ "version": "v1.9.5", "role": "worker", "etcd": null });
    house.put(&state);
    let dead =
        ["--var", "control=10.0.0.12 10.0.0.13 10.0.0.14", "--var", "retire=10.0.0.14", "--approve", "left=retire"];
    ladder(&house, "exec", &vars, &dead).ok();
    assert_eq!(house.state()["members"], json!({ "2222222222222222": "10.0.0.12", "3333333333333333": "10.0.0.13" }));

    let worker = ["--var", "control=10.0.0.12 10.0.0.13", "--var", "retire=10.0.0.21", "--approve", "left=retire"];
    ladder(&house, "exec", &vars, &worker).code(1).stderr_has("doesn't seem to be a control-plane node");
}

#[test]
fn after_init_a_cluster_comes_back_without_a_leader_and_on_new_machines() {
    let spec = MachineSpec { binds: [apiserver_binds(), binds()].concat(), ..System::Debian12.into() };
    let house = House { lab: SshLab::start_on_lan_as(2, Renderer::Ifupdown, &spec), env: Story::laptop() };
    let (story, desk) = (Story { lab: &house.lab, env: &house.env, nas: "h2" }, house.lab.host("h1"));
    on(desk, &format!("/opt/nodes/start {LOGIN_FREE}"));
    desk.machine().put("/srv/talos/kubeconfig", story.start_api(), 0o644);
    on(desk, &format!("sed -i 's/home: {{/& endpoints: [10.0.0.11],/' ~{LOGIN_FREE}/.talos/config"));
    let worker = json!({ "version": "v1.12.6", "kubelet": "1.33.1", "role": "worker", "etcd": null, "index": 0 });
    let nodes = json!({ "10.0.0.11": control("v1.12.6"), "10.0.0.12": control("v1.12.6"), "10.0.0.21": worker });
    house.put(
        &json!({ "nodes": nodes, "members": { "1111111111111111": "10.0.0.11", "2222222222222222": "10.0.0.12" } }),
    );
    story.knows(&[("desk", "h1")]);
    let addresses = [("between them: ", "10.0.0.11, 10.0.0.12"), ("workers [none]: ", "10.0.0.21")];
    story.first_evening(&addresses).stdout_has("desk  runs talosctl");
    story.night().ok();

    // The old node is reset although its vote is needed, and the other one has damaged data.
    assert!(!house.talosctl("10.0.0.11", "reset"));
    house.talosctl("10.0.0.11", "version");
    house.edit(|state| state["nodes"]["10.0.0.12"]["etcd"] = json!("damaged"));
    let night = house.env.run(&["exec", "cluster-save.toml", "--yes", "--only", "datastore"]);
    night.code(1).stderr_has("etcd has a leader on none of");
    recover(&house, &["--yes"]).ok();
    assert_eq!(house.data(), json!(["new", "new"]));

    house.edit(|state| {
        state["members"] = json!({});
        for node in state["nodes"].as_object_mut().expect("a table").values_mut() {
            (node["fresh"], node["etcd"]) = (json!(true), Value::Null);
        }
    });
    on(desk, &format!("rm -r ~{LOGIN_FREE}/.talos /root/.ssh /var/lib/runbook-* /var/tmp/talos"));
    let nodes = ["--var", "control=10.0.0.11 10.0.0.12", "--var", "workers=10.0.0.21"];
    story.recover_anew("talos-recover", &[("here", "h1")], &[], &nodes);
    assert_eq!((house.data(), &house.state()["nodes"]["10.0.0.21"]["fresh"]), (json!(["new", "new"]), &json!(false)));
    house.edit(|state| ["10.0.0.11", "10.0.0.12"].iter().for_each(|node| state["nodes"][node]["etcd"] = json!("old")));
    recover(&house, &["--yes"]).code(1).stderr_has("etcd has another cluster than the backup");
    story.assert_stays_secret(&on(desk, "awk '$1 == \"token:\" { print $2; exit }' /srv/talos/controlplane.yaml"));
}
