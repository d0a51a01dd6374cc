//! The `backup` plugin: folders, Docker volumes and databases in a restic repository.
//!
//! What each action takes is in `inputs.rs`, what it may touch in `plugin.toml`. The work is done by the scripts on the host: they go on
//! where the connection breaks, and start again what they stopped.

mod access;
mod claims;
mod holds;
mod inputs;
mod items;
mod look;
mod prove;
mod prune;
mod repository;
mod restore;
mod save;
mod series;
mod shell;
mod store;
mod system;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "look" => look::converge;
        "save" => save::converge;
        "restore" => restore::converge;
        "prove" => prove::converge;
        "prune" => prune::converge;
        "access" => access::converge;
        "check-claims" => claims::check::converge;
        "stage-claims" => claims::stage::converge;
        "watch-apps" => claims::watch::converge;
        "copy-claims" => claims::copy::converge;
        "confirm-claims" => claims::confirm::converge;
        "survey-claims" => claims::survey::converge;
        "prepare-claims" => claims::prepare::converge;
        "fill-claims" => claims::pod::fill;
        "lost-folders" => claims::lost::folders;
        "lost-claims" => claims::lost::claims;
        "finish-claims" => claims::finish::converge;
        "save-system" => system::save::converge;
        "save-disk" => system::disk::converge;
        "restore-system" => system::restore::converge;
        "start-system" => system::start::converge;
        "prove-system" => system::prove::converge;
    }
}
