//! Runs `inspect.sh`, and reads its lines.

use runbook_sdk::prelude::*;

const INSPECT: &str = include_str!("../scripts/inspect.sh");

/// The shell functions that tell whether a member is running.
pub(crate) const IN_USE: &str = include_str!("../scripts/in-use.sh");

/// Returns the command for one verb of `inspect.sh`.
pub(crate) fn inspect<'a>(machine: &'a Machine, verb: &str, words: &[&str]) -> Cmd<'a> {
    machine.cmd(["sh", "-c", INSPECT, verb, IN_USE]).args(words.iter().copied()).privileged()
}

/// Lines of a key and a value.
#[derive(Debug, Clone, Default)]
pub(crate) struct Facts(pub(crate) String);

impl Facts {
    pub(crate) fn gather(machine: &Machine, verb: &str, words: &[&str]) -> Result<Self> {
        Ok(Self(inspect(machine, verb, words).observe()?.ok()?.text()))
    }

    pub(crate) fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.lines().filter_map(move |line| line.strip_prefix(key)?.strip_prefix(' '))
    }

    pub(crate) fn get<'a>(&'a self, key: &'a str) -> Option<&'a str> {
        self.all(key).next().filter(|value| !value.is_empty())
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn text(&self, key: &str) -> Result<String> {
        self.get(key).map(str::to_owned).context(format!("the host gave no answer for `{key}`"))
    }

    pub(crate) fn number(&self, key: &str) -> Result<u64> {
        self.text(key)?.parse().ok().context(format!("the host gave no number for `{key}`"))
    }
}
