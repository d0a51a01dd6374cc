//! Loads a runbook from text. All mistakes are reported at once, with their positions, before anything runs.
//!
//! The private module `syntax` reads each table on its own. This module then checks everything that involves more than
//! one table, such as names, the order of steps, the inputs of actions and includes, and builds the [`crate::plan`].

mod answers;
mod convert;
mod declarations;
mod defaults;
mod expressions;
mod files;
mod inventory;
mod lets;
mod load;
mod loops;
mod mentions;
mod names;
mod on;
mod order;
mod paths;
mod pipes;
mod quorum;
mod rehearse;
mod repositories;
mod scripts;
mod secrets;
mod shared_secrets;
mod shell;
mod step_set;
mod steps;
mod string_span;
mod with;

pub use load::{Catalog, Document, Files, load};
pub use mentions::{Component, Mentions, PackMention};
pub use paths::{join_path, join_source};
pub use pipes::HIDDEN_EXIT_CODE;
pub(crate) use scripts::is_text as is_text_input;

#[cfg(test)]
mod tests;
