//! Sends requests to a registry, with limits on time, size and redirects. Credentials only go to the registry and its
//! token server.

use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, LOCATION, USER_AGENT, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use tokio::time::{Instant, timeout, timeout_at};

use super::auth::{Challenge, Credentials, Token, api_host, escape};
use super::error::Why;
use super::reference::Reference;
use crate::https;
use crate::image::sanitize;

/// The maximum redirects of one request. Registries that store blobs elsewhere need one or two.
const MAX_REDIRECTS: usize = 5;

/// The maximum bytes of a token response or an error response.
pub(super) const MAX_SMALL_BODY: u64 = 64 << 10;

/// The settings for connecting to a registry.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// True to connect without TLS. That is also the default for a registry on the loopback address, unless `ca` is
    /// given.
    pub plain_http: bool,
    /// PEM certificates of the authorities to trust, instead of those that this machine trusts.
    pub ca: Option<Vec<u8>>,
    /// The logins.
    pub credentials: Credentials,
    /// The timeouts.
    pub patience: Patience,
}

/// The timeouts for a registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// The time to connect.
    pub connect: Duration,
    /// The time for the response headers, after the request was sent.
    pub answer: Duration,
    /// The time between two chunks of a response.
    pub silence: Duration,
    /// The minimum average rate in bytes per second, for uploads and downloads. It applies after the first `silence`.
    pub slowest: u64,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(10),
            answer: Duration::from_secs(30),
            silence: Duration::from_secs(30),
            // This is slower than any line that people fetch packs over.
            slowest: 16 << 10,
        }
    }
}

impl Patience {
    fn for_bytes(&self, bytes: u64) -> Duration {
        Duration::from_secs(bytes / self.slowest.max(1))
    }
}

/// The HTTP client and authentication state for one registry.
pub(crate) struct RegistryHttp {
    client: https::Client,
    /// The host of the registry's API.
    registry: String,
    place: Reference,
    plain: bool,
    /// True if the user explicitly turned TLS off.
    plain_requested: bool,
    credentials: Credentials,
    /// The access that is needed, such as `repository:bob/zfs:pull`.
    scope: String,
    authorization: Option<HeaderValue>,
    patience: Patience,
}

/// A request without its URL.
pub(crate) struct RegistryRequest<'a> {
    pub(crate) method: Method,
    pub(crate) headers: &'a [(HeaderName, &'a str)],
    pub(crate) body: Bytes,
}

impl RegistryHttp {
    pub(crate) fn new(place: &Reference, scope: String, options: Options) -> Result<Self, Why> {
        let registry = api_host(&place.registry);
        let plain = options.plain_http || (options.ca.is_none() && place.is_loopback());
        Ok(Self {
            // `may_go_to` decides for each URL whether plain HTTP is allowed.
            client: https::client(options.ca.as_deref(), options.patience.connect)
                .map_err(|error| Why::Setup(error.to_string()))?,
            registry: registry.to_owned(),
            place: place.clone(),
            plain,
            plain_requested: options.plain_http,
            credentials: options.credentials,
            scope,
            authorization: None,
            patience: options.patience,
        })
    }

    /// Creates a client for a web server that isn't a registry. The address decides about TLS.
    pub(crate) fn for_site(address: &Uri, options: Options) -> Result<Self, Why> {
        let registry = address.authority().map(ToString::to_string).unwrap_or_default();
        let place = Reference { registry, name: String::new(), tag: None, digest: None };
        let plain = address.scheme_str() == Some("http");
        Ok(Self { plain, plain_requested: plain, ..Self::new(&place, String::new(), options)? })
    }

    /// Sends a request to a path, or to a full URL that the registry returned. It logs in when challenged, and follows
    /// redirects of `GET` and `HEAD`.
    pub(crate) async fn send(&mut self, to: &str, spec: &RegistryRequest<'_>) -> Result<Response<Incoming>, Why> {
        let mut uri = self.resolve(to)?;
        let is_read = matches!(spec.method, Method::GET | Method::HEAD);
        let (mut redirects, mut logged_in) = (0, false);
        // Some registries only redirect to another one, which requires a token but issues it to anybody.
        let mut redirect_token: Option<HeaderValue> = None;
        loop {
            let at_registry = self.is_registry(&uri);
            let authorization = if at_registry { self.authorization.clone() } else { redirect_token.clone() };
            let answer = self.once(spec, &uri, authorization).await?;
            let status = answer.status();
            if status == StatusCode::UNAUTHORIZED && at_registry && !logged_in {
                logged_in = true;
                self.authorization = Some(self.log_in(answer.headers()).await?);
                continue;
            }

            if status == StatusCode::UNAUTHORIZED && !at_registry && is_read && redirect_token.is_none() {
                redirect_token = self.anonymous_token(answer.headers()).await;
                if redirect_token.is_some() {
                    continue;
                }
            }

            let Some(location) = answer.headers().get(LOCATION).filter(|_| status.is_redirection() && is_read) else {
                return Ok(answer);
            };
            redirects += 1;
            if redirects > MAX_REDIRECTS {
                return Err(Why::Redirect(format!("more than {MAX_REDIRECTS} times")));
            }
            uri = self.resolve(&String::from_utf8_lossy(location.as_bytes()))?;
            redirect_token = None;
        }
    }

    async fn once(
        &self,
        spec: &RegistryRequest<'_>,
        uri: &Uri,
        authorization: Option<HeaderValue>,
    ) -> Result<Response<Incoming>, Why> {
        let mut request = Request::builder().method(spec.method.clone()).uri(uri.clone());
        request = request.header(USER_AGENT, concat!("runbook/", env!("CARGO_PKG_VERSION")));
        for (name, value) in spec.headers {
            request = request.header(name, *value);
        }
        if let Some(value) = authorization {
            request = request.header(AUTHORIZATION, value);
        }
        let request = request.body(Full::new(spec.body.clone())).map_err(|e| Why::Broken(e.to_string()))?;
        let patience = self.patience.answer + self.patience.for_bytes(spec.body.len() as u64);
        match timeout(patience, self.client.request(request)).await {
            Err(_) => Err(Why::NoAnswer(patience.as_secs())),
            Ok(Err(error)) if error.is_connect() => Err(Why::Connect(sanitize(&https::causes(&error)))),
            Ok(Err(error)) => Err(Why::Broken(sanitize(&https::causes(&error)))),
            Ok(Ok(answer)) => Ok(answer),
        }
    }

    /// Reads a response body of at most `most` bytes.
    pub(crate) async fn body(&self, answer: Response<Incoming>, most: u64) -> Result<Vec<u8>, Why> {
        let length = answer.headers().get(CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
        if length.is_some_and(|length| length > most) {
            return Err(Why::TooLong(most));
        }
        let silence = self.patience.silence;
        let whole = silence + self.patience.for_bytes(most);
        let deadline = Instant::now() + whole;
        let (mut body, mut content) = (answer.into_body(), Vec::new());
        loop {
            let frame = match timeout_at(deadline, timeout(silence, body.frame())).await {
                Err(_) => return Err(Why::Slow(whole.as_secs())),
                Ok(Err(_)) => return Err(Why::Silent(silence.as_secs())),
                Ok(Ok(None)) => return Ok(content),
                Ok(Ok(Some(frame))) => frame.map_err(|_| Why::Truncated)?,
            };
            let Ok(piece) = frame.into_data() else { continue };
            if content.len() as u64 + piece.len() as u64 > most {
                return Err(Why::TooLong(most));
            }
            content.extend_from_slice(&piece);
        }
    }

    /// Converts an unexpected response to an error.
    pub(crate) async fn failure(&self, answer: Response<Incoming>) -> Why {
        let status = answer.status();
        if status.is_redirection() {
            return Why::Redirect("where it should not be".to_owned());
        }
        let text = self.body(answer, MAX_SMALL_BODY).await.unwrap_or_default();
        let said = sanitize(&first_message(&text));
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Why::Denied(denied(status, &said)),
            StatusCode::NOT_FOUND => Why::NotFound,
            other => Why::Status { status: other.as_u16(), said },
        }
    }

    /// Answers the registry's challenge, and returns the `Authorization` header.
    async fn log_in(&self, headers: &HeaderMap) -> Result<HeaderValue, Why> {
        let login = self.credentials.basic(&self.place);
        match Challenge::of(headers.get_all(WWW_AUTHENTICATE).iter()) {
            Some(Challenge::Basic) => login.ok_or_else(|| Why::Denied(self.no_credentials())),
            Some(Challenge::Bearer { realm, service, .. }) => {
                self.token(&realm, service.as_deref(), &self.scope, login).await
            }
            None => Err(Why::Denied("the registry does not say in a known way how to log in".to_owned())),
        }
    }

    /// Gets an anonymous token for a registry that we were redirected to. Our credentials aren't meant for it.
    async fn anonymous_token(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        match Challenge::of(headers.get_all(WWW_AUTHENTICATE).iter())? {
            Challenge::Basic => None,
            Challenge::Bearer { realm, service, scope } => {
                let scope = scope.as_deref().unwrap_or(&self.scope);
                self.token(&realm, service.as_deref(), scope, None).await.ok()
            }
        }
    }

    fn no_credentials(&self) -> String {
        format!("docker's configuration has no name and password for {}, nor has podman's", self.place.registry)
    }

    async fn token(
        &self,
        realm: &str,
        service: Option<&str>,
        scope: &str,
        login: Option<HeaderValue>,
    ) -> Result<HeaderValue, Why> {
        let join = if realm.contains('?') { '&' } else { '?' };
        let service = service.map(|service| format!("service={}&", escape(service))).unwrap_or_default();
        let uri = self.resolve(&format!("{realm}{join}{service}scope={}", escape(scope)))?;
        // The credentials go to this URL, so it needs TLS unless it is the registry itself.
        if uri.scheme_str() != Some("https") && !self.is_registry(&uri) {
            return Err(Why::Token(format!("the token server is `{}`, which is not https", sanitize(realm))));
        }
        let named = login.is_some();
        let spec = RegistryRequest { method: Method::GET, headers: &[], body: Bytes::new() };
        // Don't follow redirects. The credentials only go to the server that the registry named.
        let answer = self.once(&spec, &uri, login).await?;
        let status = answer.status();
        if !status.is_success() {
            let why = if named { String::new() } else { format!("; {}", self.no_credentials()) };
            return Err(Why::Token(format!("the token server answered {}{why}", status.as_u16())));
        }
        let body = self.body(answer, MAX_SMALL_BODY).await?;
        Token::header(&body).ok_or_else(|| Why::Token("the answer of the token server holds none".to_owned()))
    }

    fn resolve(&self, to: &str) -> Result<Uri, Why> {
        let home = || format!("{}://{}", if self.plain { "http" } else { "https" }, self.registry);
        let absolute =
            if to.starts_with('/') && !to.starts_with("//") { format!("{}{to}", home()) } else { to.to_owned() };
        let uri: Uri =
            absolute.parse().map_err(|_| Why::Redirect(format!("to `{}`, which is no URL", sanitize(to))))?;
        if self.may_go_to(&uri) {
            Ok(uri)
        } else {
            Err(Why::Redirect(format!("to `{}`, which is not https", sanitize(to))))
        }
    }

    /// True if a URL may be requested. HTTPS is always allowed, and plain HTTP only where it is configured.
    fn may_go_to(&self, uri: &Uri) -> bool {
        match uri.scheme_str() {
            Some("https") => uri.host().is_some_and(|host| !host.is_empty()),
            // Implicit plain HTTP only covers the registry itself. If the user asked for it, it also covers a separate
            // blob store.
            Some("http") => self.plain_requested || self.is_registry(uri) && self.plain,
            _ => false,
        }
    }

    /// True if a URL has the registry's own scheme, host and port.
    fn is_registry(&self, uri: &Uri) -> bool {
        let scheme = if self.plain { "http" } else { "https" };
        uri.scheme_str() == Some(scheme)
            && uri.authority().is_some_and(|a| a.as_str().eq_ignore_ascii_case(&self.registry))
    }
}

fn denied(status: StatusCode, said: &str) -> String {
    if said.is_empty() { status.as_u16().to_string() } else { format!("{}: {said}", status.as_u16()) }
}

/// Extracts the message from `{"errors": [{"message": "..."}]}`, the distribution API's error format. Returns an empty
/// string for any other body.
fn first_message(text: &[u8]) -> String {
    let answer: serde_json::Value = serde_json::from_slice(text).unwrap_or_default();
    answer.pointer("/errors/0/message").and_then(serde_json::Value::as_str).unwrap_or_default().to_owned()
}
