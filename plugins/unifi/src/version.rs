//! Versions of UniFi and MongoDB.

use std::fmt;

/// A version of UniFi, such as 9.0.114.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version(pub(crate) u32, pub(crate) u32, pub(crate) u32);

/// A release series of MongoDB, such as 7.0. Database files belong to one series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Series(pub(crate) u32, pub(crate) u32);

impl Version {
    /// Parses "9.0.114", or a package's "9.0.114-27919-1".
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let numbers = text.split('-').next()?.split('.').map(|number| number.parse().ok());
        match numbers.collect::<Option<Vec<u32>>>()?[..] {
            [major, minor, patch] => Some(Self(major, minor, patch)),
            _ => None,
        }
    }
}

impl Series {
    /// Parses a package's version, such as "7.0.14" or "1:3.6.9+really3.6.8".
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.rsplit(':').next()?.split('.').map(|number| number.parse().ok());
        Some(Self(numbers.next()??, numbers.next()??))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}
