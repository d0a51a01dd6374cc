//! The raw settings of one host, and their conversion into a typed [`HostConfig`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use crate::config::error::ConfigError;
use crate::config::jump::{self, JumpSpec};
use crate::config::tokens::{Tokens, expand};
use crate::config::words::time;
use crate::config::{HostQuery, LocalUser, SshConfig, keywords};

/// The keywords and values that apply to one host.
#[derive(Debug, Clone, Default)]
pub struct Settings(BTreeMap<String, Vec<String>>);

impl Settings {
    /// Returns the first value of a keyword.
    pub(super) fn one(&self, keyword: &str) -> Option<&str> {
        self.0.get(keyword)?.first().map(String::as_str)
    }

    pub(super) fn all(&self, keyword: &str) -> &[String] {
        self.0.get(keyword).map(Vec::as_slice).unwrap_or_default()
    }

    /// Sets a keyword unless it is already set.
    pub(super) fn first(&mut self, keyword: &str, values: &[String]) {
        self.0.entry(keyword.to_owned()).or_insert_with(|| values.to_vec());
    }

    pub(super) fn replace(&mut self, keyword: &str, values: Vec<String>) {
        self.0.insert(keyword.to_owned(), values);
    }

    pub(super) fn remove(&mut self, keyword: &str) {
        self.0.remove(keyword);
    }

    /// Adds values to a keyword, without duplicates.
    pub(super) fn gather(&mut self, keyword: &str, values: &[String]) {
        let known = self.0.entry(keyword.to_owned()).or_default();
        for value in values {
            if !known.contains(value) {
                known.push(value.clone());
            }
        }
    }

    /// Applies a line that matches the host. For most keywords the first line wins, but some accumulate their values.
    pub(super) fn take(&mut self, keyword: &str, values: &[String]) {
        match keyword {
            "identityfile" | "identityfile2" => self.gather("identityfile", values),
            "certificatefile" => self.gather(keyword, values),
            // The first of these two keywords disables the other, except that `ProxyJump none` doesn't disable a
            // `ProxyCommand`.
            "proxyjump" if self.0.contains_key("proxycommand") => {}
            "proxycommand" if self.one("proxyjump").is_some_and(|way| !way.eq_ignore_ascii_case("none")) => {}
            "proxyjump" => self.first(keyword, &values[..1]),
            // ssh treats "none" as unset here, so a later line still counts.
            "connecttimeout" if values.iter().any(|value| value == "none") => {}
            _ => self.first(keyword, values),
        }
    }

    fn is(&self, keyword: &str, default: bool) -> bool {
        self.one(keyword)
            .map_or(default, |value| !value.eq_ignore_ascii_case("no") && !value.eq_ignore_ascii_case("false"))
    }
}

/// The proxy through which a host is reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Proxy {
    /// A direct connection.
    #[default]
    None,
    /// A chain of jump hosts. The first one is dialled first.
    Jump(Vec<JumpSpec>),
    /// A shell command whose input and output are the connection. Its tokens are expanded later, because the host may
    /// get another address.
    Command(String),
}

/// The address family that a host name may resolve to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum AddressFamily {
    #[default]
    Any,
    V4,
    V6,
}

/// The configuration that ssh would use for one host. Tokens, `~` and variables are expanded, except in a
/// `ProxyCommand`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostConfig {
    /// The name or address to connect to.
    pub host_name: String,
    /// The login name.
    pub user: String,
    /// The TCP port.
    pub port: u16,
    /// All values of `IdentityFile`. `None` means ssh's default key files.
    pub identity_files: Option<Vec<PathBuf>>,
    /// All values of `CertificateFile`.
    pub certificate_files: Vec<PathBuf>,
    /// The value of `IdentitiesOnly`.
    pub identities_only: bool,
    /// The value of `IdentityAgent`: "none", "SSH_AUTH_SOCK", "$VARIABLE" or a path.
    pub identity_agent: Option<String>,
    /// The value of `ProxyJump` or `ProxyCommand`.
    pub proxy: Proxy,
    /// The files of `UserKnownHostsFile`. `None` means the default files.
    pub user_known_hosts: Option<Vec<PathBuf>>,
    /// The files of `GlobalKnownHostsFile`. `None` means the default files.
    pub global_known_hosts: Option<Vec<PathBuf>>,
    /// The file of `RevokedHostKeys`.
    pub revoked_host_keys: Option<PathBuf>,
    /// The error message for a `KnownHostsCommand`, if there is one. Such a command is never run.
    pub known_hosts_command: Option<String>,
    /// The value of `HostKeyAlias`.
    pub host_key_alias: Option<String>,
    /// The value of `ConnectTimeout`.
    pub connect_timeout: Option<Duration>,
    /// The value of `ServerAliveInterval`, unless it is zero.
    pub server_alive_interval: Option<Duration>,
    /// The value of `ServerAliveCountMax`. Zero means that the connection never counts as lost.
    pub server_alive_count_max: usize,
    pub(crate) family: AddressFamily,
    /// The value of `BindAddress`.
    pub bind_address: Option<String>,
    /// The value of `ForwardAgent`: "yes", "$VARIABLE" or a path.
    pub forward_agent: Option<String>,
    /// The variables of `SetEnv`.
    pub set_env: Vec<(String, String)>,
    /// The value of `PubkeyAuthentication`.
    pub keys: bool,
    /// The value of `PasswordAuthentication`.
    pub passwords: bool,
    /// The value of `KbdInteractiveAuthentication`.
    pub questions: bool,
    /// The value of `BatchMode`, which forbids prompts.
    pub batch: bool,
}

impl HostConfig {
    /// Converts the raw settings that the lines of `config` gave.
    ///
    /// # Errors
    ///
    /// Fails on an unsupported setting, and names its file and line.
    pub(super) fn new(
        found: &Settings,
        config: &SshConfig,
        query: &HostQuery,
        local: &LocalUser,
    ) -> Result<Self, ConfigError> {
        let text = |keyword: &str| found.one(keyword).filter(|value| !value.eq_ignore_ascii_case("none"));
        let host_name = found.one("hostname").unwrap_or(&query.typed).to_owned();
        let user = found.one("user").unwrap_or(&local.user).to_owned();
        let port = found.one("port").and_then(keywords::port).unwrap_or(22);
        let alias = found.one("hostkeyalias").map(str::to_ascii_lowercase);
        let tokens =
            Tokens { local, host: &host_name, typed: &query.typed, user: &user, port, alias: alias.as_deref() };
        let at = |keyword: &str, value: &str, reason: String| ConfigError::Unsupported {
            place: config.place(keyword, value),
            reason,
        };

        let path = |keyword: &str, value: &str| {
            expand(value, &tokens).map(PathBuf::from).map_err(|why| at(keyword, value, format!("{value}: {why}")))
        };
        let paths = |keyword: &str| -> Result<Vec<PathBuf>, ConfigError> {
            let named = found.all(keyword).iter().filter(|value| !value.eq_ignore_ascii_case("none"));
            named.map(|value| path(keyword, value)).collect()
        };

        let given = |keyword: &str| found.0.contains_key(keyword).then(|| paths(keyword)).transpose();

        let proxy = match (text("proxyjump"), text("proxycommand")) {
            (Some(jumps), _) => {
                let mut specs = jump::parse(jumps).unwrap_or_default();
                for spec in &mut specs {
                    let fill = |text: &str| {
                        tokens.percent(text).map_err(|why| at("proxyjump", jumps, format!("{text}: {why}")))
                    };
                    spec.host = fill(&spec.host)?;
                    spec.user = spec.user.as_deref().map(fill).transpose()?;
                }
                if specs.is_empty() { Proxy::None } else { Proxy::Jump(specs) }
            }
            (None, Some(command)) => {
                if found.is("proxyusefdpass", false) {
                    let why =
                        "ProxyUseFdpass is not supported: use ProxyJump, or a ProxyCommand that carries the connection";
                    return Err(at("proxyusefdpass", "yes", why.to_owned()));
                }
                let fill = |text: &str| {
                    tokens.percent(text).map_err(|why| at("proxycommand", command, format!("{text}: {why}")))
                };
                match jump::of_command(command) {
                    Some(JumpSpec { host, user, port }) => Proxy::Jump(vec![JumpSpec {
                        host: fill(&host)?,
                        user: user.as_deref().map(fill).transpose()?,
                        port,
                    }]),
                    // The tokens are checked now, while the line is still known for the error message.
                    None => fill(command).map(|_| Proxy::Command(command.to_owned()))?,
                }
            }
            (None, None) => Proxy::None,
        };

        if let Some(interface) = text("bindinterface") {
            let why = "BindInterface is not supported: say BindAddress, with the address of that interface";
            return Err(at("bindinterface", interface, why.to_owned()));
        }

        let known_hosts_command = text("knownhostscommand").map(|command| {
            let why = "KnownHostsCommand is not asked: write the host's key into a known_hosts file, or set `host_key` \
                for the host";
            at("knownhostscommand", command, why.to_owned()).to_string()
        });

        let environment = found.all("setenv").iter().filter_map(|set| set.split_once('='));
        Ok(Self {
            identity_files: given("identityfile")?,
            certificate_files: paths("certificatefile")?,
            identities_only: found.is("identitiesonly", false),
            identity_agent: match found.one("identityagent") {
                Some(word) if word == "SSH_AUTH_SOCK" || word.eq_ignore_ascii_case("none") => Some(word.to_owned()),
                Some(variable) if variable.starts_with('$') && !variable.starts_with("${") => Some(variable.to_owned()),
                Some(socket) => Some(path("identityagent", socket)?.to_string_lossy().into_owned()),
                None => None,
            },
            proxy,
            user_known_hosts: given("userknownhostsfile")?,
            global_known_hosts: given("globalknownhostsfile")?,
            revoked_host_keys: text("revokedhostkeys").map(|file| path("revokedhostkeys", file)).transpose()?,
            known_hosts_command,
            connect_timeout: text("connecttimeout").and_then(time).filter(|limit| !limit.is_zero()),
            // `ssh -G` prints an interval even if no file sets one: zero, or 300 with `BatchMode` on Debian.
            server_alive_interval: text("serveraliveinterval")
                .and_then(time)
                .filter(|every| !every.is_zero() && config.values("serveraliveinterval").next().is_some()),
            server_alive_count_max: found.one("serveralivecountmax").and_then(|count| count.parse().ok()).unwrap_or(3),
            family: match found.one("addressfamily") {
                Some("inet") => AddressFamily::V4,
                Some("inet6") => AddressFamily::V6,
                _ => AddressFamily::Any,
            },
            bind_address: found.one("bindaddress").map(str::to_owned),
            forward_agent: found
                .is("forwardagent", false)
                .then(|| found.one("forwardagent").unwrap_or("yes").to_owned()),
            set_env: environment.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            keys: found.is("pubkeyauthentication", true),
            passwords: found.is("passwordauthentication", true),
            questions: found.is("kbdinteractiveauthentication", true),
            batch: found.is("batchmode", false),
            host_key_alias: alias,
            host_name,
            user,
            port,
        })
    }
}
