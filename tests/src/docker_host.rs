//! Docker hosts as people set them up: Docker with its bridge, Compose, and a login user with sudo who is in the group `docker`.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::lan::Renderer;
use crate::machine::MachineSpec;
use crate::programs::programs;
use crate::sshd::{LOGIN_FREE, SshHost, SshLab};
use crate::system::System;
use crate::tools::{must, open_temp_dir, put, read, text, wait_until};

/// Each host of a [`DockerLab`] reaches the lab's registry at this address of its own loopback.
pub const LAB_REGISTRY: &str = "127.0.0.1:5000";

/// Runs on the host, with Docker's folder as `$1`. As a shared mount, the folder shows the volumes that Docker mounts to the host, too.
/// Nothing that the host sends can leave the LAN.
const PREPARE: &str = r#"
mkdir -p "$1" /usr/local/lib/docker/cli-plugins
mount --bind "$1" "$1"
mount --make-shared "$1"
rm -f /usr/local/bin/docker /etc/docker/daemon.json
ip route flush default
usermod -aG docker "$2"
"#;

/// Makes the machine's root, `$1`, the root of its mount namespace, as on a real host: `docker exec` and `nsenter` start from there.
/// Also shows the control groups, which the LAN has hidden.
const OWN_ROOT: &str = r#"
[ ! "$1" -ef / ] || exit 0
cd "$1"
mount --rbind /sys/fs/cgroup sys/fs/cgroup
mkdir -p .below
pivot_root . .below
cd /
umount -l /.below
rmdir /.below
"#;

/// Puts sudo-rs and the Rust coreutils in place of the usual programs. Like Ubuntu, it keeps GNU's cp, mv and rm.
const USE_RUST_TOOLS: &str = r#"
cd /usr/lib/cargo/bin
for program in sudo coreutils/*; do
  name=${program##*/}
  case $name in cp | mv | rm | hostname | kill | more | uptime) continue ;; esac
  [ ! -e "/usr/bin/$name" ] || cp --remove-destination -s "$PWD/$program" "/usr/bin/$name"
done
"#;

/// Starts Docker in the folder `$1`, with the option `$2`.
const DOCKERD: &str = r#"
exec dockerd --data-root "$1/data" --exec-root "$1/run" --pidfile "$1/pid" --iptables=false --ip6tables=false ${2:-}
"#;

/// Ends the sandboxes of compose-prove that a test has left in the machine's layer, `$1`. They have namespaces of their own, and
/// would outlive the machine.
const END_SANDBOXES: &str = concat!(
    include_str!("../../plugins/compose/scripts/sandbox.sh"),
    r#"
fail() { echo "$1" >&2; exit 1; }
find "$1" -maxdepth 7 -type f -name runbook-sandbox | while IFS= read -r marker; do
  (folder=${marker%/*}; sandbox_read_marker; sandbox_end_processes)
done
"#
);

/// SSH hosts that have a network namespace each, and a registry for them.
#[derive(Debug)]
pub struct DockerLab {
    ssh: SshLab,
    registry: tempfile::TempDir,
}

impl DockerLab {
    /// Starts the hosts `h1` to `hN`, without Docker.
    ///
    /// # Panics
    ///
    /// When one doesn't start.
    pub fn start(hosts: usize, spec: &MachineSpec) -> Self {
        Self::start_each(&vec![spec.clone(); hosts])
    }

    /// Starts a host for each of these descriptions, without Docker.
    ///
    /// # Panics
    ///
    /// When one doesn't start.
    pub fn start_each(specs: &[MachineSpec]) -> Self {
        let registry = open_temp_dir("runbook-images-", &std::env::temp_dir());
        let config = serde_json::json!({
            "version": 0.1,
            "storage": { "filesystem": { "rootdirectory": registry.path() } },
            "http": { "addr": LAB_REGISTRY },
        });
        put(&registry.path().join("config.yml"), config.to_string(), 0o644);
        Self { ssh: SshLab::start_on_lan_each(specs, Renderer::Ifupdown), registry }
    }

    /// Returns the hosts without their Docker.
    pub fn ssh(&self) -> &SshLab {
        &self.ssh
    }

    /// Returns the hosts, to switch them off and on.
    pub fn ssh_mut(&mut self) -> &mut SshLab {
        &mut self.ssh
    }

    /// The private key that logs in to all hosts.
    pub fn identity(&self) -> PathBuf {
        self.ssh.identity()
    }

    /// The host with this name.
    pub fn host(&self, name: &str) -> &SshHost {
        self.ssh.host(name)
    }

    /// Puts an image of `tests/images/build`, such as `postgres`, into the registry as `NAME:TAG`.
    pub fn publish(&self, image: &str, reference: &str) {
        crate::images::publish(self.registry.path(), image, reference);
    }

    /// Removes all images from the registry.
    pub fn empty_registry(&self) {
        must(&["rm", "-rf", text(&self.registry.path().join("docker"))]);
    }

    /// A table of an inventory, in which `host` is called `name` and has the label `docker`.
    pub fn inventory(&self, host: &str, name: &str) -> String {
        let host = self.host(host);
        format!(
            "[hosts.{name}]\naddress = \"{}\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = {:?}\nhost_key = \"{}\"\n\
             labels = [\"docker\"]\n",
            host.address(),
            self.ssh.identity(),
            host.fingerprint()
        )
    }

    /// Starts Debian's Docker on a host, with the current Compose in place of Debian's.
    ///
    /// # Panics
    ///
    /// When it doesn't answer within two minutes.
    pub fn start_docker(&self, host: &str) -> DockerHost<'_> {
        let compose = programs("compose").join("bin/docker-compose");
        let docker = self.start_docker_with_old_compose(host);
        docker.sudo(&format!(
            "ln -sf '{}' /usr/local/lib/docker/cli-plugins/; rm -f /usr/bin/docker-compose",
            text(&compose)
        ));
        docker
    }

    /// Starts Debian's Docker on a host, with Debian's `docker-compose` 1.29.
    ///
    /// # Panics
    ///
    /// When it doesn't answer within two minutes.
    pub fn start_docker_with_old_compose(&self, host: &str) -> DockerHost<'_> {
        let host = self.host(host);
        let (folder, root) = (host.root().join("docker"), host.machine().mount_point());
        let pid = host.machine().pid().to_string();
        must(&["nsenter", "-t", &pid, "--mount", "sh", "-euc", OWN_ROOT, "sh", text(&root)]);
        let prepared = host.run(&["sh", "-euc", PREPARE, "sh", text(&folder), LOGIN_FREE]);
        assert!(prepared.status.success(), "{}", String::from_utf8_lossy(&prepared.stderr));
        let is_newest = host.machine().system() == System::NEWEST_DOCKER;
        if is_newest {
            let replaced = host.run(&["sh", "-euc", USE_RUST_TOOLS]);
            assert!(replaced.status.success(), "{}", String::from_utf8_lossy(&replaced.stderr));
        }
        host.machine().put("/etc/resolv.conf", "nameserver 127.0.0.1\n", 0o644);

        let log = host.root().join("docker.log");
        let output = File::create(&log).expect("the host's folder can be written to");
        let spawn = |argv: &[&str]| {
            let shared = || output.try_clone().expect("a file can be shared");
            let mut command = Command::new("nsenter");
            command.args(["-t", &pid, "--net"]).args(argv);
            command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
            command
                .stdin(Stdio::null())
                .stdout(shared())
                .stderr(shared())
                .spawn()
                .expect("nsenter is part of util-linux")
        };
        let registry = spawn(&["docker-registry", "serve", text(&self.registry.path().join("config.yml"))]);
        let own_mounts = ["--mount", "--uts", "unshare", "--mount", "--propagation", "unchanged"];
        let store = if is_newest { "--feature=containerd-snapshotter" } else { "" };
        let daemon = spawn(&[&own_mounts[..], &["sh", "-euc", DOCKERD, "sh", text(&folder), store]].concat());
        let mut docker = DockerHost { host, processes: Some(DockerProcesses { daemon, registry }) };
        wait_until("Docker and the registry have started", Duration::from_secs(120), || {
            let DockerProcesses { daemon, registry } = docker.processes.as_mut().expect("they were just started");
            let (ended, log) = ([daemon, registry].map(|child| child.try_wait().ok().flatten()), read(&log));
            assert_eq!(ended, [None, None], "{log}");
            log.contains("API listen on") && log.contains(&format!("listening on {LAB_REGISTRY}"))
        });
        docker
    }
}

/// A host on which Docker runs. Docker and its containers end when this is dropped.
#[derive(Debug)]
pub struct DockerHost<'a> {
    host: &'a SshHost,
    processes: Option<DockerProcesses>,
}

/// The Docker and the registry of a host. Unlike a [`DockerHost`], they leave the lab free to switch machines off.
#[derive(Debug)]
pub struct DockerProcesses {
    daemon: Child,
    registry: Child,
}

impl DockerProcesses {
    /// Puts them together with their host again.
    pub fn attach(self, host: &SshHost) -> DockerHost<'_> {
        DockerHost { host, processes: Some(self) }
    }
}

impl Drop for DockerProcesses {
    fn drop(&mut self) {
        if let Ok(None) = self.daemon.try_wait() {
            let _ = kill_process(Pid::from_child(&self.daemon), Signal::TERM);
        }
        drop(self.daemon.wait());
        drop(self.registry.kill());
        drop(self.registry.wait());
    }
}

impl DockerHost<'_> {
    /// Lets go of the host. Docker goes on running.
    pub fn detach(mut self) -> Option<DockerProcesses> {
        self.processes.take()
    }

    /// Runs a script as the login user, and returns its output.
    ///
    /// # Panics
    ///
    /// When the script fails.
    pub fn sh(&self, script: &str) -> String {
        self.run_as(LOGIN_FREE, script)
    }

    /// Runs a script as root, and returns its output.
    ///
    /// # Panics
    ///
    /// When the script fails.
    pub fn sudo(&self, script: &str) -> String {
        self.run_as("root", script)
    }

    /// Waits until a script of the login user succeeds.
    ///
    /// # Panics
    ///
    /// When it still fails after 600 attempts.
    pub fn wait_for(&self, script: &str) {
        self.sh(&format!("ready() {{ {script}; }}; for _ in $(seq 600); do ! ready || exit 0; sleep 0.5; done > /dev/null 2>&1; ready"));
    }

    /// Ends Docker, which keeps its containers. The host's next power cut goes back to the moment before.
    pub fn lose_power(mut self) {
        self.host.machine().note_cut();
        self.processes = None;
    }

    fn run_as(&self, user: &str, script: &str) -> String {
        let output = self.host.run(&["runuser", "-u", user, "--", "sh", "-ec", script]);
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{script}: {stdout}{}", String::from_utf8_lossy(&output.stderr));
        stdout.trim().to_owned()
    }
}

impl Drop for DockerHost<'_> {
    fn drop(&mut self) {
        drop(Command::new("sh").args(["-c", END_SANDBOXES, "sh", text(&self.host.machine().layer())]).output());
        if self.processes.is_some() {
            drop(self.host.run(&["sh", "-c", "docker ps -aq | xargs -r docker rm -f"]));
        }
    }
}
