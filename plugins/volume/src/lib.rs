//! Standard plugin `volume`: fills volumes with files, and finds their folders on the nodes.
//!
//! - `wanted`: which files are to be there, from the inputs and the controller's disk;
//! - `users`: who has the volume mounted, and where a pod of ours may run;
//! - `look`: what is there, seen through a pod;
//! - `seed`: what is to be done, and doing it;
//! - `verify`: whether it worked;
//! - `locate`, `writers`: where the data of PVCs are, and who writes to them;
//! - `servers`: the databases among them that needn't be stopped;
//! - `located`: the outputs of `locate`, arranged for the loops of a runbook;
//! - `prove`: checks that the workloads of a cluster run;
//! - `check_source`: whether the files of a seed are there;
//! - `check_node`: whether a host is the node of its name.

mod check_node;
mod check_source;
mod input;
mod locate;
mod located;
mod look;
mod pod;
mod prove;
mod seed;
mod servers;
mod users;
mod verify;
mod wanted;
mod writers;

runbook_sdk::plugin! {
    manifest: "plugin.toml",
    actions: {
        "seed" => seed::converge, verify verify::verify;
        "check-source" => check_source::converge;
        "locate" => locate::converge;
        "check-node" => check_node::converge;
        "prove" => prove::converge;
    }
}
