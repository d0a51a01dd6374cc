//! Going on with a run that broke off: its steps run again, and hear from the journal what they heard before.

mod moves;
mod replay;

pub use moves::Location;
pub(crate) use moves::{Moves, replace_in_strings};
pub(crate) use replay::{Doubt, Replay, Replayed};
