//! `runbooks/rook-ceph.toml`: from spare disks and an old NFS share to a claim on Ceph. Disks and their signatures are real, and so are the
//! cluster, Helm and the copy. What Rook's operator would do, [`House::with_operator`] does.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, symlink};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use runbook_tests::{MachineSpec, Outcome, SshLab, System, TestEnv, Tree, every_cut, free_port, tests_dir, wait_until};
use serde_json::{Value, json};

use crate::bench::{BUSYBOX, Bench};

const RUNBOOK: &str = "rook-ceph.toml";
const DISKS: [&str; 3] =
    ["/dev/disk/by-id/ata-SPARE_1", "/dev/disk/by-id/ata-SPARE_2-part3", "/dev/disk/by-id/ata-SPARE_3"];
const SHARE: [&str; 3] = ["share=192.0.2.10:/tank/media", "claim=${NAMESPACE}/files", "size=256Mi"];
/// The flag with which Linux lets one program claim a block device.
const O_EXCL: i32 = 0o200;

/// A loop device; gone when this is dropped.
struct Disk(String);

impl Disk {
    fn new(file: &Path) -> Self {
        File::create(file).and_then(|file| file.set_len(6 << 30)).expect("there is room");
        Self(run("losetup", &["--find", "--show", "--partscan", &file.display().to_string()]))
    }

    fn write(&self, offset: u64, bytes: &[u8]) {
        let disk = File::options().write(true).open(&self.0).expect("it is there");
        disk.write_all_at(bytes, offset).and_then(|()| disk.sync_all()).expect("it can be written to");
    }

    fn read(&self, offset: u64) -> [u8; 60] {
        let mut bytes = [0; 60];
        File::open(&self.0).and_then(|disk| disk.read_exact_at(&mut bytes, offset)).expect("it can be read");
        bytes
    }

    /// Makes a partition of 64 MiB with a file system, and returns its device.
    fn with_photos(&self) -> String {
        self.write(446, &[0, 0, 0, 0, 0x83, 0, 0, 0, 0, 8, 0, 0, 0, 0, 2, 0]);
        self.write(510, &[0x55, 0xaa]);
        run("partx", &["--update", &self.0]);
        let partition = format!("{}p1", self.0);
        run("mkfs.ext4", &["-q", "-O", "^has_journal", "-L", "photos", &partition]);
        partition
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        run("losetup", &["--detach", &self.0]);
    }
}

/// Returns the UUID of an OSD, and its label as `getOsdUUIDImpl` in Rook 1.18.8's pkg/daemon/ceph/osd/daemon.go reads it.
fn osd_label(number: usize) -> (String, String) {
    let uuid = format!("0c7bd0f5-92a1-4d3e-8f10-{number:012}");
    let label = format!("bluestore block device\n{uuid}\n");
    (uuid, label)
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
        // The second node is an object alone. The volumes stand for the share, which nobody can mount here, and for the copy.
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
metadata: {name: "${NAMESPACE}-files-nfs-342a8017", labels: {test: "${NAMESPACE}"}}
spec:
  capacity: {storage: 256Mi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  hostPath: {path: "${ROOT}/old"}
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
        let spec = MachineSpec { binds: vec![(ids.clone(), "/dev/disk/by-id".into())], ..System::Debian12.into() };
        for (disk, id) in disks.iter().zip(DISKS) {
            symlink(&disk.0, ids.join(name(id))).expect("a link can be made");
        }
        let lab = SshLab::start_with(2, spec);
        for (host, id) in lab.hosts().iter().zip([first.as_str(), "second"]) {
            host.machine().put("/etc/machine-id", format!("{id}\n"), 0o444);
            // They are disks, the kernel's modules are not installed here, and neither is the NFS client.
            host.machine().put(
                "/usr/local/bin/lsblk",
                "#!/bin/sh\n/usr/bin/lsblk \"$@\" | sed 's/ loop / disk /'\n",
                0o755,
            );
            host.machine().put("/usr/local/sbin/modprobe", "#!/bin/sh\n", 0o755);
            let packages = ["lvm2", "nfs-common"].map(|name| {
                format!("\nPackage: {name}\nStatus: install ok installed\nArchitecture: amd64\nVersion: 1\nMaintainer: x\nDescription: x\n")
            });
            let status = std::fs::read_to_string("/var/lib/dpkg/status").expect("this is Debian") + &packages.concat();
            host.machine().put("/var/lib/dpkg/status", status, 0o644);
        }
        // As it is shipped, but for Rook's address, the images, and patience.
        let mut text = std::fs::read_to_string(tests_dir().join("../runbooks").join(RUNBOOK)).expect("it is shipped");
        for (shipped, here) in [
            ("https://charts.rook.io/release", format!("http://127.0.0.1:{}", charts.1)),
            ("to_class = ", format!("image = \"{BUSYBOX}\"\nto_class = ")),
            ("quay.io/ceph/ceph:v19.2.6", BUSYBOX.to_owned()),
            ("timeout = \"30m\"", "timeout = \"3m\"".to_owned()),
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

    /// Reports node2 as ready, as its kubelet would. That lasts for 50 seconds.
    fn heartbeat(&self) {
        let ready = json!({ "type": "Ready", "status": "True", "lastHeartbeatTime": now() });
        let status = json!({ "status": { "conditions": [ready] } }).to_string();
        self.bench.cluster.kubectl(&["patch", "node/node2", "--subresource=status", "--type=merge", "-p", &status]);
        self.bench.cluster.wait_for("node/node2", "has no taints", |node| node["spec"]["taints"].is_null());
    }

    fn args(&self, words: &[&str], vars: &[&str]) -> Vec<String> {
        self.heartbeat();
        let vars = vars.iter().flat_map(|var| ["--var", var]);
        let args = words.iter().copied().chain([RUNBOOK]).chain(vars);
        args.map(|arg| arg.replace("${NAMESPACE}", self.bench.cluster.namespace())).collect()
    }

    fn run(&self, words: &[&str], vars: &[&str]) -> Outcome {
        self.bench.env.run(&self.args(words, vars).iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn in_rook(&self, args: &[&str]) -> Outcome {
        self.bench.cluster.try_kubectl(&[&["--namespace=rook-ceph"], args].concat())
    }

    fn field(&self, object: &str, path: &str) -> String {
        self.in_rook(&["get", object, &format!("--output=jsonpath={{{path}}}")]).stdout
    }

    /// Plays the operator and the volume driver while `work` runs. `report` is what Ceph says of its health.
    fn with_operator<T>(&self, report: &Value, work: impl FnOnce() -> T) -> T {
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    self.operate(report);
                    std::thread::sleep(Duration::from_secs(1));
                }
            });
            // Also where it panics, or the scope would wait for ever.
            let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
            over.store(true, Ordering::Relaxed);
            done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    fn operate(&self, report: &Value) {
        let found = self.in_rook(&["get", "cephclusters,cephblockpools,persistentvolumeclaims", "--output=json"]);
        let found: Value = serde_json::from_str(&found.stdout).unwrap_or_default();
        for object in found["items"].as_array().into_iter().flatten() {
            let (kind, about) = (object["kind"].as_str().unwrap_or_default(), &object["metadata"]);
            let name = about["name"].as_str().unwrap_or_default();
            let set_status = |status: Value| {
                let patch = json!([{ "op": "add", "path": "/status", "value": status }]).to_string();
                drop(self.in_rook(&["patch", kind, name, "--subresource=status", "--type=json", "-p", &patch]));
            };
            match kind {
                "CephCluster" => {
                    self.start_osds(object);
                    // Follows `toCustomResourceStatus` in pkg/operator/ceph/cluster/cephstatus.go.
                    let mut report = report.clone();
                    report["lastChecked"] = now().into();
                    set_status(json!({ "ceph": report }));
                }
                // Follows pkg/operator/ceph/pool/status.go.
                "CephBlockPool" if object["status"]["observedGeneration"] != about["generation"] => {
                    set_status(json!({ "phase": "Ready", "observedGeneration": about["generation"] }));
                }
                "PersistentVolumeClaim" if object["status"]["phase"] == "Pending" => {
                    let volume = VOLUME.replace("${UID}", about["uid"].as_str().unwrap_or_default());
                    self.bench.cluster.apply_text(&volume.replace("${CLAIM}", name));
                }
                _ => {}
            }
        }
    }

    /// Gives each disk that the CephCluster names a label and an OSD, unless it has data.
    fn start_osds(&self, cluster: &Value) {
        let mut nodes = cluster["spec"]["storage"]["nodes"].clone();
        for node in nodes.as_array_mut().into_iter().flatten() {
            node["resources"] = json!({});
            for device in node["devices"].as_array().into_iter().flatten() {
                let number = DISKS.iter().position(|id| device["name"] == *id).expect("it is one of the disks");
                let (disk, (uuid, label)) = (&self.disks[number], osd_label(number));
                if disk.read(0) == [0; 60] && run("wipefs", &[&disk.0]).is_empty() {
                    disk.write(0, label.as_bytes());
                    let osd = OSD.replace("${NUMBER}", &number.to_string()).replace("${UUID}", &uuid);
                    let osd = osd.replace("${HOST}", &node["name"].to_string()).replace("${BUSYBOX}", BUSYBOX);
                    let file = self.bench.env.write("osd.yaml", osd).display().to_string();
                    self.in_rook(&["apply", "-f", &file]).ok();
                }
            }
        }
        // Rook writes the whole object back, with empty tables, in pkg/operator/ceph/controller/finalizer.go.
        if cluster["spec"]["external"].is_null() {
            let patch = json!({ "spec": { "external": {}, "storage": { "nodes": nodes } } }).to_string();
            self.in_rook(&["patch", "cephcluster/rook-ceph", "--field-manager=rook", "--type=merge", "-p", &patch])
                .ok();
        }
    }
}

/// Follows Rook 1.18.8's pkg/operator/ceph/cluster/osd/spec.go and labels.go.
const OSD: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: "rook-ceph-osd-${NUMBER}", labels: {app: rook-ceph-osd, failure-domain: ${HOST}}}
spec:
  selector: {matchLabels: {ceph-osd-id: "${NUMBER}"}}
  template:
    metadata: {labels: {ceph-osd-id: "${NUMBER}"}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - {name: osd, image: "${BUSYBOX}", command: [sleep, "1000000"], env: [{name: ROOK_OSD_UUID, value: "${UUID}"}]}
"#;

/// A volume for a PVC in Rook's namespace.
const VOLUME: &str = r#"
apiVersion: v1
kind: PersistentVolume
metadata: {name: "pvc-${UID}", labels: {test: "${NAMESPACE}"}}
spec:
  capacity: {storage: 64Mi}
  accessModes: [ReadWriteOnce]
  storageClassName: rook-ceph-block
  claimRef: {namespace: rook-ceph, name: "${CLAIM}", uid: "${UID}"}
  hostPath: {path: "${ROOT}/new2"}
"#;

fn now() -> String {
    run("date", &["--utc", "+%FT%TZ"])
}

impl Drop for House {
    fn drop(&mut self) {
        drop(self.charts.0.kill());
        drop(self.charts.0.wait());
        let kubectl = |args: &[&str]| self.bench.cluster.try_kubectl(args);
        let kinds = ["crd/cephclusters.ceph.rook.io", "crd/cephblockpools.ceph.rook.io"];
        for what in ["namespace/rook-ceph", "storageclass/rook-ceph-block"].into_iter().chain(kinds) {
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
    let cuts = ["rook", "ceph", "pool", "proof", "share", "moved"];
    let chosen = [cuts[runbook_tests::seed() % cuts.len()]];
    for cut in if every_cut() { &cuts[..] } else { &chosen } {
        storage_comes_although_the_laptop_dies(cut);
    }
}

fn storage_comes_although_the_laptop_dies(cut: &str) {
    let house = House::new();
    let cluster = &house.bench.cluster;
    let was = Tree::of(house.bench.volume("old"));
    house.run(&["plan"], &SHARE).ok().stdout_has("rook-ceph v1.19.10").stdout_has(DISKS[1]);
    assert!(cluster.get("namespace/rook-ceph").is_none());

    let args = house.args(&["exec", "--yes"], &SHARE);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    house.with_operator(&healthy(), || house.bench.env.cut_and_resume(&args, cut));
    let claim = cluster.get("pvc/files").expect("it was made");
    let now = [&claim["spec"]["storageClassName"], &claim["status"]["phase"]];
    assert_eq!(now, ["rook-ceph-block", "Bound"], "{cut}");
    assert_eq!(was.differences(&Tree::of(house.bench.volume("new1"))), Vec::<String>::new(), "{cut}");
    was.assert_unchanged();
    assert_eq!(house.field("cephblockpool/replicapool", ".spec.replicated.size"), "2");
    // Ceph's own pools have no more: with 3 copies on two machines it would never be healthy.
    assert_eq!(house.field("cephcluster/rook-ceph", ".spec.cephConfig.global.osd_pool_default_size"), "2");
    let sample = std::fs::metadata(house.bench.volume("new2").join("sample")).expect("a pod has written to a volume");
    assert_eq!(sample.len(), 4 << 20);
    assert_eq!(house.in_rook(&["get", "persistentvolumeclaims", "--output=name"]).stdout, "");

    // Somebody works with the claim. Another run asks nothing, and leaves it and the disks alone.
    std::fs::write(house.bench.volume("new1").join("new"), "today").expect("it can be written to");
    let (used, asked) = (Tree::of(house.bench.volume("new1")), house.bench.asked());
    house.with_operator(&healthy(), || house.run(&["exec", "--approve=moved"], &SHARE)).ok().stdout_has(" 0 changed,");
    assert_eq!(house.bench.changes_since(asked), Vec::<String>::new());
    used.assert_unchanged();
    // The claim has the data of this share, not of another one.
    let other = [&["share=192.0.2.10:/tank/music"], &SHARE[1..]].concat();
    house.run(&["plan"], &other).code(1).stdout_has("files is there already, with other data");

    // Another disk joins those that Ceph has, although Rook has written their list since.
    house.hosts([&[DISKS[0], DISKS[2]], &DISKS[1..2]]);
    house.with_operator(&healthy(), || house.run(&["exec", "--yes"], &[])).ok().stdout_has(" 2 changed,");
    assert_eq!(house.disks[2].read(0), osd_label(2).1.as_bytes());
}

#[test]
fn what_is_not_safe_is_refused() {
    let house = House::new();
    let ([first, second, _], disk) = (DISKS, &house.disks[1]);
    let wipe = format!("wipe=node2:{second}");
    let refused = |vars: &[&str], why: &str| house.run(&["plan"], vars).code(1).stdout_has(why);

    // `wipefs` leaves the copies of Ceph's label, and misses them.
    disk.write(1 << 30, osd_label(9).1.as_bytes());
    house.hosts([&[], &[]]);
    refused(&[], "vars = { disks = ").stdout_has(first).nowhere(second);
    house.hosts([&[first], &["/dev/sdb"]]);
    refused(&[], "/dev/sdb can be another disk after the next start");
    house.hosts([&[first], &["/dev/disk/by-id/ata-GONE"]]);
    refused(&[], "ata-GONE can't be checked, so it isn't used: there is no such disk");
    house.hosts([&[first], &[second]]);
    let partition = disk.with_photos();
    refused(&[], &format!("{second} can't be used: it has a partition table and data of Ceph, {partition}"));

    // A mount in a container only shows as a claim, and a virtual machine doesn't even make one.
    for (flags, why) in [(O_EXCL, "is in use (Device or resource busy)"), (0, "is in use by e2e_kube")] {
        let _open = File::options().read(true).custom_flags(flags).open(&partition).expect("nobody has claimed it");
        refused(&[&wipe], why);
    }
    let host = house.lab.host("h2");
    for (file, content, why) in [
        ("/etc/fstab", "LABEL=photos /srv/photos ext4 noauto\n", "for /srv/photos"),
        (
            "/usr/local/sbin/wipefs",
            "#!/bin/sh\necho Input/output error >&2; exit 1\n",
            "isn't used: Input/output error",
        ),
        ("/usr/local/bin/date", "#!/bin/sh\necho $(($(/bin/date +%s) + 999))\n", "ahead of that of node1"),
        ("/var/lib/rook/mon-a", "", "/var/lib/rook is of an earlier Ceph cluster"),
    ] {
        host.machine().put(file, content, 0o755);
        refused(&[&wipe], why);
        std::fs::remove_file(host.path(file)).expect("it was put there");
    }
    host.machine().put("/etc/machine-id", "third\n", 0o444);
    refused(&[&wipe], "node2 in hosts.toml isn't the machine that the cluster calls node2");
    host.machine().put("/etc/machine-id", "second\n", 0o444);

    // No disk is written to before its question has the right answer.
    let exec = |answers: &[&str], vars: &[&str]| house.run(&[&["exec", "--abandon"], answers].concat(), vars);
    let typed = format!("--approve=wiped={second}");
    exec(&[&typed], &[&wipe]).code(2).stderr_has("no terminal: ceph");
    drop(exec(&["--approve=ceph", "--approve=wiped=yes"], &[&wipe]).code(6));
    assert_eq!(run("blkid", &["--probe", "--output=value", "--match-tag=LABEL", &partition]), "photos");
    assert_eq!(disk.read(1 << 30), osd_label(9).1.as_bytes());
    assert_eq!(house.in_rook(&["get", "cephclusters", "--output=name"]).ok().stdout, "");

    // Ceph gets the wiped disk, and says that it's healthy. But a volume loses what is written, so the share stays where it is.
    let sample = house.bench.volume("new2").join("sample");
    std::fs::create_dir_all(house.bench.volume("new2")).and_then(|()| symlink("/dev/null", sample)).expect("it is new");
    let with_wipe = || exec(&["--approve=ceph", "--approve=moved", &typed], &[&SHARE[..], &[&wipe]].concat());
    house.with_operator(&healthy(), with_wipe).code(1).stderr_has("a pod can't write to a volume");
    assert_eq!(disk.read(0), osd_label(1).1.as_bytes());
    assert_eq!([disk.read((1 << 20) + 1024), disk.read(1 << 30)], [[0; 60]; 2]);
    assert!(!Path::new(&partition).exists());
    let shipped = std::fs::read_to_string(house.bench.env.work().join(RUNBOOK)).expect("it was written");
    house.bench.env.write(RUNBOOK, shipped.replace("timeout = \"10m\"", "timeout = \"1s\""));
    let ill = json!({ "health": "HEALTH_WARN", "details": { "OSD_DOWN": { "message": "1 osds down" } } });
    house.operate(&ill);
    exec(&["--yes"], &SHARE).code(1).stderr_has("OSD_DOWN: 1 osds down");
    assert_eq!(house.bench.cluster.get("pvc/files"), None);
    refused(&[&wipe], "Ceph has it already");
}
