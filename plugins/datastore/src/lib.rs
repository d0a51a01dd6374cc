//! The `datastore` plugin: the objects of a Kubernetes cluster, with the keys without which they are useless.
//!
//! Each node of the control plane has a backup of its own. A recovery takes the objects from one of them, and gives each
//! node its own keys.

mod fetch;
mod keys;
mod nights;
mod node;
mod objects;
mod prove;
mod save;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "find" => node::converge;
        "save" => save::converge;
        "prove" => prove::converge;
        "fetch" => fetch::converge;
        "place-keys" => keys::converge;
    }
}
