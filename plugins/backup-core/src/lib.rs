//! The library behind the standard plugins `backup`, `compose` and `foreign`. Other plugins can use it, too.
//!
//! A plugin finds its data, holds them still, and starts them again. This library has the rest:
//!
//! - [`jobs`] runs the shell libraries in `scripts/` on a host, among them one for each database engine;
//! - [`repository`] and [`snapshots`] open a restic repository, and put its nights in order;
//! - [`measure`] describes an item, [`loss`] compares that with its last good copy, and the [`ledger`] remembers both;
//! - [`machine`] lists what a host has, and [`coverage`] says which of that is saved;
//! - [`proof`] grades a test restore, and issues its receipt;
//! - [`retention`] decides which nights have expired.

pub mod address;
pub mod browse;
pub mod check;
pub mod claim;
pub mod coverage;
pub mod dates;
pub mod jobs;
pub mod ledger;
pub mod loss;
pub mod machine;
pub mod measure;
#[cfg(test)]
mod moving_tests;
pub mod order;
pub mod paths;
pub mod proof;
pub mod repository;
mod restic;
pub mod retention;
pub mod rollback;
pub mod snapshots;
pub mod time;
pub mod words;

pub use restic::{STACK_LIST, TOO_OLD, Trouble, is_at_least, is_current};
