//! `runbooks/claims-save.toml` and `claims-restore.toml`: what an app wrote into its claim is saved from the node's disk, and comes back.

mod losses;
mod pods;
mod stored;
#[path = "../e2e_ssh_compose/situations/table.rs"]
mod table;

use runbook_tests::{
    LOGIN_FREE, MachineSpec, Outcome, SshLab, System, TestEnv, Tree, create_restic_repository, install_restic,
    tests_dir,
};

use crate::bench::Bench;

/// A share of the NAS, which no node has on its disk.
const SHARE: &str = r#"
apiVersion: v1
kind: PersistentVolume
metadata: {name: "${NAMESPACE}-share", labels: {test: "${NAMESPACE}"}}
spec:
  capacity: {storage: 1Mi}
  accessModes: [ReadWriteMany]
  storageClassName: ""
  claimRef: {namespace: "${NAMESPACE}", name: films}
  nfs: {server: 192.0.2.10, path: /tank/films}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: films, namespace: "${NAMESPACE}"}
spec:
  storageClassName: ""
  volumeName: "${NAMESPACE}-share"
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Mi}}
"#;

/// The cluster's node, which can be reached by SSH, and an app with a claim there.
struct House {
    bench: Bench,
    lab: SshLab,
}

impl House {
    fn new() -> Self {
        Self::around(Bench::with_chime())
    }

    fn around(bench: Bench) -> Self {
        Self::with_system(bench, System::Debian13("restic"))
    }

    fn with_system(mut bench: Bench, system: System) -> Self {
        bench.env = TestEnv::new().var("RESTIC_PASSWORD", "correct-horse");
        let root = bench.cluster.root().to_owned();
        let lab = SshLab::start_with(1, MachineSpec { binds: vec![(root.clone(), root)], ..system.into() });
        let node = bench.cluster.get(&format!("node/{}", bench.cluster.node())).expect("the cluster has a node");
        let id = node["status"]["nodeInfo"]["machineID"].as_str().unwrap_or_default().to_owned();
        lab.host("h1").machine().put("/etc/machine-id", id + "\n", 0o444);
        install_restic(lab.host("h1"));
        create_restic_repository(&lab.host("h1").path("/srv/restic"), "correct-horse");
        let shipped = tests_dir().join("../runbooks");
        bench.env.other(&["sh", "-c", &format!("cp -r {shipped:?}/claims-* {shipped:?}/dr {shipped:?}/parts .")]).ok();
        let house = Self { bench, lab };
        house.hosts(&house.bench.cluster.node());
        house
    }

    /// Writes hosts.toml, with this name for the node.
    fn hosts(&self, node: &str) {
        let hosts = self
            .lab
            .inventory(LOGIN_FREE, "become = \"sudo\"\nlabels = [\"nodes\"]")
            .replace("[hosts.h1]", &format!("[hosts.{node}]"));
        // One more is off, and nobody's claims are there.
        let off = "\n[hosts.off]\naddress = \"127.0.0.1\"\nport = 1\nuser = \"root\"\nlabels = [\"nodes\"]\n";
        self.bench.env.write("hosts.toml", hosts + off);
    }

    fn run(&self, args: &[&str]) -> Outcome {
        let kubeconfig = format!("kubeconfig={}", self.bench.cluster.kubeconfig().display());
        let args = [args, &["--var", "repository=/srv/restic", "--var", &kubeconfig]].concat();
        let args = args.iter().map(|arg| arg.replace("${NAMESPACE}", self.bench.cluster.namespace()));
        let args: Vec<String> = args.collect();
        self.bench.env.run(&args.iter().map(String::as_str).collect::<Vec<_>>()).nowhere("correct-horse")
    }

    /// Runs restic on the node, and returns what it prints.
    fn restic(&self, args: &str) -> String {
        let script = format!("RESTIC_PASSWORD=correct-horse restic -r /srv/restic {args}");
        String::from_utf8_lossy(&self.lab.host("h1").run(&["sh", "-c", &script]).stdout).into_owned()
    }

    /// Returns the generation of the app, which grows whenever it is scaled.
    fn generation(&self) -> u64 {
        let app = self.bench.cluster.get("deployment/chime").expect("the app exists");
        app["metadata"]["generation"].as_u64().expect("a Deployment has a generation")
    }

    /// The app runs, and reads this from its claim.
    fn serves(&self, said: &str) {
        self.bench.settle();
        assert_eq!(self.bench.cluster.kubectl(&["exec", "deploy/chime", "--", "cat", "/srv/today"]), said);
    }
}

#[test]
fn a_test_restore_stops_no_app_and_finds_a_damaged_pack() {
    let house = House::new();
    let prove = || house.run(&["exec", "--abandon", "claims-prove.toml"]);
    let restore_state = || {
        let status: serde_json::Value =
            serde_json::from_str(&house.bench.env.run(&["status", "--json"]).stdout).expect("JSON");
        let is_claim = |it: &&serde_json::Value| it["name"].as_str().is_some_and(|name| name.ends_with(".chime"));
        status["items"].as_array().and_then(|all| all.iter().find(is_claim)).expect("it is listed")["restore"]["state"]
            .clone()
    };
    prove().code(1).stderr_has("there is no snapshot of");
    house.run(&["exec", "claims-save.toml"]).ok();
    let generation = house.generation();
    prove().ok();
    assert_eq!((house.generation(), restore_state()), (generation, "good".into()));
    // Its marker in the repository disturbs neither a night nor a restore.
    house.run(&["exec", "claims-save.toml", "--yes", "--var", "keep=7 daily"]).ok();
    house.run(&["exec", "claims-restore.toml"]).ok().stdout_has(" 0 changed,");

    let spoil = "cd /srv/restic/data; for pack in */*; do printf spoiled | dd of=$pack bs=1 seek=20 conv=notrunc; done";
    assert!(house.lab.host("h1").run(&["sh", "-c", spoil]).status.success());
    prove().code(1);
    assert_eq!(restore_state(), "bad");
}

#[test]
fn what_an_app_wrote_comes_back() {
    let house = House::new();
    let cluster = &house.bench.cluster;
    cluster.kubectl(&["exec", "deploy/chime", "--", "sh", "-c", "echo ding > /srv/today"]);
    let was = Tree::of(house.bench.volume("old"));

    let asked = house.bench.asked();
    house
        .run(&["plan", "claims-save.toml"])
        .ok()
        .stdout_has("chime to 0")
        .stdout_has(&format!("save {}", house.bench.volume("old").display()));
    assert_eq!(house.bench.changes_since(asked), Vec::<String>::new());
    house.run(&["exec", "claims-save.toml"]).ok();
    house.serves("ding\n");
    was.assert_unchanged();

    cluster.kubectl(&[
        "exec",
        "deploy/chime",
        "--",
        "sh",
        "-c",
        "rm -r /srv/www /srv/chime.mp3; echo broken > /srv/today",
    ]);
    let restore = ["exec", "claims-restore.toml", "--var", "claim=${NAMESPACE}/chime", "--abandon"];
    // The app isn't stopped without an answer.
    let generation = house.generation();
    house.run(&[&restore[..], &["--approve", "restored=${NAMESPACE}/chime"]].concat()).code(2).stderr_has("agreed");
    assert_eq!(house.generation(), generation);
    // What is there is newer, and stays without a typed yes. The app runs again.
    house.run(&[&restore[..], &["--approve", "agreed", "--approve", "restored=yes"]].concat()).code(6);
    house.serves("broken\n");
    house.run(&[&restore[..], &["--approve", "agreed", "--approve", "restored=${NAMESPACE}/chime"]].concat()).ok();
    house.serves("ding\n");
    assert_eq!(was.differences(&Tree::of(house.bench.volume("old"))), Vec::<String>::new());
    let aside = std::fs::read_dir(cluster.root()).expect("it is there").filter_map(Result::ok);
    let aside = aside.filter(|entry| entry.file_name().to_string_lossy().starts_with("old.before-"));
    let kept: Vec<_> = aside.filter_map(|entry| std::fs::read_to_string(entry.path().join("today")).ok()).collect();
    assert_eq!(kept, ["broken\n"]);
    // It was the wrong backup.
    house.bench.env.run(&["undo"]).ok();
    house.serves("broken\n");
    house.run(&[&restore[..], &["--yes"]].concat()).ok();
    house.serves("ding\n");

    // A later backup takes the place of the first.
    cluster.kubectl(&["exec", "deploy/chime", "--", "sh", "-c", "echo dong > /srv/today"]);
    let snapshots = || house.restic("list snapshots");
    let first = snapshots();
    house.run(&["exec", "claims-save.toml", "--var", "keep=1 last", "--yes"]).ok();
    house.serves("dong\n");
    assert!(snapshots().lines().count() == 1 && snapshots() != first, "{first}{}", snapshots());
}

#[test]
fn a_claim_that_is_not_in_a_folder_of_a_known_node_is_refused() {
    let house = House::new();
    let cluster = &house.bench.cluster;
    cluster.apply_text(SHARE);
    cluster.wait_for("pvc/films", "is bound", |claim| claim["status"]["phase"] == "Bound");
    let films = format!("{}/films is on nfs", cluster.namespace());

    // The other one is saved nevertheless.
    house.run(&["exec", "claims-save.toml"]).code(1).stderr_has(&films);
    let saved = house.restic("snapshots");
    assert!(saved.contains(&format!("{}.chime", cluster.namespace())) && !saved.contains("films"), "{saved}");
    house.run(&["exec", "claims-save.toml", "--abandon", "--var", "except=[\"${NAMESPACE}/films\"]"]).ok();
    house.run(&["plan", "claims-restore.toml", "--var", "claim=${NAMESPACE}/none"]).code(1).stdout_has("no backup of");
    let of_chime = format!("snapshot={}", house.restic("list snapshots").lines().next().expect("it was saved"));
    let into_share = ["plan", "claims-restore.toml", "--var", "claim=${NAMESPACE}/films", "--var", &of_chime];
    house.run(&into_share).code(1).stdout_has(&films);

    let only = ["plan", "claims-save.toml", "--var", "except=[\"${NAMESPACE}/films\"]"];
    house.hosts("other");
    house.run(&only).code(1).stdout_has("which hosts.toml doesn't have");
    house.hosts(&cluster.node());
    house.lab.host("h1").machine().put("/etc/machine-id", "another\n", 0o444);
    house.run(&only).code(1).stdout_has("isn't the machine that the cluster calls");
}

/// A volume as old provisioners of MicroK8s make it: it doesn't say on which node it is.
const LOOSE: &str = r#"
apiVersion: v1
kind: PersistentVolume
metadata: {name: "${NAMESPACE}-FOLDER-db", labels: {test: "${NAMESPACE}"}}
spec:
  capacity: {storage: 256Mi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: microk8s-hostpath
  claimRef: {namespace: "${NAMESPACE}", name: data-db-0}
  hostPath: {path: "${ROOT}/FOLDER"}
"#;

#[test]
fn a_claim_that_was_made_anew_gets_its_data() {
    let house = House::new();
    let cluster = &house.bench.cluster;
    let begins = |folder: &str| {
        cluster.apply_text(&LOOSE.replace("FOLDER", folder));
        cluster.apply("statefulset.yaml");
        cluster.wait_for("statefulset/db", "runs", |db| db["status"]["readyReplicas"] == 1);
    };
    begins("new1");
    cluster.kubectl(&["exec", "db-0", "--", "sh", "-c", "echo rows > /srv/table"]);
    house.run(&["exec", "claims-save.toml"]).ok();
    let name = format!("{}.data-db-0", cluster.namespace());
    let list = house.restic(&format!("snapshots --json --host {name}"));
    let list: serde_json::Value = serde_json::from_str(&list).expect("restic lists its snapshots");
    let good = format!("snapshot={}", list[0]["short_id"].as_str().expect("it made one"));
    cluster.kubectl(&["delete", "statefulset/db", "pvc/data-db-0"]);

    begins("new2");
    cluster.kubectl(&["exec", "db-0", "--", "sh", "-c", "echo none > /srv/table"]);
    // The night comes first: now the newest backup is of the new claim, which has another folder.
    let night = ["exec", "claims-save.toml", "--var", "keep=1 last", "--yes"];
    for _ in 0..2 {
        house.run(&night).code(1).stderr_has("data-db-0 was made anew");
    }
    house.run(&[&night[..], &["--var", r#"accept=["${NAMESPACE}/data-db-0"]"#]].concat()).ok();
    house.run(&night).ok();
    house.run(&["exec", "claims-restore.toml", "--yes"]).code(1).stderr_has(&good);
    house
        .run(&[
            "exec",
            "claims-restore.toml",
            "--abandon",
            "--var",
            "claim=${NAMESPACE}/data-db-0",
            "--var",
            &good,
            "--yes",
        ])
        .ok();
    assert_eq!(cluster.kubectl(&["exec", "db-0", "--", "cat", "/srv/table"]), "rows\n");
    assert_eq!(std::fs::read_to_string(house.bench.volume("new2").join("table")).ok().as_deref(), Some("rows\n"));
    house.run(&night).ok();
}

/// A claim whose volume has the node affinity TERM.
const PINNED: &str = r#"
apiVersion: v1
kind: PersistentVolume
metadata: {name: "${NAMESPACE}-CLAIM", labels: {test: "${NAMESPACE}"}}
spec:
  capacity: {storage: 1Mi}
  accessModes: [ReadWriteOnce]
  hostPath: {path: "${ROOT}/CLAIM"}
  nodeAffinity: {required: {nodeSelectorTerms: [TERM]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: CLAIM, namespace: "${NAMESPACE}"}
spec: {storageClassName: "", volumeName: "${NAMESPACE}-CLAIM", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"#;

#[test]
fn claims_that_fail_do_not_keep_the_others_from_being_saved() {
    let house = House::new();
    let cluster = &house.bench.cluster;
    // hosts.toml has this node, and SSH doesn't reach it.
    cluster.apply_text("apiVersion: v1\nkind: Node\nmetadata: {name: 'off', labels: {test: '${NAMESPACE}'}}");
    let named = |node: &str| format!("{{matchFields: [{{key: metadata.name, operator: In, values: ['{node}']}}]}}");
    let labelled = "{matchExpressions: [{key: kubernetes.io/os, operator: Exists}, {key: zone, operator: NotIn, values: [attic]}]}";
    let node = cluster.node();
    for (claim, term) in [
        ("a-missing", named(&node)),
        ("b-away", named("off")),
        ("fields", named(&node)),
        ("labels", labelled.to_owned()),
    ] {
        cluster.apply_text(&PINNED.replace("CLAIM", claim).replace("TERM", &term));
        cluster.wait_for(&format!("pvc/{claim}"), "is bound", |claim| claim["status"]["phase"] == "Bound");
    }
    for claim in ["b-away", "fields", "labels"] {
        std::fs::create_dir(cluster.root().join(claim)).expect("a fresh directory can be written to");
        std::fs::write(cluster.root().join(claim).join("file"), claim).expect("it was just made");
    }
    house.run(&["exec", "claims-save.toml"]).code(1).stderr_has("a-missing");
    let confirm = ["exec", "claims-save.toml", "--abandon", "--only", "locate", "--only", "check_loss"];
    house.run(&confirm).code(1).stderr_has("a-missing has no backup");
    for claim in ["fields", "labels"] {
        let file = cluster.root().join(claim).join("file");
        assert_eq!(
            house.restic(&format!("dump --host {}.{claim} latest {}", cluster.namespace(), file.display())),
            claim
        );
    }
    let saved = house.restic("snapshots");
    assert!(saved.contains(".chime") && !saved.contains("b-away"), "{saved}");
    house.bench.settle();
}

/// A PVC that no volume will ever be bound to.
const PENDING: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: waiting, namespace: "${NAMESPACE}"}
spec: {storageClassName: "", volumeName: "${NAMESPACE}-none", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"#;

#[test]
fn whatever_is_not_saved_is_named() {
    let house = House::new();
    let cluster = &house.bench.cluster;
    let snapshots = || house.restic("list snapshots").lines().count();
    cluster.apply_text(PENDING);
    let out = house.run(&["exec", "claims-save.toml"]).ok();
    assert!(format!("{out}").contains(&format!("{}/waiting is left out", cluster.namespace())), "{out}");
    assert_eq!(snapshots(), 1);

    // A misspelt exception fails the run, but costs no backup.
    house
        .run(&["exec", "claims-save.toml", "--var", "except=[\"${NAMESPACE}/chmie\"]"])
        .code(1)
        .stderr_has(&format!("{}/chmie", cluster.namespace()));
    assert_eq!(snapshots(), 2);

    cluster.kubectl(&["delete", "deployment/chime", "pvc/chime", "pvc/waiting"]);
    house.run(&["exec", "claims-save.toml", "--abandon"]).code(1).stderr_has("there is no PVC that can be saved");
}

#[test]
fn no_app_is_stopped_if_none_of_its_nodes_is_left() {
    let house = House::new();
    let cluster = &house.bench.cluster;
    let generation = house.generation();
    house.lab.host("h1").machine().put("/etc/machine-id", "another\n", 0o444);
    house.run(&["exec", "claims-save.toml"]).code(1).stderr_has("isn't the machine that the cluster calls");
    assert_eq!(house.generation(), generation);

    // Neither this node nor its host has a machine ID.
    house.hosts("blank");
    house.lab.host("h1").machine().put("/etc/machine-id", "", 0o444);
    std::fs::create_dir(house.bench.volume("pinned")).expect("our own folder");
    std::fs::write(house.bench.volume("pinned").join("file"), "data").expect("our own folder");
    cluster.apply_text("apiVersion: v1\nkind: Node\nmetadata: {name: blank, labels: {test: '${NAMESPACE}'}}");
    let term = "{matchFields: [{key: metadata.name, operator: In, values: [blank]}]}";
    cluster.apply_text(&PINNED.replace("CLAIM", "pinned").replace("TERM", term));
    cluster.wait_for("pvc/pinned", "is bound", |claim| claim["status"]["phase"] == "Bound");
    house
        .run(&["exec", "claims-save.toml", "--abandon", "--var", "except=[\"${NAMESPACE}/chime\"]"])
        .code(1)
        .stderr_has("blank has no machine ID");
    let saved = house.restic("snapshots");
    assert!(!saved.contains(cluster.namespace()), "{saved}");
}

#[test]
fn helm_and_flux_take_over_what_was_restored_and_nothing_is_replaced_unasked() {
    let house = House::around(Bench::with_release(&[]));
    let (bench, cluster) = (&house.bench, &house.bench.cluster);
    // Flux applies on the server, under this name.
    let flux = |password: &str| {
        let secret = format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: login}}\ndata: {{PW: {password}}}");
        let file = bench.env.write("secret.yaml", secret).display().to_string();
        cluster.kubectl(&["apply", "--server-side", "--field-manager=kustomize-controller", "-f", &file]);
    };
    let password = |secret: &str| cluster.kubectl(&["get", secret, "-o", "jsonpath={.data.PW}"]);
    let restore = |more: &[&str]| house.run(&[&["exec", "claims-restore.toml", "--abandon"], more].concat());
    flux("c2F2ZWQ=");
    cluster.kubectl(&["set", "env", "deployment/chime", "--from=secret/login"]);
    house.run(&["exec", "claims-save.toml"]).ok();

    cluster.helm(&["uninstall", "chime", "--wait"]);
    cluster.kubectl(&["delete", "secret/login"]);
    cluster.wait_absent("pvc/chime");
    house.run(&["plan", "claims-restore.toml"]).ok().stdout_has("create the PVC");
    restore(&["--approve", "agreed", "--var", "class=openebs-hostpath"]).ok().nowhere("c2F2ZWQ");
    assert_eq!(password("secret/login"), "c2F2ZWQ=");
    bench.release(&["class=openebs-hostpath", "release=2"]);
    house.serves("ding\n");
    restore(&[]).ok().stdout_has(" 0 changed,");

    flux("b3RoZXI=");
    restore(&["--yes"]).code(1).stderr_has("has other values");
    assert_eq!(password("secret/login"), "b3RoZXI=");
    restore(&["--yes", "--var", r#"replace=["secret:${NAMESPACE}/login"]"#]).ok();
    let secrets = cluster.kubectl(&["get", "secrets", "-o", "name"]);
    let copy = secrets.lines().find(|name| name.contains("login-before-")).expect("a copy is kept");
    assert_eq!([password("secret/login"), password(copy)], ["c2F2ZWQ=", "b3RoZXI="]);

    let beside = r#"rename={"${NAMESPACE}/chime": "${NAMESPACE}/beside"}"#;
    restore(&["--approve", "agreed", "--var", beside]).ok();
    // An undo deletes no PVC: something may have been written to it since.
    bench.env.run(&["undo"]).ok();
    assert_eq!(std::fs::read_to_string(cluster.folder_of("beside").join("today")).ok().as_deref(), Some("ding\n"));
}

#[test]
fn a_volume_that_no_provisioner_has_made_comes_back() {
    let house = House::new();
    let cluster = &house.bench.cluster;
    let volume = cluster.kubectl(&["get", "pvc/chime", "-o", "jsonpath=pv/{.spec.volumeName}"]);
    cluster.kubectl(&["annotate", &volume, "pv.kubernetes.io/provisioned-by-"]);
    cluster.kubectl(&["patch", &volume, r#"--patch={"spec": {"persistentVolumeReclaimPolicy": "Retain"}}"#]);
    let write = |text: &str| std::fs::write(house.bench.volume("old").join("today"), text).expect("our own folder");
    write("saved");
    house.run(&["exec", "claims-save.toml"]).ok();
    write("broken");
    house.run(&["exec", "claims-restore.toml", "--var", "claim=${NAMESPACE}/chime", "--yes"]).ok();
    house.serves("saved");

    // The volume is deleted. Its folder is still there, and isn't replaced unasked.
    cluster.kubectl(&["delete", "deployment/chime", "pvc/chime", &volume]);
    house.run(&["exec", "claims-restore.toml", "--yes"]).code(1).stderr_has("has other data");
    std::fs::remove_dir_all(house.bench.volume("old")).expect("our own folder");
    house.run(&["exec", "claims-restore.toml", "--yes", "--abandon"]).ok();
    cluster.apply("chime.yaml");
    house.serves("saved");
}

#[test]
fn a_linked_volume_is_saved_with_its_files_and_comes_back_onto_a_new_disk() {
    let house = House::new();
    let (bench, disk) = (&house.bench, house.bench.volume("disk"));
    let sh = |script: &str| bench.env.other(&["sh", "-ec", &format!("cd {:?}; {script}", bench.cluster.root())]).ok();
    sh("mv old disk; ln -s disk old; echo ding > old/today");
    let was = Tree::of(&disk);
    // Version 0.3.0 saved the link alone.
    let name = format!("{}.chime", bench.cluster.namespace());
    house.restic(&format!("backup --tag runbook --host {name} {:?}", bench.volume("old")));
    let restore = ["exec", "claims-restore.toml", "--yes", "--abandon"];
    house.run(&[&restore[..], &["--var", "claim=${NAMESPACE}/chime"]].concat()).code(1).stderr_has("as a link to disk");
    house.run(&["exec", "claims-save.toml"]).ok();
    sh("rm -r disk; mkdir -p disk/lost+found; echo rescued > disk/lost+found/12");
    house.run(&restore).code(1).stderr_has("replace=");
    sh("rm disk/lost+found/12");
    house.run(&restore).ok();
    house.serves("ding\n");
    std::fs::remove_dir(disk.join("lost+found")).expect("a new disk keeps this folder");
    assert_eq!(was.differences(&Tree::of(&disk)), Vec::<String>::new());

    let app = "containers: [{name: a, image: none, volumeMounts: [{name: d, mountPath: /d}]}]";
    let spec = format!("{{nodeSelector: {{a: b}}, {app}, volumes: [{{name: d, hostPath: {{path: /srv/loose}}}}]}}");
    bench.cluster.apply_text(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: loose}}\nspec: {spec}"));
    house.run(&["ready", "claims-restore.toml"]).stdout_has("? hostPath /srv/loose");

    sh("find disk -mindepth 1 -delete");
    bench.cluster.kubectl(&["scale", "deployment/chime", "--replicas=0"]);
    house.run(&["exec", "claims-save.toml"]).code(1).stderr_has("may have lost data");
    let accept = ["exec", "claims-save.toml", "--abandon", "--var", r#"accept=["${NAMESPACE}/chime"]"#];
    house.run(&accept).ok().stderr_has("is scaled to 0, and stays so");
}

#[test]
fn volumes_that_share_a_folder_or_are_inside_another_come_back() {
    let house = House::new();
    let (cluster, outer) = (&house.bench.cluster, house.bench.volume("old"));
    let inner = SHARE.replace("nfs: {server: 192.0.2.10, path: /tank/films}", "hostPath: {path: '${ROOT}/old/www'}");
    cluster.apply_text(&inner.replace("films", "books"));
    cluster.apply_text(&inner.replace("films", "twin").replace("-share", "-twin"));
    for claim in ["pvc/books", "pvc/twin"] {
        cluster.wait_for(claim, "is bound", |claim| claim["status"]["phase"] == "Bound");
    }
    std::fs::write(outer.join("today"), "ding").expect("our own folder");
    let was = Tree::of(outer.join("www"));
    house.run(&["exec", "claims-save.toml"]).ok();
    std::fs::remove_dir_all(&outer).expect("our own folder");
    house
        .run(&["exec", "claims-restore.toml", "--yes"])
        .ok()
        .stderr_has("is inside another volume")
        .stderr_has("has the same folder as");
    house.serves("ding");
    assert_eq!(was.differences(&Tree::of(outer.join("www"))), Vec::<String>::new());
}

#[test]
fn a_backup_without_objects_is_restored_into_an_existing_pvc() {
    let house = House::new();
    std::fs::remove_dir_all(house.lab.host("h1").path("/srv/restic")).expect("our own folder");
    let archive = tests_dir().join("stored/0.3.0/pvc-backup.tar.gz").display().to_string();
    let folder = house.lab.host("h1").path("/srv").display().to_string();
    house.bench.env.other(&["tar", "-C", &folder, "-xzf", &archive, "restic"]).ok();
    house.run(&["plan", "claims-restore.toml"]).code(1).stdout_has("its backup has only the data");
    let snapshot = format!("snapshot={}", house.restic("list snapshots").trim());
    let restore = ["exec", "claims-restore.toml", "--var", "claim=${NAMESPACE}/chime", "--var", &snapshot, "--yes"];
    house.run(&restore).ok().stderr_has("have no Secrets");
    house.serves("ding\n");
}
