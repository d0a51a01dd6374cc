//! The backend against real shells on this computer: dash, busybox and bash, with and without perl. The tests that need
//! a real sshd are in `runbook-ssh`.
#![expect(clippy::unwrap_used, reason = "tests")]

mod commands;
mod due;
mod files;
mod hostile;
mod leases;
mod marks;
mod network;
mod world;
