//! The `talos` plugin: recovers the etcd of a Talos cluster, upgrades its nodes, and takes them out.
//!
//! `plugin.toml` says what each action may touch.

mod backup;
mod config;
mod configure;
mod etcd;
mod installer;
mod keep;
mod ladder;
mod prove;
mod ready;
mod restore;
mod retire;
mod survey;
mod talosctl;
mod upgrade;
mod versions;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "etcd" => etcd::converge;
        "keep" => keep::converge;
        "wipe" => restore::wipe;
        "configure" => configure::converge;
        "bootstrap" => restore::bootstrap;
        "prove" => prove::converge;
        "ladder" => ladder::converge;
        "snapshot" => backup::snapshot;
        "upgrade" => upgrade::talos;
        "upgrade-kubernetes" => upgrade::kubernetes;
        "ready" => ready::converge;
        "retire" => retire::converge;
    }
}
