//! SSH as a transport for `runbook-machine`. [`connect::connect`] is the entry point, and returns a
//! [`client::RusshTransport`].
//!
//! The crate connects as the user's own ssh would: it follows `ssh_config` ([`config`]), checks host keys against
//! `known_hosts` ([`host_key`], [`known_hosts`]), and logs in with the agent, key files or passwords ([`auth`]). The
//! SSH protocol and all cryptography come from russh.

pub mod auth;
pub mod client;
pub mod config;
pub mod connect;
pub mod host_key;
pub mod known_hosts;
#[cfg(test)]
mod seeded_rng;
