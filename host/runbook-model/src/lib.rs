//! The data that all other crates share: calls, grants, events, the journal format, and how to undo a change.
//!
//! Nothing here does I/O or reads a clock.

pub mod bytes;
pub mod call;
pub mod cassette;
pub mod condition;
pub mod consent;
pub mod contents;
pub mod delta;
pub mod document;
pub mod event;
pub mod evidence;
pub mod exit_code;
pub mod facet;
pub mod grant;
pub mod hide;
pub mod history;
pub mod journal;
pub mod no_undo;
pub mod overlay;
pub mod ownership;
pub mod pack_source;
pub mod redact;
pub mod state;
pub mod summary;
pub mod text;
pub mod timestamp;
pub mod undo;
pub mod undo_kube;
pub mod words;

use runbook_features as _;

pub use runbook_manifest::{self as manifest, duration, size};
