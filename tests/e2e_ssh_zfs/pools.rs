//! Hosts with a pool each.

use runbook_tests::{LOGIN_FREE, Outcome, SshLab, System, TestEnv, tests_dir};

/// Hosts `h1` to `hN` with a pool named `tank`, and a place to run runbook in.
pub(crate) struct Pools {
    pub(crate) lab: SshLab,
    pub(crate) env: TestEnv,
}

/// Each host has a daemon and a pool of its own, in a file.
const START: &str = "mkdir -p /run/zfs /run/lock /var/lib/zfs-more && truncate -s 200M /srv/pool
setsid zfs-fuse --no-daemon --no-kstat-mount > /srv/zfs-fuse.log 2>&1 < /dev/null &
for i in $(seq 300); do zpool list > /dev/null 2>&1 && break; sleep 0.1; done
zpool create -m none tank /srv/pool > /dev/null 2>&1";

impl Pools {
    pub(crate) fn start(hosts: usize) -> Self {
        Self::on(SshLab::start_with(hosts, System::Debian12))
    }

    pub(crate) fn on(lab: SshLab) -> Self {
        let it = Self { lab, env: TestEnv::new() };
        for host in it.lab.hosts() {
            for name in ["zfs", "zpool"] {
                let text = std::fs::read(tests_dir().join("e2e_ssh_zfs").join(name)).expect("it's beside this file");
                host.machine().put(format!("/usr/local/sbin/{name}"), text, 0o755);
            }
            it.sh(host.name(), START);
        }
        it
    }

    /// Runs a line on a host, which has to succeed, and gives what it says.
    pub(crate) fn sh(&self, host: &str, line: &str) -> String {
        let output = self.lab.host(host).run(&["sh", "-ec", line]);
        assert!(output.status.success(), "{host}: {line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Makes a file system with random data, mounted where a service would have it.
    pub(crate) fn fill(&self, host: &str, dataset: &str, mountpoint: &str, kib: usize) {
        self.sh(
            host,
            &format!(
                "zfs create -o mountpoint={mountpoint} {dataset}; head -c {kib}K /dev/urandom > {mountpoint}/data"
            ),
        );
    }

    /// Writes a runbook for these hosts.
    pub(crate) fn write(&self, steps: &str) {
        let hosts = self.lab.inventory(LOGIN_FREE, "become = \"sudo\"");
        self.env.write("zfs.toml", format!("schema = 1\nname = \"zfs\"\n\n{hosts}\n{steps}"));
    }

    pub(crate) fn exec(&self) -> Outcome {
        self.env.run(&["exec", "zfs.toml", "--yes"])
    }

    /// Digest of the file in a snapshot or dataset: its clone is looked into.
    pub(crate) fn digest(&self, host: &str, snapshot: &str) -> String {
        let pool = snapshot.split('/').next().unwrap_or_default();
        let look = "zfs clone -o mountpoint=/srv/look $0 $1/look; sha256sum < /srv/look/data; until zfs destroy $1/look 2> /dev/null; do sleep 0.2; done";
        self.sh(host, &look.replace("$0", snapshot).replace("$1", pool))
    }

    /// A property.
    pub(crate) fn get(&self, host: &str, property: &str, dataset: &str) -> String {
        self.sh(host, &format!("zfs get -Hp -o value {property} {dataset}"))
    }

    /// Names of the snapshots of a dataset.
    pub(crate) fn snapshots(&self, host: &str, dataset: &str) -> Vec<String> {
        let all = self.sh(host, &format!("zfs list -H -o name -t snapshot -r {dataset}"));
        all.lines().filter_map(|name| name.strip_prefix(dataset)?.strip_prefix('@')).map(str::to_owned).collect()
    }
}
