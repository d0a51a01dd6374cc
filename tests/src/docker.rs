//! A Docker of the test's own.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::{TestEnv, programs, wait_until};

/// Debian's dockerd on this computer, without images. Its containers end with it.
pub struct Docker {
    daemon: Child,
    /// For `DOCKER_HOST`.
    pub socket: String,
}

impl Docker {
    /// Starts it in the folder of a test, without a bridge. It reaches servers on this computer's loopback.
    ///
    /// # Panics
    ///
    /// When it does not answer within a minute.
    pub fn start(env: &TestEnv) -> Self {
        Self::spawn(env, Command::new("dockerd").arg("--bridge=none"))
    }

    /// Starts it with its bridge, in a network namespace of its own, and gives the test's user the current Compose.
    ///
    /// # Panics
    ///
    /// When it does not answer within a minute.
    pub fn start_with_compose(env: &TestEnv) -> Self {
        let plugins = env.home().join(".docker/cli-plugins");
        std::fs::create_dir_all(&plugins).expect("a folder of our own");
        std::os::unix::fs::symlink(programs("compose").join("bin/docker-compose"), plugins.join("docker-compose"))
            .expect("a folder of our own");
        Self::spawn(env, Command::new("unshare").args(["--net", "dockerd"]))
    }

    fn spawn(env: &TestEnv, command: &mut Command) -> Self {
        let place = |name: &str| env.dir().join(name);
        let socket = format!("unix://{}", place("docker.sock").display());
        for (option, name) in [("--data-root", "data"), ("--exec-root", "exec"), ("--pidfile", "docker.pid")] {
            command.arg(option).arg(place(name));
        }
        command.args(["--iptables=false", "--ip6tables=false", "--storage-driver=vfs", "-H", &socket]);
        let daemon = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("docker.io is installed");
        let docker = Self { daemon, socket };
        wait_until("Docker answers", Duration::from_secs(60), || docker.run(&["version"]).0);
        docker
    }

    /// Makes an image of an archive.
    ///
    /// # Panics
    ///
    /// When it is none.
    pub fn import(&self, archive: &Path, name: &str) {
        let (ok, said) = self.run(&["import", &archive.display().to_string(), name]);
        assert!(ok, "{name}: {said}");
    }

    /// Runs `docker`: whether it ended well, and what it said.
    ///
    /// # Panics
    ///
    /// When there is no such program.
    pub fn run(&self, args: &[&str]) -> (bool, String) {
        let output = Command::new("docker").env("DOCKER_HOST", &self.socket).args(args).output();
        let output = output.expect("docker.io is installed");
        (output.status.success(), String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}

impl Drop for Docker {
    fn drop(&mut self) {
        let all = self.run(&["ps", "--all", "--quiet"]).1;
        let _ = self.run(&["rm", "--force"].into_iter().chain(all.lines()).collect::<Vec<_>>());
        let _ = self.run(&["network", "prune", "--force"]);
        if let Some(pid) = i32::try_from(self.daemon.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process(pid, Signal::TERM);
        }
        let _ = self.daemon.wait();
    }
}
