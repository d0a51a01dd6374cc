//! Calls to a machine: commands, HTTP requests, reboots.

use serde::{Deserialize, Serialize};

use super::{SourceRef, Text};
use crate::bytes::Bytes;

/// An observation on a machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "look", rename_all = "snake_case")]
pub enum SshRead {
    /// What the machine says of itself.
    Facts,
    /// Commands that only look, in one round trip.
    Observe {
        /// The commands.
        commands: Vec<Command>,
    },
    /// An HTTP request (GET or HEAD) from the machine.
    Http {
        /// The request.
        request: HttpRequest,
    },
    /// Whether a TCP connection from the machine is accepted.
    Tcp {
        /// Name or address.
        address: String,
        /// Port.
        port: u16,
        /// How long to try.
        timeout_ms: u32,
    },
    /// DNS answers that the machine gets.
    Resolve {
        /// The name.
        name: String,
        /// "A", "AAAA", ...
        record_type: String,
        /// Whom to ask; the machine's own resolver where left out.
        server: Option<String>,
    },
}

/// A change on a machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "act", rename_all = "snake_case")]
pub enum SshWrite {
    /// A command, or several joined by pipes.
    Run {
        /// At least one.
        pipeline: Vec<Command>,
        /// Exit code 0: it is done.
        done_when: Option<Box<Command>>,
        /// What undo means for it.
        undo: Undo,
    },
    /// A reboot, and the wait for another boot id.
    Reboot {
        /// How long to wait.
        timeout_ms: u32,
    },
    /// A command that may cut its own connection: the machine itself reverts it, unless a new connection confirms it in time.
    Confirm {
        /// The command.
        commit: Box<Command>,
        /// What takes it back.
        revert: Box<Command>,
        /// How long a new connection may take, in milliseconds, counted at the machine.
        window_ms: u32,
        /// Where the machine may answer then; tried before the addresses of the inventory, under the same host key.
        addresses: Vec<String>,
    },
    /// An HTTP request that changes something.
    Http {
        /// The request.
        request: HttpRequest,
        /// What undo means for it.
        undo: Undo,
    },
}

/// Program and arguments as they arrive at a machine. No shell reads them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Program and arguments. Secrets never stand here.
    pub argv: Vec<String>,
    /// Working directory; the user's home where left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cwd: Option<String>,
    /// Added to the environment. `LC_ALL=C` unless that or `LC_MESSAGES` is named here: then the system's locale counts for all else.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<(String, Text)>,
    /// Standard input.
    #[serde(default, skip_serializing_if = "Input::is_none")]
    pub stdin: Input,
    /// Files for the time that it runs; the path of each replaces `{NAME}` in argv and env.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<(String, Text)>,
    /// What it reads, as facets; empty: anything on that machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reads: Vec<String>,
    /// The step's deadline holds besides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u32>,
    /// With the rights that the inventory's `become` gives.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// The user that runs it, as the step says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_user: Option<String>,
    /// Output lines are shown as the step's progress.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follow: bool,
    /// What it prints is a secret, which the step knows by this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_output: Option<String>,
    /// Of a long output, the beginning and the end are enough.
    #[serde(default, skip_serializing_if = "Brief::is_whole")]
    pub brief: Brief,
}

impl Command {
    /// Its words, as far as they are shown and written: of a command that prints a secret, the program alone.
    pub fn shown(&self) -> &[String] {
        let end = if self.secret_output.is_some() { self.argv.len().min(1) } else { self.argv.len() };
        &self.argv[..end]
    }
}

/// Whether the middle of a long output may be left out. That is no part of what a command does: two that differ in it alone are the same,
/// so that a journal is gone on with in which it is not written yet.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Brief(pub bool);

impl Brief {
    fn is_whole(&self) -> bool {
        !self.0
    }
}

impl Eq for Brief {}

impl PartialEq for Brief {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// What a command reads on its standard input.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Input {
    /// Closed.
    #[default]
    None,
    /// A text, with secrets put in by the host.
    Text(Text),
    /// Bytes.
    Bytes(Bytes),
    /// The content of a source, streamed.
    CopyOf(SourceRef),
}

impl Input {
    fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }
}

/// What undo means for a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Undo {
    /// A command takes it back.
    Inverse {
        /// The command.
        command: Box<Command>,
        /// Exit code 0: there is something to take back.
        only_if: Option<Box<Command>>,
    },
    /// An HTTP request from the same machine takes it back. Only for HTTP requests.
    Request(Box<HttpRequest>),
    /// Leaving it does no harm, and neither does doing it again.
    Harmless,
    /// It cannot be taken back; the consequence in words.
    Irreversible(String),
    /// Only a person can take it back; what to do, in words. An undo ends as stuck here.
    ByHand(String),
}

/// An HTTP request from a machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HttpRequest {
    /// "GET", ...
    pub method: String,
    /// http:// or https://.
    pub url: String,
    /// Names and values.
    pub headers: Vec<(String, Text)>,
    /// Sent as it is; empty: none.
    pub body: Text,
    /// PEM of the authority to trust; "insecure" trusts anybody.
    pub ca: Option<String>,
    /// The body of its answer is a secret, which the step knows by this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_output: Option<String>,
    /// Basic authentication: its header is made where the secrets are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Login>,
}

/// Who makes an HTTP request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The name, without a colon in it.
    pub user: Text,
    /// The password.
    pub password: Text,
}
