//! The TOML syntax of runbooks and inventories: which keys exist, and which values they take.
//!
//! Each table of the language is one struct, declared with [`table!`](table::table). A field gives a key its name, its
//! description and its [`ValueType`](value_type::ValueType). The reader and the JSON Schema for editors are both
//! generated from that declaration, so **to add a key, add a field** to the struct, for example [`Step`].
//!
//! This module checks a table on its own: types, keywords, missing and unknown keys, and keys that conflict. It reports
//! every mistake and keeps reading. Names of hosts, steps and inputs are resolved later, in [`crate::parse`].

mod allow;
mod block;
mod cluster;
mod defaults;
mod host;
mod input;
pub(crate) mod node;
mod on;
mod packs;
mod quorum;
mod rehearse;
mod reporter;
mod repository;
mod require;
mod runbook;
mod step;
mod table;
mod trusted;
mod value_type;
mod values;

pub(crate) use block::{Block, step_definition};
pub(crate) use cluster::Cluster;
pub(crate) use defaults::Defaults;
pub(crate) use host::Host;
pub(crate) use node::Spanned;
pub(crate) use on::LabelSelector;
pub(crate) use packs::valid_renames;
pub(crate) use quorum::Quorum;
pub(crate) use reporter::Reporter;
pub(crate) use runbook::{InventoryFile, RunbookFile, check_version};
pub(crate) use step::{Step, Uses};
