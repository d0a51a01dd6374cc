//! `runbooks/etcd-restore.toml` and the nights before it, on members that Debian's unit runs.

use std::time::Duration;

use runbook_tests::{LOGIN_FREE, Outcome, Renderer, SshLab, System, TestEnv, wait_until};

pub(super) const RUN: [&str; 5] = ["exec", "--abandon", "etcd-restore.toml", "--approve", "stopped=restore"];

pub(super) struct House {
    lab: SshLab,
    pub(super) env: TestEnv,
}

impl House {
    /// Starts an empty cluster of these hosts, and writes the recovery.
    pub(super) fn new(hosts: &[&str]) -> Self {
        let lab = SshLab::start_on_lan_with_systemd(hosts.len(), Renderer::Netplan, System::Debian12);
        let it = Self { lab, env: TestEnv::new() };
        it.env.run(&["new", "--from", "etcd-restore"]).ok();
        it.has(hosts);
        it.found(hosts);
        it
    }

    /// Takes a snapshot on a host. `more` has further keys of the step.
    pub(super) fn night(&self, host: &str, more: &str) -> Outcome {
        self.sh(host, "mkdir -p /var/backups");
        let step = format!("uses = \"etcd/snapshot\"\non = \"{host}\"\nwith.path = \"/var/backups/etcd.db\"\n{more}");
        let head = "schema = 1\nname = \"night\"\ninventory = \"hosts.toml\"\n[[step]]\nid = \"saved\"";
        self.env.write("night.toml", format!("{head}\n{step}"));
        self.env.run(&["exec", "--abandon", "night.toml"])
    }

    pub(super) fn sh(&self, host: &str, line: &str) -> String {
        let output = self.lab.host(host).run(&["sh", "-e", "-c", line]);
        assert!(output.status.success(), "{host}: {line}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn peer(&self, host: &str) -> String {
        format!("http://{}:2380", self.lab.host(host).address())
    }

    /// Starts an empty cluster of these hosts. Each has a network of its own, so clients keep Debian's address.
    pub(super) fn found(&self, hosts: &[&str]) {
        let all = Vec::from_iter(hosts.iter().map(|host| format!("{host}={}", self.peer(host)))).join(",");
        for host in hosts {
            let peer = self.peer(host);
            let settings = format!(
                "ETCD_NAME={host}\nETCD_LISTEN_PEER_URLS={peer}\nETCD_INITIAL_ADVERTISE_PEER_URLS={peer}\n\
                 ETCD_INITIAL_CLUSTER={all}\nETCD_HEARTBEAT_INTERVAL=200\nETCD_ELECTION_TIMEOUT=2000\n"
            );
            self.lab.host(host).machine().put("/etc/default/etcd", settings, 0o644);
            self.sh(host, "systemctl stop etcd; rm -rf /var/lib/etcd/default");
        }
        hosts.iter().for_each(|host| drop(self.sh(host, "systemctl start --no-block etcd")));
        for host in hosts {
            let answers = || self.lab.host(host).run(&["etcdctl", "get", "anything"]).status.success();
            wait_until("etcd answers", Duration::from_secs(90), answers);
        }
    }

    fn has(&self, hosts: &[&str]) {
        let table = |host: &&str| {
            let (it, identity) = (self.lab.host(host), self.lab.identity());
            format!(
                "[hosts.{host}]\naddress = \"{}\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = {identity:?}\n\
                 host_key = \"{}\"\nlabels = [\"etcd\"]\n",
                it.address(),
                it.fingerprint()
            )
        };
        self.env.write("hosts.toml", hosts.iter().map(table).collect::<String>());
    }

    pub(super) fn keys(&self, host: &str) -> String {
        self.sh(host, "etcdctl get --prefix '' --keys-only | xargs")
    }
}

#[test]
fn an_emptied_member_replaces_no_snapshot_and_the_cluster_comes_back_from_it() {
    let it = House::new(&["h1", "h2", "h3"]);
    it.sh("h1", "for key in a b c d; do etcdctl put $key precious; done");
    let night = |more: &str| it.night("h1", more);
    night("").ok();
    night("").ok();
    it.sh("h1", "etcdctl del a d");
    night("").code(1).stderr_has("has 1 keys, and the last snapshot 4");
    it.found(&["h1"]);
    it.sh("h1", "for key in $(seq 30); do etcdctl put new-$key 1; done");
    night("").code(1).stderr_has("it was founded anew");
    // Snapshots of earlier releases have no note.
    it.sh("h1", "rm /var/backups/.etcd.db.keys");
    it.found(&["h1"]);
    night("").code(1).stderr_has("it was emptied, or is outdated");
    // The etcdctl of 3.6 can't read a snapshot.
    let without_status = "#!/bin/sh\ncase $* in *'snapshot status'*) exit 1 ;; esac\nexec /usr/bin/etcdctl \"$@\"\n";
    it.lab.host("h1").machine().put("/usr/local/bin/etcdctl", without_status, 0o755);
    night("").code(1).stderr_has("can't be compared with the last snapshot");
    it.sh("h1", "rm /usr/local/bin/etcdctl");

    // Nothing is stopped while a member that is left out runs, or for addresses at which none would answer.
    it.has(&["h1", "h2"]);
    it.env.run(&RUN).code(1).stderr_has(&format!("the member at {} still runs", it.peer("h3")));
    it.sh("h3", "systemctl stop etcd");
    let with = |peer: &str| it.env.run(&[&RUN[..], &["--var", &format!("members={{\"h2\": {peer:?}}}")]].concat());
    with(&it.peer("h2").replace("http", "https")).code(1).stderr_has("doesn't begin like the saved");
    with("http://h2.invalid:2380").code(1).stderr_has("can't resolve");
    with(&it.peer("h3")).code(1).stderr_has("isn't an address of h2");
    assert_eq!(it.sh("h2", "systemctl is-active etcd"), "active");

    it.env.cut_and_resume(&RUN, "restored");
    assert_eq!(["h1", "h2"].map(|host| it.keys(host)), ["a b c d"; 2]);
    night("").ok();

    // The proof fails if the members start with another folder.
    it.env.run(&[&RUN[..], &["--var", "data=/srv/etcd"]].concat()).code(5).stderr_has("not with the restored data");
    it.sh("h1", "etcdctl del a d");
    night("with.accept = true").ok();
    night("").ok();
}

#[test]
fn a_restored_cluster_that_refuses_writes_is_not_recovered() {
    let it = House::new(&["h1"]);
    let alarm = r#"{"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": "1"}"#;
    it.sh("h1", &format!("etcdctl put a 1; curl -fs -d '{alarm}' http://127.0.0.1:2379/v3/maintenance/alarm"));
    it.night("h1", "").ok();
    it.env.run(&RUN).code(5).stderr_has("refuses all writes");
    it.sh("h1", "etcdctl alarm disarm");
    it.env.run(&["resume"]).ok();
}
