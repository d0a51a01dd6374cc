//! A whole host as a kind of data: packages, settings, users, units, folders and databases.
//!
//! A night is an ordinary one of `save`, whose ledger also has the host's [`profile`]. `layout` chooses its folders.
//! `restore` fills a fresh machine, `start` starts its units, and `prove` does both in a throw-away machine.

mod accounts;
mod data;
pub(crate) mod disk;
mod layout;
mod packages;
mod profile;
pub(crate) mod prove;
pub(crate) mod restore;
pub(crate) mod save;
mod settings;
pub(crate) mod start;
mod target;
