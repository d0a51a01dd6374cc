//! Real sshd servers for tests: Debian's openssh-server on loopback, each with its own folder, keys and configuration.
//!
//! The tests and the benchmarks share this module, and each uses only a part of it.
#![allow(
    dead_code,
    unfulfilled_lint_expectations,
    reason = "shared by several test programs, which use different parts"
)]
#![expect(unreachable_pub, reason = "a module of several test programs")]
#![expect(clippy::unwrap_used, reason = "a test fixture: what fails here fails the test")]

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use runbook_ssh::config::LocalUser;
use runbook_ssh::connect::{ConnectOptions, Endpoint};

const SSHD: &str = "/usr/sbin/sshd";

/// A folder with keys, and the servers that use them. The client's key is `id_ed25519`, without passphrase.
pub struct Lab {
    dir: tempfile::TempDir,
}

impl Lab {
    /// Creates a lab. It needs root, as sshd does.
    pub fn new() -> Self {
        fs::create_dir_all("/run/sshd").unwrap();
        let lab = Self { dir: tempfile::tempdir().unwrap() };
        fs::create_dir_all(lab.path("home/.ssh")).unwrap();
        lab.keygen("id_ed25519", &["-t", "ed25519", "-N", ""]);
        lab
    }

    /// Returns a path in the lab's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a file into the folder.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    }

    /// Makes a key pair called `name`, and returns the path of the private key.
    pub fn keygen(&self, name: &str, args: &[&str]) -> PathBuf {
        let path = self.path(name);
        run(Command::new("ssh-keygen").args(["-q", "-C", name, "-f"]).arg(&path).args(args));
        path
    }

    /// Returns the public key of a pair, as type and base64.
    pub fn public(&self, name: &str) -> String {
        let text = fs::read_to_string(self.path(&format!("{name}.pub"))).unwrap();
        text.split(' ').take(2).collect::<Vec<_>>().join(" ")
    }

    /// Returns the fingerprint as ssh-keygen shows it.
    pub fn fingerprint(&self, name: &str) -> String {
        let out = Command::new("ssh-keygen").arg("-lf").arg(self.path(&format!("{name}.pub"))).output().unwrap();
        String::from_utf8(out.stdout).unwrap().split(' ').nth(1).unwrap().to_owned()
    }

    /// Starts a server with an ed25519 host key. It accepts the keys of [`Lab::authorize`], at first `id_ed25519`.
    pub fn server(&self) -> Server {
        self.server_with("")
    }

    /// Starts a server whose changes to `/etc` are in memory, and end with it.
    pub fn server_with_own_etc(&self) -> Server {
        const MOUNT: &str = r#"mkdir "$0"; mount -t tmpfs tmpfs "$0"; mkdir -m 755 "$0/upper" "$0/work"
            mount -t overlay -o "lowerdir=/etc,upperdir=$0/upper,workdir=$0/work" overlay /etc; exec "$@""#;
        let mut server = self.server();
        server.kill();
        server.launch(Command::new("unshare").args(["--mount", "sh", "-ec", MOUNT]).arg(self.path("etc")).arg(SSHD));
        server
    }

    /// Starts a server with further lines of sshd_config, which override the defaults, including `HostKey`.
    pub fn server_with(&self, config: &str) -> Server {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        // Each server gets its own address, so that the ports of concurrent tests can't collide.
        let address = format!("127.0.{}.{}", 10 + std::process::id() % 200, NEXT.fetch_add(1, Ordering::Relaxed));
        let port = TcpListener::bind((address.as_str(), 0)).unwrap().local_addr().unwrap().port();
        let name = format!("sshd-{address}");
        let host_key = if config.contains("HostKey ") {
            String::new()
        } else {
            format!("HostKey {}\n", self.keygen(&format!("{name}-key"), &["-t", "ed25519", "-N", ""]).display())
        };
        if !self.path("authorized_keys").exists() {
            self.authorize(&["id_ed25519"]);
        }
        let dir = self.dir.path().display();
        let text = format!(
            "{config}\n{host_key}ListenAddress {address}\nPort {port}\nPidFile none\nAuthorizedKeysFile {dir}/authorized_keys\n\
             PermitRootLogin prohibit-password\nPasswordAuthentication no\nKbdInteractiveAuthentication no\nStrictModes no\n\
             UsePAM no\nUseDNS no\nPrintMotd no\nMaxStartups 200:30:400\nSetEnv HOME={dir}/home\nLogLevel VERBOSE\n\
             Subsystem sftp internal-sftp\n"
        );
        let config = self.write(&format!("{name}.conf"), &text);
        let mut server = Server {
            address,
            port,
            key: format!("{name}-key"),
            log: self.path(&format!("{name}.log")),
            config,
            child: None,
        };
        server.start();
        server
    }

    /// Lets exactly these keys log in at all servers.
    pub fn authorize(&self, names: &[&str]) {
        let keys: Vec<_> = names.iter().map(|n| self.public(n)).collect();
        self.write("authorized_keys", &(keys.join("\n") + "\n"));
    }

    /// Returns options that ignore this computer's SSH setup. They use the lab's files `known_hosts` and `ssh_config`.
    pub fn options(&self) -> ConnectOptions {
        let local = LocalUser { home: self.path("home"), user: "root".to_owned() };
        let mut options = ConnectOptions::bare(local);
        options.ssh_config = vec![self.path("ssh_config")];
        options.known_hosts = vec![self.path("known_hosts")];
        options.connect_timeout = Duration::from_secs(20);
        options
    }

    /// Returns the server's endpoint with the client's key, and makes its host key known.
    pub fn endpoint(&self, server: &Server) -> Endpoint {
        self.trust(server);
        self.stranger(server)
    }

    /// Returns the server's endpoint with the client's key. Its host key stays unknown.
    pub fn stranger(&self, server: &Server) -> Endpoint {
        Endpoint {
            name: "node1".to_owned(),
            addresses: vec![server.address.clone()],
            port: Some(server.port),
            identity_file: Some(self.path("id_ed25519")),
            ..Endpoint::default()
        }
    }

    /// Adds the server's line to `known_hosts`.
    pub fn trust(&self, server: &Server) {
        self.known(&format!("{} {}", server.entry(), self.public(&server.key)));
    }

    /// Adds a line to `known_hosts`.
    pub fn known(&self, line: &str) {
        let path = self.path("known_hosts");
        let text = fs::read_to_string(&path).unwrap_or_default();
        fs::write(path, text + line + "\n").unwrap();
    }
}

/// A running sshd, as a child process. It is killed with its sessions on drop.
pub struct Server {
    /// The server's own loopback address.
    pub address: String,
    /// The TCP port.
    pub port: u16,
    /// The name of its host key in the lab.
    pub key: String,
    /// The path of its log.
    pub log: PathBuf,
    config: PathBuf,
    child: Option<Child>,
}

impl Server {
    /// Returns the server's host field in known_hosts.
    pub fn entry(&self) -> String {
        format!("[{}]:{}", self.address, self.port)
    }

    /// Returns the pid of the listening process.
    pub fn pid(&self) -> String {
        self.child.as_ref().map(|child| child.id().to_string()).unwrap_or_default()
    }

    /// Returns the log so far.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Starts or restarts the server, and waits until it listens.
    pub fn start(&mut self) {
        self.launch(&mut Command::new(SSHD));
    }

    /// Runs a script in the mount namespace of a [`Lab::server_with_own_etc`].
    pub fn change_etc(&self, script: &str) {
        let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).unwrap();
        assert_ne!(namespace(&self.pid()), namespace("self"), "that would change this computer");
        run(Command::new("nsenter").args(["--mount", "--target", &self.pid(), "sh", "-ec", script]));
    }

    fn launch(&mut self, command: &mut Command) {
        command.arg("-D").arg("-f").arg(&self.config).arg("-E").arg(&self.log);
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        self.child = Some(child.expect("needs Debian's openssh-server"));
        let deadline = Instant::now() + Duration::from_secs(30);
        while std::net::TcpStream::connect((self.address.as_str(), self.port)).is_err() {
            assert!(Instant::now() < deadline, "sshd does not listen: {}", self.log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Kills the listening process and all its sessions at once, as a power cut would.
    pub fn kill(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        for pid in descendants(child.id()) {
            // Only sshd's own processes are killed. A session's commands outlive the server, as in real life.
            let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            if name.trim() == "sshd" {
                let _ = Command::new("kill").args(["-9", &pid.to_string()]).stderr(Stdio::null()).status();
            }
        }
        let _ = child.kill();
        let _ = child.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

fn descendants(pid: u32) -> Vec<u32> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    let children: Vec<u32> = children.split_whitespace().filter_map(|c| c.parse().ok()).collect();
    let deeper: Vec<u32> = children.iter().flat_map(|c| descendants(*c)).collect();
    [children, deeper].concat()
}

/// An ssh-agent with some keys of a lab.
pub struct Agent {
    child: Child,
    /// The path of the agent's socket.
    pub socket: PathBuf,
}

impl Agent {
    /// Starts an agent that holds these private keys.
    pub fn with(lab: &Lab, keys: &[&Path]) -> Self {
        let socket = lab.path("agent.sock");
        let child = Command::new("ssh-agent").arg("-D").arg("-a").arg(&socket).stdout(Stdio::null()).spawn().unwrap();
        let deadline = Instant::now() + Duration::from_secs(10);
        while !socket.exists() {
            assert!(Instant::now() < deadline, "ssh-agent does not listen");
            std::thread::sleep(Duration::from_millis(10));
        }
        for key in keys {
            run(Command::new("ssh-add").arg("-q").arg(key).env("SSH_AUTH_SOCK", &socket));
        }
        Self { child, socket }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a command that has to succeed.
pub fn run(command: &mut Command) {
    let out = command.stdin(Stdio::null()).output().unwrap();
    assert!(out.status.success(), "{command:?}: {}", String::from_utf8_lossy(&out.stderr));
}
