//! `runbook` on a real Kubernetes with a real node, from the file on the controller to the bytes on the node's disk.

mod admission;
mod apply;
mod bench;
mod blocks;
mod claims;
mod cordons;
mod dr;
mod durable;
mod helm;
mod home;
mod interrupted;
mod managers;
mod migrate;
mod mishaps;
mod new_pc;
mod purity;
mod rolling;
mod rook;
mod schedule;
mod seed;
mod site;
mod sops;
mod trouble;

#[path = "../e2e_ssh_zfs/pools.rs"]
#[allow(dead_code, reason = "the tests of ZFS alone use all of it")]
mod pools;
#[path = "../e2e_ssh_zfs/sites.rs"]
#[allow(dead_code, reason = "the same")]
mod sites;
