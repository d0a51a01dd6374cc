//! Stores the files that a released program has written, and brings them back for today's program.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::env::{TestEnv, behind};
use crate::sshd::{SshHost, SshLab};
use crate::tools::{must, read, tests_dir, text};

/// Runs its arguments on a computer named `laptop`, with the folder `$1` at `/mnt`.
const ON_LAPTOP: &str = r#"mount --bind "$1" /mnt && hostname laptop && cd /mnt/work && shift && exec "$@""#;

impl TestEnv {
    /// Returns `runbook ARGS` on a computer that has this world at `/mnt`, since stored data contain absolute paths.
    pub fn on_laptop(&self, args: &[&str]) -> Command {
        let laptop = ["unshare", "--mount", "--uts", "sh", "-c", ON_LAPTOP, "sh", text(self.dir())];
        let mut command = behind(&laptop, &self.command(args));
        command.env("HOME", "/mnt/home").env("XDG_STATE_HOME", "/mnt/xdg/state").env("TZ", "UTC");
        command.env("XDG_CONFIG_HOME", "/mnt/xdg/config").env("XDG_DATA_HOME", "/mnt/xdg/data");
        command
    }

    /// Names the host `h1` of a lab `nas` in `~/.ssh/config`, so that no fixture contains its address and keys.
    pub fn know_nas(&self, lab: &SshLab) {
        self.write("../home/.ssh/config", read(&lab.ssh_config()).replace("Host h1", "Host nas"));
    }
}

/// A folder of `tests/stored`, such as `0.3.0/job`. Its methods panic if a file can't be read or written.
#[derive(Debug, Clone, Copy)]
pub struct Fixture(pub &'static str);

impl Fixture {
    fn path(self, name: &str) -> PathBuf {
        tests_dir().join("stored").join(self.0).join(name)
    }

    fn new_path(self, name: &str) -> PathBuf {
        assert!(!self.path(name).exists(), "a fixture never changes");
        std::fs::create_dir_all(self.path("")).expect("the folder can be made");
        self.path(name)
    }

    /// Returns a stored text.
    pub fn read(self, name: &str) -> String {
        read(&self.path(name))
    }

    /// Stores a text.
    pub fn write(self, name: &str, content: &str) {
        std::fs::write(self.new_path(name), content).expect("the fixture can be written");
    }

    /// Stores the controller's runbooks, settings and state. Locks are left out: they are named after a lab's addresses.
    pub fn store_laptop(self, env: &TestEnv) {
        let archive = self.new_path("laptop.tar.gz");
        must(&["tar", "-C", text(env.dir()), "-czf", text(&archive), "--exclude=state/runbook/locks", "work", "xdg"]);
    }

    /// Gives a controller the stored files.
    pub fn open_laptop(self, env: &TestEnv) {
        must(&["tar", "-C", text(env.dir()), "-xzf", text(&self.path("laptop.tar.gz"))]);
    }

    /// Stores files of a host. `paths` are shell patterns below its root.
    pub fn store_host(self, host: &SshHost, paths: &str) {
        let archive = host.root().join("nas.tar.gz");
        tar_on(host, &archive, &format!("-c {paths}"));
        std::fs::copy(archive, self.new_path("nas.tar.gz")).expect("the fixture can be written");
    }

    /// Gives a host the stored files.
    pub fn open_host(self, host: &SshHost) {
        let archive = host.root().join("nas.tar.gz");
        std::fs::copy(self.path("nas.tar.gz"), &archive).expect("it is stored");
        tar_on(host, &archive, "-xp");
    }

    /// Like [`Self::store_laptop`], with xz. Journals repeat long scripts, so gzip's archive is twenty times as large.
    pub fn store_laptop_xz(self, env: &TestEnv) {
        let archive = self.new_path("laptop.tar.xz");
        must(&["tar", "-C", text(env.dir()), "-cJf", text(&archive), "--exclude=state/runbook/locks", "work", "xdg"]);
    }

    /// Gives a controller the files of [`Self::store_laptop_xz`].
    pub fn open_laptop_xz(self, env: &TestEnv) {
        must(&["tar", "-C", text(env.dir()), "-xJf", text(&self.path("laptop.tar.xz"))]);
    }

    /// Like [`Self::store_host`], as `NAME.tar.xz`. This computer converts the archive, since hosts have no xz.
    pub fn store_host_xz(self, name: &str, host: &SshHost, paths: &str) {
        let archive = host.root().join("fixture.tar.gz");
        tar_on(host, &archive, &format!("-c {paths}"));
        let stored = self.new_path(&format!("{name}.tar.xz"));
        must(&["bash", "-o", "pipefail", "-c", r#"zcat "$0" | xz > "$1""#, text(&archive), text(&stored)]);
    }

    /// Gives a host the files of [`Self::store_host_xz`].
    pub fn open_host_xz(self, name: &str, host: &SshHost) {
        let archive = host.root().join("fixture.tar.gz");
        let stored = self.path(&format!("{name}.tar.xz"));
        must(&["bash", "-o", "pipefail", "-c", r#"xzcat "$0" | gzip -1 > "$1""#, text(&stored), text(&archive)]);
        tar_on(host, &archive, "-xp");
    }
}

fn tar_on(host: &SshHost, archive: &Path, arguments: &str) {
    let output = host.run(&["sh", "-ec", &format!("cd /; tar --numeric-owner -zf {archive:?} {arguments}")]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
