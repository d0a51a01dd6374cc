//! The error that every operation of the controller returns.

use std::fmt::Display;

/// The class of an error. The CLI has an exit code for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request makes no sense, or names something that doesn't exist.
    Usage,
    /// A runbook, an input or a journal is invalid.
    Invalid,
    /// A runbook has mistakes. Their diagnostics were sent to the frontend, and the message only counts them.
    Mistakes,
    /// A plugin, a pack or a grant was refused, or a target is locked.
    Refused,
    /// A build or a test failed.
    Failed,
    /// The user cancelled, or didn't agree.
    Cancelled,
    /// The program or the system that it runs on is at fault.
    Internal,
}

/// An error with a message for the user, and hints on how to correct it.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ControllerError {
    /// The class of the error.
    pub kind: ErrorKind,
    /// Says what went wrong and where.
    pub message: String,
    /// Things that the user can try.
    pub hints: Vec<String>,
}

impl ControllerError {
    /// Creates an error without hints.
    pub fn new(kind: ErrorKind, message: impl Display) -> Self {
        Self { kind, message: message.to_string(), hints: Vec::new() }
    }

    /// Creates an [`ErrorKind::Usage`] error.
    pub fn usage(message: impl Display) -> Self {
        Self::new(ErrorKind::Usage, message)
    }

    /// Creates an [`ErrorKind::Invalid`] error.
    pub fn invalid(message: impl Display) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// Creates an [`ErrorKind::Refused`] error.
    pub fn refused(message: impl Display) -> Self {
        Self::new(ErrorKind::Refused, message)
    }

    /// Creates an [`ErrorKind::Failed`] error.
    pub fn failed(message: impl Display) -> Self {
        Self::new(ErrorKind::Failed, message)
    }

    /// Creates an [`ErrorKind::Cancelled`] error.
    pub fn cancelled(message: impl Display) -> Self {
        Self::new(ErrorKind::Cancelled, message)
    }

    /// Creates an [`ErrorKind::Internal`] error.
    pub fn internal(message: impl Display) -> Self {
        Self::new(ErrorKind::Internal, message)
    }

    /// Creates the error that follows the diagnostics of a file.
    pub fn mistakes(file: &str, count: usize) -> Self {
        let mistakes = if count == 1 { "mistake" } else { "mistakes" };
        Self::new(ErrorKind::Mistakes, format!("{file}: {count} {mistakes}; nothing was touched"))
    }

    /// Adds a hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    /// Combines errors into one that lists them under a title. A single error stays as it is, and none gives `None`.
    pub(crate) fn together(title: &str, mut errors: Vec<Self>) -> Option<Self> {
        if errors.len() < 2 {
            return errors.pop();
        }
        let lines: Vec<String> = errors.iter().map(|error| format!("\n  {}", error.message)).collect();
        let kind = errors.first().map_or(ErrorKind::Internal, |error| error.kind);
        let mut all = Self::new(kind, format!("{title}:{}", lines.concat()));
        for hint in errors.into_iter().flat_map(|error| error.hints) {
            if !all.hints.contains(&hint) {
                all.hints.push(hint);
            }
        }
        Some(all)
    }
}
