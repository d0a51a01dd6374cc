//! The `zfs` plugin: snapshots, copies of datasets on other machines, clones that take the place of a dataset, and retention.
//!
//! - `dataset`: what is looked at, and how it is read;
//! - `gap`: what a copy lacks, and what it alone has;
//! - `heritage`: the older snapshots of a clone;
//! - `place`: a clone takes the place of a dataset, which is moved aside;
//! - `transfer` and `records`: how snapshots are sent;
//! - `site`: a service's datasets move to a standby site, and back.

mod claim;
mod clone;
mod dataset;
mod forget;
mod gap;
mod heritage;
mod look;
mod place;
mod prune;
mod records;
mod replicate;
mod site;
mod snapshot;
mod time;
mod transfer;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "look" => look::converge;
        "snapshot" => snapshot::converge;
        "replicate" => replicate::converge;
        "clone" => clone::converge;
        "claim" => claim::converge;
        "prune" => prune::converge;
        "forget" => forget::converge;
        "site-check" => site::check::converge;
        "site-copy" => site::copy::converge;
        "site-clone" => site::renew::converge;
        "site-return" => site::home::converge;
        "site-mount" => site::mount::converge;
    }
}
