//! The `kubeadm` plugin: a group of machines becomes one cluster, and never two.
//!
//! `nodes` and `network` have what the machines report. The other modules are actions; `plugin.toml` says what each may touch.

mod address;
mod allow_pods;
mod cilium;
mod containerd;
mod group;
mod init;
mod inspect;
mod join;
mod network;
mod nodes;
mod prove;
mod vote;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "look" => group::converge;
        "inspect" => inspect::converge;
        "address" => address::converge;
        "containerd" => containerd::converge;
        "init" => init::converge;
        "cilium" => cilium::converge;
        "join" => join::converge;
        "allow-pods" => allow_pods::converge;
        "prove" => prove::converge;
        "vote" => vote::converge;
    }
}
