//! Runs a runbook: schedules steps, retries them, passes every call through the broker, resumes and undoes.
//!
//! The engine reaches plugins, machines and clusters only through the traits of `runbook_traits`.
//!
//! The groups of modules below are listed from the top down. Imports only go downwards, and a test forbids cycles.
#![expect(clippy::result_large_err, reason = "a step ends early with its result, which happens once")]

// Runs and steps: run > schedule > step > scope > attempt.
mod attempt;
pub mod compare;
pub mod run;
mod schedule;
pub mod scope;
mod step;

// Work from the journal, without a plugin.
pub mod undo;
mod unfinished;

// One call: broker > caller.
pub mod broker;
pub mod caller;

// The session, and the services that it holds.
mod baselines;
mod blocks;
pub mod dropped;
mod facts;
pub mod follow_ups;
pub mod keyring;
mod mounts;
mod prefetch;
mod progress;
mod quorum;
pub mod receipts;
mod refusals;
mod replay;
pub mod session;

// Backends that wrap or replace the real ones.
pub mod drill;
pub mod offline;

// Storage, and what the engine's user provides.
pub mod clock;
pub mod gate;
pub mod journal;
pub mod options;
mod sync;
pub mod vault;
