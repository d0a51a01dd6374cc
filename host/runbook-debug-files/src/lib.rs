//! Keeps `runbook.files` beside the debug program up to date, and makes the program read its plugins from there.
//!
//! The program doesn't depend on this crate, so cargo doesn't link it again when a plugin has changed. A build without
//! this crate, such as `cargo build -p runbook-cli`, embeds the files.

pub use runbook_embedded::load;
