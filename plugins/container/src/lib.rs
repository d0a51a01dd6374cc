//! The `container` plugin: containers of Docker and Podman, and Helm charts.
//!
//! What each action takes and may touch stands in `plugin.toml`.

mod helm;
mod image;
mod login;
mod look;
mod network;
mod prune;
mod restart;
mod run;
mod settings;
mod volume;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "run" => run::converge, verify run::verify;
        "helm" => helm::converge;
        "network" => network::converge;
        "image" => image::converge;
        "login" => login::converge;
        "look" => look::converge;
        "restart" => restart::converge;
        "prune" => prune::converge;
        "volume" => volume::converge;
    }
}
