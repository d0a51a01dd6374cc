//! The login on one connection, and its attempts with public keys. `questions.rs` adds the other methods.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use russh::client::{AuthResult, Handle};
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::{HashAlg, PrivateKeyWithHashAlg};
use russh::{MethodKind, MethodSet, Signer};
use tokio::net::UnixStream;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::auth::keys::{self, KeyCandidate, KeyFile, KeySource};
use crate::auth::sign::{AgentSigner, KeySigner, ProbeSigner, SignError};
use crate::auth::unlock::KeyUnlocker;
use crate::auth::{AuthError, Keyring, Login, NoPrompts, PROMPT_TIMEOUT, Prompts};
use crate::client::{ClientHandler, SessionEvents};

/// The time limit for the server's answer to one login request.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The time limit for the agent's answer. A local agent answers at once.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The most keys that are tried. Most servers disconnect much earlier: sshd does after 6.
const MAX_ATTEMPTS: usize = 20;

/// A problem that ends all login attempts on a connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoginProblem {
    #[error("the connection was lost: {0}")]
    ConnectionLost(russh::Error),
    #[error("the server did not answer for {} s", ANSWER_TIMEOUT.as_secs())]
    NoAnswer,
    #[error("the server ended the connection after these keys (MaxAuthTries): name the right one as `identity_file`")]
    TooManyKeys,
    #[error("the server did not wait for the passphrase")]
    LatePassphrase,
    #[error("the server accepted a part of this, and wants more")]
    WantsMore,
}

/// The first authentication request that is sent to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FirstRequest {
    /// Offer a key, if one needs no passphrase. Most servers accept it, which saves a round trip.
    Key,
    /// Use the method `none`. The server then lists its methods, or accepts the login, as Tailscale's server does.
    Nothing,
}

/// A failed login, with the facts that decide whether to reconnect.
#[derive(Debug)]
pub(crate) struct LoginFailure {
    pub(crate) error: AuthError,
    /// True if the server disconnected after being offered keys, before it was asked which methods it accepts.
    pub(crate) hung_up_unasked: bool,
    /// True if the server had disconnected by the time that the user answered. The answer is kept for the next
    /// connection.
    pub(crate) was_late: bool,
}

/// Logs in on a connection whose host key has been accepted.
#[expect(clippy::result_large_err, reason = "it happens once for each connection")]
pub(crate) async fn authenticate(
    handle: &mut Handle<ClientHandler>,
    events: &SessionEvents,
    login: &Login,
    prompts: &dyn Prompts,
    keyring: &Keyring,
    first: FirstRequest,
) -> Result<(), LoginFailure> {
    let report = AuthError {
        user: login.user.clone(),
        tried: Vec::new(),
        unusable: Vec::new(),
        accepts: Vec::new(),
        problem: None,
    };

    let prompts: &dyn Prompts = if login.quiet { &NoPrompts } else { prompts };
    let mut attempts = LoginSession {
        handle,
        events,
        login,
        prompts,
        keyring,
        report,
        agent: None,
        rsa: None,
        asked: false,
        partial_success_seen: false,
        was_late: false,
    };

    match attempts.all(first).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(attempts.refused(None)),
        Err(problem) => Err(attempts.refused(Some(problem.to_string()))),
    }
}

/// The state of the login on one connection. Its methods return true once the login has succeeded, and an error ends
/// all attempts.
pub(super) struct LoginSession<'a> {
    pub(super) handle: &'a mut Handle<ClientHandler>,
    events: &'a SessionEvents,
    pub(super) login: &'a Login,
    pub(super) prompts: &'a dyn Prompts,
    pub(super) keyring: &'a Keyring,
    pub(super) report: AuthError,
    agent: Option<Agent>,
    /// The best hash for RSA signatures, once the server has been asked for it.
    rsa: Option<Option<HashAlg>>,
    /// True if the server has been asked which methods it accepts.
    asked: bool,
    /// True if the server has accepted one credential, and wants another.
    pub(super) partial_success_seen: bool,
    /// True if the server had disconnected by the time that the user answered.
    pub(super) was_late: bool,
}

impl LoginSession<'_> {
    fn refused(self, problem: Option<String>) -> LoginFailure {
        let hung_up_unasked = !self.asked && self.handle.is_closed();
        LoginFailure { error: AuthError { problem, ..self.report }, hung_up_unasked, was_late: self.was_late }
    }

    async fn all(&mut self, first: FirstRequest) -> Result<bool, LoginProblem> {
        let in_by_key = match self.login.keys {
            true => self.keys(first).await?,
            false => self.query_methods().await?,
        };
        Ok(in_by_key || self.other_methods().await?)
    }

    async fn keys(&mut self, first: FirstRequest) -> Result<bool, LoginProblem> {
        // A key file that is named explicitly is tried before the agent is even contacted.
        let mut candidates: VecDeque<KeyCandidate> = match first {
            FirstRequest::Key => keys::own(self.login).into(),
            FirstRequest::Nothing => VecDeque::new(),
        };

        let mut gathered = first == FirstRequest::Key && candidates.is_empty();
        if gathered {
            candidates = self.candidates().await.into();
        }

        if !candidates.front().is_some_and(KeyCandidate::needs_no_passphrase) {
            if self.query_methods().await? {
                return Ok(true);
            }
            if self.report.accepts.is_empty() || !self.report.takes_keys() {
                return Ok(false);
            }
        }

        let mut tried: Vec<KeyCandidate> = Vec::new();
        while tried.len() < MAX_ATTEMPTS {
            if candidates.is_empty() && !gathered {
                gathered = true;
                let rest = self.candidates().await.into_iter();
                candidates.extend(rest.filter(|c| !tried.iter().any(|known| known.is_same(c))));
            }
            let Some(candidate) = candidates.pop_front() else { break };
            if self.try_one(&candidate).await? {
                return Ok(true);
            }
            tried.push(candidate);
            if self.handle.is_closed() {
                return Err(LoginProblem::TooManyKeys);
            }
            if self.partial_success_seen || !self.report.takes_keys() {
                break;
            }
        }
        if self.asked || self.partial_success_seen { Ok(false) } else { self.query_methods().await }
    }

    /// Asks which methods the server accepts. sshd doesn't count this as an attempt if it comes first.
    async fn query_methods(&mut self) -> Result<bool, LoginProblem> {
        self.asked = true;
        match answer(ANSWER_TIMEOUT, self.events, self.handle.authenticate_none(&self.login.user)).await {
            Ok(Ok(result)) => Ok(self.take(&result)),
            Ok(Err(e)) => Err(LoginProblem::ConnectionLost(e)),
            Err(_) => Err(LoginProblem::NoAnswer),
        }
    }

    async fn candidates(&mut self) -> Vec<KeyCandidate> {
        let agent = connect_agent(self.login, &mut self.report).await;
        let (agent, identities) = agent.unzip();
        self.agent = agent;
        keys::gather(self.login, identities, &mut self.report.unusable)
    }

    async fn try_one(&mut self, candidate: &KeyCandidate) -> Result<bool, LoginProblem> {
        let hash = if candidate.public.algorithm().is_rsa() {
            match rsa_hash(self.handle, &mut self.rsa).await {
                Some(hash) => Some(hash),
                None => {
                    let reason = format!("{} (the server takes RSA keys with SHA-1 only)", candidate.description);
                    self.report.unusable.push(reason);
                    return Ok(false);
                }
            }
        } else {
            None
        };

        let result = match &candidate.from {
            KeySource::Agent(held) => self.with_agent(candidate, held, hash).await,
            KeySource::File(path, file) => self.with_file(candidate, path, file, hash).await,
        };

        match result {
            Ok(result) => {
                if self.take(&result) {
                    return Ok(true);
                }
                if !self.partial_success_seen {
                    self.report.tried.push(candidate.description.clone());
                }
                Ok(false)
            }
            Err(KeyAttemptError::Unusable(reason)) => {
                self.report.unusable.push(format!("{} ({reason})", candidate.description));
                Ok(false)
            }
            Err(KeyAttemptError::Silent) => Err(LoginProblem::NoAnswer),
            Err(KeyAttemptError::Late) => {
                self.was_late = true;
                Err(LoginProblem::LatePassphrase)
            }
        }
    }

    /// Records the methods that the server accepts. Returns true if the login has succeeded.
    pub(super) fn take(&mut self, result: &AuthResult) -> bool {
        let AuthResult::Failure { remaining_methods, partial_success } = result else { return true };
        self.partial_success_seen |= partial_success;
        if !remaining_methods.is_empty() {
            self.report.accepts = names(remaining_methods);
        }
        false
    }

    async fn with_agent(
        &mut self,
        candidate: &KeyCandidate,
        held: &AgentIdentity,
        hash: Option<HashAlg>,
    ) -> Result<AuthResult, KeyAttemptError> {
        let Some(agent) = self.agent.as_mut() else {
            return Err(KeyAttemptError::Unusable("the agent is gone".to_owned()));
        };
        let mut signer = AgentSigner { agent, held };
        // The agent may wait for a touch or a click, so it gets as much time as a prompt.
        let signed =
            signed(self.handle, self.events, &self.login.user, candidate, hash, &mut signer, PROMPT_TIMEOUT).await?;
        signed.or_else(|why| match why {
            SignError::Lost | SignError::Wanted => Ok(hung_up()),
            SignError::Refused(reason) => Err(KeyAttemptError::Unusable(reason)),
        })
    }

    async fn with_file(
        &mut self,
        candidate: &KeyCandidate,
        path: &Path,
        file: &KeyFile,
        hash: Option<HashAlg>,
    ) -> Result<AuthResult, KeyAttemptError> {
        let user = &self.login.user;
        let private = match file {
            KeyFile::Plain(private) => Arc::clone(private),
            KeyFile::Encrypted(text) => {
                match signed(self.handle, self.events, user, candidate, hash, &mut ProbeSigner, ANSWER_TIMEOUT).await? {
                    Ok(refused) => return Ok(refused),
                    Err(SignError::Lost) => return Ok(hung_up()),
                    // The server would accept the key, so it is worth asking for the passphrase.
                    Err(SignError::Wanted | SignError::Refused(_)) => {
                        let unlock = KeyUnlocker { path, prompts: self.prompts, keyring: self.keyring };
                        let private =
                            unlock.key(text).await.map_err(|error| KeyAttemptError::Unusable(error.to_string()))?;
                        if self.handle.is_closed() {
                            return Err(KeyAttemptError::Late);
                        }
                        private
                    }
                }
            }
        };

        if candidate.certificate.is_some() {
            let signed =
                signed(self.handle, self.events, user, candidate, hash, &mut KeySigner(private), ANSWER_TIMEOUT)
                    .await?;
            return signed.or_else(|why| match why {
                SignError::Lost | SignError::Wanted => Ok(hung_up()),
                SignError::Refused(reason) => Err(KeyAttemptError::Unusable(reason)),
            });
        }

        let attempt = self.handle.authenticate_publickey(user, PrivateKeyWithHashAlg::new(private, hash));
        match answer(ANSWER_TIMEOUT, self.events, attempt).await {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(_)) if self.handle.is_closed() => Ok(hung_up()),
            Ok(Err(e)) => Err(KeyAttemptError::Unusable(format!("it cannot sign: {e}"))),
            Err(_) => Err(KeyAttemptError::Silent),
        }
    }
}

/// Offers a key or its certificate, and lets `signer` sign if the server accepts it.
async fn signed<S: Signer<Error = SignError>>(
    handle: &mut Handle<ClientHandler>,
    events: &SessionEvents,
    user: &str,
    candidate: &KeyCandidate,
    hash: Option<HashAlg>,
    signer: &mut S,
    limit: Duration,
) -> Result<Result<AuthResult, SignError>, KeyAttemptError> {
    let attempt = async {
        match &candidate.certificate {
            Some(certificate) => {
                handle.authenticate_certificate_with(user, (**certificate).clone(), hash, signer).await
            }
            None => handle.authenticate_publickey_with(user, candidate.public.clone(), hash, signer).await,
        }
    };
    answer(limit, events, attempt).await.map_err(|_| KeyAttemptError::Silent)
}

/// Waits for the server's answer. After a banner with a link, the user gets the time to open it, as Tailscale requires.
async fn answer<T>(limit: Duration, events: &SessionEvents, request: impl Future<Output = T>) -> Result<T, Elapsed> {
    let mut request = std::pin::pin!(request);
    match timeout(limit, &mut request).await {
        Err(_) if events.has_shown_link.load(Ordering::Relaxed) => timeout(PROMPT_TIMEOUT, request).await,
        answered => answered,
    }
}

fn names(methods: &MethodSet) -> Vec<String> {
    methods.iter().map(|m: &MethodKind| String::from(m)).collect()
}

/// Returns the server's best hash for RSA signatures, and caches it in `known`. `None` if the server only supports
/// SHA-1, which is never used.
async fn rsa_hash(handle: &Handle<ClientHandler>, known: &mut Option<Option<HashAlg>>) -> Option<HashAlg> {
    if known.is_none() {
        // A server that announces no hashes may still accept SHA-512.
        let answer = timeout(ANSWER_TIMEOUT, handle.best_supported_rsa_hash()).await;
        *known = Some(match answer {
            Ok(Ok(Some(best))) => best,
            _ => Some(HashAlg::Sha512),
        });
    }
    known.flatten()
}

type Agent = AgentClient<UnixStream>;

async fn connect_agent(login: &Login, report: &mut AuthError) -> Option<(Agent, Vec<AgentIdentity>)> {
    let socket = login.agent.as_ref()?;
    let listing = async {
        let mut agent = AgentClient::connect_uds(socket).await?;
        let identities = agent.request_identities().await?;
        Ok::<_, russh::keys::Error>((agent, identities))
    };
    let reason = match timeout(AGENT_TIMEOUT, listing).await {
        Ok(Ok(found)) => return Some(found),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("it did not answer for {} s", AGENT_TIMEOUT.as_secs()),
    };
    report.unusable.push(format!("the agent at {} ({reason})", socket.display()));
    None
}

/// The reason why an attempt with one key got no answer from the server.
enum KeyAttemptError {
    Unusable(String),
    Silent,
    Late,
}

/// Returns a plain failure for a closed connection. The caller notices that it is closed, and reports that.
fn hung_up() -> AuthResult {
    AuthResult::Failure { remaining_methods: MethodSet::empty(), partial_success: false }
}
