//! Tests of the actions' decisions, on a machine that answers like pve-manager 9.2.

use runbook_sdk::fake::{Machine, World};
use runbook_sdk::prelude::{Value, json};

use crate::config::GIB;
use crate::{choose, prove, snapshot};

const ARCHIVE: &str = "nas:backup/vzdump-lxc-101-2026_12_21-03_00_00.tar.zst";
const VM_ARCHIVE: &str = "nas:backup/vzdump-qemu-101-2026_12_21-03_00_00.vma.zst";
const CONTAINER: &str = "hostname: dns\nonboot: 1\ntags: house;restored-101-5\nrootfs: thin:vm-101-disk-0,size=512M\n\
    mp0: tank:subvol-101-disk-0,mp=/data,backup=1,acl=1,size=20G\n";

/// The answers of a Proxmox machine, by their paths in the API. "saved" is the configuration in each backup.
#[derive(Clone)]
struct Pve(Value);

impl Pve {
    fn new() -> Self {
        let storage = |name: &str, kind: &str, content: &str| json!({ "storage": name, "type": kind, "content": content, "enabled": 1, "active": 1, "avail": 100 * GIB, "used_fraction": 0.5 });
        Self(json!({
            "/cluster/status": [
                { "type": "cluster", "name": "home", "quorate": 1 },
                { "type": "node", "name": "pve1", "local": 1, "online": 1 },
                { "type": "node", "name": "pve2", "local": 0, "online": 1 },
            ],
            "/cluster/resources": [],
            "/cluster/nextid": "102",
            "/nodes/localhost/storage": [
                storage("thin", "lvmthin", "images,rootdir"), storage("tank", "zfspool", "rootdir,images"), storage("nas", "nfs", "backup"),
            ],
            "/storage/tank": {},
            "/nodes/localhost/storage/nas/content": [{ "volid": ARCHIVE, "ctime": 1000, "size": 10 * GIB }],
            "/nodes/localhost/lxc/101/config": { "hostname": "dns", "rootfs": "thin:vm-101-disk-0,size=512M" },
            "/nodes/localhost/lxc/101/snapshot": [{ "name": "current" }],
            "/nodes/localhost/lxc/101/feature": { "hasFeature": 1 },
            "saved": CONTAINER,
            "status": "running",
        }))
    }

    fn with(mut self, path: &str, value: Value) -> Self {
        self.0[path] = value;
        self
    }

    /// Lists the container 101 as Proxmox does while pvestatd hangs, with further fields.
    fn listing(self, more: &Value) -> Self {
        let mut guest = json!({ "vmid": 101, "type": "lxc", "node": "pve1", "status": "unknown" });
        guest.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        self.with("/cluster/resources", json!([guest]))
    }

    fn storage(mut self, index: usize, key: &str, value: Value) -> Self {
        self.0["/nodes/localhost/storage"][index][key] = value;
        self
    }

    fn backups(self, backups: Value) -> Self {
        self.with("/nodes/localhost/storage/nas/content", backups)
    }

    fn vm(self, config: &str) -> Self {
        self.with("saved", json!(config)).backups(json!([{ "volid": VM_ARCHIVE, "ctime": 1000, "size": GIB }]))
    }

    fn world(&self) -> World {
        let machine = Machine::new("h1")
            .answers(["pvesm", "extractconfig", "*"], self.0["saved"].as_str().unwrap())
            .answers(["pct", "status", "*"], format!("status: {}\n", self.0["status"].as_str().unwrap()))
            .answers(["date", "+%s"], "1000000\n")
            .answers(["test", "-e", "/srv/films"], "")
            .fails(["test", "-e", "/srv/lost"], 1, "")
            .fails(["test", "-e", "/sys/class/net/vmbr7"], 1, "")
            .fails(["sh", "-c", "**"], 1, "")
            .changes(["pct", "snapshot", "**"], |machine| machine)
            .changes(["pct", "delsnapshot", "**"], |machine| machine);
        let answers = self.0.as_object().unwrap().iter();
        World::new().machine(
            answers.fold(machine, |machine, (path, answer)| {
                machine.answers(["pvesh", "get", path, "**"], answer.to_string())
            }),
        )
    }

    fn choose(&self, mut with: Value) -> Result<Value, String> {
        with["guest"] = json!(101);
        self.world().plan(choose::converge, with).outputs.map_err(|error| error.message().to_owned())
    }

    fn summary(&self, with: Value) -> String {
        let choice = self.choose(with).unwrap();
        assert_eq!(choice["asks"], true, "{choice}");
        choice["summary"].as_str().unwrap().to_owned()
    }

    #[track_caller]
    fn refuses(&self, with: Value, message: &str) {
        has(&self.choose(with).unwrap_err(), message);
    }
}

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[test]
fn each_volume_of_a_container_returns_to_its_storage() {
    let choice = Pve::new().choose(json!({})).unwrap();
    let options = json!(["--mp0", "tank:20,mp=/data,backup=1,acl=1", "--rootfs", "thin:0.5"]);
    assert_eq!((&choice["plan"]["options"], &choice["plan"]["tags"]), (&options, &json!(["house"])));
    assert_eq!((&choice["asks"], &choice["plan"]["guest"]["number"]), (&json!(false), &json!(101)));
    let moved = Pve::new().choose(json!({ "storage": "tank" })).unwrap();
    assert_eq!(moved["plan"]["storages"], json!({ "mp0": "tank", "rootfs": "tank" }));
}

#[test]
fn a_missing_installer_is_ejected_and_a_missing_bridge_is_named() {
    let config = "scsi0: thin:vm-101-disk-0,size=1G\nide2: local:iso/a.iso,media=cdrom\nsata0: local:iso/b.iso,media=cdrom\n\
                  ide3: gone:iso/a.iso,media=cdrom\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr7";
    let mut pve = Pve::new().vm(config).storage(1, "storage", json!("local")).storage(1, "content", json!("iso"));
    pve = pve.with("/nodes/localhost/storage/local/content", json!([{ "volid": "local:iso/a.iso" }]));
    assert_eq!(pve.choose(json!({})).unwrap()["plan"]["ejected"], json!(["ide3", "sata0"]));
    has(&pve.summary(json!({})), "pve1 has no bridge vmbr7");
}

#[test]
fn volumes_that_the_backup_lacks_are_named() {
    let saved = format!("{CONTAINER}mp1: tank:subvol-101-disk-1,mp=/photos,size=2T\nmp2: /srv/films,mp=/films,ro=1");
    let present = json!({ "hostname": "dns", "mp3": "tank:subvol-101-disk-2,mp=/new,size=1G" });
    let pve = Pve::new().with("saved", json!(saved)).with("/nodes/localhost/lxc/101/config", present);
    has(&pve.summary(json!({})), "EMPTY in the restored guest: mp1 (/photos, 2 TiB on tank).");
    let (pve, replace) = (pve.listing(&json!({})), json!({ "replace": true }));
    let summary = pve.summary(replace.clone());
    has(&summary, "It replaces dns (101), which is RUNNING");
    has(&summary, "MISSING from the restored guest: mp3 (/new, 1 GiB on tank).");
    has(&summary, "in its present state: mp2 (/films, the host's /srv/films).");
    let plan = &pve.choose(replace).unwrap()["plan"];
    assert_eq!(plan["lacking"], json!(["mp1", "mp3"]));
    assert_eq!(plan["host_mounts"], json!({ "mp2": "/srv/films,mp=/films,ro=1" }));

    let vm = Pve::new().vm("scsi0: thin:vm-101-disk-0,size=8G\nscsi1: gone:vm-101-disk-0,backup=0,size=1T");
    has(&vm.summary(json!({})), "MISSING from the restored guest: scsi1 (1 TiB on gone).");
}

#[test]
fn each_storage_must_have_room() {
    let tank = |gib: u64| Pve::new().storage(1, "avail", json!(gib * GIB));
    tank(5).refuses(json!({}), "no room for the backup's 10 GiB: tank has 5 GiB free for mp0");
    has(&tank(15).summary(json!({})), "tank has 15 GiB free, and mp0 may need up to 20 GiB");
    tank(15).storage(1, "type", json!("lvm")).refuses(json!({}), "tank has 15 GiB free, and must reserve 20 GiB");
    // Disks that fit one by one don't fit together.
    let vm = tank(15).vm("scsi0: tank:vm-101-disk-0,size=8G\nscsi1: tank:vm-101-disk-1,size=8G");
    vm.refuses(json!({}), "no room for scsi0, scsi1: tank has 15 GiB free, and must reserve 16 GiB");
    has(&vm.with("/storage/tank", json!({ "sparse": 1 })).summary(json!({})), "may need up to 16 GiB");
    let unlimited = Pve::new().with("saved", json!("rootfs: tank:subvol-101-disk-0,size=0T"));
    has(&unlimited.summary(json!({})), "rootfs may need more");
}

#[test]
fn a_restore_that_would_stop_halfway_is_refused() {
    let saved = |config: &str| Pve::new().with("saved", json!(config));
    let mut split = Pve::new();
    split.0["/cluster/status"][0]["quorate"] = json!(0);
    for (pve, message) in [
        (Pve::new().storage(1, "enabled", json!(0)), "pve1 has no storage tank for mp0"),
        (Pve::new().storage(1, "active", json!(0)), "the storage tank for mp0 doesn't answer"),
        (Pve::new().storage(1, "content", json!("images")), "takes no volumes of containers"),
        (saved(""), "has no rootfs"),
        (saved("rootfs: tank:subvol-101-disk-0"), "no size for rootfs"),
        (saved(&format!("{CONTAINER}mp1: /srv/lost,mp=/a")), "the host's /srv/lost) is in no backup"),
        (Pve::new().vm("scsi0: /dev/sdb,size=1G"), "was on no storage"),
        (Pve::new().vm("scsi0: thin:vm-101-disk-0,backup=0"), "has the data of no disk"),
        (split, "pve1 has no quorum"),
    ] {
        pve.refuses(json!({}), message);
    }
}

#[test]
fn a_guest_that_others_work_on_is_not_replaced() {
    for (listed, message) in [
        (json!({ "lock": "backup" }), "101 is locked (backup)"),
        (json!({ "hastate": "started" }), "101 is managed by HA"),
        (json!({ "node": "pve2" }), "101 is on pve2: name that machine"),
    ] {
        let pve = Pve::new().listing(&listed);
        pve.refuses(json!({ "replace": true }), message);
        assert_eq!(pve.choose(json!({})).unwrap()["restores"], false);
    }
    Pve::new().listing(&json!({ "node": "pve3" })).refuses(json!({}), "pvecm delnode pve3");
    Pve::new().listing(&json!({ "lock": "create" })).refuses(json!({}), "pct unlock 101");
}

#[test]
fn a_copy_that_runs_is_not_restored_again() {
    let copy = |tag: &str| Pve::new().listing(&json!({ "vmid": 105, "tags": format!("house;{tag}") }));
    let choice = copy("restored-101-1000").choose(json!({})).unwrap();
    assert_eq!((&choice["restores"], &choice["plan"]["guest"]["number"]), (&json!(false), &json!(105)));
    copy("restored-101-7").refuses(json!({}), "both would have the same address");
    assert_eq!(copy("restored-1010-7").choose(json!({})).unwrap()["restores"], true);
    let stopped = |onboot: u8| {
        let pve = copy("restored-101-1000").with("status", json!("stopped"));
        pve.with("/nodes/localhost/lxc/105/config", json!({ "onboot": onboot }))
    };
    assert_eq!(stopped(0).choose(json!({})).unwrap()["restores"], true);
    stopped(1).refuses(json!({}), "`pct set 105 --onboot 0`");
}

#[test]
fn a_restore_that_never_started_its_guest_is_no_success() {
    let stopped = |config: Value| {
        let pve = Pve::new().listing(&json!({})).with("status", json!("stopped"));
        pve.with("/nodes/localhost/lxc/101/config", config)
    };
    stopped(json!({ "tags": "house;restored-101-1000" })).refuses(json!({}), "was restored earlier, but is stopped");
    for config in [
        json!({ "tags": "house" }),
        json!({ "tags": "replaced;restored-101-1000" }),
        json!({ "tags": "restored-101-1000", "template": 1 }),
    ] {
        assert_eq!(stopped(config).choose(json!({})).unwrap()["restores"], false);
    }
}

#[test]
fn the_newest_sound_backup_is_chosen() {
    let pve = Pve::new().backups(json!([
        { "volid": "nas:backup/ct/101/d", "ctime": 4, "size": 1 },
        { "volid": "nas:backup/ct/101/c", "ctime": 3, "size": 9, "verification": { "state": "failed" } },
        { "volid": "nas:backup/ct/101/b", "ctime": 2, "size": 9, "verification": { "state": "ok" } },
        { "volid": "nas:backup/ct/101/a", "ctime": 1, "size": 9 },
    ]));
    let summary = pve.summary(json!({}));
    has(&summary, "101/b is restored as 101");
    has(&summary, "101/d is unfinished.\nnas:backup/ct/101/c is damaged.");
    assert_eq!(pve.choose(json!({ "backup": "nas:backup/ct/101/a" })).unwrap()["plan"]["tag"], "restored-101-1");
    pve.refuses(json!({ "backup": "nas:backup/ct/101/c" }), "is damaged");
    pve.refuses(json!({ "backup": "x" }), "there is no backup of 101 named x");
    pve.storage(2, "active", json!(0)).refuses(json!({}), "no backup of 101. The storage nas doesn't answer");
}

#[test]
fn the_proof_fails_for_each_bad_result() {
    let plan = Pve::new().choose(json!({})).unwrap()["plan"].clone();
    let proof = |pve: Pve, plan: &Value| pve.world().plan(prove::converge, json!({ "plan": plan })).outputs;
    let on = |storage: &str| {
        let config =
            json!({ "onboot": 1, "rootfs": "thin:vm-101-disk-0", "mp0": format!("{storage}:vm-101-disk-1,mp=/data") });
        Pve::new().with("/nodes/localhost/lxc/101/config", config)
    };
    proof(on("tank"), &plan).unwrap();
    let changed = |key: &str, value: Value| Pve(plan.clone()).with(key, value).0;
    for (pve, plan, message) in [
        (on("thin"), plan.clone(), "mp0 of 101 should be on tank, but is on thin"),
        (Pve::new(), plan.clone(), "but is on none"),
        (on("tank").with("status", json!("stopped")), plan.clone(), "101 was restored, but is stopped"),
        (on("tank"), changed("host_mounts", json!({ "mp1": "/a,mp=/a" })), "lacks its mount point mp1"),
        (on("tank"), changed("earlier", json!({ "number": 100, "kind": "lxc" })), "100 is running beside 101"),
        (Pve::new(), changed("storages", json!({})), "101 doesn't start at boot"),
    ] {
        has(proof(pve, &plan).unwrap_err().message(), message);
    }
}

#[test]
fn only_old_snapshots_of_our_own_are_removed() {
    let changes = |snapshots: Value, with: Value| {
        let pve = Pve::new().listing(&json!({})).with("/nodes/localhost/lxc/101/snapshot", snapshots);
        let run = pve.world().plan(snapshot::converge, Pve(with).with("name", json!("runbook-new")).0);
        assert!(run.outputs.is_ok(), "{:?}", run.outputs);
        run.summaries().join("; ").replace(" of dns (101)", "").replace(" the snapshot runbook-", " ")
    };
    let aged = |name: &str, age: u64| json!({ "name": name, "snaptime": 1_000_000 - age });
    let old = json!([aged("mine", 900_000), aged("runbook-week", 900_000), aged("runbook-day", 90_000)]);
    assert_eq!(changes(old.clone(), json!({})), "take new; remove week");
    assert_eq!(changes(old.clone(), json!({ "remove": true })), "remove day; remove week");
    assert_eq!(changes(old.clone(), json!({ "only": [7] })), "");
    // A guest that gets no new snapshot keeps its old ones, and so does one whose only snapshot is recent.
    assert_eq!(changes(old, json!({ "full": 40 })), "");
    assert_eq!(changes(json!([aged("runbook-now", 60)]), json!({ "days": 0 })), "");
    let unfinished = json!([{ "name": "runbook-now", "snaptime": 999_990, "snapstate": "prepare" }]);
    assert_eq!(changes(unfinished, json!({})), "take new");
}

#[test]
fn a_guest_without_a_snapshot_is_never_passed_over_in_silence() {
    let (pve, with) = (Pve::new().listing(&json!({})), json!({ "name": "runbook-new" }));
    for (pve, reason) in [
        (pve.clone().storage(0, "used_fraction", json!(0.86)), "thin is more than 85 % full"),
        (pve.clone().storage(0, "used_fraction", Value::Null), "thin doesn't say how full it is"),
        (pve.clone().with("/nodes/localhost/lxc/101/feature", json!({ "hasFeature": 0 })), "`vzdump 101`"),
        (pve.clone().with("/nodes/localhost/lxc/101/config", json!({ "lock": "backup" })), "locked (backup)"),
    ] {
        has(&pve.world().plan(snapshot::converge, with.clone()).outputs.unwrap()["refused"].to_string(), reason);
    }
    // The command succeeds here, but no snapshot is listed afterwards.
    has(pve.world().apply(snapshot::converge, with).outputs.unwrap_err().message(), "has no complete snapshot");
}
