//! The shell libraries of this plugin, which the backup core's runner calls.

use std::collections::BTreeMap;

use runbook_backup_core::jobs::{DATABASES, Kit, Site};
pub(crate) use runbook_backup_core::jobs::{Ended, Job};
use runbook_sdk::Change;
use runbook_sdk::prelude::*;

const KIT: Kit = &[
    include_str!("../scripts/begin.sh"),
    include_str!("../scripts/summary.awk"),
    include_str!("../scripts/securetar.py"),
    // All of the core's engines except Redis.
    DATABASES[0],
    DATABASES[1],
    DATABASES[2],
    DATABASES[3],
    DATABASES[5],
    include_str!("../scripts/backup.sh"),
    include_str!("../scripts/places.sh"),
    include_str!("../scripts/databases.sh"),
    include_str!("../scripts/trees.sh"),
    include_str!("../scripts/contents.sh"),
    include_str!("../scripts/servers.sh"),
];

/// The folder on the host with the plugin's notes.
pub(crate) const NOTES: &str = "/var/lib/runbook-foreign";

const NOT_INSTALLED: &str = " isn't installed on ";

/// The host, on which one job runs at a time.
pub(crate) struct Shell<'a> {
    pub(crate) site: Site<'a>,
    /// True in a plan in which earlier steps change the host. Looks then see it as it is today.
    pub(crate) is_outdated: bool,
}

fn prepared(job: Job) -> [Job; 1] {
    [Job::new("look_begin").and(job)]
}

impl<'a> Shell<'a> {
    pub(crate) fn new(machine: &'a Machine, env: BTreeMap<String, Text>) -> Result<Self> {
        let (site, is_outdated) = Site::even_in_a_plan(machine, KIT)?;
        Ok(Self { site: Site { env, ..site }, is_outdated })
    }

    /// Returns the same shell without the keys, for commands that an undo or a later run repeats.
    pub(crate) fn without_keys(&self) -> Self {
        Self { site: Site { env: BTreeMap::new(), ..self.site.clone() }, is_outdated: self.is_outdated }
    }

    pub(crate) fn look_command(&self, job: Job) -> Result<Cmd<'a>> {
        self.site.look_command(KIT, &prepared(job))
    }

    pub(crate) fn change_command(&self, job: Job) -> Result<Cmd<'a>> {
        self.site.change_command(KIT, &prepared(job))
    }

    /// Makes a change, and shows its warnings. Returns `None` in a plan.
    pub(crate) fn change(
        &self,
        summary: &str,
        job: Job,
        set: impl FnOnce(Change<'a>) -> Change<'a>,
    ) -> Result<Option<Ended>> {
        let results = self.site.long_change(summary, KIT, &prepared(job))?.with(set).run()?;
        Ok(results.and_then(|mut all| all.pop()).inspect(Ended::pass_on_warnings))
    }

    /// Runs a look. A program that is missing today may be one that an earlier step installs.
    pub(crate) fn try_look(&self, job: Job) -> Result<Ended> {
        let [mut ended] = self.site.look_at(prepared(job))?;
        ended.errors.retain(|line| !line.contains("/age/report"));
        match ended.errors.iter().find_map(|line| line.strip_prefix("missing package: ")) {
            Some(package) if self.is_outdated => Err(Error::unknown(format!("{package} isn't installed yet"))),
            Some(package) => {
                Err(Error::new(Kind::NotFound, format!("{package}{NOT_INSTALLED}{}", self.site.machine.name())))
            }
            None => Ok(ended),
        }
    }

    /// Runs a look that has to succeed, and returns its output.
    pub(crate) fn look(&self, job: Job) -> Result<String> {
        Ok(self.try_look(job)?.ok()?.join("\n"))
    }
}

/// Returns the package whose absence has caused an error.
pub(crate) fn package_of(error: &Error) -> Option<&str> {
    let (package, _) = error.message().split_once(NOT_INSTALLED).filter(|_| error.kind() == Kind::NotFound)?;
    package.rsplit(' ').next()
}

/// Fails unless a value can be a word of a call.
pub(crate) fn check_word(input: &str, word: &str) -> Result<()> {
    if word.is_empty() || !crate::paths::can_be_named(word) {
        invalid!("{input}: {word:?} can't be used");
    }
    Ok(())
}
