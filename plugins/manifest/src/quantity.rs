//! The error for durations and sizes that can't be parsed.

use std::fmt;

/// The reason why a duration or size is invalid.
///
/// The message is a fragment that follows the invalid text: `"5x" has the unknown unit ...`. Durations and sizes share
/// the type, so that all limits of an action can be checked in one loop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuantityError {
    /// The duration is empty.
    Empty,
    /// A part of the duration doesn't begin with a number.
    NotADuration,
    /// A number in the duration has no unit.
    MissingUnit,
    /// The duration has this unknown unit.
    UnknownUnit(String),
    /// The units of the duration aren't in descending order.
    UnorderedUnits,
    /// The duration is longer than a year.
    OverAYear,
    /// The size doesn't begin with a number.
    NotASize,
    /// The unit of the size is missing or unknown.
    NoSizeUnit,
    /// The amount doesn't fit into 64 bits.
    Overflow,
}

impl fmt::Display for QuantityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("is empty"),
            Self::NotADuration => f.write_str("is not a duration"),
            Self::MissingUnit => f.write_str("has no unit"),
            Self::UnknownUnit(unit) => write!(f, "has the unknown unit `{unit}`"),
            Self::UnorderedUnits => f.write_str("does not name its units from large to small"),
            Self::OverAYear => f.write_str("is longer than a year"),
            Self::NotASize => f.write_str("is not a size such as 64MiB"),
            Self::NoSizeUnit => f.write_str("has no unit of B, KiB, MiB or GiB"),
            Self::Overflow => f.write_str("is too long"),
        }
    }
}

impl std::error::Error for QuantityError {}
