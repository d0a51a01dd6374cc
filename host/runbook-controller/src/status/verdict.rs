//! Collects the things that need attention, and puts them in order.

use std::path::{Path, PathBuf};

use runbook_model::words::age;
use runbook_report::sheet::shell_quote;
use runbook_report::status::{NextAction, one_line};

pub(super) use crate::freshness::CLOCK_SKEW;

pub(super) const MINUTE: u64 = 60 * 1000;
pub(super) const HOUR: u64 = 60 * MINUTE;
pub(super) const DAY: u64 = 24 * HOUR;

/// The reasons for attention, the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    BrokenOff,
    Down,
    Repository,
    BackupFault,
    Unreadable,
    Unfetched,
    JobFailed,
    OldBackup,
    OutdatedJob,
    NotReady,
    Unprotected,
    Drift,
    Unproven,
}

pub(super) struct Verdict {
    pub(super) now: u64,
    /// The folder as the user named it.
    folder: PathBuf,
    actions: Vec<(Urgency, NextAction)>,
}

impl Verdict {
    pub(super) fn new(folder: &Path, now: u64) -> Self {
        Self { now, folder: folder.trim_prefix(".").to_owned(), actions: Vec::new() }
    }

    pub(super) fn add(&mut self, urgency: Urgency, text: impl AsRef<str>, command: Option<String>) {
        let action = NextAction { text: one_line(text.as_ref()), command: command.as_deref().map(one_line) };
        self.actions.push((urgency, action));
    }

    /// Reports a stored file that can't be read.
    pub(super) fn unreadable(&mut self, path: &Path, why: &str) {
        let text = format!("The stored file {} can't be read ({why}): repair or remove it.", path.display());
        self.add(Urgency::Unreadable, text, None);
    }

    /// Returns a command for a runbook of the folder.
    pub(super) fn command(&self, verb: &str, file: &str) -> String {
        format!("runbook {verb} {}", shell_quote(&self.folder.join(file).to_string_lossy()))
    }

    pub(super) fn status_command(&self, options: &str) -> String {
        self.folder_command("status", options)
    }

    pub(super) fn folder_command(&self, verb: &str, options: &str) -> String {
        let folder = self.folder.to_string_lossy();
        let folder = if folder.is_empty() { String::new() } else { format!(" {}", shell_quote(&folder)) };
        format!("runbook {verb}{folder} {options}")
    }

    /// Formats the age of a time.
    pub(super) fn ago(&self, at: u64) -> String {
        match self.now.saturating_sub(at) {
            _ if self.is_future(at) => "at a time in the future".to_owned(),
            0..MINUTE => "just now".to_owned(),
            old => format!("{} ago", age(old)),
        }
    }

    /// True for a time that can only come from a wrong clock.
    pub(super) fn is_future(&self, at: u64) -> bool {
        at > self.now + CLOCK_SKEW
    }

    /// True if evidence is no older than the limit, and not from the future.
    pub(super) fn is_recent(&self, at: u64, limit: u64) -> bool {
        !self.is_future(at) && self.now.saturating_sub(at) <= limit
    }

    pub(super) fn finish(mut self) -> Vec<NextAction> {
        self.actions.sort_by_key(|(urgency, _)| *urgency);
        let mut seen = std::collections::BTreeSet::new();
        self.actions.into_iter().map(|(_, action)| action).filter(|action| seen.insert(action.text.clone())).collect()
    }
}
