//! A host with a restic repository, and runbooks of a few lines for it.

use runbook_tests::{LOGIN_FREE, Outcome, SshLab, System, TestEnv, create_restic_repository, install_restic};

pub(crate) const PASSWORD: &str = "correct horse battery staple";

/// A host `h1` with the current restic, and a repository in `/srv/repo`.
pub(crate) struct Home {
    pub(crate) lab: SshLab,
    pub(crate) env: TestEnv,
}

impl Home {
    pub(crate) fn new() -> Self {
        let home = Self::without_repository();
        create_restic_repository(&home.lab.host("h1").path("/srv/repo"), PASSWORD);
        home
    }

    pub(crate) fn without_repository() -> Self {
        let lab = SshLab::start_with(1, System::Debian12);
        install_restic(lab.host("h1"));
        Self { lab, env: TestEnv::new().var("KEY", PASSWORD) }
    }

    pub(crate) fn inventory(&self) -> String {
        self.lab.inventory(LOGIN_FREE, "become = \"sudo\"")
    }

    /// A runbook with one step of this action.
    pub(crate) fn step(&self, action: &str, more: &str, with: &str) {
        self.env.write("x.toml", runbook(&self.inventory(), action, more, with));
    }

    pub(crate) fn exec(&self, args: &[&str]) -> Outcome {
        self.env.run(&[&["exec", "--abandon", "x.toml"], args].concat())
    }

    pub(crate) fn put(&self, path: &str, text: &str) {
        self.lab.host("h1").machine().put(path, text, 0o644);
    }

    pub(crate) fn text(&self, path: &str) -> Option<String> {
        std::fs::read_to_string(self.lab.host("h1").path(path)).ok()
    }

    /// What a script prints there. It must end well.
    pub(crate) fn sh(&self, script: &str) -> String {
        let output = self.lab.host("h1").run(&["sh", "-ec", script]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{script}: {said}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    pub(crate) fn snapshots(&self) -> usize {
        self.sh("ls /srv/repo/snapshots | wc -l").parse().expect("a number")
    }
}

/// A runbook with one step of this action, on `h1`.
pub(crate) fn runbook(inventory: &str, action: &str, more: &str, with: &str) -> String {
    format!(
        r#"schema = 1
name = "x"
[inputs.key]
type = "secret"
from = {{ env = "KEY" }}
{inventory}
[[step]]
id = "it"
uses = "backup/{action}"
on = "h1"
{more}
[step.with]
repository = "/srv/repo"
password = "{{{{ inputs.key }}}}"
name = "house"
{with}
"#
    )
}
