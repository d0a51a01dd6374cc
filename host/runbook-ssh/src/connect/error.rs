//! The errors of connecting to a host.

use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

use runbook_model::call::CallError;

use crate::auth::AuthError;
use crate::connect::endpoint::Endpoint;
use crate::host_key::HostKeyError;

/// A failed connection, with the reason for each address.
#[derive(Debug)]
pub struct ConnectError {
    /// The host's name in the inventory.
    pub host: String,
    /// Each dialled address with its failure. The address is empty if the failure came before dialling.
    pub attempts: Vec<(String, FailureReason)>,
    /// Further hints for the user.
    pub notes: Vec<String>,
}

/// The reason why connecting to one address failed.
#[derive(Debug, thiserror::Error)]
pub enum FailureReason {
    /// A required file can't be read.
    #[error("cannot read {}: {error}", path.display())]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The error from reading it.
        error: io::Error,
    },
    /// The inventory or ssh_config is invalid.
    #[error("{0}")]
    Setup(String),
    /// The host name can't be resolved.
    #[error("the name cannot be resolved: {0}")]
    Resolve(io::Error),
    /// The TCP connection was refused, or the host is unreachable.
    #[error("{0}; is the machine up, and does sshd listen on this port?")]
    Tcp(io::Error),
    /// The host didn't answer in time.
    #[error("no answer {doing} within {:.0} s; is the machine up, and the way there free?", after.as_secs_f32())]
    Silent {
        /// The phase that timed out, as part of a sentence.
        doing: &'static str,
        /// The time limit.
        after: Duration,
    },
    /// The `ProxyCommand` of ssh_config didn't connect to the host.
    #[error("its ProxyCommand `{command}` did not connect: {error}")]
    Proxy {
        /// The command line.
        command: String,
        /// The command's error output, or the error from running it.
        error: String,
    },
    /// The jump host couldn't forward the connection.
    #[error("the jump host {jump} cannot reach it: {error}")]
    Forward {
        /// The description of the jump host.
        jump: String,
        /// The reason that the jump host gave.
        error: String,
    },
    /// The SSH handshake failed.
    #[error("{0}")]
    Handshake(String),
    /// The server's host key isn't trusted.
    #[error(transparent)]
    HostKey(#[from] HostKeyError),
    /// The server is the right host, but refused the login.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The connection to the jump host failed.
    #[error("its jump host: {0}")]
    Jump(Box<ConnectError>),
}

impl FailureReason {
    /// True if retrying won't help, because the user has to change something.
    pub fn is_final(&self) -> bool {
        match self {
            Self::File { .. } | Self::Setup(_) | Self::HostKey(_) | Self::Auth(_) => true,
            Self::Resolve(_) | Self::Tcp(_) | Self::Silent { .. } | Self::Forward { .. } | Self::Proxy { .. } => false,
            Self::Handshake(_) => false,
            Self::Jump(error) => error.is_final(),
        }
    }
}

impl ConnectError {
    /// True if retrying won't help, because the user has to change something.
    pub fn is_final(&self) -> bool {
        self.attempts.iter().any(|(_, reason)| reason.is_final())
    }

    pub(super) fn setup(endpoint: &Endpoint, reason: FailureReason) -> Self {
        Self { host: endpoint.name.clone(), attempts: vec![(String::new(), reason)], notes: Vec::new() }
    }
}

impl std::error::Error for ConnectError {}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot connect to {}: ", self.host)?;
        for (index, (place, reason)) in self.attempts.iter().enumerate() {
            let separator = if index == 0 { "" } else { "\nand " };
            let colon = if place.is_empty() { "" } else { ": " };
            write!(f, "{separator}{place}{colon}{reason}")?;
        }
        self.notes.iter().try_for_each(|note| write!(f, "\nnote: {note}"))
    }
}

impl From<ConnectError> for CallError {
    fn from(error: ConnectError) -> Self {
        Self::Unreachable(error.to_string())
    }
}
