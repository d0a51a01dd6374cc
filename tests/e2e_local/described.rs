//! Actions describe their images, receipts, manual steps and former names, and the host knows none of them by name.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};

use regex::Regex;
use runbook_tests::{TestEnv, component, tests_dir};
use serde_json::{Value, json};

use crate::support::local;

/// A registry on loopback that has every image with the tag `1`.
struct Registry {
    address: String,
    asked: Receiver<String>,
}

impl Registry {
    fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback has ports");
        let address = listener.local_addr().expect("it is bound").to_string();
        let (tell, asked) = channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut request = [0; 4096];
                let length = stream.read(&mut request).unwrap_or(0);
                let request = String::from_utf8_lossy(&request[..length]);
                // A client that tries TLS first gets no answer.
                let Some(path) = request.split(' ').nth(1).and_then(|path| path.strip_prefix("/v2/")) else { continue };
                let image = path.split_once("/manifests/").map(|(name, tag)| format!("{name}:{tag}"));
                let status =
                    if image.as_ref().is_none_or(|it| it.ends_with(":1")) { "200 OK" } else { "404 Not Found" };
                let _ = image.map(|image| tell.send(image));
                let kind = "Content-Type: application/vnd.oci.image.manifest.v1+json";
                let _ = write!(stream, "HTTP/1.1 {status}\r\n{kind}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            }
        });
        Self { address, asked }
    }

    /// Returns the images that were asked for since the last call.
    fn asked(&self) -> Vec<String> {
        self.asked.try_iter().collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// Runs `ready` on `x.toml`, and returns its checks whose subjects begin with `what`, as `STATE SUBJECT: FOUND`.
fn ready(env: &TestEnv, code: i32, what: &str) -> Vec<String> {
    let out = env.run(&["ready", "x.toml", "--json"]).code(code);
    let checks = out.stdout.lines().map(|line| serde_json::from_str::<Value>(line).expect("a line of JSON"));
    let line = |check: Value| {
        let (state, subject) = (check["state"].as_str()?, check["what"].as_str()?);
        subject.starts_with(what).then_some(format!("{state} {subject}: {}", check["found"].as_str()?))
    };
    checks.filter_map(line).collect()
}

/// Writes `x.toml` with these steps and a version of the plugin `keeper`, and grants it.
fn with_keeper(env: &TestEnv, version: &str, steps: &str) {
    env.write("keeper.wasm", fs::read(component(version)).expect("it was built"));
    env.write("x.toml", local(&format!("[plugins]\nkeeper = \"keeper.wasm\"\n\n{steps}")));
    env.grant("x.toml");
}

/// Returns a step that saves the database `wiki`, and adds a line to the file `runs` each time.
fn save(env: &TestEnv, uses: &str) -> String {
    let file = env.work().join("runs").display().to_string();
    let with = format!("with = {{ database = \"wiki\", script = \"echo ran >> {file}\", file = \"{file}\" }}");
    format!("[[step]]\nid = \"save\"\nuses = \"{uses}\"\non = \"here\"\n{with}\n\n")
}

fn needing(subject: &str) -> String {
    let needs = format!("needs_receipt = {{ kind = \"backup\", subject = \"{subject}\" }}");
    format!("[[step]]\nid = \"risky\"\nuses = \"core/command\"\non = \"here\"\n{needs}\nwith.argv = [\"true\"]\n\n")
}

#[test]
fn ready_checks_the_image_that_migrates_a_volume() {
    let (env, registry) = (TestEnv::new(), Registry::start());
    env.write("kubeconfig", "");
    let write = |image: &str| {
        let with = format!("with = {{ namespace = \"home\", claim = \"data\", image = \"{image}\" }}");
        let step = format!("[[step]]\nid = \"move\"\nuses = \"openebs/migrate\"\ncluster = \"home\"\n{with}\n");
        let input = format!("[inputs.registry]\ntype = \"string\"\ndefault = \"{}\"\n", registry.address);
        env.write("x.toml", local(&format!("{input}[clusters.home]\nkubeconfig = \"kubeconfig\"\n{step}")));
    };

    write("{{ inputs.registry }}/debian:1");
    assert_eq!(ready(&env, 10, "image"), ["good images for clusters and new hosts: 1 found"]);
    assert_eq!(registry.asked(), ["debian:1"]);

    write("{{ inputs.registry }}/debian:2");
    let found = ready(&env, 10, "image");
    assert!(matches!(&found[..], [only] if only.starts_with("doubtful") && only.contains("/debian:2")), "{found:?}");
    assert_eq!(registry.asked(), ["debian:2"]);
}

#[test]
fn ready_checks_the_images_of_a_plugin_from_others() {
    let (env, registry) = (TestEnv::new(), Registry::start());
    let serve = |with: &str| {
        let with = with.replace('@', &registry.address);
        with_keeper(&env, "keeper", &format!("[[step]]\nid = \"web\"\nuses = \"keeper/serve\"\nwith = {{ {with} }}\n"));
        ready(&env, 0, "image")
    };

    let found = serve(r#"runs = "@/web:1", helpers = ["@/a:1", "@/b:1"]"#);
    assert_eq!(found, ["good images for clusters and new hosts: 3 found"]);
    assert_eq!(registry.asked(), ["a:1", "b:1", "web:1"]);

    assert_eq!(serve(r#"runs = "@/web:1", stopped = true"#), [""; 0]);
    assert_eq!(registry.asked(), [""; 0]);

    // The default counts too. It can't be looked up, which doesn't keep the other images from being checked.
    let found = serve(r#"helpers = ["@/a:1"]"#);
    assert_eq!(found[1..], ["doubtful images: only known when these steps run: web"]);
    assert_eq!(registry.asked(), ["a:1"]);
}

#[test]
fn ready_knows_that_a_plugin_from_others_makes_the_backup_in_the_same_run() {
    let env = TestEnv::new();
    with_keeper(&env, "keeper", &(save(&env, "keeper/save") + &needing("db/other")));
    assert_eq!(ready(&env, 10, "backup"), ["missing backup of db/other: none is known"]);

    with_keeper(&env, "keeper", &(save(&env, "keeper/save") + &needing("db/wiki")));
    assert_eq!(ready(&env, 0, "backup"), [""; 0]);
    env.run(&["exec", "x.toml"]).ok();
}

#[test]
fn the_names_of_inputs_only_count_where_a_manifest_says_nothing() {
    let env = TestEnv::new();
    let note = "[[step]]\nid = \"note\"\nuses = \"keeper/note\"\non = \"here\"\n\
                with = { kind = \"backup\", subject = \"wiki\", file = \"/dev/null\" }\n";
    with_keeper(&env, "keeper_old", &format!("{note}{}", needing("wiki")));
    assert_eq!(ready(&env, 0, "backup"), [""; 0]);

    let serve = "[[step]]\nid = \"web\"\nuses = \"keeper/serve\"\n\
                 with = { kind = \"backup\", subject = \"wiki\", stopped = true }\n";
    with_keeper(&env, "keeper", &format!("{serve}{}", needing("wiki")));
    let expected = ["missing backup of wiki: none is known", "doubtful backup of db/wiki: none is known"];
    assert_eq!(ready(&env, 10, "backup"), expected);
}

#[test]
fn ready_knows_the_receipt_that_a_call_needs() {
    let env = TestEnv::new();
    let remove = "[[step]]\nid = \"remove\"\nuses = \"microk8s/remove\"\non = \"here\"\nwith.node = \"dead\"\n";
    let fence = |name: &str| {
        format!(
            "[[step]]\nid = \"off\"\nuses = \"core/fence\"\non = \"here\"\n\
             with = {{ name = \"{name}\", addresses = [\"127.0.0.1\"], proof = [\"true\"] }}\n"
        )
    };
    env.write("x.toml", local(&(fence("other") + remove)));
    assert_eq!(ready(&env, 0, "fence"), ["doubtful fence of dead: none is known"]);
    env.write("x.toml", local(&(fence("dead") + remove)));
    assert_eq!(ready(&env, 0, "fence"), [""; 0]);
}

#[test]
fn a_sheet_has_the_instructions_of_actions_with_the_real_values() {
    let env = TestEnv::new();
    let steps = r#"
[inputs.key]
type = "secret"
from = { env = "KEY" }

[[step]]
id = "save"
uses = "keeper/save"
on = "here"
for_each = ["wiki", "my shop"]
with = { database = "{{ item }}", script = "true", file = "/srv/{{ item }}.sql", password = "{{ inputs.key }}" }

[[step]]
id = "late"
allow = "asked"
uses = "keeper/save"
on = "here"
with = { database = "mail", script = "true", file = "/srv/{{ steps.name.outputs.stdout }}" }

[[step]]
id = "look"
uses = "backup/look"
on = "here"
with = { repository = "/mnt/usb", password = "hunter2-hunter2", name = "photos" }

[[step]]
id = "plug"
uses = "core/manual"
on = "here"
with = { instructions = "Plug the disk into {{ host.name }}.", until.command = ["true"] }
"#;
    let name = "[[step]]\nid = \"name\"\nuses = \"core/command\"\non = \"here\"\nwith.argv = [\"hostname\"]\n";
    with_keeper(&env, "keeper", &format!("{name}{steps}"));
    let sheet = env.run(&["print", "x.toml", "--offline"]).ok().nowhere("hunter2").stdout;
    for part in [
        "# Save wiki on here.\nkeep --label saved --key='<key>' /srv/wiki.sql\n",
        "keep --label saved --key='<key>' '/srv/my shop.sql'\n",
        "# Save mail on here.\nkeep --label saved /srv/NAME_STDOUT\n",
        "- `NAME_STDOUT`: Standard output, without white space at the end (step 1).\n",
        "export RESTIC_REPOSITORY=/mnt/usb\nexport RESTIC_PASSWORD='(hidden)'\nrestic snapshots --host photos --tag runbook\n",
        "\nPlug the disk into here.\n",
    ] {
        assert!(sheet.contains(part), "{part}\n---\n{sheet}");
    }
    assert!(!sheet.contains("can't be printed"), "{sheet}");
}

#[test]
fn explain_and_inspect_show_the_description() {
    let env = TestEnv::new();
    env.run(&["explain", "openebs/migrate"]).ok().stdout_has("`runbook ready` checks the images in `image`.");
    env.run(&["explain", "backup/save"]).ok().stdout_has("restic backup --host ${input.name}");
    let issues = "Issues a receipt of kind `backup` for `db/${input.database}`.";
    let keeper = component("keeper").display().to_string();
    env.run(&["plugin", "inspect", &keeper]).ok().stdout_has(issues).stdout_has("former name `keeper/dump`");
}

#[test]
fn a_former_name_runs_with_its_own_defaults_and_is_explained() {
    let env = TestEnv::new();
    let label = env.work().join("label");
    let with = format!("with = {{ path = \"{}\", content = \"{{{{ steps.save.outputs.label }}}}\" }}", label.display());
    let write = format!("[[step]]\nid = \"write\"\nuses = \"core/file\"\non = \"here\"\n{with}\n");
    for (uses, expected) in [("keeper/save", "saved"), ("keeper/dump", "dumped")] {
        with_keeper(&env, "keeper", &(save(&env, uses) + &write));
        env.run(&["exec", "x.toml"]).ok();
        assert_eq!(fs::read_to_string(&label).expect("it was written"), expected);
    }

    env.run(&["explain", "keeper/dump", "x.toml"])
        .ok()
        .stdout_has("keeper/dump is now called keeper/save")
        .stdout_has("Name of the database.");

    let schema: Value = serde_json::from_str(&env.run(&["schema", "x.toml"]).ok().stdout).expect("JSON");
    let editor = jsonschema::validator_for(&schema).expect("a schema");
    let runbook = |with: Value| json!({"schema": 1, "name": "x", "step": [{"id": "a", "uses": "keeper/dump", "on": "here", "with": with}]});
    assert!(editor.is_valid(&runbook(json!({"database": "a", "script": "b", "file": "c"}))));
    assert!(!editor.is_valid(&runbook(json!({"databse": "a", "script": "b", "file": "c"}))));
}

#[test]
fn a_replaced_action_is_not_listed_and_names_its_successor() {
    let env = TestEnv::new();
    with_keeper(&env, "keeper_old", &save(&env, "keeper/dump"));
    env.run(&["explain", "keeper", "x.toml"]).ok().stdout_has("keeper/dump").nowhere("keeper/note");
    env.run(&["explain", "keeper/note", "x.toml"]).ok().stdout_has("New ones use `core/receipt`");
}

#[test]
fn a_run_is_resumed_after_its_action_was_merged_into_another() {
    let env = TestEnv::new();
    let with = format!("with.argv = [\"test\", \"-e\", \"{}\"]", env.work().join("go").display());
    let check = format!("[[step]]\nid = \"check\"\nuses = \"core/command\"\non = \"here\"\n{with}\n");
    let steps = save(&env, "keeper/dump") + &check;
    with_keeper(&env, "keeper_old", &steps);
    env.run(&["exec", "x.toml"]).code(1);

    with_keeper(&env, "keeper", &steps);
    env.write("go", "");
    env.run(&["resume"]).ok();
    let runs = fs::read_to_string(env.work().join("runs")).expect("it has run");
    assert_eq!(runs, "ran\n", "the finished step ran again");
}

/// The places where the host may name a standard plugin or action. None of them treats a step by its name.
const MAY_NAME: &[(&str, &[&str])] = &[
    // A label of hosts.
    ("init/system.rs", &["system"]),
    // Examples in `--help`.
    ("runbook-cli/src/args.rs", &["core/file", "core/copy"]),
    ("runbook-cli/src/args/plugin.rs", &["core/file"]),
    // A flag of `init`.
    ("runbook-cli/src/args/authoring.rs", &["ansible"]),
    // The runbook that `init` writes.
    ("runbook-controller/src/init/render.rs", &["core/look", "core/kube-look", "compose/up"]),
    // The runbooks with which `inspect` asks its plugin and installs programs, and an input of that plugin.
    ("runbook-controller/src/inspect.rs", &["core/package", "compose"]),
    ("runbook-controller/src/inspect/render.rs", &["foreign/inspect", "foreign"]),
    // The runbook with which `status --refresh` opens a repository.
    ("runbook-controller/src/status/open.rs", &["repository/look"]),
    // Those with which `restore` and `recover` read one, and with which a CronJob is updated.
    ("runbook-controller/src/backups.rs", &["repository/nights"]),
    ("runbook-controller/src/init/home.rs", &["repository/keep-home"]),
    ("runbook-controller/src/init/recover/folder.rs", &["repository/home", "core/package"]),
    ("runbook-controller/src/schedule/update.rs", &["core/kube-apply"]),
    // A file system and its program, which have the same name as a plugin.
    ("runbook-machine/src/shell/mounts.rs", &["zfs"]),
    // A key of borgmatic that has the same name as a plugin.
    ("runbook-controller/src/inspect/configuration.rs", &["container"]),
    // The runbooks that `init` and `schedule --on` write to set hosts up, and the labels that `init` gives.
    ("runbook-controller/src/access.rs", &["system/key-pair", "system/ssh-key"]),
    (
        "runbook-controller/src/init/access.rs",
        &["core/directory", "core/file", "core/block", "system/user", "system", "backup"],
    ),
    ("runbook-controller/src/init/backups.rs", &["backup"]),
    (
        "runbook-controller/src/init/inspect.rs",
        &["microk8s", "nodes", "k3s", "proxmox", "zfs", "datastore", "etcd", "kubeadm", "talos", "unifi"],
    ),
    ("runbook-controller/src/init/scheme.rs", &["microk8s", "nodes", "datastore", "etcd", "talos", "backup"]),
    ("runbook-controller/src/init.rs", &["datastore"]),
    ("runbook-controller/src/schedule/install.rs", &["core/directory", "core/file", "core/command", "core/service"]),
    // Advice, and the kind of receipt that has the same name as a plugin.
    ("runbook-controller/src/ready/receipts.rs", &["backup/prove", "backup"]),
    ("runbook-engine/src/broker/quorum_check.rs", &["backup"]),
    // A label, and the resource of Kubernetes, that have the same name as a plugin.
    ("runbook-controller/src/recoveries.rs", &["nodes"]),
    ("runbook-kube/src/gate.rs", &["nodes"]),
    // The names that plugins from others can't have.
    ("runbook-controller/src/standard.rs", &["core", "microk8s", "net", "openebs", "pulumi", "volume"]),
];

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// Builds a pattern for the standard actions, and for strings that are a plugin's name or prefix.
fn standard_names() -> Regex {
    let (mut plugins, mut actions) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(tests_dir().join("../plugins")).expect("plugins/") {
        let Ok(text) = fs::read_to_string(entry.expect("an entry").path().join("plugin.toml")) else { continue };
        let manifest: toml::Table = text.parse().expect("TOML");
        let plugin = manifest["name"].as_str().expect("a name");
        let of_plugin = manifest["action"].as_array().expect("actions").iter();
        actions.extend(of_plugin.map(|action| format!("{plugin}/{}", action["name"].as_str().expect("a name"))));
        // This one is also the name of an input that the language knows.
        plugins.extend((plugin != "repository").then(|| plugin.to_owned()));
    }
    assert!(actions.len() > 100, "{actions:?}");
    actions.sort_by_key(|name| std::cmp::Reverse(name.len()));
    Regex::new(&format!(r#"\b({})\b|"({})/?""#, actions.join("|"), plugins.join("|"))).expect("a pattern")
}

/// Returns the standard names in a source file, apart from its comments and tests.
fn named_in(source: &str, names: &Regex) -> BTreeSet<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines
        .flat_map(|line| names.find_iter(line))
        .map(|found| found.as_str().trim_matches(['"', '/']).to_owned())
        .collect()
}

#[test]
fn the_host_names_no_standard_action() {
    let names = standard_names();
    let sample = "// core/link\nmatch uses { \"zfs/replicate\" => {} _ => uses.starts_with(\"etcd/\") }";
    assert_eq!(Vec::from_iter(named_in(sample, &names)), ["etcd", "zfs/replicate"]);

    let host = tests_dir().join("../host");
    let crates = fs::read_dir(&host).expect("host/").map(|entry| entry.expect("an entry").path().join("src"));
    let files: Vec<PathBuf> = crates.filter(|src| src.is_dir()).flat_map(|src| files_below(&src)).collect();
    assert!(files.len() > 200, "{files:?}");
    let is_test = |file: &&PathBuf| ["tests.rs", "laws/compositions.rs"].iter().any(|end| file.ends_with(end));
    for file in files.iter().filter(|file| !is_test(file)) {
        let allowed = MAY_NAME.iter().find(|(path, _)| file.ends_with(path)).map_or(&[][..], |(_, names)| *names);
        let mut named = named_in(&String::from_utf8_lossy(&fs::read(file).expect("a file")), &names);
        named.retain(|name| !allowed.contains(&name.as_str()));
        assert!(named.is_empty(), "{} names {named:?}: let the manifest say it", file.display());
    }
}
