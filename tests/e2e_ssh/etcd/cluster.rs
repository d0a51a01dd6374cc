//! A real etcd cluster of three members on SSH hosts.

use std::cell::Cell;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use runbook_tests::{LOGIN_FREE, SshLab, System, TestEnv, wait_until};

pub(super) const HOSTS: [&str; 3] = ["h1", "h2", "h3"];

pub(super) struct Cluster {
    pub(super) lab: SshLab,
    pub(super) env: TestEnv,
    /// The data folder of each member.
    pub(super) data: &'static str,
    /// The quota in bytes with which members start.
    pub(super) quota: Cell<u64>,
    _turn: MutexGuard<'static, ()>,
}

impl Cluster {
    /// Starts a new cluster. `RUNBOOK_TEST_ETCD` may name a folder with another version of etcd, etcdctl and etcdutl.
    pub(super) fn new(data: &'static str, prepare: &str) -> Self {
        // The labs of one process have the same addresses, so their clusters take turns.
        static TURN: Mutex<()> = Mutex::new(());
        let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let it = Self {
            lab: SshLab::start_with(3, System::Debian12),
            env: TestEnv::new(),
            data,
            quota: Cell::new(3_000_000),
            _turn,
        };
        for host in HOSTS {
            if let Ok(folder) = std::env::var("RUNBOOK_TEST_ETCD") {
                it.sh(host, &format!("ln -s '{folder}'/etcd* /usr/local/bin/"));
            }
            it.sh(host, &format!("rm -rf /var/lib/etcd; {prepare}"));
        }
        it.start_all("new");
        it
    }

    /// Runs a shell line that has to succeed, and returns its output.
    pub(super) fn sh(&self, host: &str, line: &str) -> String {
        let output = self.lab.host(host).run(&["sh", "-e", "-c", line]);
        assert!(output.status.success(), "{host}: {line}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    pub(super) fn url(&self, host: &str, port: u16) -> String {
        format!("http://{}:{port}", self.lab.host(host).address())
    }

    pub(super) fn start(&self, host: &str, state: &str) {
        let (client, peer, data) = (self.url(host, 2379), self.url(host, 2380), self.data);
        let quota = self.quota.get();
        let all = HOSTS.map(|host| format!("member-{host}={}", self.url(host, 2380))).join(",");
        let line = format!(
            "setsid etcd --name member-{host} --data-dir '{data}' --listen-client-urls {client} \
             --advertise-client-urls {client} --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} \
             --initial-cluster {all} --initial-cluster-state {state} --heartbeat-interval 200 --election-timeout 2000 \
             --quota-backend-bytes {quota} >> /var/log/etcd.log 2>&1 < /dev/null & echo $! > /run/etcd.pid"
        );
        self.sh(host, &line);
    }

    pub(super) fn start_all(&self, state: &str) {
        HOSTS.iter().for_each(|host| self.start(host, state));
        HOSTS.iter().for_each(|host| self.wait_for(host));
    }

    /// Ends a member with this signal, if it runs.
    pub(super) fn stop(&self, host: &str, signal: &str) {
        let line = format!(
            "[ -e /run/etcd.pid ] || exit 0; pid=$(cat /run/etcd.pid); rm /run/etcd.pid; kill -{signal} $pid; \
             while kill -0 $pid 2> /dev/null; do sleep 0.05; done"
        );
        self.sh(host, &line);
    }

    pub(super) fn stop_all(&self) {
        HOSTS.iter().for_each(|host| self.stop(host, "KILL"));
    }

    /// Runs etcdctl, and returns its output if it succeeds.
    pub(super) fn ctl(&self, host: &str, words: &str) -> Option<String> {
        let line = format!("ETCDCTL_API=3 etcdctl --endpoints={} {words}", self.url(host, 2379));
        let output = self.lab.host(host).run(&["sh", "-c", &line]);
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Repeats etcdctl until it succeeds, as it does after an election.
    pub(super) fn must(&self, host: &str, words: &str) -> String {
        let mut answer = None;
        wait_until(&format!("`etcdctl {words}` works on {host}"), Duration::from_secs(60), || {
            answer = self.ctl(host, words);
            answer.is_some()
        });
        answer.unwrap_or_default()
    }

    /// Waits until a member has a leader, and has applied all writes.
    pub(super) fn wait_for(&self, host: &str) {
        self.must(host, "--command-timeout=1s get anything");
    }

    /// Writes `x.toml` with these steps.
    pub(super) fn steps(&self, steps: &str) {
        let inventory = self.lab.inventory(LOGIN_FREE, "become = \"sudo\"\nlabels = [\"etcd\"]");
        self.env.write("x.toml", format!("schema = 1\nname = \"x\"\n{inventory}{steps}"));
    }

    /// Writes `x.toml` with one step that asks the etcd of its host.
    pub(super) fn ask(&self, action: &str, host: &str, more: &str) {
        let endpoint = self.url(host, 2379);
        self.steps(&format!("{}with.endpoint = \"{endpoint}\"\n{more}\n", step(action, host)));
    }

    /// Returns the input `members` of a restore.
    pub(super) fn members(&self) -> String {
        HOSTS.map(|host| format!("with.members.{host} = \"{}\"\n", self.url(host, 2380))).concat()
    }

    pub(super) fn copy(&self, path: &str, from: &str, to: &str) {
        let content = std::fs::read(self.lab.host(from).path(path)).expect("the file is there");
        self.lab.host(to).machine().put(path, content, 0o600);
    }
}

pub(super) fn step(action: &str, on: &str) -> String {
    format!("[[step]]\nid = \"{}\"\nuses = \"etcd/{action}\"\non = \"{on}\"\n", action.replace('-', "_"))
}
