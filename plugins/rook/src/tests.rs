//! Tests the actions' judgement on a house of two nodes. The real scripts run in tests/e2e_kube/rook.rs.

use runbook_sdk::fake::{Cluster, Machine, Run, World};
use runbook_sdk::prelude::*;

use crate::{cluster, health, inspect, pool, share, wipe};

const A: &str = "/dev/disk/by-id/a";
const B: &str = "/dev/disk/by-id/b";
const EMPTY: &str = "device /dev/sdb disk 10737418240 0 \nalias /dev/sdb /dev/disk/by-id/wwn-1\nblank /dev/sdb";
const PHOTOS: &str = "signature /dev/sdb ext4,77,old\\x20photos";
const LVM: &str = "device /dev/dm-0 lvm 999 0 /dev/sdb\nsignature /dev/sdb LVM2_member,5,";
/// The time of the fake world.
const NOW: &str = "2026-01-01T00:00:00Z";

/// The nodes n1 and n2, with the disks `A` and `B`. The texts are added to n2's answers.
#[derive(Clone, Default)]
struct House {
    contents: String,
    users: String,
    host: String,
    objects: Vec<(&'static str, Value)>,
}

fn named(name: &str, mut object: Value) -> Value {
    object["metadata"]["name"] = json!(name);
    object
}

fn in_rook(name: &str, mut object: Value) -> Value {
    object["metadata"]["namespace"] = json!("rook-ceph");
    named(name, object)
}

fn node(name: &str) -> Value {
    let status = json!({ "nodeInfo": { "machineID": name }, "conditions": [{ "type": "Ready", "status": "True" }] });
    named(name, json!({ "status": status }))
}

fn inputs(more: Value) -> Value {
    let mut inputs = more;
    inputs["disks"] = json!({ "n1": [A], "n2": [B] });
    inputs
}

impl House {
    fn with_disk(contents: &str, users: &str) -> Self {
        Self { contents: contents.to_owned(), users: users.to_owned(), ..Self::default() }
    }

    fn with(mut self, kind: &'static str, object: Value) -> Self {
        self.objects.push((kind, object));
        self
    }

    /// Adds a Ceph that runs on n1's disk, and names these on n2.
    fn with_ceph(self, on_n2: Value) -> Self {
        let nodes = json!([{ "name": "n1", "devices": [{ "name": A, "config": { "deviceClass": "ssd" } }] }, on_n2]);
        let spec = json!({ "mon": { "count": 1 }, "storage": { "nodes": nodes } });
        self.with("CephCluster", in_rook("rook-ceph", json!({ "spec": spec }))).with_osd("11", 1)
    }

    fn with_osd(self, uuid: &str, ready: u32) -> Self {
        let containers = json!([{ "env": [{ "name": "ROOK_OSD_UUID", "value": uuid }] }]);
        let osd = json!({
            "metadata": { "labels": { "app": "rook-ceph-osd", "failure-domain": "n9" } },
            "spec": { "template": { "spec": { "containers": containers } } },
            "status": { "readyReplicas": ready },
        });
        self.with("Deployment", in_rook(&format!("osd-{uuid}"), osd))
    }

    fn with_pool(self, size: u64) -> Self {
        let pool = json!({ "spec": { "replicated": { "size": size } }, "status": { "phase": "Ready" } });
        self.with("CephBlockPool", in_rook("replicapool", pool))
    }

    fn cluster(&self) -> Cluster {
        let schema = json!({ "openAPIV3Schema": { "properties": { "spec": { "properties": { "cephConfig": {} } } } } });
        let kind = named("cephclusters.ceph.rook.io", json!({ "spec": { "versions": [{ "schema": schema }] } }));
        let of = |kind: &str| -> Vec<Value> {
            self.objects.iter().filter(|(other, _)| *other == kind).map(|(_, object)| object.clone()).collect()
        };
        let usual =
            ["n1", "n2"].into_iter().filter(|name| !of("Node").iter().any(|one| one["metadata"]["name"] == *name));
        let cluster = Cluster::new("home").objects("CustomResourceDefinition", [kind]).objects("Node", usual.map(node));
        let kinds =
            "Node CephCluster CephBlockPool Deployment StorageClass Namespace PersistentVolume PersistentVolumeClaim";
        kinds.split(' ').fold(cluster, |cluster, kind| cluster.objects(kind, of(kind)))
    }

    fn machine(&self, name: &str) -> Machine {
        let has_ceph = self.objects.iter().any(|(kind, _)| *kind == "Deployment");
        let first = Self::with_disk(if has_ceph { "signature /dev/sdb ceph_bluestore,11," } else { "" }, "");
        let Self { contents, users, host, .. } = if name == "n2" { self } else { &first };
        let base = if contents.starts_with("device /dev/sdb ") { "" } else { EMPTY };
        let host = format!("{host}\nmachine-id {name}\nmodule rbd\ntime 1767225600");
        Machine::new(name)
            .answers(["sh", "-c", "*", "host"], host)
            .answers(["sh", "-c", "*", "contents", "**"], format!("{base}\n{contents}\nend /dev/sdb"))
            .answers(["sh", "-c", "*", "users", "**"], format!("{users}\nend /dev/sdb"))
            .fails(["sh", "-c", "*", "is-wiped", "**"], 1, "")
    }

    fn world(&self) -> World {
        let world = World::new().cluster(self.cluster());
        world.machine(self.machine("n1").role("nodes")).machine(self.machine("n2").role("nodes"))
    }

    /// Returns the summary, or the refusal.
    fn inspect(&self, more: Value) -> std::result::Result<String, String> {
        let outputs = self.world().plan(inspect::converge, inputs(more)).outputs;
        outputs.map(|all| all["summary"].as_str().unwrap().to_owned()).map_err(|error| error.message().to_owned())
    }

    fn wipe(&self, signatures: &[&str]) -> Run {
        let world = World::new().cluster(self.cluster()).machine(self.machine("n2").role("host"));
        world.plan(wipe::converge, json!({ "disk": B, "signatures": signatures }))
    }
}

#[track_caller]
fn assert_has(text: impl AsRef<str>, words: &str) {
    assert!(text.as_ref().contains(words), "no `{words}` in `{}`", text.as_ref());
}

#[track_caller]
fn assert_refused(run: Run, words: &str) {
    assert_eq!(run.summaries(), Vec::<&str>::new());
    assert_has(run.outputs.unwrap_err().message(), words);
}

fn wiping() -> Value {
    json!({ "wipe": format!("n2:{B}") })
}

#[test]
fn the_summary_says_what_each_disk_loses() {
    let summary = House::with_disk(PHOTOS, "").inspect(wiping()).unwrap();
    assert_has(&summary, &format!("n1: {A} (10.0 GiB) is empty"));
    assert_has(&summary, &format!("n2: {B} (10.0 GiB) is wiped, which destroys ext4 \"old photos\""));
    assert_has(&summary, "on 2 machines, so it has room for at most 10.0 GiB");
    assert_has(House::with_disk("device /dev/sdb disk 10737418240 0", "").inspect(json!({})).unwrap(), "isn't blank");
    assert_has(House::with_disk(PHOTOS, "").inspect(json!({})).unwrap_err(), "can't be used: it has ext4");
}

#[test]
fn a_disk_in_use_is_neither_used_nor_wiped() {
    let part = "device /dev/sdb1 part 999 0 /dev/sdb";
    for (contents, users, words) in [
        (part, "mounted /dev/sdb1 /boot", "/dev/sdb1 is mounted at /boot"),
        ("", "claimed /dev/sdb Device or resource busy", "in use (Device or resource busy)"),
        ("", "claimed /dev/sdb sh: python3: not found", "python3: not found"),
        ("", "open /dev/sdb qemu-system-x86", "in use by qemu"),
        (PHOTOS, "fstab /dev/sdb /backup", "/etc/fstab has /dev/sdb for /backup"),
        ("device /dev/md0 raid1 999 0 /dev/sdb", "", "a part of /dev/md0 (raid1)"),
        (LVM, "claimed /dev/sdb busy\nclaimed /dev/dm-0 busy", "/dev/dm-0 is in use"),
        (LVM, "group /dev/sda3 ubuntu\ngroup /dev/sdb ubuntu", "volume group ubuntu, together with /dev/sda3"),
        ("device /dev/sdb part 1048576 0 /dev/sda\nsignature /dev/sdb vfat,1,", "", "less than 5 GiB"),
        ("device /dev/sdb disk 10737418240 1", "", "read-only"),
        ("device /dev/sdb rom 10737418240 0", "", "the type rom"),
        ("device /dev/sdb disk  0", "", "can't be read"),
    ] {
        let house = House::with_disk(contents, users);
        assert_has(house.inspect(json!({})).unwrap_err(), words);
        assert_has(house.inspect(wiping()).unwrap_err(), words);
        assert_refused(house.wipe(&["ext4,77,old\\x20photos", "LVM2_member,5,", "vfat,1,"]), words);
    }
}

#[test]
fn idle_logical_volumes_are_wiped() {
    let users =
        "claimed /dev/sdb busy\nopen /dev/sdb multipathd\nfstab /dev/sda3 /\ngroup /dev/sda3 a\ngroup /dev/sdb b";
    let run = House::with_disk(LVM, users).wipe(&["LVM2_member,5,"]);
    assert_eq!(run.summaries(), [format!("wipe {B}, which has LVM2_member, /dev/dm-0 (0.0 GiB)")]);
}

#[test]
fn only_what_was_shown_is_wiped() {
    assert_refused(House::with_disk(PHOTOS, "").wipe(&["ext4,78,old\\x20photos"]), "has other data by now");
    assert_refused(House::with_disk(PHOTOS, "").wipe(&[]), "has other data by now");
}

#[test]
fn a_disk_of_ceph_is_not_wiped_under_any_name() {
    let label = "signature /dev/sdb ceph_bluestore,22,";
    let naming =
        |name: &str| House::with_disk(label, "").with_ceph(json!({ "name": "n2", "devices": [{ "name": name }] }));
    let stopped = naming("/dev/disk/by-id/other").with_osd("22", 0);
    for house in [naming(B), naming("/dev/disk/by-id/wwn-1"), naming("sdb"), stopped] {
        assert_has(house.inspect(wiping()).unwrap_err(), "Ceph has it already");
        assert_refused(house.wipe(&["ceph_bluestore,22,"]), "Ceph has it already");
    }
    assert_has(naming("/dev/disk/by-id/other").inspect(wiping()).unwrap(), "destroys data of Ceph");
}

#[test]
fn what_would_stop_the_set_up_is_refused_first() {
    let host = |text: &str| House { host: text.to_owned(), ..House::default() };
    let n2 = |key: &str, value: Value| {
        let mut node = node("n2");
        node[key] = value;
        House::default().with("Node", node)
    };
    let ceph = |name: &str, spec: Value| House::default().with("CephCluster", in_rook(name, json!({ "spec": spec })));
    let running = House::default().with_ceph(json!({ "name": "n2" }));
    let class = named("rook-ceph-block", json!({ "provisioner": "nfs" }));
    for (house, words) in [
        (host("machine-id other"), "n2 in hosts.toml isn't the machine"),
        (host("module none"), "lacks the module rbd"),
        (host("time 1767225700"), "the clock of n2 is 100 s ahead of that of n1"),
        (host("rook /var/lib/rook/mon-a"), "is of an earlier Ceph cluster"),
        (n2("spec", json!({ "unschedulable": true })), "the node is cordoned"),
        (n2("spec", json!({ "taints": [{ "key": "gpu" }] })), "has the taint gpu"),
        (n2("status", json!({ "nodeInfo": { "machineID": "n2" } })), "the node isn't ready"),
        (n2("status", json!({ "nodeInfo": { "machineID": "n1" } })), "reports no ID of its own"),
        // Rook writes an empty `external` into each CephCluster, when it adds its finalizer.
        (ceph("home", json!({ "external": {} })), "has Ceph already, as the CephCluster rook-ceph/home"),
        (ceph("rook-ceph", json!({ "storage": { "useAllDevices": true } })), "doesn't name its disks"),
        (running.clone().with_osd("33", 0), "Ceph has osd-33 on n9, whose disk isn't in hosts.toml"),
        (running.clone().with_pool(3), "3 copies need disks in 3 machines"),
        (running.with_pool(0), "doesn't keep a copy on each of several hosts"),
        (House::default().with("StorageClass", class), "for other storage"),
    ] {
        assert_has(house.inspect(json!({})).unwrap_err(), words);
    }
    assert!(ceph("nas", json!({ "external": { "enable": true } })).inspect(json!({})).is_ok());
    let twice = json!({ "disks": { "n1": [A, B], "n2": [B] } });
    assert_refused(House::default().world().plan(inspect::converge, twice), "are the same disk");
    assert_has(House::default().inspect(json!({ "wipe": format!("n2:{A}") })).unwrap_err(), "isn't wiped");
}

#[test]
fn a_new_disk_keeps_the_settings_of_the_others() {
    let house = House::default().with_ceph(json!({ "name": "n2", "resources": {} })).with("Node", node("n3"));
    let mut world = house.world();
    let run = world.apply(cluster::converge, inputs(json!({ "timeout": "5s" })));
    assert_eq!(
        run.summaries(),
        [format!("give Ceph {B} of n2; set the number of monitors to 3; let new pools keep 2 copies")]
    );
    // Rook has skipped the disk.
    assert_has(run.outputs.unwrap_err().message(), &format!("{B} of n2 has no OSD"));

    let read = |_: Value| runbook_sdk::Cluster::target()?.get::<Value>(&crate::ceph::cluster_ref());
    let spec = &world.plan(read, json!({})).outputs.unwrap()["spec"];
    let first = json!({ "name": "n1", "devices": [{ "name": A, "config": { "deviceClass": "ssd" } }] });
    assert_eq!(spec["storage"]["nodes"], json!([first, { "name": "n2", "resources": {}, "devices": [{ "name": B }] }]));
    assert_eq!(
        (&spec["mon"]["count"], &spec["cephConfig"]["global"]["osd_pool_default_size"]),
        (&json!(3), &json!("2"))
    );
}

#[test]
fn each_disk_needs_an_osd_that_runs() {
    let house = House::with_disk("signature /dev/sdb ceph_bluestore,22,", "").with_ceph(json!({ "name": "n2" }));
    let run = |ready| {
        house.clone().with_osd("22", ready).world().apply(cluster::converge, inputs(json!({ "timeout": "5s" })))
    };
    assert!(run(1).outputs.is_ok());
    assert_has(run(0).outputs.unwrap_err().message(), "of n2 doesn't run");
}

#[test]
fn copies_are_raised_but_never_reduced() {
    let changes =
        |size, copies| House::default().with_pool(size).world().apply(pool::converge, json!({ "copies": copies }));
    assert_eq!(changes(3, 2).summaries(), ["apply StorageClass rook-ceph-block"]);
    assert_eq!(changes(2, 3).summaries()[0], "keep all data of the pool replicapool on 3 machines");
}

#[test]
fn the_versions_of_ceph_with_new_keys_are_known() {
    let has = |tag: &str| crate::cluster::has_new_keys(&format!("quay.io/ceph/ceph:{tag}"));
    assert_eq!(
        ["v19.2.3", "v19.2.6-20260818", "v20.2.3", "v20.2.4", "latest"].map(has),
        [false, true, false, true, false]
    );
}

#[test]
fn only_a_recent_and_harmless_report_is_healthy() {
    let judge = |health: &str, code: &str, time: &str, after_change: bool| {
        let details = if code.is_empty() { json!({}) } else { json!({ code: { "message": "so" } }) };
        let status = json!({ "ceph": { "health": health, "details": details, "lastChecked": time } });
        let house = House::default().with("CephCluster", in_rook("rook-ceph", json!({ "status": status })));
        let inputs = json!({ "harmless": ["RECENT_CRASH"], "after_change": after_change, "timeout": "5s" });
        house.world().apply(health::converge, inputs)
    };
    assert!(judge("HEALTH_OK", "", NOW, false).outputs.is_ok());
    let run = judge("HEALTH_WARN", "RECENT_CRASH", NOW, false);
    assert!(run.outputs.is_ok() && run.messages.iter().any(|one| one.contains("RECENT_CRASH: so")));
    assert_refused(judge("HEALTH_WARN", "OSD_DOWN", NOW, false), "HEALTH_WARN OSD_DOWN: so");
    assert_refused(judge("HEALTH_ERR", "RECENT_CRASH", NOW, false), "HEALTH_ERR");
    assert_refused(judge("HEALTH_WARN", "", NOW, false), "HEALTH_WARN");
    assert_refused(judge("", "", "", false), "hasn't reported");
    assert_refused(judge("HEALTH_OK", "", "2025-12-31T23:50:00Z", false), "last report is of 2025");
    assert_refused(judge("HEALTH_OK", "", NOW, true), "last report is of 2026");
}

#[test]
fn a_share_is_read_only_and_needs_a_pvc_of_its_own() {
    let wanted = json!({ "share": "nas:/tank/a", "claim": "media/files", "size": "1Ti", "volume": "old" });
    let mut world = House::default().world();
    assert_eq!(world.apply(share::converge, wanted.clone()).changes.len(), 3);
    let read = |_: Value| runbook_sdk::Cluster::target()?.get::<Value>(&ObjectRef::new("PersistentVolume", "old"));
    let spec = &world.plan(read, json!({})).outputs.unwrap()["spec"];
    assert_eq!(spec["nfs"], json!({ "server": "nas", "path": "/tank/a", "readOnly": true }));
    assert_eq!(spec["persistentVolumeReclaimPolicy"], "Retain");

    let copied_from = |origin: &str| {
        let spec = json!({ "storageClassName": "rook-ceph-block", "volumeName": "new" });
        let claim = named("files", json!({ "metadata": { "namespace": "media" }, "spec": spec }));
        let volume = named("new", json!({ "metadata": { "annotations": { "runbook/migrated-from": origin } } }));
        House::default().with("PersistentVolumeClaim", claim).with("PersistentVolume", volume).inspect(wanted.clone())
    };
    assert_has(copied_from("old").unwrap(), "The PVC is larger, with 1Ti");
    assert_has(copied_from("other").unwrap_err(), "is there already, with other data");
    let released = House::default().with("PersistentVolume", named("old", json!({ "spec": { "claimRef": {} } })));
    assert_has(released.inspect(wanted.clone()).unwrap_err(), "had this share before");
    for (key, value, words) in
        [("share", "nas", "give the share"), ("claim", "a/B", "NAMESPACE/NAME"), ("size", "1TB", "200Gi")]
    {
        let mut wrong = wanted.clone();
        wrong[key] = json!(value);
        assert_has(House::default().inspect(wrong).unwrap_err(), words);
    }
}
