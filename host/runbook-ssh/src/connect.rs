//! Turns an [`Endpoint`] into a [`RusshTransport`]. It tries each address, passes through jump hosts, checks the host
//! key, and logs in.
//!
//! Each host has its own connection to its jump host, so a large transfer of one host can't delay the other hosts that
//! use the same jump host.

mod endpoint;
mod error;
mod options;
mod proxy;
mod quick_ack;
mod route;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use russh::client::{self, Handle};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};

use crate::auth::attempts::{FirstRequest, LoginFailure, authenticate};
use crate::client::{ClientHandler, RusshTransport, SessionEvents, SshConnection};
use crate::config::FileError;
use crate::connect::route::{Route, RouteKind, host_query, route};
use crate::host_key::{HostKeyError, HostKeyPolicy, read_known_hosts};

pub use endpoint::{Endpoint, LaterAddresses};
pub use error::{ConnectError, FailureReason};
pub use options::ConnectOptions;

/// The longest chain of jump hosts. A longer one is assumed to be a loop.
const MAX_JUMPS: usize = 8;
/// The time without traffic in either direction after which a connection counts as lost. This catches a peer that
/// vanished while our own data couldn't be sent. It is extended if keepalives are rarer.
const INACTIVITY: Duration = Duration::from_secs(180);
/// The number of handshakes to try if the server hangs up early, which happens when it is busy (`MaxStartups`) or still
/// starting.
const HANDSHAKE_ATTEMPTS: u32 = 4;
/// The number of reconnects if the server times out while the user is typing (`LoginGraceTime`).
const LATE_RECONNECTS: u32 = 3;
/// The pause before the next handshake. It is multiplied by the number of the attempt.
const HANDSHAKE_PAUSE: Duration = Duration::from_millis(300);
/// The number of characters that are shown of the banners of one connection.
const MAX_BANNER_CHARS: usize = 4096;

/// Connects to a host and logs in.
///
/// The addresses are tried in order, until a server proves with its host key that it is the right host. Other servers
/// are skipped, and are reported if no address works. If the right host refuses the login, its other addresses aren't
/// tried.
///
/// # Errors
///
/// Returns the failure at each address. No command has been run.
pub async fn connect(endpoint: &Endpoint, options: &ConnectOptions) -> Result<RusshTransport, ConnectError> {
    let link = Dialer { options }.link(endpoint, 0).await?;
    Ok(RusshTransport::new(link))
}

struct Dialer<'a> {
    options: &'a ConnectOptions,
}

/// The reason why one handshake failed.
enum HandshakeError {
    /// The server hung up before it showed a host key.
    HungUp(String),
    /// The server showed a key other than the pinned one. It may have further keys.
    OtherKey(String),
    Reason(FailureReason),
}

impl Dialer<'_> {
    /// Connects to a host through its jump hosts, and logs in. The future is boxed because the function is recursive.
    fn link<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        depth: usize,
    ) -> BoxFuture<'a, Result<Arc<SshConnection>, ConnectError>> {
        async move {
            if depth > MAX_JUMPS {
                let text = format!("more than {MAX_JUMPS} jump hosts, one behind the other: do they go in a circle?");
                return Err(ConnectError::setup(endpoint, FailureReason::Setup(text)));
            }
            if endpoint.addresses.is_empty() {
                let text = "it has no address".to_owned();
                return Err(ConnectError::setup(endpoint, FailureReason::Setup(text)));
            }
            let mut failed = ConnectError { host: endpoint.name.clone(), attempts: Vec::new(), notes: Vec::new() };
            for address in &endpoint.addresses {
                let query = host_query(endpoint, address);
                let Self { options } = self;
                let found = options.resolver.get(&query, &options.ssh_config, &options.local).await;
                let found = found.map_err(|error| FailureReason::Setup(error.to_string()));
                let route = match found.and_then(|found| route(endpoint, address, &query, &found, options)) {
                    Ok(route) => route,
                    Err(reason) => {
                        let stop = matches!(reason, FailureReason::Setup(_));
                        failed.attempts.push((String::new(), reason));
                        if stop {
                            break;
                        }
                        continue;
                    }
                };
                match self.dial(endpoint, address, &route, depth).await {
                    Ok(link) => return Ok(Arc::new(link)),
                    Err(reason) => {
                        options.resolver.forget(&query);
                        let stop = matches!(reason, FailureReason::Auth(_) | FailureReason::File { .. });
                        failed.attempts.push((route.place(), reason));
                        if stop {
                            break;
                        }
                    }
                }
            }
            Err(failed)
        }
        .boxed()
    }

    async fn dial(
        &self,
        endpoint: &Endpoint,
        address: &str,
        route: &Route,
        depth: usize,
    ) -> Result<SshConnection, FailureReason> {
        let known = read_known_hosts(&route.known_hosts, route.revoked.as_deref(), &route.names);
        let known = known.map_err(|FileError { path, error }| FailureReason::File { path, error })?;
        let expected = Arc::new(HostKeyPolicy {
            known,
            names: route.names.clone(),
            pin: endpoint.same_key.as_ref().or(endpoint.host_key.as_ref()).cloned(),
            shown_before: endpoint.same_key.is_some(),
            entry: route.entry.clone(),
            file: route
                .known_hosts
                .first()
                .cloned()
                .unwrap_or_else(|| self.options.local.home.join(".ssh/known_hosts")),
        });

        let via = match &route.kind {
            RouteKind::Jump(jump) => {
                Some(self.link(jump, depth + 1).await.map_err(|e| FailureReason::Jump(Box::new(e)))?)
            }
            RouteKind::Direct { .. } | RouteKind::Command(_) => None,
        };

        let (prompts, keyring) = (&*self.options.prompts, &*self.options.keyring);
        let (mut first, mut late) = (FirstRequest::Key, 0);
        let (handle, events) = loop {
            let (mut handle, events) = self.handshake_with_retries(route, via.as_deref(), &expected).await?;
            match authenticate(&mut handle, &events, &route.login, prompts, keyring, first).await {
                Ok(()) => break (handle, events),
                Err(LoginFailure { was_late: true, .. }) if late < LATE_RECONNECTS => late += 1,
                // Some servers use no keys at all, and disconnect when they are offered one.
                Err(LoginFailure { hung_up_unasked: true, .. }) if first == FirstRequest::Key => {
                    first = FirstRequest::Nothing
                }
                Err(refused) => return Err(refused.error.into()),
            }
        };

        let label = format!("{} ({})", endpoint.name, route.place());
        let environment = route.environment.clone();
        let forwards_agent = route.forwarded_agent.is_some();
        Ok(SshConnection { handle, events, label, address: address.to_owned(), via, environment, forwards_agent })
    }

    /// Opens a stream to the server, and completes the key exchange and the host key check, with retries.
    async fn handshake_with_retries(
        &self,
        route: &Route,
        via: Option<&SshConnection>,
        expected: &Arc<HostKeyPolicy>,
    ) -> Result<(Handle<ClientHandler>, Arc<SessionEvents>), FailureReason> {
        let mut shown: Vec<String> = Vec::new();
        let mut except: Vec<String> = Vec::new();
        let mut attempt = 1;
        loop {
            let failed = match (via, &route.kind) {
                (Some(link), _) => {
                    self.handshake(route, stream::forwarded(route, link).await?, expected, &except).await
                }
                (None, RouteKind::Command(command)) => {
                    let broken = |error: String| FailureReason::Proxy { command: command.clone(), error };
                    let (stream, said) = proxy::start(command).map_err(|error| broken(error.to_string()))?;
                    match self.handshake(route, stream, expected, &except).await {
                        // A proxy command that hung up isn't retried. Its error output is the best explanation.
                        Err(HandshakeError::HungUp(error)) => {
                            let said = said.text().await;
                            return Err(broken(if said.is_empty() { error } else { said }));
                        }
                        other => other,
                    }
                }
                (None, _) => self.handshake(route, stream::direct(route).await?, expected, &except).await,
            };
            match failed {
                Ok(found) => return Ok(found),
                Err(HandshakeError::HungUp(_)) if attempt < HANDSHAKE_ATTEMPTS => {
                    sleep(HANDSHAKE_PAUSE * attempt).await;
                    attempt += 1;
                }
                Err(HandshakeError::HungUp(error)) => {
                    let text = format!(
                        "the server hung up before the login, {attempt} times: {error}; see its log. After refused \
                         logins, OpenSSH does that for up to ten minutes (PerSourcePenalties)"
                    );
                    return Err(FailureReason::Handshake(text));
                }
                Err(HandshakeError::OtherKey(key)) => {
                    // A server only shows one of its keys in each handshake. So ask for each of the other key types in
                    // turn.
                    let kind = key.split(' ').next().unwrap_or_default().to_owned();
                    shown.push(key);
                    if except.contains(&kind) {
                        return Err(pinned(expected, shown));
                    }
                    except.push(kind);
                }
                Err(HandshakeError::Reason(FailureReason::Handshake(_))) if !shown.is_empty() => {
                    return Err(pinned(expected, shown));
                }
                Err(HandshakeError::Reason(reason)) => return Err(reason),
            }
        }
    }

    async fn handshake<S>(
        &self,
        route: &Route,
        stream: S,
        expected: &Arc<HostKeyPolicy>,
        except: &[String],
    ) -> Result<(Handle<ClientHandler>, Arc<SessionEvents>), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let preferred = expected.preferred(except);
        if preferred.key.is_empty() {
            return Err(HandshakeError::Reason(FailureReason::Handshake("no type of host key is left".to_owned())));
        }

        let mut config = client::Config::default();
        config.preferred = preferred;
        config.nodelay = true;
        config.keepalive_interval = route.keepalive;
        config.keepalive_max = route.keepalive_max;
        config.inactivity_timeout = inactivity(route);

        let events = Arc::new(SessionEvents::default());
        let agent = route.forwarded_agent.clone();
        let (prompts, place) = (Arc::clone(&self.options.prompts), route.place());
        let client = ClientHandler {
            expected: Arc::clone(expected),
            events: Arc::clone(&events),
            agent,
            show_banner: Box::new(move |text| prompts.banner(&place, text)),
            banner_room: MAX_BANNER_CHARS,
        };
        let error = match timeout(route.timeout, client::connect_stream(Arc::new(config), stream, client)).await {
            Ok(Ok(handle)) => return Ok((handle, events)),
            Ok(Err(error)) => error,
            Err(_) => {
                let reason = FailureReason::Silent { doing: "to the SSH greeting", after: route.timeout };
                return Err(HandshakeError::Reason(reason));
            }
        };

        Err(match (events.refusal(), error) {
            (Some(HostKeyError::Pinned { mut shown, .. }), _) if shown.len() == 1 => {
                HandshakeError::OtherKey(shown.remove(0))
            }
            (Some(refusal), _) => HandshakeError::Reason(refusal.into()),
            (None, error @ (russh::Error::HUP | russh::Error::Disconnect | russh::Error::IO(_))) => {
                HandshakeError::HungUp(error.to_string())
            }
            (None, error @ russh::Error::Version) => HandshakeError::Reason(FailureReason::Handshake(format!(
                "it does not speak SSH 2: {error}; is this the right port?"
            ))),
            (None, error) => {
                HandshakeError::Reason(FailureReason::Handshake(format!("no agreement with the server: {error}")))
            }
        })
    }
}

fn pinned(expected: &HostKeyPolicy, shown: Vec<String>) -> FailureReason {
    let pin = expected.pin.clone().unwrap_or_default();
    match expected.shown_before {
        true => HostKeyError::NotTheSame { shown, before: pin }.into(),
        false => HostKeyError::Pinned { shown, pin }.into(),
    }
}

/// Returns the inactivity timeout. It is never shorter than keepalives need to fail. `None` if keepalives never end the
/// connection.
fn inactivity(route: &Route) -> Option<Duration> {
    let rounds = u32::try_from(route.keepalive_max).unwrap_or(u32::MAX).saturating_add(2);
    let keepalive = route.keepalive.filter(|_| route.keepalive_max > 0);
    keepalive.map(|every| every.saturating_mul(rounds).max(INACTIVITY))
}
