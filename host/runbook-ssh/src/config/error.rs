//! The errors of reading and evaluating `ssh_config`.

use std::path::PathBuf;

/// A file that exists but can't be read.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be read: {error}", path.display())]
pub struct FileError {
    /// The path of the file.
    pub path: PathBuf,
    /// The error from reading it.
    pub error: std::io::Error,
}

/// The reason why there is no configuration for a host.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file can't be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The files have lines that ssh refuses. Each message names its file and line.
    #[error("{}", .0.join("; "))]
    Invalid(Vec<String>),
    /// A setting can't be followed by this program.
    #[error("{place}{reason}")]
    Unsupported {
        /// The prefix "FILE:LINE: ", or empty if the line isn't known.
        place: String,
        /// The explanation for the user.
        reason: String,
    },
    /// A `Match` line can't be evaluated.
    #[error("{place}: {error}")]
    Match {
        /// The line, as "FILE:LINE".
        place: String,
        /// The error of its condition.
        error: Box<ConfigError>,
    },
    /// A token or variable can't be expanded.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The command of a `Match exec` gave no result.
    #[error("{0}")]
    Condition(String),
    /// `ssh -G` failed, or refused the files.
    #[error("{0}")]
    Ssh(String),
    /// The task that evaluates the files didn't finish.
    #[error("ssh_config was not read to its end: {0}")]
    Interrupted(tokio::task::JoinError),
}

/// The reason why a value can't be expanded.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The value names a variable that isn't set.
    #[error("the variable {0} is not set")]
    UnsetVariable(String),
    /// The value ends with a single `%`.
    #[error("nothing follows its last %")]
    TrailingPercent,
    /// The value has an unknown `%` token.
    #[error("%{0} stands for nothing here")]
    Unknown(char),
}

/// The reason why a `Match` line is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum CriteriaError {
    #[error("Missing Match criteria for {0}")]
    MissingValue(String),
    #[error("'all' cannot be combined with other Match attributes")]
    AllWithOthers,
    #[error("Unsupported Match attribute {0}; only an ssh here could tell")]
    Unsupported(String),
}

/// A value with a quote that isn't closed.
#[derive(Debug, thiserror::Error)]
#[error("invalid quotes")]
pub(super) struct UnclosedQuote;
