//! Lets SQLite check the running database, which shows damage that no file of the log shows.

use runbook_sdk::prelude::*;

use crate::nodes::{Script, script};

const INTEGRITY: Script = ("integrity", include_str!("../../scripts/integrity.sh"));

/// The result of SQLite's check. The texts are the first line of its answer.
#[derive(Debug)]
pub(super) enum Integrity {
    Whole,
    Damaged(String),
    /// The check couldn't be made.
    Unknown(String),
}

impl Integrity {
    pub(super) fn read(machine: &Machine, path: &str) -> Result<Self> {
        let output = script(machine, INTEGRITY, &[path]).observe()?;
        let said = if output.success() { output.text() } else { output.stderr_text() };
        Ok(Self::parse(output.success(), &said))
    }

    pub(super) fn parse(has_answered: bool, said: &str) -> Self {
        // A newer shell prints a heading, and pads its columns.
        let said = said.trim_prefix("quick_check").trim();
        let first = said.lines().next().unwrap_or("no answer").to_owned();
        if has_answered && said == "ok" {
            Self::Whole
        } else if said.contains("malformed") || (has_answered && !said.is_empty()) {
            Self::Damaged(first)
        } else {
            Self::Unknown(first)
        }
    }
}
