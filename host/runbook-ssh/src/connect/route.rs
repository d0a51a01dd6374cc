//! Works out how to dial one address of a host. The inventory's settings win over ssh_config, which wins over the
//! defaults. Nothing here connects.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use crate::auth::Login;
use crate::config::{AddressFamily, HostConfig, HostQuery, JumpSpec, Proxy, TokenError, Tokens, expand};
use crate::connect::endpoint::Endpoint;
use crate::connect::error::FailureReason;
use crate::connect::options::ConnectOptions;
use crate::known_hosts::HostNames;

/// The key files in `~/.ssh` that OpenSSH tries if none is named.
const DEFAULT_KEYS: [&str; 5] = ["id_ed25519", "id_ecdsa", "id_rsa", "id_ed25519_sk", "id_ecdsa_sk"];

/// One address of a host, with all settings that are needed to dial it.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    /// The name or IP address to connect to.
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) login: Login,
    pub(crate) names: HostNames,
    /// The host field for a new known_hosts line.
    pub(crate) entry: String,
    pub(crate) known_hosts: Vec<PathBuf>,
    /// The file of revoked host keys.
    pub(crate) revoked: Option<PathBuf>,
    pub(crate) kind: RouteKind,
    pub(crate) timeout: Duration,
    pub(crate) keepalive: Option<Duration>,
    /// The number of unanswered keepalives after which the connection counts as lost. Zero means never.
    pub(crate) keepalive_max: usize,
    /// The variables to set for every command.
    pub(crate) environment: Vec<(String, String)>,
    /// The socket of the agent that the host may use.
    pub(crate) forwarded_agent: Option<PathBuf>,
}

/// The way in which a host is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RouteKind {
    /// A direct TCP connection, with this address family and local bind address.
    Direct { family: AddressFamily, from: Option<String> },
    /// A connection through a jump host.
    Jump(Box<Endpoint>),
    /// A connection through the standard input and output of a command.
    Command(String),
}

impl Route {
    /// Formats the destination, such as "ubuntu@10.0.0.1:22".
    pub(crate) fn place(&self) -> String {
        place(&self.login.user, &self.host, self.port)
    }
}

fn place(user: &str, host: &str, port: u16) -> String {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    format!("{user}@{host}:{port}")
}

/// Returns the ssh_config query for an address of the endpoint. The name in the inventory isn't used, because ssh
/// doesn't know it.
pub(crate) fn host_query(endpoint: &Endpoint, address: &str) -> HostQuery {
    let later = &endpoint.later;
    let typed = if later.addresses.iter().any(|a| a == address) { &later.first } else { address };
    HostQuery { typed: bare(typed).to_owned(), user: endpoint.user.clone(), port: endpoint.port }
}

/// Turns "[fe80::1]" into "fe80::1".
fn bare(address: &str) -> &str {
    address.strip_circumfix('[', ']').unwrap_or(address)
}

/// True if a host name or IP address has no characters that a shell would interpret.
fn is_plain(address: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | ':' | '-' | '_' | '%');
    !address.is_empty() && !address.starts_with('-') && address.chars().all(plain)
}

/// Returns the route to one of the endpoint's addresses. `found` is the result of looking up `query` in ssh_config.
///
/// # Errors
///
/// Fails on an unsupported setting, and names its line. [`FailureReason::Proxy`] means that only this address is
/// affected.
pub(crate) fn route(
    endpoint: &Endpoint,
    address: &str,
    query: &HostQuery,
    found: &HostConfig,
    options: &ConnectOptions,
) -> Result<Route, FailureReason> {
    let moved;
    let found = if endpoint.later.addresses.iter().any(|a| a == address) {
        let (before, now) = (found.host_name.as_str(), bare(address));
        // A proxy command without %h would silently connect to the old address. With %h, a shell reads the new one, so
        // it must be plain.
        if before != now
            && endpoint.jump.is_none()
            && let Proxy::Command(command) = &found.proxy
            && !(command.replace("%%", "").contains("%h") && is_plain(now))
        {
            let error = format!("it leads to {before}, not to the new address {now}; with %h it leads to both");
            return Err(FailureReason::Proxy { command: command.clone(), error });
        }
        moved = HostConfig { host_name: now.to_owned(), ..found.clone() };
        &moved
    } else {
        found
    };

    let HostConfig { host_name: host, port, .. } = found;
    let pinned = endpoint.host_key.is_some() || endpoint.same_key.is_some();
    if let Some(problem) = found.known_hosts_command.as_ref().filter(|_| !pinned) {
        return Err(FailureReason::Setup(problem.clone()));
    }

    let tokens = Tokens {
        local: &options.local,
        host,
        typed: &query.typed,
        user: &found.user,
        port: *port,
        alias: found.host_key_alias.as_deref(),
    };

    // A path from the inventory may contain a literal `%`.
    let own = |file: &PathBuf| {
        let home = |rest| options.local.home.join(rest);
        let plain = || file.strip_prefix("~").map_or_else(|_| file.clone(), home);
        expand(&file.to_string_lossy(), &tokens).map_or_else(|_| plain(), PathBuf::from)
    };

    let usual = |files: &Option<Vec<PathBuf>>, usual: &Vec<PathBuf>| files.clone().unwrap_or_else(|| usual.clone());
    let known_hosts = endpoint.known_hosts.iter().map(own);
    let known_hosts = known_hosts.chain(usual(&found.user_known_hosts, &options.known_hosts));
    let keepalive = found.server_alive_interval.unwrap_or(options.keepalive);

    Ok(Route {
        login: login(endpoint, found, endpoint.identity_file.as_ref().map(own), options),
        names: names(endpoint, query, found),
        entry: found.host_key_alias.clone().unwrap_or_else(|| with_port(host, *port)),
        known_hosts: known_hosts.chain(usual(&found.global_known_hosts, &options.global_known_hosts)).collect(),
        revoked: found.revoked_host_keys.clone(),
        kind: route_kind(endpoint, found, &tokens).map_err(|error| FailureReason::Setup(error.to_string()))?,
        timeout: found.connect_timeout.unwrap_or(options.connect_timeout),
        keepalive: Some(keepalive).filter(|every| !every.is_zero()),
        keepalive_max: found.server_alive_count_max,
        environment: found.set_env.clone(),
        forwarded_agent: found.forward_agent.as_deref().and_then(|agent| socket(agent, options)),
        host: host.clone(),
        port: *port,
    })
}

/// Resolves the value of `IdentityAgent` or `ForwardAgent` to the path of a socket.
fn socket(named: &str, options: &ConnectOptions) -> Option<PathBuf> {
    match named.strip_prefix('$') {
        _ if named.eq_ignore_ascii_case("none") => None,
        _ if ["SSH_AUTH_SOCK", "yes", "true"].contains(&named) => options.agent.clone(),
        Some(variable) => std::env::var_os(variable).filter(|socket| !socket.is_empty()).map(PathBuf::from),
        None => Some(PathBuf::from(named)),
    }
}

fn login(endpoint: &Endpoint, found: &HostConfig, own: Option<PathBuf>, options: &ConnectOptions) -> Login {
    let configured = found.identity_files.iter().flatten().cloned();
    let mut seen = BTreeSet::new();
    let files = own.into_iter().chain(configured).filter(|f| seen.insert(f.clone())).collect();
    Login {
        user: found.user.clone(),
        host: place(&found.user, &found.host_name, found.port),
        files,
        certificates: found.certificate_files.clone(),
        // Any `IdentityFile` disables the default keys, even `IdentityFile none`.
        defaults: match &found.identity_files {
            Some(_) => Vec::new(),
            None => DEFAULT_KEYS.iter().map(|k| options.local.home.join(".ssh").join(k)).collect(),
        },
        identities_only: found.identities_only,
        agent: match &found.identity_agent {
            Some(agent) => socket(agent, options),
            None => options.agent.clone(),
        },
        keys: found.keys,
        passwords: found.passwords,
        questions: found.questions,
        quiet: found.batch,
        password: endpoint.password.clone(),
    }
}

/// Returns the names under which the host's key is looked up.
///
/// ssh uses one name: the `HostKeyAlias`, or else the host that it connects to. Other names of the same machine can
/// make a key known, but never make it count as changed. These are the address without its port (as in OpenSSH), the
/// name in the inventory, and the other addresses. With an alias, addresses are ignored, because they may be those of a
/// tunnel.
fn names(endpoint: &Endpoint, query: &HostQuery, found: &HostConfig) -> HostNames {
    let (host, port) = (&found.host_name, found.port);
    let is_address =
        endpoint.name == *host || endpoint.name == query.typed || endpoint.addresses.contains(&endpoint.name);
    let mut also = Vec::new();
    if !is_address {
        also.extend([with_port(&endpoint.name, port), endpoint.name.clone()]);
    }
    if let Some(alias) = &found.host_key_alias {
        return HostNames { groups: vec![vec![alias.clone()]], also };
    }
    also.extend([host.clone(), with_port(&query.typed, port)]);
    also.extend(endpoint.addresses.iter().map(|a| with_port(a, port)));
    HostNames { groups: vec![vec![with_port(host, port)]], also }
}

fn with_port(host: &str, port: u16) -> String {
    if port == 22 { host.to_owned() } else { format!("[{host}]:{port}") }
}

/// Chooses the inventory's jump host if there is one, and otherwise follows ssh_config.
fn route_kind(endpoint: &Endpoint, found: &HostConfig, tokens: &Tokens<'_>) -> Result<RouteKind, TokenError> {
    if let Some(jump) = &endpoint.jump {
        return Ok(RouteKind::Jump(jump.clone()));
    }
    let through = |before: Option<Box<Endpoint>>, spec: &JumpSpec| {
        Some(Box::new(Endpoint {
            name: spec.host.clone(),
            addresses: vec![spec.host.clone()],
            port: spec.port,
            user: spec.user.clone(),
            jump: before,
            ..Endpoint::default()
        }))
    };
    let direct = RouteKind::Direct { family: found.family, from: found.bind_address.clone() };
    Ok(match &found.proxy {
        Proxy::None => direct,
        Proxy::Command(command) => RouteKind::Command(tokens.percent(command)?),
        Proxy::Jump(specs) => specs.iter().fold(None, through).map_or(direct, RouteKind::Jump),
    })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
