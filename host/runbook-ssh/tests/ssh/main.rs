//! Tests against real sshd servers: the SSH transport itself, and `runbook-machine` on top of it.
#![expect(clippy::unwrap_used, reason = "tests")]

mod confirm;
mod crash;
mod remote;
mod routes;
mod sshd;
mod transport;
#[path = "../../../runbook-machine/tests/machine/world.rs"]
#[expect(dead_code, reason = "shared with the tests of runbook-machine, which use more of it")]
mod world;
