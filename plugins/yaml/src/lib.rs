//! Reads YAML for the host and the plugins. Use this crate, and not `yaml_serde` itself, which has these faults:
//!
//! - Aliases and nesting let a small text take minutes and gigabytes.
//! - Once a text defines an anchor again, aliases can get the value of a different anchor.
//! - It refuses most texts that begin with a byte order mark.

mod events;
mod prepare;

pub use events::{Event, EventKind, Events, SyntaxError};
pub use prepare::{LimitError, Prepared};
use serde::de::{DeserializeOwned, Error as _};
pub use yaml_serde::{Error, Value, to_string};

/// Reads a text with one document.
///
/// # Errors
///
/// The text isn't YAML, exceeds a limit, or doesn't fit the type.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    T::deserialize(Prepared::new(text).map_err(Error::custom)?.documents())
}

/// Reads all documents of a text.
///
/// # Errors
///
/// The text isn't YAML, exceeds a limit, or doesn't fit the type.
pub fn documents<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, Error> {
    Prepared::new(text).map_err(Error::custom)?.documents().map(T::deserialize).collect()
}
