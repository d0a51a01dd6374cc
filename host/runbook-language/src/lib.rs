//! The runbook language: parsing and checking files, diagnostics, and expressions.
//!
//! [`parse::load`] turns TOML into a [`plan::Runbook`]. Nothing here does I/O or reads a clock.
//!
//! The keys of the language are declared in the private module `syntax`. Start there to add one.

pub mod diagnostic;
pub mod edits;
pub mod expr;
pub mod input_schema;
pub mod inputs;
mod json_pointer;
pub mod parse;
pub mod plan;
pub mod prepare;
mod repositories;
pub mod resolve;
pub mod schema_json;
pub mod secret_outputs;
mod syntax;

// Unit tests and those in tests/ share one catalog, which refers to this crate by its name.
#[cfg(test)]
extern crate self as runbook_language;
#[cfg(test)]
#[path = "../tests/common/mod.rs"]
mod fixture;
