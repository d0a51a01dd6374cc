//! Drives a plan: the run, its attempts, the broker that every call passes; resume and undo. Knows traits, not wasmtime, SSH or
//! Kubernetes.

mod attempt;
pub mod broker;
mod change;
pub mod clock;
pub mod compare;
mod deferred;
pub mod drill;
pub mod due;
pub mod facts;
pub mod journal;
mod notes;
mod places;
pub mod prefetch;
pub mod quorum;
pub mod receipts;
mod resume;
pub mod run;
pub mod scope;
pub mod secrets;
pub mod shared;
mod step;
pub mod unasked;
mod undo;
pub mod vault;
