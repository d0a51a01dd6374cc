//! Text to runbook: all mistakes at once, each with its place, before anything is touched.

mod files;
mod inventory;
mod load;
mod names;
mod on;
mod pipes;
mod quorum;
mod rehearse;
mod set;
mod shell;
mod steps;
mod with;

pub use load::{Catalog, Component, Document, Files, Mentions, PackMention, join_path, join_source, load};
pub use pipes::HIDDEN_EXIT_CODE;

#[cfg(test)]
mod tests;
