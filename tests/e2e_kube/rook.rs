//! `runbooks/rook-ceph.toml`: from spare disks and an old NFS share to a claim on Ceph. Disks and their signatures are real, and so are the
//! cluster, Helm and the copy. What Rook's operator would do, [`House::with_operator`] does.

use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use runbook_tests::{MachineSpec, Outcome, SshLab, TestEnv, Tree, every_cut, free_port, tests_dir, wait_until};
use serde_json::{Value, json};

use crate::bench::{BUSYBOX, Bench, assert_same};

const RUNBOOK: &str = "rook-ceph.toml";
const DISKS: [&str; 3] =
    ["/dev/disk/by-id/ata-SPARE_1", "/dev/disk/by-id/ata-SPARE_2-part3", "/dev/disk/by-id/ata-SPARE_3"];
const SHARE: [&str; 3] = ["share=192.0.2.10:/tank/media", "claim=${NAMESPACE}/files", "size=256Mi"];

/// A loop device; gone when this is dropped.
struct Disk(String);

impl Disk {
    fn new(file: &Path) -> Self {
        std::fs::File::create(file).and_then(|file| file.set_len(6 << 30)).expect("there is room");
        Self(run("losetup", &["--find", "--show", &file.display().to_string()]))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        run("losetup", &["--detach", &self.0]);
    }
}

fn run(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().expect("it is installed");
    assert!(output.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Two nodes with spare disks, and the files of an old NFS share.
struct House {
    bench: Bench,
    lab: SshLab,
    /// Each has the id in [`DISKS`].
    disks: [Disk; 3],
    /// Serves the chart.
    charts: (Child, u16),
}

impl House {
    fn new() -> Self {
        let mut bench = Bench::new();
        let cluster = &bench.cluster;
        cluster.wait_absent("namespace/rook-ceph");
        bench.awkward_files();
        // The second node is an object alone, and so is what the provisioner would make: a volume for the copy.
        let mut about = cluster.get("node/node1").expect("the cluster has a node")["status"]["nodeInfo"].take();
        let first = about["machineID"].as_str().unwrap_or_default().to_owned();
        about["machineID"] = "second".into();
        let objects = r#"
apiVersion: v1
kind: Node
metadata: {name: node2, labels: {test: "${NAMESPACE}", kubernetes.io/hostname: node2}}
status: {nodeInfo: ${ABOUT}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: "${NAMESPACE}-new1", labels: {test: "${NAMESPACE}"}}
spec:
  capacity: {storage: 256Mi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Delete
  storageClassName: rook-ceph-block
  claimRef: {namespace: "${NAMESPACE}", name: files-mig}
  hostPath: {path: "${ROOT}/new1"}
"#;
        cluster.apply_text(&objects.replace("${ABOUT}", &about.to_string()));
        let helm = runbook_tests::programs("kubectl").join("bin");
        let path = format!("{}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", helm.display());
        bench.env = TestEnv::new().var("PATH", &path);
        std::fs::create_dir(bench.env.home().join(".kube")).expect("a fresh directory can be written to");
        std::fs::copy(cluster.kubeconfig(), bench.env.home().join(".kube/config")).expect("the cluster is up");
        let charts = serve_chart(&helm.join("helm"), &bench.env.dir().join("charts"));

        let (ids, images) = (bench.env.dir().join("by-id"), bench.env.dir().join("disks"));
        std::fs::create_dir(&ids).and_then(|()| std::fs::create_dir(&images)).expect("it can be written to");
        let name = |id: &str| id.rsplit('/').next().unwrap_or_default().to_owned();
        let disks = DISKS.map(|id| Disk::new(&images.join(name(id))));
        let spec = MachineSpec { binds: vec![(ids.clone(), "/dev/disk/by-id".into())], ..MachineSpec::default() };
        for (disk, id) in disks.iter().zip(DISKS) {
            std::os::unix::fs::symlink(&disk.0, ids.join(name(id))).expect("a link can be made");
        }
        let lab = SshLab::start_with(2, spec);
        for (host, id) in lab.hosts().iter().zip([first.as_str(), "second"]) {
            host.machine().put("/etc/machine-id", format!("{id}\n"), 0o444);
            // They are disks, the kernel's modules are not installed here, and neither is the NFS client.
            host.machine().put(
                "/usr/local/bin/lsblk",
                "#!/bin/sh\n/usr/bin/lsblk \"$@\" | sed 's/loop$/disk/'\n",
                0o755,
            );
            host.machine().put("/usr/local/sbin/modprobe", "#!/bin/sh\n", 0o755);
            let packages = ["lvm2", "nfs-common"].map(|name| {
                format!("\nPackage: {name}\nStatus: install ok installed\nArchitecture: amd64\nVersion: 1\nMaintainer: x\nDescription: x\n")
            });
            let status = std::fs::read_to_string("/var/lib/dpkg/status").expect("this is Debian") + &packages.concat();
            host.machine().put("/var/lib/dpkg/status", status, 0o644);
        }
        // As it is shipped, but for the share, which nobody can mount here, Rook's address, the image of the copy, and patience.
        let mut text = std::fs::read_to_string(tests_dir().join("../runbooks").join(RUNBOOK)).expect("it is shipped");
        let (begin, end) = ("  nfs:\n", "    readOnly: true\n");
        let nfs = text.find(begin).expect("it is a volume")..text.find(end).expect("nobody writes to it") + end.len();
        text.replace_range(nfs, &format!("  hostPath: {{ path: {:?} }}\n", bench.volume("old")));
        for (shipped, here) in [
            ("https://charts.rook.io/release", format!("http://127.0.0.1:{}", charts.1)),
            ("to_class = ", format!("image = \"{BUSYBOX}\"\nto_class = ")),
            ("timeout = \"3m\"", "timeout = \"10s\"".to_owned()),
        ] {
            assert!(text.contains(shipped), "{shipped}");
            text = text.replace(shipped, &here);
        }
        bench.env.write(RUNBOOK, text);
        let house = Self { bench, lab, disks, charts };
        house.hosts([&DISKS[..1], &DISKS[1..2]]);
        house
    }

    /// Writes hosts.toml, with the disks that Ceph gets of each.
    fn hosts(&self, disks: [&[&str]; 2]) {
        let mut text = self.lab.inventory(runbook_tests::LOGIN_FREE, "become = \"sudo\"\nlabels = [\"ceph\"]\nVARS");
        for (at, disks) in disks.into_iter().enumerate() {
            let vars = if disks.is_empty() { String::new() } else { format!("vars = {{ disks = {disks:?} }}") };
            text = text
                .replacen("VARS", &vars, 1)
                .replace(&format!("[hosts.h{}]", at + 1), &format!("[hosts.node{}]", at + 1));
        }
        self.bench.env.write("hosts.toml", text);
    }

    fn args(&self, verb: &str, vars: &[&str]) -> Vec<String> {
        let vars = vars.iter().flat_map(|var| ["--var", var]);
        // Giving the claim another volume needs a yes.
        let yes = ["--yes"].into_iter().filter(|_| verb == "exec");
        let args = [verb, RUNBOOK].into_iter().chain(vars).chain(yes);
        args.map(|arg| arg.replace("${NAMESPACE}", self.bench.cluster.namespace())).collect()
    }

    fn run(&self, verb: &str, vars: &[&str]) -> Outcome {
        let mut args = self.args(verb, vars);
        if verb == "exec" {
            args.push("--abandon".to_owned());
        }
        self.bench.env.run(&args.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// The operator's part while `work` runs: disks get Ceph's signature, and objects say how Ceph is.
    fn with_operator<T>(&self, ceph: &Value, work: impl FnOnce() -> T) -> T {
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    self.operate(ceph);
                    std::thread::sleep(Duration::from_millis(300));
                }
            });
            // Also where it panics, or the scope would wait for ever.
            let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
            over.store(true, Ordering::Relaxed);
            done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    fn operate(&self, ceph: &Value) {
        let kubectl = |args: &[&str]| self.bench.cluster.try_kubectl(&[&["--namespace=rook-ceph"], args].concat());
        let found = kubectl(&["get", "cephcluster", "rook-ceph", "-o", "json"]);
        let Ok(cluster) = serde_json::from_str::<Value>(&found.stdout) else { return };
        let nodes = cluster["spec"]["storage"]["nodes"].as_array().into_iter().flatten();
        let given: Vec<&Value> = nodes.filter_map(|node| node["devices"].as_array()).flatten().collect();
        for (disk, _) in self.disks.iter().zip(DISKS).filter(|(_, id)| given.iter().any(|given| given["name"] == *id)) {
            let mut disk = std::fs::File::options().write(true).open(&disk.0).expect("it is there");
            disk.write_all(b"bluestore block device\n").expect("it can be written to");
        }
        let osd = json!({ "storeType": { "bluestore": given.len() } });
        let status = json!({ "status": { "phase": "Ready", "ceph": ceph, "storage": { "osd": osd } } });
        drop(kubectl(&["patch", "cephcluster", "rook-ceph", "--type=merge", "-p", &status.to_string()]));
        drop(kubectl(&[
            "patch",
            "cephblockpool",
            "replicapool",
            "--type=merge",
            "-p",
            r#"{"status": {"phase": "Ready"}}"#,
        ]));
    }
}

impl Drop for House {
    fn drop(&mut self) {
        drop(self.charts.0.kill());
        drop(self.charts.0.wait());
        let kubectl = |args: &[&str]| self.bench.cluster.try_kubectl(args);
        let volumes = kubectl(&["get", "persistentvolumes", "--output=name"]).stdout;
        let share =
            volumes.lines().find(|name| name.contains(&format!("{}-files-nfs", self.bench.cluster.namespace())));
        let kinds = ["crd/cephclusters.ceph.rook.io", "crd/cephblockpools.ceph.rook.io"];
        for what in ["namespace/rook-ceph", "storageclass/rook-ceph-block"].into_iter().chain(share).chain(kinds) {
            drop(kubectl(&["delete", "--ignore-not-found", "--wait=false", what]));
        }
    }
}

/// Packs the stand-in of Rook's chart, and serves it as a repository.
fn serve_chart(helm: &Path, folder: &Path) -> (Child, u16) {
    let (helm, to) = (helm.display().to_string(), folder.display().to_string());
    assert!(Path::new(&helm).exists(), "{helm} is missing: use `tests/run kube`");
    run(&helm, &["package", &tests_dir().join("standins/rook-ceph").display().to_string(), "--destination", &to]);
    run(&helm, &["repo", "index", &to]);
    let port = free_port(std::net::Ipv4Addr::LOCALHOST);
    let args = ["-m", "http.server", "--bind", "127.0.0.1", "--directory", &to, &port.to_string()];
    let server = Command::new("python3").args(args).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let server = (server.expect("python3 is installed"), port);
    wait_until("the charts are served", Duration::from_secs(30), || {
        std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    server
}

fn healthy() -> Value {
    json!({ "health": "HEALTH_OK" })
}

#[test]
fn spare_disks_become_storage_and_the_old_share_moves_there() {
    let cuts = ["rook", "ceph", "pool", "share", "moved"];
    let chosen = [cuts[std::process::id() as usize % cuts.len()]];
    for cut in if every_cut() { &cuts[..] } else { &chosen } {
        storage_comes_although_the_laptop_dies(cut);
    }
}

fn storage_comes_although_the_laptop_dies(cut: &str) {
    let house = House::new();
    let cluster = &house.bench.cluster;
    let was = Tree::of(house.bench.volume("old"));
    house
        .run("plan", &SHARE)
        .ok()
        .stdout_has("install rook-ceph v1.18.8")
        .stdout_has("/dev/disk/by-id/ata-SPARE_2-part3");
    assert!(cluster.get("namespace/rook-ceph").is_none());

    let args = house.args("exec", &SHARE);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    house.with_operator(&healthy(), || house.bench.env.cut_and_resume(&args, cut));
    let claim = cluster.get("pvc/files").expect("it was made");
    let now = [&claim["spec"]["storageClassName"], &claim["status"]["phase"]];
    assert_eq!(now, ["rook-ceph-block", "Bound"], "{cut}");
    assert_eq!(was.differences(&Tree::of(house.bench.volume("new1"))), Vec::<String>::new(), "{cut}");
    was.assert_unchanged();
    let pool =
        ["get", "cephblockpool", "replicapool", "--namespace=rook-ceph", "-o", "jsonpath={.spec.replicated.size}"];
    assert_eq!(cluster.kubectl(&pool), "2");
    // Ceph's own pools have no more: with 3 copies on two machines it would never be healthy.
    let own = "jsonpath={.spec.cephConfig.global.osd_pool_default_size}";
    assert_eq!(cluster.kubectl(&["get", "cephcluster", "rook-ceph", "--namespace=rook-ceph", "-o", own]), "2");

    // Somebody works with the claim. Another run leaves that alone, and the disks, which aren't empty any more.
    std::fs::write(house.bench.volume("new1").join("new"), "today").expect("it can be written to");
    let (before, asked) = (house.bench.objects(), house.bench.asked());
    house.with_operator(&healthy(), || house.run("exec", &SHARE)).ok().stdout_has(" 0 changed,");
    assert_eq!(house.bench.changes_since(asked), Vec::<String>::new());
    assert_same(&before, &house.bench.objects());
    // The claim has the data of this share, not of another one.
    let other = [&["share=192.0.2.10:/tank/music"], &SHARE[1..]].concat();
    house
        .with_operator(&healthy(), || house.run("exec", &other))
        .code(1)
        .stderr_has("was there before, with other data");
    // More copies than a later run asks for stay.
    let more = r#"{"spec": {"replicated": {"size": 3}}}"#;
    cluster.kubectl(&["patch", "cephblockpool", "replicapool", "--namespace=rook-ceph", "--type=merge", "-p", more]);
    // Another disk joins those that Ceph has. Without a share there's nothing to ask.
    house.hosts([&[DISKS[0], DISKS[2]], &DISKS[1..2]]);
    let args = house.args("exec", &[]).into_iter().filter(|arg| arg != "--yes").collect::<Vec<_>>();
    let exec = || house.bench.env.run(&args.iter().map(String::as_str).collect::<Vec<_>>());
    house.with_operator(&healthy(), exec).ok().stdout_has(" 1 changed,");
    exec().ok().stdout_has(" 0 changed,");
    assert_eq!(cluster.kubectl(&pool), "3");
}

/// Somebody's claim, which has the name that the share's data are to get.
const TAKEN: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files, namespace: "${NAMESPACE}"}
spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"#;

#[test]
fn what_is_not_safe_is_refused() {
    let house = House::new();
    let cluster = &house.bench.cluster;
    let [first, second, _] = DISKS;
    let refused = |vars: &[&str], why: &[&str]| {
        let plan = house.run("plan", vars).code(1);
        for part in why {
            assert!(plan.stdout.contains(part), "no `{part}` in {plan}");
        }
        plan
    };
    run("mkfs.ext4", &["-q", "-O", "^has_journal", "-L", "photos", &house.disks[1].0]);

    house.hosts([&[], &[]]);
    refused(&[], &[first, "vars = { disks = "]).nowhere(second);
    house.hosts([&[first], &[]]);
    refused(&[], &["hosts.toml doesn't say which disks"]);
    house.hosts([&[first], &["/dev/sdb"]]);
    refused(&[], &["/dev/sdb can be another disk after the next start"]);
    house.hosts([&[first], &["/dev/disk/by-id/ata-GONE"]]);
    refused(&[], &["/dev/disk/by-id/ata-GONE", "No such file or directory"]);
    house.hosts([&[first], &[second]]);
    refused(&["copies=3"], &["3 copies"]);
    cluster.apply_text(TAKEN);
    refused(&SHARE, &["files is there already, with other data"]);
    cluster.kubectl(&["delete", "pvc/files"]);
    refused(&[], &[&format!("{second} can't be used: ext4 photos")]);
    let host = house.lab.host("h2").machine();
    host.put("/etc/machine-id", "third\n", 0o444);
    drop(refused(&[], &["node2 in hosts.toml isn't the machine that the cluster calls node2"]));
    host.put("/etc/machine-id", "second\n", 0o444);
    host.put("/usr/local/bin/date", "#!/bin/sh\necho $(($(/bin/date +%s) + 100))\n", 0o755);
    refused(&[&format!("wipe=node2:{second}")], &["the clocks of node1, node2 are 1"]);
    std::fs::remove_file(house.lab.host("h2").path("/usr/local/bin/date")).expect("it was put there");
    host.put("/var/lib/rook/mon-a/keyring", "x", 0o600);
    refused(&[&format!("wipe=node2:{second}")], &["/var/lib/rook is of an earlier Ceph cluster"]);
    std::fs::remove_dir_all(house.lab.host("h2").path("/var/lib/rook")).expect("it was put there");
    let label = || run("wipefs", &["--no-act", "--noheadings", "--output", "LABEL", &house.disks[1].0]);
    assert_eq!(label(), "photos");

    // Whoever types its id twice loses what's on it. Ceph then says that it isn't well, and the share stays where it is.
    let exec = |approve: &str| {
        let args = house.args("exec", &[&SHARE[..], &[&format!("wipe=node2:{second}")]].concat());
        let args = args.iter().filter(|arg| *arg != "--yes").map(String::as_str);
        let args: Vec<&str> = args.chain(["--abandon", "--approve", "moved", "--approve", approve]).collect();
        let ill = json!({ "health": "HEALTH_WARN", "details": { "OSD_DOWN": { "severity": "HEALTH_WARN", "message": "1 osds down" } } });
        house.with_operator(&ill, || house.bench.env.run(&args))
    };
    drop(exec("wiped=yes").code(6));
    assert_eq!(label(), "photos");
    exec(&format!("wiped={second}")).code(1).stderr_has("OSD_DOWN: 1 osds down");
    assert_eq!(cluster.get("pvc/files"), None);
    assert!(!label().contains("photos"));
    // Now it's Ceph's.
    refused(&[&format!("wipe=node2:{second}")], &["Ceph must not have it yet"]);
}
