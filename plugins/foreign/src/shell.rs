//! Builds the commands that call the functions in `scripts/`.

use std::collections::BTreeMap;

use runbook_backup_core::jobs::DATABASES;
use runbook_sdk::prelude::*;

/// The runner, and what it takes before the calls. The manifest has the same list.
const RUNNER: &str = include_str!("../scripts/run.sh");
const LIBRARIES: [&str; 10] = [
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
];

/// The folder on the host with the plugin's notes.
pub(crate) const NOTES: &str = "/var/lib/runbook-foreign";

/// Calls of shell functions that run one after the other, until one fails.
#[derive(Debug, Clone, Default)]
pub(crate) struct Calls(Vec<String>);

impl Calls {
    pub(crate) fn of(function: &str, args: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut calls = Self::default();
        calls.add(function, args);
        calls
    }

    pub(crate) fn bare(function: &str) -> Self {
        Self(vec![function.to_owned()])
    }

    pub(crate) fn add(&mut self, function: &str, args: impl IntoIterator<Item = impl AsRef<str>>) {
        self.append(Self::bare(function));
        self.0.extend(args.into_iter().map(|arg| arg.as_ref().to_owned()));
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.0.extend((!self.0.is_empty() && !other.0.is_empty()).then(|| ";".to_owned()));
        self.0.extend(other.0);
    }
}

/// The host on which the calls run, as root.
pub(crate) struct Shell<'a> {
    pub(crate) machine: &'a Machine,
    env: BTreeMap<String, Text>,
    /// True in a plan in which earlier steps change the host. Looks then see it as it is today.
    pub(crate) is_outdated: bool,
}

impl<'a> Shell<'a> {
    pub(crate) fn new(machine: &'a Machine, env: BTreeMap<String, Text>) -> Result<Self> {
        let is_outdated = machine.cmd(["false"]).observe().if_known()?.is_none();
        Ok(Self { machine, env, is_outdated })
    }

    /// Returns the same shell without the keys, for commands that an undo or a later run repeats.
    pub(crate) fn without_keys(&self) -> Self {
        Self { machine: self.machine, env: BTreeMap::new(), is_outdated: self.is_outdated }
    }

    fn command(&self, mode: &str, calls: Calls) -> Cmd<'a> {
        let cmd = self.machine.cmd(["sh", "-c", RUNNER, mode]).args(LIBRARIES).arg("--").args(calls.0);
        cmd.envs(self.env.clone()).privileged().timeout(Period::minutes(24 * 60))
    }

    pub(crate) fn look_command(&self, calls: Calls) -> Cmd<'a> {
        self.command("look", calls).reads(self.is_outdated.then_some("elsewhere"))
    }

    pub(crate) fn change_command(&self, calls: Calls) -> Cmd<'a> {
        self.command("change", calls)
    }

    /// Runs calls that only look. A program that is missing today may be one that an earlier step installs.
    pub(crate) fn try_look(&self, calls: Calls) -> Result<Output> {
        let output = self.look_command(calls).observe()?;
        ensure!(!output.is_cut(), "the answer of {} is too long", self.machine.name());
        match missing_package(&output) {
            Some(package) if self.is_outdated => Err(Error::unknown(format!("{package} isn't installed yet"))),
            Some(package) => {
                Err(Error::new(Kind::NotFound, format!("{package}{NOT_INSTALLED}{}", self.machine.name())))
            }
            None => Ok(output),
        }
    }

    /// Runs calls that only look and have to succeed, and returns their output.
    pub(crate) fn look(&self, calls: Calls) -> Result<String> {
        text(&self.try_look(calls)?)
    }
}

const NOT_INSTALLED: &str = " isn't installed on ";

fn missing_package(output: &Output) -> Option<String> {
    let said = output.stderr_text();
    let package = said.lines().find_map(|line| line.strip_prefix("missing package: "));
    package.filter(|_| !output.success()).map(str::to_owned)
}

/// Returns the package whose absence has caused an error.
pub(crate) fn package_of(error: &Error) -> Option<&str> {
    let (package, _) = error.message().split_once(NOT_INSTALLED).filter(|_| error.kind() == Kind::NotFound)?;
    package.rsplit(' ').next()
}

/// Returns the standard output, or fails with the end of the error output.
pub(crate) fn text(output: &Output) -> Result<String> {
    if output.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = output.stderr_text();
    let lines: Vec<&str> =
        said.lines().filter(|line| !line.trim().is_empty() && !line.contains("/age/report")).collect();
    ensure!(!lines.is_empty(), "the command ended with {}", output.exit);
    fail!("{}", lines[lines.len().saturating_sub(5)..].join("\n"))
}

/// Passes on the warnings in the output of a change.
pub(crate) fn pass_on_warnings(text: &str) {
    for warning in text.lines().filter_map(|line| line.strip_prefix("warning: ")) {
        warn!("{warning}");
    }
}

/// Fails unless a value can be a word of a call.
pub(crate) fn check_word(input: &str, word: &str) -> Result<()> {
    if word.is_empty() || word == ";" || !crate::paths::can_be_named(word) {
        invalid!("{input}: {word:?} can't be used");
    }
    Ok(())
}
