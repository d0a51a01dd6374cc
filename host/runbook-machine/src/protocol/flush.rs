//! Decides what a machine flushes to its disks after a command, before that counts as ended.

use crate::protocol::item::Library;
use crate::protocol::quote::quote;

/// Defines the shell function `rb_flush`.
pub(crate) const FUNCTIONS: Library = include_str!("../sh/flush.sh");

/// The exit code of a command whose work can't be flushed: `EX_IOERR`.
pub(crate) const FAILED: u8 = 74;

/// The data that a command may have written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Flush {
    /// None. A service that is started or stopped sees to its own data.
    Nothing,
    /// These paths, and all that is below them.
    Paths(Vec<String>),
    /// Anything on the local disks.
    Disks,
}

impl Flush {
    /// Reads the facets that a command alters.
    pub(crate) fn of(alters: &[String]) -> Self {
        if alters.iter().any(|facet| facet.starts_with("service:") && facet.ends_with(":active")) {
            return Self::Nothing;
        }
        let path = |facet: &String| facet.strip_prefix("path:").filter(|it| it.starts_with('/')).map(str::to_owned);
        let paths: Option<Vec<String>> = alters.iter().filter(|it| !it.starts_with("quorum:")).map(path).collect();
        paths.filter(|paths| !paths.is_empty()).map_or(Self::Disks, Self::Paths)
    }

    /// Returns the shell command that does it.
    pub(crate) fn command(&self) -> Vec<u8> {
        let mut text = if *self == Self::Nothing { b":".to_vec() } else { b"rb_flush".to_vec() };
        if let Self::Paths(paths) = self {
            for path in paths {
                text.push(b' ');
                quote(&mut text, path.as_bytes());
            }
        }
        text
    }

    /// Encodes it for the worker, which flushes disks by itself, and runs a script for paths.
    pub(crate) fn for_worker(&self) -> Vec<u8> {
        match self {
            Self::Nothing => Vec::new(),
            Self::Paths(_) => [FUNCTIONS.as_bytes(), &self.command()].concat(),
            Self::Disks => b"disks".to_vec(),
        }
    }
}
