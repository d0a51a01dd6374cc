//! A repository as a whole, for the actions that deal with the backups of many names.

use std::collections::BTreeMap;

use runbook_backup_core::Trouble;
use runbook_backup_core::jobs::Job;
use runbook_backup_core::repository::Key;
use runbook_backup_core::snapshots::Snapshots;
use runbook_sdk::Output;
use runbook_sdk::prelude::*;

use crate::repository::Backups;

const LOOK: &str = include_str!("../scripts/claims-look.sh");

/// The facet that `backup/access` alters.
pub(crate) const ACCESS: &str = "repository-access";

/// The exit codes of `timeout` for a command that takes too long, and for one that isn't installed.
const TIMED_OUT: i32 = 124;
const NOT_INSTALLED: i32 = 127;

/// The inputs that open a repository.
#[derive(Input)]
pub(crate) struct Login {
    /// The restic repository, as in `backup/save`.
    #[input(default = "")]
    pub(crate) repository: Text,
    /// Password of the repository.
    #[input(default = "")]
    pub(crate) password: Text,
    /// Additional environment variables for restic, as in `backup/save`.
    #[input(default)]
    env: BTreeMap<String, Text>,
}

/// A repository, as one host reaches it.
#[derive(Clone, Copy)]
pub(crate) struct Store<'a> {
    pub(crate) machine: &'a Machine,
    pub(crate) login: &'a Login,
}

/// Returns the command for a verb of `claims-look.sh` that needs no repository.
pub(crate) fn look<'a>(machine: &'a Machine, words: &[&str]) -> Cmd<'a> {
    machine.cmd(["sh", "-c", LOOK]).args(words.iter().copied()).privileged().reads(["elsewhere"])
}

fn trouble_of(output: &Output) -> Option<(Trouble, String)> {
    let said = output.stderr_text();
    let said = if output.code() == Some(TIMED_OUT) { format!("no answer in time. {said}") } else { said };
    (!output.success()).then(|| (Trouble::of(output.code(), &said), said))
}

impl<'a> Store<'a> {
    pub(crate) fn with_key(self, cmd: Cmd<'a>) -> Cmd<'a> {
        let Login { repository, password, env } = self.login;
        cmd.env("RESTIC_REPOSITORY", repository).env("RESTIC_PASSWORD", password).envs(env.clone())
    }

    /// Returns the backups of a name, as they are today.
    pub(crate) fn backups(self, name: &str) -> Backups<'a> {
        let Login { repository, password, env } = self.login;
        let key =
            Key { repository: repository.clone(), password: password.clone(), env: env.clone(), name: name.to_owned() };
        let mut backups = Backups::new(self.machine, key, &[]);
        backups.repository = backups.repository.without_cache();
        backups.repository.site.reads = vec!["elsewhere".to_owned()];
        backups
    }

    /// Lists the snapshots that runbook has made, in a repository that opens.
    pub(crate) fn list(self) -> Result<Snapshots> {
        let backups = self.backups("");
        let [listed] = backups.site.look_at([Job::new("look_snapshots_of")])?;
        let mut all = backups.snapshots(&listed)?;
        all.0.retain(|snapshot| snapshot.has_tag("runbook"));
        Ok(all)
    }

    pub(crate) fn look(self, words: &[&str]) -> Cmd<'a> {
        self.with_key(look(self.machine, words)).timeout(Period::minutes(10))
    }

    /// Returns the reason why the repository doesn't open, with restic's message. In a plan, that is unknown if an
    /// earlier step installs restic or sets up the login.
    pub(crate) fn trouble(self) -> Result<Option<(Trouble, String)>> {
        let output = self.try_to_open()?;
        let is_installed = output.code() != Some(NOT_INSTALLED);
        let trouble = trouble_of(&output);
        if matches!(trouble, Some((Trouble::Login | Trouble::NoSession | Trouble::Refused | Trouble::Other, _))) {
            let facet = if is_installed { ACCESS } else { "package" };
            drop(self.machine.cmd(["sh", "-c", LOOK, "nothing"]).reads([facet]).observe()?);
        }
        ensure!(is_installed, "restic is missing on {}: install it, such as with core/package", self.machine.name());
        Ok(trouble)
    }

    /// Says why the repository doesn't open as the host is today, whatever earlier steps of a plan would change.
    pub(crate) fn trouble_today(self) -> Result<Option<String>> {
        Ok(match self.try_to_open() {
            Ok(output) if output.code() == Some(NOT_INSTALLED) => Some("restic is missing".to_owned()),
            Ok(output) => trouble_of(&output).map(|trouble| self.error(&trouble).message().to_owned()),
            Err(error) if error.kind() == Kind::Failed => Some(error.message().to_owned()),
            Err(error) => return Err(error),
        })
    }

    fn try_to_open(self) -> Result<Output> {
        ensure!(!self.login.repository.is_empty(), "`repository` is empty");
        ensure!(!self.login.password.is_empty(), "the repository's password is missing: export RESTIC_PASSWORD");
        self.look(&["opens"]).observe()
    }

    pub(crate) fn error(self, (trouble, said): &(Trouble, String)) -> Error {
        let host = self.machine.name();
        Error::failed(match trouble {
            Trouble::Login => format!(
                "root on {host} can't log in to the repository's server. It needs an SSH key that is accepted there, and \
                 has to know the server's host key. {said}"
            ),
            _ => trouble.explain(&host, said),
        })
    }

    /// Lists the snapshots that runbook has made, or says why the repository doesn't open.
    pub(crate) fn snapshots(self) -> Result<Snapshots> {
        match self.trouble()? {
            Some(trouble) => Err(self.error(&trouble)),
            None => self.list(),
        }
    }
}
