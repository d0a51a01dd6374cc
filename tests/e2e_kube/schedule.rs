//! What `runbook schedule --kubernetes` writes, run by the cluster itself: its files come from a ConfigMap, its rights from a service account, and
//! its program from an image as `cargo xtask dist` makes it.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use runbook_tests::{Cluster, Outcome, TestEnv};
use serde_json::{Value, json};

#[path = "../../xtask/src/image.rs"]
mod image;

/// Gives the node the image with the program that is tested.
fn import_image(cluster: &Cluster, env: &TestEnv) -> String {
    let (program, archive) = (cluster.root().join("runbook"), cluster.root().join("image.tar"));
    std::fs::copy(env.command(&[]).get_program(), &program).expect("the node has room");
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let programs = [image::Program { architecture, file: &program }];
    image::make(&programs, "tested", &cluster.root().join("image"), &archive).expect("it is made");
    let containerd = std::env::var("RUNBOOK_TEST_CONTAINERD").expect("the cluster has a node");
    let import = ["-a", &containerd, "-n", "k8s.io", "image", "import"];
    Outcome::of(Command::new("ctr").args(import).arg(&archive)).ok();
    "docker.io/library/runbook:tested".to_owned()
}

/// A folder of the node that a pod's user may use.
fn folder(cluster: &Cluster, name: &str, mode: u32) -> String {
    let folder = cluster.root().join(name);
    std::fs::create_dir(&folder).expect("a fresh directory can be written to");
    std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(mode)).expect("it is ours");
    folder.display().to_string()
}

/// Runs a job to its end; gives what it said, and whether it succeeded.
fn job(cluster: &Cluster, name: &str, pod: &Value, args: &[&str]) -> (String, bool) {
    let mut pod = pod.clone();
    pod["containers"][0]["args"] = json!(args);
    // The Job belongs to the CronJob, but isn't controlled by it, so that it is never deleted as history.
    let kind = if name == "nightly" { "exec" } else { "drift" };
    let cronjob = &cluster.get(&format!("cronjob/runbook-{kind}-home")).expect("it was applied")["metadata"];
    let owner = json!({ "apiVersion": "batch/v1", "kind": "CronJob", "name": cronjob["name"], "uid": cronjob["uid"] });
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": name, "ownerReferences": [owner] },
        "spec": { "backoffLimit": 0, "template": { "spec": pod } },
    });
    cluster.apply_text(&job.to_string());
    let ended = cluster.wait_for(&format!("job/{name}"), "it ends", |job| {
        job["status"]["succeeded"] == 1 || job["status"]["failed"] == 1
    });
    (cluster.kubectl(&["logs", &format!("job/{name}")]), ended["status"]["succeeded"] == 1)
}

#[test]
fn a_cronjob_looks_after_its_own_cluster() {
    let cluster = Cluster::join();
    let env = TestEnv::new();
    let namespace = cluster.namespace();
    env.write(
        "objects.yaml",
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{ name: house, namespace: {namespace} }}\ndata: {{ a: b }}\n"
        ),
    );
    let step = "[[step]]\nid = \"house\"\nuses = \"core/kube-apply\"\ncluster = \"home\"\nwith = { file = \"objects.yaml\" }\n";
    env.write(
        "home.toml",
        format!(
            "schema = 1\nname = \"home\"\n\n[clusters.home]\nkubeconfig = \"~/.kube/lab\"\ncontext = \"lab\"\n\n{step}"
        ),
    );
    let image = import_image(&cluster, &env);
    let written = env.run(&["schedule", "home.toml", "--kubernetes", &image]).ok().stdout;
    cluster.apply_text(&written);
    let account = format!("--serviceaccount={namespace}:runbook-drift-home");
    cluster.kubectl(&["create", "rolebinding", "runbook", "--clusterrole=admin", &account]);

    let objects: Vec<Value> = written
        .split("---\n")
        .map(|text| yaml_serde::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}")))
        .collect();
    let mut pod = objects[3]["spec"]["jobTemplate"]["spec"]["template"]["spec"].clone();
    assert_eq!(pod["containers"][0]["args"], json!(["drift", "/runbook/home.toml"]));
    // The lab has no DNS.
    let server =
        cluster.kubectl(&["get", "service/kubernetes", "--namespace=default", "-o", "jsonpath={.spec.clusterIP}"]);
    pod["hostAliases"] = json!([{ "ip": server, "hostnames": ["kubernetes.default.svc"] }]);
    // A folder of the node in place of a claim. Other than the one for download, this program needs libraries.
    let state = folder(&cluster, "state", 0o777);
    let volumes = pod["volumes"].as_array_mut().expect("there are some");
    volumes.retain(|volume| volume["name"] != "state");
    for (name, path) in [("state", state.as_str()), ("lib", "/usr/lib"), ("lib64", "/usr/lib64")] {
        volumes.push(json!({ "name": name, "hostPath": { "path": path } }));
    }
    let mounts = pod["containers"][0]["volumeMounts"].as_array_mut().expect("there are some");
    for (name, path) in [("lib", "/lib"), ("lib64", "/lib64")] {
        mounts.push(json!({ "name": name, "mountPath": path, "readOnly": true }));
    }

    let drift = ["drift", "/runbook/home.toml"];
    let (said, succeeded) = job(&cluster, "first", &pod, &drift);
    assert!(said.contains("home: 1 new difference") && !succeeded, "{said}");
    let (said, succeeded) = job(&cluster, "second", &pod, &drift);
    assert!(succeeded, "it is known, though its files have another folder: {said}");
    let kubeconfig = std::fs::read_to_string(cluster.kubeconfig()).expect("the lab has one");
    let mut kubeconfig: Value = yaml_serde::from_str(&kubeconfig).expect("it is YAML");
    (kubeconfig["contexts"][0]["name"], kubeconfig["current-context"]) = ("lab".into(), "lab".into());
    std::fs::create_dir_all(env.home().join(".kube")).expect("a home of our own");
    std::fs::write(env.home().join(".kube/lab"), kubeconfig.to_string()).expect("a home of our own");
    let status = |options: &[&str]| -> Value {
        serde_json::from_str(&env.run(&[&["status", "--json"], options].concat()).code(10).stdout).expect("it is JSON")
    };
    assert_eq!(status(&[])["attention"][0]["command"], "runbook status --refresh");
    let found = status(&["--refresh"]);
    assert_eq!(found["items"][0]["drift"]["state"], "bad", "the Job succeeded, but the difference remains: {found}");
    let (said, succeeded) = job(&cluster, "exec", &pod, &["exec", "/runbook/home.toml"]);
    assert!(said.contains("succeeded: 1 steps, 1 changed") && succeeded, "{said}");
    assert_eq!(cluster.get("configmap/house").expect("it was made")["data"]["a"], "b");
    let (said, succeeded) = job(&cluster, "last", &pod, &drift);
    assert!(succeeded && !said.contains("difference"), "{said}");
    let found = status(&["--refresh"]);
    assert!(found["items"][0]["drift"]["state"] == "good" && found["jobs"][0]["last"]["state"] == "good", "{found}");

    // A CronJob that runs the runbook has nights, and its run is listed.
    cluster.apply_text(&env.run(&["schedule", "home.toml", "--exec", "--kubernetes", &image]).ok().stdout);
    assert!(job(&cluster, "nightly", &pod, &["exec", "/runbook/home.toml"]).1);
    let found = status(&["--refresh"]);
    let mut jobs = found["jobs"].as_array().into_iter().flatten();
    let nightly = jobs.find(|job| job["name"] == "runbook-exec-home").unwrap_or_else(|| panic!("{found}"));
    assert!(nightly["last"]["state"] == "good" && nightly["nights"].to_string().contains("good"), "{found}");
    assert_eq!(found["runs"][0]["run"], "nightly", "{found}");

    // An edit reaches both, and their commands stay.
    env.write("objects.yaml", "# {{ edited }}\n");
    assert!(status(&[]).to_string().contains("an older copy of objects.yaml"));
    env.run(&["schedule", "--update"]).ok();
    assert!(cluster.kubectl(&["get", "configmap/runbook-exec-home", "-o", "json"]).contains("# {{ edited }}"));
    assert!(cluster.kubectl(&["get", "cronjob/runbook-exec-home", "-o", "json"]).contains("--prune-after"));
    env.run(&["status", "--refresh", "--json"]).nowhere("--update");

    // As the manual has it, for a run that was cut off.
    let once = cluster.kubectl(&[
        "create",
        "job",
        "resume",
        "--from=cronjob/runbook-drift-home",
        "--dry-run=client",
        "-o",
        "json",
    ]);
    let once = env.write("once.json", once).display().to_string();
    let other = r#"[{"op": "replace", "path": "/spec/template/spec/containers/0/args", "value": ["resume"]}]"#;
    let once = cluster.kubectl(&["patch", "--local", "-f", &once, "--type=json", "-p", other, "-o", "json"]);
    let once: Value = serde_json::from_str(&once).expect("kubectl prints JSON");
    assert_eq!(once["spec"]["template"]["spec"]["containers"][0]["args"], json!(["resume"]));
}
