//! The `proxmox` plugin: snapshots and restores of the virtual machines and containers of Proxmox VE.
//!
//! `plugin.toml` lists the actions and their permissions. The code follows pve-manager 9.2, qemu-server 9.2 and
//! pve-container 6.1.

mod api;
mod backups;
mod choose;
mod config;
mod guest;
mod lacking;
mod plan;
mod prove;
mod restore;
mod room;
mod snapshot;
mod take_over;
#[cfg(test)]
mod tests;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "snapshot" => snapshot::converge;
        "choose" => choose::converge;
        "restore" => restore::converge;
        "take-over" => take_over::converge;
        "prove" => prove::converge;
    }
}
