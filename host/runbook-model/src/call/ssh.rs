//! Calls to a machine: commands, HTTP requests, reboots.

use serde::{Deserialize, Serialize};

use super::{SourceRef, Text};
use crate::bytes::Bytes;

/// A read on a machine, other than of its files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "look", rename_all = "snake_case")]
pub enum SshRead {
    /// Reads the machine's host name, operating system, architecture and boot id.
    Facts,
    /// Runs read-only commands in one round trip.
    Observe {
        /// The commands, in order.
        commands: Vec<Command>,
    },
    /// Sends a GET or HEAD request from the machine.
    Http {
        /// The request to send.
        request: HttpRequest,
    },
    /// Tests if a TCP connection from the machine is accepted.
    Tcp {
        /// The host name or IP address to connect to.
        address: String,
        /// The TCP port.
        port: u16,
        /// The longest wait, in milliseconds.
        timeout_ms: u32,
    },
    /// Resolves a DNS name from the machine.
    Resolve {
        /// The name to resolve.
        name: String,
        /// The record type, such as "A" or "AAAA".
        record_type: String,
        /// The DNS server to ask. `None` means the machine's own resolver.
        server: Option<String>,
    },
}

/// A write on a machine, other than to its files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "act", rename_all = "snake_case")]
pub enum SshWrite {
    /// Runs a command, or several joined by pipes.
    Run {
        /// The commands of the pipeline. There is at least one.
        pipeline: Vec<Command>,
        /// A read-only command. Exit code 0 means that the change is already made.
        done_when: Option<Box<Command>>,
        /// The way to undo the pipeline.
        undo: Undo,
    },
    /// Reboots the machine, and waits until it has a new boot id.
    Reboot {
        /// The longest wait, in milliseconds.
        timeout_ms: u32,
    },
    /// Runs a command that may cut its own connection. The machine reverts it by itself, unless a new connection
    /// confirms it in time.
    Confirm {
        /// The command that makes the change.
        commit: Box<Command>,
        /// The command that reverts the change.
        revert: Box<Command>,
        /// The time within which a new connection must confirm, in milliseconds on the machine's clock.
        window_ms: u32,
        /// Addresses at which the machine may answer afterwards. They are tried before those of the inventory, and must
        /// show the same host key.
        addresses: Vec<String>,
    },
    /// Sends an HTTP request that changes something.
    Http {
        /// The request to send.
        request: HttpRequest,
        /// The way to undo the request.
        undo: Undo,
    },
}

/// A program to run on a machine. No shell interprets its arguments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The program and its arguments. They never contain secrets.
    pub argv: Vec<String>,
    /// The working directory. `None` means the user's home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cwd: Option<String>,
    /// Additional environment variables. `LC_ALL=C` is set unless `LC_ALL` or `LC_MESSAGES` is among them; in that case
    /// the system's locale applies to the other categories.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<(String, Text)>,
    /// Standard input.
    #[serde(default, skip_serializing_if = "Input::is_none")]
    pub stdin: Input,
    /// Temporary files that exist while the command runs. The path of each replaces `{NAME}` in `argv` and `env`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<(String, Text)>,
    /// The facets that the command reads. Empty means anything on the machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reads: Vec<String>,
    /// A time limit in milliseconds. The step's deadline applies as well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u32>,
    /// True to run the command with the rights that the inventory's `become` gives.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// The user that runs the command, if the step names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_user: Option<String>,
    /// True to show the lines of output as the step's progress.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follow: bool,
    /// If set, the output is a secret, which the step refers to by this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_output: Option<String>,
    /// True if the beginning and the end of a long output are enough.
    #[serde(default, skip_serializing_if = "Brief::is_whole")]
    pub brief: Brief,
}

impl Command {
    /// Returns the part of `argv` that may be shown and stored. For a command that prints a secret, that is only the
    /// program.
    pub fn shown(&self) -> &[String] {
        let end = if self.secret_output.is_some() { self.argv.len().min(1) } else { self.argv.len() };
        &self.argv[..end]
    }
}

/// True if the middle of a long output may be left out.
///
/// All values compare as equal, because the flag doesn't affect what a command does. This lets a run resume from a
/// journal that was written before the flag existed.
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

/// The standard input of a command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Input {
    /// Standard input is closed.
    #[default]
    None,
    /// A text whose secrets the host fills in.
    Text(Text),
    /// Literal bytes.
    Bytes(Bytes),
    /// The content of a file, which is streamed.
    CopyOf(SourceRef),
}

impl Input {
    fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }
}

/// The way to undo a command or an HTTP request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Undo {
    /// Another command undoes the change.
    Inverse {
        /// The undo command.
        command: Box<Command>,
        /// A read-only command. Exit code 0 means that there is something to undo.
        only_if: Option<Box<Command>>,
    },
    /// An HTTP request from the same machine undoes the change. Only HTTP requests can have this undo.
    Request(Box<HttpRequest>),
    /// No undo is needed: leaving the change does no harm, and neither does repeating it.
    Harmless,
    /// The change can't be undone. The string describes the consequence.
    Irreversible(String),
    /// Only a person can undo the change, with these instructions. An undo stops here as stuck.
    ByHand(String),
}

/// An HTTP request from a machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HttpRequest {
    /// The method, such as "GET".
    pub method: String,
    /// The URL, which begins with `http://` or `https://`.
    pub url: String,
    /// The headers as pairs of name and value.
    pub headers: Vec<(String, Text)>,
    /// The body, which is sent unchanged. Empty if the request has none.
    pub body: Text,
    /// The certificate authority to trust, as PEM. The value "insecure" trusts every certificate.
    pub ca: Option<String>,
    /// If set, the body of the response is a secret, which the step refers to by this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_output: Option<String>,
    /// Credentials for Basic authentication. The host builds the header, because only the host has the secrets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Login>,
}

/// The credentials of an HTTP request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The user name, which must not contain a colon.
    pub user: Text,
    /// The user's password.
    pub password: Text,
}
