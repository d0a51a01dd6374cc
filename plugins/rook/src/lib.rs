//! The `rook` plugin: spare disks of Kubernetes nodes become Ceph storage. It follows Rook 1.18.8.

mod capacity;
mod ceph;
mod cluster;
mod disk;
mod health;
mod host;
mod inspect;
mod node;
mod pool;
#[cfg(test)]
mod script_tests;
mod share;
mod survey;
#[cfg(test)]
mod tests;
mod volume;
mod wipe;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "inspect" => inspect::converge;
        "wipe" => wipe::converge;
        "cluster" => cluster::converge;
        "pool" => pool::converge;
        "health" => health::converge;
        "test-volume" => volume::converge;
        "share" => share::converge;
    }
}
