//! The `foreign` plugin: reads the backups that other tools have made, and never writes to them.
//!
//! `backup` opens a repository or a folder, and `catalog` sorts its snapshots into series. `tree` is the
//! summary of a snapshot's files. From those, `survey` finds the Compose stacks and databases, `layout` the place of
//! each part, and `outline` writes the runbooks. What is left over on either side becomes one of the `questions`.
//! `server` chooses between a database's files and its dumps, in a recovery and in its test.

#![cfg_attr(fuzzing, no_main)]

mod backup;
mod catalog;
mod databases;
mod dates;
#[cfg(any(test, fuzzing))]
mod fuzz;
mod history;
mod inspect;
mod layout;
mod load;
mod logins;
mod look;
mod nights;
mod outline;
mod paths;
mod prove;
mod questions;
mod records;
mod restore;
mod selection;
mod server;
mod shell;
mod stacks;
mod survey;
mod tree;
mod variables;
mod words;

#[cfg(not(fuzzing))]
runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "inspect" => inspect::converge;
        "look" => look::converge;
        "nights" => nights::converge;
        "restore" => restore::converge;
        "load" => load::converge;
        "prove" => prove::converge;
    }
}
