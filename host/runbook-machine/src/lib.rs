//! Drives POSIX machines over any [`transport::Transport`]: commands, files, network checks, reboots, and the leases
//! and marks that make them safe across crashes. [`backend::MachineBackend`] is the entry point.
//!
//! Nothing is installed on a machine. One long-lived helper shell for each user serves all calls, and another is opened
//! while it is busy. If the machine has perl, a worker in front of the shell handles files and starts commands by
//! itself. Otherwise the scripts in `sh/` do the same with coreutils or busybox. One set of tests holds both to the
//! same answers.
//!
//! Each module only uses modules that are further down in this list:
//!
//! - `backend` routes each call.
//! - `outcome` finds out what happened to a write whose answer was lost.
//! - `files`, `net`, `system` and `confirm` carry out the calls, and `state` keeps leases and marks on the machine.
//! - `machine` owns the connection, and schedules jobs on helper shells.
//! - `shell` opens helper shells, and runs one job at a time on each.
//! - `protocol` builds the text that is sent to a helper shell, and parses its answers.
//! - `connector` and `transport` are the traits that a way of reaching machines implements.

pub mod backend;
mod confirm;
pub mod connector;
mod files;
#[doc(hidden)]
pub mod fuzz;
mod machine;
mod net;
mod outcome;
mod protocol;
mod shell;
mod state;
mod system;
pub mod transport;
