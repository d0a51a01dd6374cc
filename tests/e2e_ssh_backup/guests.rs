//! `proxmox-guests-snapshot.toml` and `proxmox-guests-restore.toml`, on a stand-in for Proxmox VE.

use runbook_tests::{LOGIN_FREE, Outcome, SshLab, System, TestEnv, tests_dir};
use serde_json::{Value, json};

const STATE: &str = "/srv/proxmox.json";
const RESTORE: [&str; 3] = ["exec", "--abandon", "proxmox-guests-restore.toml"];

/// Another machine, which is off.
const OFF: &str = "[hosts.pve2]\naddress = \"127.0.0.1\"\nport = 1\nlabels = [\"proxmox\"]\n";

struct Node {
    lab: SshLab,
    env: TestEnv,
}

impl Node {
    /// A virtual machine, a container, one whose disk can't have snapshots, and a template.
    fn new() -> Self {
        let it = Self { lab: SshLab::start_with(1, System::Debian13("python3")), env: TestEnv::new() };
        // The first recovery decides which label hosts.toml gets.
        for name in ["proxmox-guests-restore", "proxmox-guests-snapshot"] {
            it.env.run(&["new", "--from", name]).ok();
        }
        let written = std::fs::read_to_string(it.env.work().join("hosts.toml")).expect("it was written");
        assert!(written.contains("labels = [\"proxmox\"]"), "{written}");
        it.machines("");
        let standin = std::fs::read(tests_dir().join("standins/house/proxmox")).expect("it is part of the project");
        for name in ["pvesh", "pvesm", "qm", "pct", "qmrestore"] {
            it.lab.host("h1").machine().put(format!("/usr/local/bin/{name}"), &standin, 0o755);
        }
        it.lab.host("h1").machine().put("/srv/films/one", "", 0o644);
        let storage = |name: &str, content: &str, used: f64| json!({ "storage": name, "content": content, "enabled": 1, "active": 1, "used_fraction": used, "avail": 100u64 << 30 });
        let container = json!({
            "hostname": "dns",
            "onboot": 1,
            "rootfs": "local-lvm:vm-101-disk-0,size=8G",
            "mp0": "tank:subvol-101-disk-0,mp=/data,backup=1,size=20G",
        });
        it.write(&json!({
            // Proxmox then lists each guest without a name, and with the status "unknown".
            "hangs": true,
            "guests": {
                "99": { "type": "qemu", "status": "stopped", "config": { "name": "raw", "scsi0": "nas:99/vm-99-disk-0.raw,size=8G" } },
                "100": { "type": "qemu", "status": "running", "data": "today", "config": { "name": "web", "scsi0": "local-lvm:vm-100-disk-0,size=8G", "scsi1": "tank:vm-100-disk-0,backup=0,size=2T", "ide2": "local:iso/debian.iso,media=cdrom", "onboot": "1", "tags": "house" } },
                "101": { "type": "lxc", "status": "running", "data": "today", "config": container },
                "900": { "type": "qemu", "status": "stopped", "config": { "template": 1 } },
            },
            "storages": [storage("local", "iso,backup", 0.99), storage("local-lvm", "images,rootdir", 0.4), storage("tank", "images,rootdir", 0.4), storage("nas", "images,backup", 0.5)],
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

    /// Describes the status of a guest, and the data on its disks.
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

    fn setting(&self, number: &str, key: &str) -> Value {
        self.state()["guests"][number]["config"][key].clone()
    }

    /// Sets how Proxmox's tasks end from now on.
    fn tasks_end(&self, status: &str) {
        self.lab.host("h1").machine().put("/srv/task", status, 0o644);
    }

    fn restore(&self, more: &[&str]) -> Outcome {
        self.env.run(&[&RESTORE[..], more].concat())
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
    let plan = node.env.run(&["plan", "proxmox-guests-snapshot.toml"]).ok();
    let plan = plan.stdout_has("take the snapshot runbook-").stdout_has("remove the snapshot runbook-20260528-202640");
    drop(plan.stdout_has("raw (99) gets no snapshot"));
    assert_eq!(node.state(), before);

    // A guest that can't have any doesn't keep the others from it, nor does a machine that is off.
    node.machines(OFF);
    exec(&[]).code(1).stderr_has("raw (99) gets no snapshot").stderr_has("is the machine up");
    node.machines("");
    assert_eq!((node.snapshots("100"), node.snapshots("101"), node.snapshots("900")), (2, 1, 0));
    let before = node.state();
    exec(&["--var", "only=[100, 555]"]).code(1).stderr_has("No machine in hosts.toml has the guest 555");
    assert_eq!(node.state(), before);
    // All is well. Snapshots that somebody else made stay.
    exec(&["--var", "well=true"]).ok();
    assert_eq!(node.state()["guests"]["100"]["snapshots"][0]["name"], "mine");
    assert_eq!((node.snapshots("100"), node.snapshots("101")), (1, 0));

    // A task that ends with warnings is done, one that ends otherwise isn't.
    node.tasks_end("job errors");
    exec(&["--var", "only=[100]"]).code(1).stderr_has("job errors");
    node.tasks_end("WARNINGS: 1");
    exec(&["--var", "only=[100]"]).ok();
    assert_eq!(node.snapshots("100"), 2);
}

#[test]
fn a_container_that_is_gone_comes_back_with_each_volume_on_its_storage() {
    let node = Node::new().with_backups();
    node.machines(OFF);
    let lose = || node.change(|state| drop(state["guests"].as_object_mut().and_then(|guests| guests.remove("101"))));
    lose();
    let guest = ["--var", "guest=101"];
    let plan = node.env.run(&[&["plan", "proxmox-guests-restore.toml"], &guest[..]].concat()).ok();
    drop(plan.stdout_has("restore nas:backup/ct/101/2026-12-21T03:00:00Z as 101").stdout_has("start 101"));
    node.restore(&["--var", "guest=101", "--var", "answers=127.0.0.1"]).code(1).stderr_has("an address with a port");
    assert_eq!(node.guest("101"), "gone with nothing");
    node.restore(&guest).ok();
    assert_eq!(node.guest("101"), "running with last night");
    assert_eq!(node.setting("101", "rootfs"), "local-lvm:vm-101-rootfs,size=8G");
    assert_eq!(node.setting("101", "mp0"), "tank:vm-101-mp0,mp=/data,backup=1,size=20G");
    assert_eq!(node.setting("101", "onboot"), "1");
    node.restore(&guest).ok().stdout_has(" 0 changed,").stderr_has("nothing is restored");

    // A backup that lacks volumes is only restored after a question.
    lose();
    node.change(|state| {
        let saved = &mut state["backups"][3]["guest"]["config"];
        saved["mp1"] = "tank:subvol-101-disk-1,mp=/photos,size=2T".into();
        saved["mp2"] = "/srv/films,mp=/films".into();
    });
    let empty = "EMPTY in the restored guest: mp1 (/photos, 2 TiB on tank)";
    node.restore(&["--var", "guest=101", "--approve", "guest/agreed=no"]).code(6).stderr_has(empty);
    assert_eq!(node.guest("101"), "gone with nothing");
    let unanswered = ["--approve", "guest/agreed=101", "--var", "answers=127.0.0.1:1", "--var", "wait=1s"];
    node.restore(&[&guest[..], &unanswered].concat()).code(1).stderr_has("127.0.0.1:1 accepts no connection");
    assert_eq!(node.setting("101", "mp1"), "tank:vm-101-mp1,mp=/photos,size=2048G");
    assert_eq!(node.setting("101", "mp2"), "/srv/films,mp=/films");
    // The guest exists now, and still doesn't answer.
    node.restore(&[&guest[..], &unanswered[2..]].concat()).code(1).stderr_has("127.0.0.1:1 accepts no connection");
}

#[test]
fn ready_looks_for_the_backup_of_a_guest_that_still_runs() {
    let ready = |node: Node| node.env.run(&["ready", "proxmox-guests-restore.toml", "--var", "guest=100"]);
    ready(Node::new()).code(10).stdout_has("there is no backup of");
    ready(Node::new().with_backups()).ok();
}

#[test]
fn a_running_guest_is_replaced_only_after_a_typed_yes() {
    let node = Node::new().with_backups();
    let before = node.state();
    let replace = ["--var", "guest=100", "--var", "replace=true"];
    let missing = "MISSING from the restored guest: scsi1 (2 TiB on tank)";
    let asked = node.env.at_a_terminal(&[&RESTORE[..], &replace].concat(), &[("to continue] ", "yes")]).code(6);
    let question = asked.stdout.split_once("It replaces web (100), which is RUNNING").map_or("", |(_, rest)| rest);
    assert!(question.lines().take(4).any(|line| line.contains(missing)), "{asked}");
    assert_eq!(node.state(), before);

    // A backup that can't be restored costs nothing.
    let agreed = [&replace[..], &["--approve", "guest/agreed=100"]].concat();
    node.tasks_end("wrong vma extent header chechsum");
    node.restore(&agreed).code(1).stderr_has("wrong vma extent header");
    assert_eq!(node.state(), before);
    node.tasks_end("OK");

    // After an undo, only the earlier guest runs or starts at boot.
    let out = Outcome::of(node.env.command(&[&RESTORE[..], &agreed].concat()).env_remove("RUNBOOK_VERBOSE")).ok();
    let end = out.stderr.rsplit_once("guest/started").map_or("", |(_, end)| end);
    assert!(end.contains(missing) && end.contains("Don't destroy 100 yet: only it has the data of scsi1"), "{out}");
    node.env.run(&["undo"]).ok();
    assert_eq!(node.state()["guests"]["100"], before["guests"]["100"]);
    assert_eq!((node.guest("102"), node.setting("102", "onboot")), ("stopped with last night".into(), "0".into()));
    node.write(&before);

    // The laptop dies on the way.
    let cut = ["guest/agreed", "guest/started"][runbook_tests::seed() % 2];
    node.env.cut_and_resume(&[&RESTORE[..], &agreed].concat(), cut);
    assert_eq!((node.guest("100"), node.guest("102")), ("stopped with today".into(), "running with last night".into()));
    assert_eq!((node.setting("100", "onboot"), node.setting("102", "onboot")), ("0".into(), "1".into()));
    node.restore(&agreed).ok().stdout_has(" 0 changed,");
    // The proof fails once both run.
    node.change(|state| state["guests"]["100"]["status"] = "running".into());
    node.restore(&agreed).code(1).stderr_has("100 is running beside 102");
}
