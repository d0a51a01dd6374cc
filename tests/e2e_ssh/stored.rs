//! Data that a released program stored opens in today's program, on a real host. The fixtures are in `tests/stored`.
//!
//! Each module has an ignored test `store`, which wrote its fixtures, and the tests that open them.

mod chains;
mod drift;
mod job;
mod lock;
mod receipts;

use std::path::{Path, PathBuf};
use std::process::Command;

use runbook_tests::{Outcome, SshHost, SshLab, TestEnv, tests_dir};

/// The release that wrote the fixtures of [`Home::open`].
const RELEASE: &str = "0.2.0";

/// The start of every runbook. The address and the keys of `nas` are in `~/.ssh/config`, so no fixture contains them.
/// The login is root's, as it was when the fixtures were written: their notes on the host are in root's state folder.
const HEAD: &str = "schema = 1\nname = \"home\"\n\n[hosts.nas]\naddress = \"nas\"\n";

/// A controller and one host. Stored data contains absolute paths, so the controller always sees its files below `/mnt`.
struct Home {
    lab: SshLab,
    env: TestEnv,
}

impl Home {
    fn new() -> Self {
        let lab = SshLab::start(1);
        let env = TestEnv::new();
        env.know_nas(&lab);
        let home = Self { lab, env };
        home.shell("rm -rf /srv && mkdir -m 0755 /srv");
        home
    }

    /// Restores the controller and the host from a fixture.
    fn open(name: &str) -> Self {
        let home = Self::new();
        let fixture = fixture(name);
        let copy = r#"mkdir -p "$2/xdg/state" && cp -R "$1/state" "$2/xdg/state/runbook" && cp "$1/dr.toml" "$2/work/" &&
            chmod -R go= "$2/xdg/state" && cp "$1/nas.tar.gz" "$3/""#;
        let root = home.nas().root();
        home.env.other(&["sh", "-c", copy, "sh", text(&fixture), text(home.env.dir()), text(&root)]).ok();
        home.shell(&format!("tar -xzpf {}/nas.tar.gz --numeric-owner -C /", root.display()));
        home
    }

    /// Saves the runbook, the controller's state folder, and the host's files and notes as a fixture.
    fn store(&self, name: &str) {
        let fixture = fixture(name);
        assert!(!fixture.exists(), "{} exists, and a fixture is never written again", fixture.display());
        let root = self.nas().root();
        self.shell(&format!(
            "cd / && tar -czf {}/nas.tar.gz --numeric-owner srv $(ls -d var/lib/runbook)",
            root.display()
        ));
        // Lock files are named after the address that the lab had.
        let copy = r#"mkdir -p "$1" && cp -R "$2/xdg/state/runbook" "$1/state" && rm -rf "$1/state/locks" &&
            cp "$2/work/dr.toml" "$3/nas.tar.gz" "$1/""#;
        self.env.other(&["sh", "-c", copy, "sh", text(&fixture), text(self.env.dir()), text(&root)]).ok();
    }

    fn nas(&self) -> &SshHost {
        self.lab.host("h1")
    }

    fn write_runbook(&self, steps: &str) {
        self.env.write("dr.toml", format!("{HEAD}{steps}"));
    }

    fn command(&self, args: &[&str]) -> Command {
        self.env.on_laptop(args)
    }

    fn run(&self, args: &[&str]) -> Outcome {
        Outcome::of(&mut self.command(args))
    }

    /// Runs a script on the host, and returns its output.
    fn shell(&self, script: &str) -> String {
        let out = self.nas().run(&["sh", "-ec", &format!("umask 022; {script}")]);
        assert!(out.status.success(), "{script}: {}", String::from_utf8_lossy(&out.stderr));
        String::from_utf8_lossy(&out.stdout).into_owned()
    }
}

fn fixture(name: &str) -> PathBuf {
    tests_dir().join("stored").join(RELEASE).join(name)
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the tests use UTF-8 paths")
}
