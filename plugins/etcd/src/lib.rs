//! The `etcd` plugin: members, snapshots and restores of the etcd below kubeadm and k3s, or of one on its own.
//!
//! What each action takes and may touch stands in `plugin.toml`.

mod cluster;
mod facts;
mod folder;
mod member;
mod members;
mod prove;
mod replace;
mod restore;
mod service;
mod snapshot;
mod snapshot_file;
mod space;
mod survey;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "look" => cluster::converge;
        "member" => member::converge;
        "snapshot" => snapshot::converge;
        "check-restore" => restore::check;
        "restore-cluster" => restore::cluster;
        "restore" => restore::one_member;
        "service" => service::converge;
        "prove" => prove::converge;
        "free-space" => space::converge;
    }
}
