//! The `compose` plugin: starts and stops Docker Compose stacks, and saves, restores and proves whole Docker hosts.
//!
//! A backup is a restic snapshot with a [`catalog::Catalog`] in it. `survey` makes the catalog from what Docker
//! reports, `save` writes the snapshot, and `restore` brings back what a host lacks of it. `prove` runs that restore in
//! a sandbox, `describe` judges a backup and writes its restore down for people, and `prune` removes old ones.
//!
//! All commands are functions of the shell libraries here and in the backup core, which runs them side by side.
//! They keep whatever may be secret on the host, so none of it reaches the plugin or the journal.

#![cfg_attr(fuzzing, no_main)]

mod adopt;
mod backups;
mod catalog;
mod databases;
mod describe;
mod docker;
mod down;
mod files;
#[cfg(any(test, fuzzing))]
mod fuzz;
mod going_back;
mod health;
mod host;
mod jobs;
mod ports;
mod prepare;
mod project;
mod prove;
mod prune;
mod repository;
mod restore;
mod save;
mod stack;
mod survey;
mod up;

use runbook_backup_core::{paths, words};

#[cfg(not(fuzzing))]
runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "up" => up::converge;
        "down" => down::converge;
        "prepare" => prepare::converge;
        "adopt" => adopt::converge;
        "save" => save::converge;
        "backups" => backups::converge;
        "restore" => restore::converge;
        "set-aside" => going_back::stack::converge;
        "restore-path" => going_back::path::converge;
        "prove" => prove::converge;
        "prune" => prune::converge;
    }
}
