//! The `k3s` plugin: finds the backup that brings a server back, restores it, and proves the result.
//!
//! `facts` has what the hosts report, and `plan` what the actions of a recovery hand to each other. `backup` chooses
//! the backup, and `database` loads a dump. The other modules are actions; `plugin.toml` says what each may touch.

mod backup;
mod database;
mod facts;
mod inspect;
mod install;
mod plan;
mod prepare;
mod prove;
mod restore;
mod take_over;
#[cfg(test)]
mod tests;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "inspect" => inspect::converge;
        "prepare" => prepare::converge;
        "install" => install::converge;
        "restore" => restore::converge;
        "prove" => prove::converge;
        "take-over" => take_over::converge;
    }
}
