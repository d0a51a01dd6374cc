//! Logs in to a server. Keys from the agent and from files are tried first, and a passphrase is only requested once the
//! server would accept the key. Passwords and keyboard-interactive prompts follow if the server wants them.

pub(crate) mod attempts;
mod keys;
mod questions;
mod sign;
mod unlock;

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use russh::keys::PrivateKey;

/// The time that the user gets to answer a prompt or to touch a security key. It equals sshd's default
/// `LoginGraceTime`.
pub const PROMPT_TIMEOUT: Duration = Duration::from_secs(120);

/// Prompts the user, and gives up after [`PROMPT_TIMEOUT`]. That time counts from when the prompt is shown, because
/// other prompts may come first.
#[async_trait]
pub trait Prompts: Send + Sync {
    /// Asks for the passphrase of the key file `key`. `None` if there is no terminal or no answer.
    async fn passphrase(&self, key: &str) -> Option<String>;

    /// Asks a question of the server, for example for a password or a one-time code. `shown` is true if the typed text
    /// may be echoed. `None` if there is no terminal or no answer.
    async fn answer(&self, question: &str, shown: bool) -> Option<String> {
        let _ = (question, shown);
        None
    }

    /// Shows the text that a server sends before the login. It has no control characters, apart from line feeds.
    fn banner(&self, host: &str, text: &str) {
        let _ = (host, text);
    }
}

/// Answers no prompts. It is used when there is no terminal.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPrompts;

#[async_trait]
impl Prompts for NoPrompts {
    async fn passphrase(&self, _: &str) -> Option<String> {
        None
    }
}

/// A password. Its `Debug` output hides the value.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

/// Caches decrypted keys and typed passwords for all connections of a run, so that the user is asked for each only
/// once.
#[derive(Default)]
pub struct Keyring {
    decrypted: tokio::sync::Mutex<HashMap<PathBuf, Arc<PrivateKey>>>,
    /// The typed passwords, by user and host. An entry is locked from the prompt until the server's verdict, so that a
    /// second connection reuses the answer.
    typed: std::sync::Mutex<HashMap<String, TypedPassword>>,
    /// Locked during a prompt, because the user answers one prompt at a time.
    prompt_lock: tokio::sync::Mutex<()>,
}

type TypedPassword = Arc<tokio::sync::Mutex<Option<Password>>>;

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keyring")
    }
}

/// The user name and credentials for one login.
#[derive(Debug, Clone, Default)]
pub(crate) struct Login {
    pub(crate) user: String,
    /// The host as prompts name it, such as "ann@10.0.0.1:22".
    pub(crate) host: String,
    /// The key files that the inventory or ssh_config names, in order. Missing ones are reported.
    pub(crate) files: Vec<PathBuf>,
    /// The certificate files that are named explicitly. Those next to a key file are found automatically.
    pub(crate) certificates: Vec<PathBuf>,
    /// The key files that are tried if none is named.
    pub(crate) defaults: Vec<PathBuf>,
    /// True if agent keys that match none of the files are skipped.
    pub(crate) identities_only: bool,
    /// The path of the agent's socket.
    pub(crate) agent: Option<PathBuf>,
    /// True if public key authentication is allowed.
    pub(crate) keys: bool,
    /// True if password authentication is allowed.
    pub(crate) passwords: bool,
    /// True if keyboard-interactive authentication is allowed.
    pub(crate) questions: bool,
    /// True if the user must not be prompted.
    pub(crate) quiet: bool,
    /// The password from the inventory.
    pub(crate) password: Option<Password>,
}

/// The report of a failed login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthError {
    /// The login name.
    pub user: String,
    /// Descriptions of the keys and passwords that the server refused.
    pub tried: Vec<String>,
    /// The keys that couldn't be used, each with the reason.
    pub unusable: Vec<String>,
    /// The authentication methods that the server says it accepts.
    pub accepts: Vec<String>,
    /// The problem that ended the login early, if there was one.
    pub problem: Option<String>,
}

impl std::error::Error for AuthError {}

impl fmt::Display for AuthError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |items: &[String]| if items.is_empty() { "nothing".to_owned() } else { items.join(", ") };
        write!(f, "login as {} failed: tried {}", self.user, list(&self.tried))?;
        if !self.unusable.is_empty() {
            write!(f, "; could not use {}", self.unusable.join(", "))?;
        }
        if !self.accepts.is_empty() {
            write!(f, "; the server accepts {}", list(&self.accepts))?;
        }
        match &self.problem {
            Some(problem) => write!(f, "; {problem}"),
            None if self.takes_keys() => {
                write!(f, "; put a public key there (ssh-copy-id), or name the right `user` and `identity_file`")
            }
            None => f.write_str("; give the host a `password` with a secret input, or run this at a terminal"),
        }
    }
}

impl AuthError {
    /// True unless the server has said that it doesn't accept public keys.
    fn takes_keys(&self) -> bool {
        self.accepts.is_empty() || self.accepts.iter().any(|m| m == "publickey")
    }
}
