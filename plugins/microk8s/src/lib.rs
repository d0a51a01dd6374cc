//! The `microk8s` plugin: nodes are installed, join and leave, trust registries, and come back with the newest data.
//!
//! `plugin.toml` says what each action may touch, and `README.md` explains how they work.

mod addon;
mod cluster;
mod datastore;
mod join;
mod leave;
mod members;
mod node;
mod nodes;
mod registry;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "node" => node::converge;
        "join" => join::converge;
        "leave" => leave::leave;
        "remove" => leave::remove;
        "survey" => cluster::survey::converge;
        "prove-cluster" => cluster::prove::converge;
        "check-upgrade" => node::check_upgrade;
        "addon" => addon::converge;
        "diagnose" => datastore::diagnose::converge;
        "keep" => datastore::service::keep;
        "rebuild" => datastore::rebuild::converge;
        "start" => datastore::service::start;
        "prove" => datastore::prove::converge;
        "registry" => registry::converge, verify registry::verify;
    }
}
