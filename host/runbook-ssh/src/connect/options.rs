//! The connection settings that apply to all hosts.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::auth::{Keyring, NoPrompts, Prompts};
use crate::config::{ConfigResolver, LocalUser, system_user};

/// The connection settings that apply to all hosts.
#[derive(Clone)]
pub struct ConnectOptions {
    /// The user who runs the program.
    pub local: LocalUser,
    /// The ssh_config files, in order. A missing file counts as empty.
    pub ssh_config: Vec<PathBuf>,
    /// The user's known_hosts files, unless ssh_config names others.
    pub known_hosts: Vec<PathBuf>,
    /// The system's known_hosts files, unless ssh_config names others.
    pub global_known_hosts: Vec<PathBuf>,
    /// The path of the agent's socket.
    pub agent: Option<PathBuf>,
    /// The time limit for connecting to one address, and again for the key exchange. ssh_config can override it.
    pub connect_timeout: Duration,
    /// The interval of keepalive messages, unless `ServerAliveInterval` is set. Zero disables them.
    pub keepalive: Duration,
    /// Asks the user for passphrases, passwords and codes.
    pub prompts: Arc<dyn Prompts>,
    /// The cache of decrypted keys and typed passwords.
    pub keyring: Arc<Keyring>,
    /// Resolves and caches the ssh_config settings of each host.
    pub resolver: Arc<ConfigResolver>,
}

impl fmt::Debug for ConnectOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectOptions").field("local", &self.local).finish_non_exhaustive()
    }
}

impl ConnectOptions {
    /// Returns the options that the user's ssh would use: the user's files, the system's files, and the agent from the
    /// environment.
    pub fn from_env(prompts: Arc<dyn Prompts>) -> Self {
        let agent = std::env::var_os("SSH_AUTH_SOCK").filter(|s| !s.is_empty()).map(PathBuf::from);
        let system = |name: &str| PathBuf::from("/etc/ssh").join(name);
        let mut options = Self::bare(local_user());
        options.ssh_config.push(system("ssh_config"));
        options.global_known_hosts = vec![system("ssh_known_hosts"), system("ssh_known_hosts2")];
        Self { agent, prompts, ..options }
    }

    /// Returns options that only use the files in the home directory, without an agent, system files or prompts.
    pub fn bare(local: LocalUser) -> Self {
        let ssh = local.home.join(".ssh");
        Self {
            ssh_config: vec![ssh.join("config")],
            known_hosts: vec![ssh.join("known_hosts"), ssh.join("known_hosts2")],
            global_known_hosts: Vec::new(),
            agent: None,
            connect_timeout: Duration::from_secs(10),
            keepalive: Duration::from_secs(15),
            prompts: Arc::new(NoPrompts),
            keyring: Arc::new(Keyring::default()),
            resolver: Arc::new(ConfigResolver::of(Some("ssh"))),
            local,
        }
    }
}

/// Returns the user who runs the program. The home directory comes from the environment. The name comes from the user
/// database, because `su` doesn't change `$USER`.
fn local_user() -> LocalUser {
    let home = std::env::var_os("HOME").map_or_else(|| PathBuf::from("/"), PathBuf::from);
    let named = || ["USER", "LOGNAME"].iter().find_map(|v| std::env::var(v).ok()).filter(|u| !u.is_empty());
    let user = system_user().map(|(name, _)| name).or_else(named);
    LocalUser { home, user: user.unwrap_or_else(|| "root".to_owned()) }
}
