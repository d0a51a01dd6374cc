//! Runs a runbook: schedules steps, retries them, passes every call through the broker, resumes and undoes.
//!
//! The engine reaches plugins, machines and clusters only through the traits of `runbook_traits`.
//!
//! Modules are listed from the top down, and each imports only from those below it. A test checks that.

// Runs and steps.
pub mod run;

pub mod compare;

mod schedule;

mod step;

pub mod scope;

// One step on one host.
mod attempt;

pub mod undo;

mod unfinished;

// One call.
pub mod broker;

pub mod caller;

// The state of a session.
pub mod session;

mod baselines;
mod blocks;
mod facts;
mod follow_ups;
pub mod keyring;
mod prefetch;
mod progress;
mod quorum;
pub mod receipts;
mod replay;

// Backends that wrap or replace the real ones.
pub mod drill;
pub mod offline;

// Storage, and what the engine's user provides.
pub mod journal;
pub mod options;
pub mod vault;

pub mod clock;
pub mod gate;
mod sync;
