//! The `unifi` plugin: saves, moves and restores the UniFi network controller that its Debian package installs.
//!
//! `plugin.toml` says what each action may touch.

#![cfg_attr(fuzzing, no_main)]

mod archive;
mod backup;
mod controller;
mod devices;
mod diagnose;
mod facts;
mod install;
mod keep;
mod needs;
mod plan;
mod prove;
mod save;
#[cfg(test)]
mod tests;
mod version;

#[cfg(not(fuzzing))]
runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "save" => save::converge;
        "diagnose" => diagnose::converge;
        "download" => install::download;
        "keep" => keep::converge;
        "install" => install::install;
        "restore" => prove::restore;
        "prove" => prove::prove;
    }
}
