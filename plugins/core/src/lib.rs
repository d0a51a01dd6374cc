//! The `core` plugin: files, commands, services, packages, waits and objects of Kubernetes.
//!
//! What each action takes, its type says; what it may touch stands in `plugin.toml`.

#![cfg_attr(fuzzing, no_main)]

mod apt;
mod assert;
mod command;
mod command_probe;
mod confirmed;
mod copy;
mod cut_off;
mod download;
mod drain;
mod during;
mod edit;
mod fence;
mod files;
mod find;
#[cfg(any(test, fuzzing))]
mod fuzz;
mod git;
mod halt;
mod http;
mod ini;
mod kube;
mod kube_absent;
mod kube_kinds;
mod kube_look;
mod latest;
mod links;
mod look;
mod manifest;
mod manual;
mod openrc;
mod others;
mod package;
mod probe;
mod reboot;
mod receipt;
mod rights;
mod room;
mod scratch;
mod secret;
mod service;
mod snap;
mod sops;
mod tree;
mod unpack;
mod wait;

#[cfg(not(fuzzing))]
runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "directory" => files::directory;
        "file" => files::file;
        "line" => edit::line;
        "block" => edit::block;
        "link" => files::link;
        "absent" => files::absent;
        "command" => command::command;
        "script" => command::script;
        "service" => service::converge, verify service::verify;
        "package" => package::converge;
        "wait" => wait::converge;
        "kube-apply" => kube::apply;
        "kube-wait" => kube::wait;
        "kube-scale" => halt::scale;
        "kube-cordon" => halt::cordon;
        "reboot" => reboot::converge;
        "assert" => assert::converge;
        "manual" => manual::converge;
        "receipt" => receipt::converge;
        "http" => http::converge;
        "during" => during::converge;
        "scratch" => scratch::converge;
        "kube-drain" => drain::converge;
        "confirmed" => confirmed::converge;
        "copy" => copy::converge;
        "replace" => edit::replace;
        "fence" => fence::converge;
        "look" => look::converge;
        "download" => download::converge;
        "unpack" => unpack::converge;
        "git" => git::converge;
        "find" => find::converge;
        "ini" => ini::converge;
        "kube-look" => kube_look::converge;
        "kube-absent" => kube_absent::converge;
        "secret" => secret::converge;
        "probe" => command_probe::converge;
    }
}
