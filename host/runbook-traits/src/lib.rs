//! The traits between the engine and the code that it calls: backends and plugins.
//!
//! They are a crate of their own so that the SSH, Kubernetes and wasmtime crates depend on neither the engine nor the
//! language.

pub mod backend;
pub mod plugin;
