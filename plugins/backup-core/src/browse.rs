//! The inputs and outputs of an action `nights`, through which `runbook snapshots` and `restore` read a kind of backup.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

/// The inputs besides those that open the backup.
#[derive(Input)]
pub struct Query {
    /// A stack, volume, PVC, database or path, perhaps behind the name of its backup and a colon. Empty means all.
    #[input(default = "")]
    pub what: String,
    /// A night, such as "yesterday", "tuesday", a date or an id. With one, its contents are listed.
    #[input(default = "")]
    pub night: String,
    /// Returns the steps of a restore instead of a list. By default, it's of the last good night that has the item.
    #[input(default = false)]
    pub restore: bool,
    /// Restores beside the present data.
    #[input(default = false)]
    pub beside: bool,
    /// Restores into this folder.
    #[input(default = "", pattern = "^(/.*)?$")]
    pub to: String,
    /// Paths and volumes of a stack that stay as they are.
    #[input(default)]
    pub keep: Vec<String>,
    /// Takes a night although it's suspect or incomplete.
    #[input(default = false)]
    pub accept: bool,
}

impl Query {
    /// Splits `what` into the name of a backup, if it has one, and the item.
    pub fn subject(&self) -> (Option<&str>, &str) {
        let (name, what) = match self.what.trim().split_once(':') {
            Some((name, what)) if !name.contains('/') && !what.starts_with("//") => (Some(name), what),
            _ => (None, self.what.trim()),
        };
        (name, what.trim_end_matches('/'))
    }
}

/// The outputs of `nights`.
#[derive(Default, Output)]
pub struct Answer {
    /// The nights of each backup, the oldest first.
    pub nights: Vec<Night>,
    /// The contents of one night.
    pub entries: Vec<Entry>,
    /// The suspect items of that night, by the names that `accept` of a backup takes.
    pub suspects: Vec<String>,
    /// A restore for each item that `what` can mean.
    pub recipes: Vec<Recipe>,
    /// Sentences for the person, such as the names that there are.
    pub notes: Vec<String>,
}

/// A night.
#[derive(Output)]
pub struct Night {
    /// The name of its backup.
    pub name: String,
    /// Its short id.
    pub id: String,
    /// Its weekday and time on the saved host.
    pub time: String,
    /// The size of its files, if that is known.
    pub size: String,
    /// Its differences from the night before.
    pub change: String,
    /// Some of "suspect", "incomplete", "tested" and "test failed".
    pub marks: Vec<String>,
}

/// Something in a night.
#[derive(Output)]
pub struct Entry {
    /// The name to show.
    pub name: String,
    /// Its whole name, for `what`.
    pub what: String,
    /// Its kind, or its size and time.
    pub about: String,
    /// True if it has entries of its own.
    pub is_folder: bool,
}

/// The folder for what has no place beside the original.
pub const BESIDE: &str = "/var/lib/runbook-restored";

/// A restore.
#[derive(Default, Output)]
pub struct Recipe {
    /// The name of the backup.
    pub name: String,
    /// The whole name of the item.
    pub what: String,
    /// The time of its night.
    pub time: String,
    /// The short id of that night.
    pub id: String,
    /// Steps on the saved host, with `id`, `uses` and `with`. They also need the repository, the inputs of the saving
    /// step that `inherits` names, and the outputs of the step before that `takes` names.
    pub steps: Vec<Value>,
    /// In their place: the recovery to run.
    pub recovery: Option<String>,
    /// Its inputs.
    pub vars: BTreeMap<String, String>,
}
