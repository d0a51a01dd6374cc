//! `proxmox-guests-snapshot.toml` and `proxmox-guests-restore.toml`, on a stand-in for Proxmox VE.

use runbook_tests::{LOGIN_FREE, Outcome, SshLab, TestEnv, tests_dir};
use serde_json::{Value, json};

const STATE: &str = "/srv/proxmox.json";

/// Another machine, which is off.
const OFF: &str = "[hosts.pve2]\naddress = \"127.0.0.1\"\nport = 1\nlabels = [\"proxmox\"]\n";

struct Node {
    lab: SshLab,
    env: TestEnv,
}

impl Node {
    /// A virtual machine, a container, one whose disk can't have snapshots, and a template.
    fn new() -> Self {
        let it = Self { lab: SshLab::start(1), env: TestEnv::new() };
        let runbooks = tests_dir().join("../runbooks");
        for name in [
            "proxmox-guests-snapshot.toml",
            "proxmox-guests-snapshot/node.toml",
            "proxmox-guests-snapshot/guest.toml",
            "proxmox-guests-restore.toml",
            "proxmox-guests-restore/guest.toml",
        ] {
            it.env.write(name, std::fs::read(runbooks.join(name)).expect("it is shipped"));
        }
        it.machines("");
        let standin = std::fs::read(tests_dir().join("standins/house/proxmox")).expect("it is part of the project");
        for name in ["pvesh", "pvesm", "qm", "pct", "qmrestore"] {
            it.lab.host("h1").machine().put(format!("/usr/local/bin/{name}"), &standin, 0o755);
        }
        let storage = |name: &str, content: &str, used: f64| json!({ "storage": name, "content": content, "active": 1, "used_fraction": used, "avail": (10000.0 * (1.0 - used)) as u64 });
        it.write(&json!({
            "guests": {
                "99": { "type": "qemu", "name": "raw", "status": "stopped", "config": { "scsi0": "nas:99/vm-99-disk-0.raw,size=8G" } },
                "100": { "type": "qemu", "name": "web", "status": "running", "data": "today", "config": { "scsi0": "local-lvm:vm-100-disk-0,size=8G", "ide2": "local:iso/debian.iso,media=cdrom", "onboot": 1, "tags": "house" } },
                "101": { "type": "lxc", "name": "dns", "status": "running", "data": "today", "config": { "rootfs": "local-lvm:subvol-101-disk-0,size=8G" } },
                "900": { "type": "qemu", "name": "template", "status": "stopped", "template": 1, "config": {} },
            },
            "storages": [storage("local", "iso,backup", 0.99), storage("local-lvm", "images,rootdir", 0.4), storage("nas", "images,backup", 0.5)],
            "backups": [],
        }));
        it
    }

    /// The inventory has these, too.
    fn machines(&self, more: &str) {
        let own = self.lab.inventory(LOGIN_FREE, "become = \"sudo\"\nlabels = [\"proxmox\"]\n");
        self.env.write("hosts.toml", format!("{own}{more}"));
    }

    fn write(&self, state: &Value) {
        self.lab.host("h1").machine().put(STATE, state.to_string(), 0o644);
    }

    fn state(&self) -> Value {
        let text = std::fs::read(self.lab.host("h1").path(STATE)).expect("it was written");
        serde_json::from_slice(&text).expect("the stand-in writes JSON")
    }

    fn change(&self, change: impl Fn(&mut Value)) {
        let mut state = self.state();
        change(&mut state);
        self.write(&state);
    }

    /// How a guest is, and what is on its disks.
    fn guest(&self, number: &str) -> String {
        let guest = &self.state()["guests"][number];
        format!("{} with {}", guest["status"].as_str().unwrap_or("gone"), guest["data"].as_str().unwrap_or("nothing"))
    }

    fn snapshots(&self, number: &str) -> usize {
        self.state()["guests"][number]["snapshots"].as_array().map_or(0, Vec::len)
    }

    /// Backups of the last two nights, and a younger one that is damaged, as Backup Server has found out.
    fn with_backups(self) -> Self {
        self.change(|state| {
            let backup = |volid: &str, time: u64, number: &str, data: &str| {
                let mut guest = state["guests"][number].clone();
                guest["data"] = data.into();
                json!({ "volid": volid, "ctime": time, "size": 3000, "vmid": number.parse::<u64>().expect("a number"), "guest": guest })
            };
            let mut damaged = backup("nas:backup/vm/100/2026-12-21T05:00:00Z", 1_797_829_200, "100", "garbage");
            damaged["verification"] = json!({ "state": "failed" });
            let mut sound = backup("nas:backup/ct/101/2026-12-21T03:00:00Z", 1_797_822_000, "101", "last night");
            sound["verification"] = json!({ "state": "ok" });
            state["backups"] = json!([
                backup("nas:backup/vzdump-qemu-100-2026_12_21-03_00_00.vma.zst", 1_797_822_000, "100", "last night"),
                backup("local:backup/vzdump-qemu-100-2026_12_20-03_00_00.vma.zst", 1_797_735_600, "100", "long ago"),
                damaged,
                sound
            ]);
        });
        self
    }

    fn restore(&self, more: &[&str]) -> Outcome {
        let yes = ["--approve", "guest/agreed=100"];
        self.env.run(&[&["exec", "--abandon", "proxmox-guests-restore.toml"], &yes[..], more].concat())
    }
}

#[test]
fn guests_have_a_snapshot_for_the_time_of_the_maintenance() {
    let node = Node::new();
    let exec = |more: &[&str]| node.env.run(&[&["exec", "--abandon", "proxmox-guests-snapshot.toml"], more].concat());
    node.change(|state| {
        let old = |name: &str| json!({ "name": name, "snaptime": 1_780_000_000 });
        state["guests"]["100"]["snapshots"] = json!([old("runbook-20260528-202640"), old("mine")]);
    });
    let before = node.state();
    let plan = node.env.run(&["plan", "proxmox-guests-snapshot.toml"]).code(1);
    let plan =
        plan.stdout_has("run qm snapshot 100 runbook-").stdout_has("run qm delsnapshot 100 runbook-20260528-202640");
    drop(plan.stdout_has("raw (99) can't have a snapshot"));
    assert_eq!(node.state(), before);

    // One that can't have any doesn't keep the others from it, nor does a machine that is off.
    node.machines(OFF);
    exec(&[]).code(1).stderr_has("raw (99) can't have a snapshot").stderr_has("is the machine up");
    node.machines("");
    assert_eq!((node.snapshots("100"), node.snapshots("101"), node.snapshots("900")), (2, 1, 0));
    let before = node.state();
    exec(&["--var", "only=[100, 101]"]).ok().stdout_has(" 0 changed,");
    assert_eq!(node.state(), before);
    // All is well. What somebody else made stays.
    exec(&["--var", "well=true"]).ok();
    assert_eq!(node.state()["guests"]["100"]["snapshots"][0]["name"], "mine");
    assert_eq!((node.snapshots("100"), node.snapshots("101")), (1, 0));

    // A full storage would stop all guests on it.
    node.change(|state| state["storages"][1]["used_fraction"] = 0.93.into());
    exec(&["--var", "only=[100]"]).code(1).stderr_has("web (100) gets no snapshot: local-lvm is more than 85 % full");
    // A task that ends with warnings is done, one that ends otherwise isn't.
    let task = |ended: &str| node.lab.host("h1").machine().put("/srv/task", ended, 0o644);
    let anyway = ["--var", "only=[100]", "--var", "full=95"];
    task("job errors");
    exec(&anyway).code(1).stderr_has("job errors");
    task("WARNINGS: 1");
    exec(&anyway).ok();
    assert_eq!(node.snapshots("100"), 2);
}

#[test]
fn a_guest_that_is_gone_comes_back_under_its_number() {
    let node = Node::new().with_backups();
    node.machines(OFF);
    node.change(|state| drop(state["guests"].as_object_mut().and_then(|guests| guests.remove("101"))));
    let guest = ["--var", "guest=101"];
    let plan = node.env.run(&[&["plan", "proxmox-guests-restore.toml"], &guest[..]].concat()).ok();
    drop(plan.stdout_has("run pct restore 101 nas:backup/ct/101/2026-12-21T03:00:00Z --storage local-lvm"));
    assert_eq!(node.guest("101"), "gone with nothing");
    node.restore(&guest).ok();
    assert_eq!(node.guest("101"), "running with last night");
    node.restore(&guest).ok().stdout_has(" 0 changed,");
    node.restore(&["--var", "guest=555"]).code(1).stderr_has("there is no backup of 555");
}

#[test]
fn a_running_guest_is_replaced_only_after_a_typed_yes() {
    let node = Node::new().with_backups();
    let before = node.state();
    // It's there, so it's left alone.
    node.restore(&["--var", "guest=100"]).ok().stdout_has(" 0 changed,");
    let back = ["--var", "guest=100", "--var", "replace=true"];
    let wrong = ["exec", "--abandon", "proxmox-guests-restore.toml", "--approve", "guest/agreed=yes"];
    node.env.run(&[&wrong[..], &back].concat()).code(6);
    for (key, value, message) in [
        ("lock", "backup", "100 is locked (backup)"),
        ("hastate", "started", "100 is managed by HA"),
        ("node", "pve2", "100 is on pve2"),
    ] {
        node.change(|state| state["guests"]["100"][key] = value.into());
        node.restore(&back).code(1).stderr_has(message);
        node.write(&before);
    }
    node.change(|state| state["storages"][1]["avail"] = 2000.into());
    node.restore(&back).code(1).stderr_has("there is no room for 100");
    node.write(&before);

    // Its machine is dead, as far as the others know.
    node.change(|state| {
        state["guests"]["100"]["node"] = "pve2".into();
        state["guests"]["100"]["status"] = "unknown".into();
    });
    node.restore(&["--var", "guest=100"]).code(1).stderr_has("pvecm delnode pve2");
    node.write(&before);

    // A backup that can't be restored costs nothing: the guest still runs, and an undo puts its settings back.
    node.change(|state| state["backups"][0]["guest"]["config"]["scsi0"] = "local:vm-100-disk-0".into());
    node.restore(&back).code(1);
    assert_eq!(node.guest("100"), "running with today");
    node.env.run(&["undo"]).ok();
    node.change(|state| state["backups"] = before["backups"].clone());
    assert_eq!(node.state()["guests"]["100"]["config"]["tags"], "house");

    // The laptop dies on the way.
    let exec = ["exec", "--abandon", "proxmox-guests-restore.toml", "--approve", "guest/agreed=100"];
    let step = ["agreed", "restored", "tagged", "stopped", "started"][std::process::id() as usize % 5];
    node.env.cut_and_resume(&[&exec[..], &back].concat(), &format!("guest/{step}"));
    assert_eq!((node.guest("100"), node.guest("102")), ("stopped with today".into(), "running with last night".into()));
    assert_eq!(node.state()["guests"]["100"]["config"]["onboot"], "0");
    node.restore(&back).ok().stdout_has(" 0 changed,");
}
