//! The `repository` plugin: lists, checks, copies and repairs a restic repository as a whole, whatever kinds of data it has.

mod arrivals;
mod check;
mod copy;
mod damage;
mod home;
mod nights;
mod protection;
mod read_back;
mod repair;
mod store;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "look" => check::look;
        "check" => check::check;
        "copy" => copy::copy;
        "prune-copy" => copy::prune;
        "repair" => repair::repair;
        "nights" => nights::converge;
        "keep-home" => home::keep;
        "home" => home::read;
        "give-up" => repair::give_up;
    }
}
