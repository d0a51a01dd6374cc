//! `runbook explain`, and that what it gives to paste is a step that works.

use runbook_tests::TestEnv;
use serde_json::Value;

const INVENTORY: &str = r#"schema = 1
name = "example"
[inputs.size]
type = "integer"
default = 20
[inputs.restic_password]
type = "secret"
[hosts.nas]
address = "192.0.2.1"
[hosts.node1]
address = "192.0.2.2"
labels = ["nodes", "microk8s"]
[hosts.node3]
address = "192.0.2.3"
labels = ["nodes", "kubernetes"]
[hosts.node2]
address = "192.0.2.4"
[hosts.standby]
address = "192.0.2.5"
[hosts.here]
transport = "local"
[hosts.laptop]
transport = "local"
[clusters.home]
kubeconfig = "kubeconfig"
"#;

/// The manifests of the plugins that the program brings.
fn manifests(env: &TestEnv) -> Vec<Value> {
    let plugins = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins")).expect("the plugins' folder");
    let standard = plugins.flatten().filter(|folder| folder.path().join("plugin.toml").exists());
    let names: Vec<String> = standard.map(|folder| folder.file_name().to_string_lossy().into_owned()).collect();
    let manifest = |name: &str| env.run(&["plugin", "inspect", "--json", name]).ok().stdout;
    names.iter().map(|name| serde_json::from_str(&manifest(name)).expect("a manifest")).collect()
}

#[test]
fn each_example_can_be_pasted_into_a_runbook() {
    let env = TestEnv::new();
    for (name, text) in [
        ("app.conf.j2", "port = {{ port }}\n"),
        ("app.yaml", "kind: List\n"),
        ("kubeconfig", ""),
        ("chime.mp3", ""),
        ("homeslice/Pulumi.yaml", ""),
    ] {
        env.write(name, text);
    }
    let mut examples = 0;
    for manifest in manifests(&env) {
        for action in manifest["action"].as_array().into_iter().flatten() {
            let name = format!(
                "{}/{}",
                manifest["name"].as_str().unwrap_or_default(),
                action["name"].as_str().unwrap_or_default()
            );
            let explained = env.run(&["explain", &name]).ok();
            assert!(explained.stdout.starts_with(&name), "{explained}");
            let Some(example) = action["example"].as_str() else { continue };
            env.write("example.toml", format!("{INVENTORY}\n{example}"));
            env.run(&["validate", "example.toml"]).ok();
            examples += 1;
        }
    }
    assert!(examples > 35, "{examples}");
}

#[test]
fn an_action_is_found_by_its_own_name() {
    let env = TestEnv::new();
    env.run(&["explain", "ssh-key"])
        .ok()
        .stdout_has("uses = \"system/ssh-key\"")
        .stdout_has("undo\n  Restores the earlier file.");
    env.run(&["explain"]).ok().stdout_has("core/copy").stdout_has("system/user");
    env.run(&["explain", "core/cpoy"]).code(2).stderr_has("did you mean `core/copy`?");
}
