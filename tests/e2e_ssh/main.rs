//! `runbook` on real SSH hosts, from the file on the controller to the bytes on the host's disk.

mod ansible;
mod broken;
mod chains;
mod compose;
mod containers;
mod counts;
mod disk;
mod durable;
mod elevation;
mod etcd;
mod fence;
mod files;
mod fleet;
mod keys;
mod nodes;
mod passwords;
mod quorum;
mod recover;
mod rehearse;
mod reuse;
mod software;
mod static_ip;
mod support;
mod system;
mod systemd;
mod wires;
