//! The `system` plugin: what a machine itself is set up with, beside its files, packages and services.
//!
//! What each action takes and may touch stands in `plugin.toml`.

mod accounts;
mod alternative;
mod apt_source;
mod backup_tools;
mod capabilities;
mod clean;
mod cron_schedule;
#[path = "../../core/src/cut_off.rs"]
mod cut_off;
mod database;
mod disks;
mod filesystem;
mod firewall;
mod firewall_order;
mod firewalld;
mod group;
mod hold;
mod hostname;
mod key_pair;
mod keys;
#[path = "../../core/src/links.rs"]
mod links;
mod locale;
mod module;
mod mount;
mod npm;
mod package_file;
mod pip;
mod schedule;
mod selinux;
mod settings;
mod swap;
mod sysctl;
mod timezone;
mod undo;
mod upgrade;
mod user;
mod zone;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "user" => user::converge;
        "group" => group::converge;
        "ssh-key" => keys::converge;
        "sysctl" => sysctl::converge;
        "module" => module::converge;
        "mount" => mount::converge;
        "apt-source" => apt_source::converge;
        "cron" => schedule::cron;
        "timer" => schedule::timer;
        "disk-wear" => disks::install;
        "disk-health" => disks::check;
        "hostname" => hostname::converge;
        "timezone" => timezone::converge;
        "locale" => locale::converge;
        "firewall" => firewall::converge;
        "upgrade" => upgrade::converge;
        "clean" => clean::converge;
        "package-file" => package_file::converge;
        "pip" => pip::converge;
        "filesystem" => filesystem::converge;
        "key-pair" => key_pair::converge;
        "alternative" => alternative::converge;
        "capabilities" => capabilities::converge;
        "hold" => hold::converge;
        "firewall-zone" => zone::converge;
        "selinux" => selinux::converge;
        "database" => database::converge;
        "npm" => npm::converge;
        "backup-tools" => backup_tools::converge;
    }
}
