//! Authenticates to a registry: anonymously, with a user name and password, or with a bearer token.
//!
//! The `docker_credential` crate reads the same files, but it runs credential helpers itself, and blocks while it does.
//! Here the caller runs them asynchronously, and a helper that fails only means that there is no login.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use serde::Deserialize;

use super::reference::Reference;

/// The maximum bytes of Docker's config file.
const MAX_CONFIG: usize = 1 << 20;

/// The prefix of the names of Docker's credential helpers.
const HELPER: &str = "docker-credential-";
/// The name of Docker Hub in references. It has a second name for its API, and a third for logins.
pub(super) const DOCKER_HUB: &str = "docker.io";

/// User names and passwords by registry, as `docker login` and `podman login` store them.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The logins by `HOST:PORT` or `HOST:PORT/NAMESPACE`.
    by_place: BTreeMap<String, (String, String)>,
    /// The credential helpers by registry. `store` is the helper for all other registries.
    helpers: BTreeMap<String, String>,
    store: Option<String>,
}

/// A credential helper that may know a login. Run it with the argument `get`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Helper {
    /// The name of the program.
    pub program: String,
    /// The server name to write to its standard input.
    pub server: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperOutput {
    username: String,
    secret: String,
}

/// Hides the credentials.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("registries", &self.by_place.len()).finish_non_exhaustive()
    }
}

/// The reason why Docker's config file can't be used. It never quotes credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// The file is larger than 1 MiB.
    #[error("it is larger than {} KiB", MAX_CONFIG >> 10)]
    TooLarge,
    /// The file isn't JSON of the right shape. The number is the line.
    #[error("it is not docker's configuration: line {0} does not fit")]
    Shape(usize),
    /// The `auth` of a registry isn't an encoded user name and password.
    #[error("`auth` of `{0}` is not the base64 of NAME:PASSWORD")]
    Auth(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DockerConfig {
    #[serde(default)]
    auths: BTreeMap<String, DockerAuthEntry>,
    creds_store: Option<String>,
    cred_helpers: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct DockerAuthEntry {
    auth: Option<String>,
    username: Option<String>,
    password: Option<String>,
}

impl Credentials {
    /// Parses Docker's `config.json` or Podman's `auth.json`. It doesn't start the helpers in `credsStore` and
    /// `credHelpers`; see [`Credentials::helper`].
    ///
    /// # Errors
    ///
    /// Fails if the text isn't such a file.
    pub fn parse(text: &[u8]) -> Result<Self, CredentialsError> {
        if text.len() > MAX_CONFIG {
            return Err(CredentialsError::TooLarge);
        }
        let config: DockerConfig = serde_json::from_slice(text).map_err(|e| CredentialsError::Shape(e.line()))?;
        let mut by_place = BTreeMap::new();
        for (key, entry) in config.auths {
            let pair = match (entry.username, entry.password, entry.auth.as_deref().filter(|auth| !auth.is_empty())) {
                (Some(name), Some(password), _) => Some((name, password)),
                (_, _, Some(auth)) => {
                    Some(decode(auth).ok_or_else(|| CredentialsError::Auth(crate::image::sanitize(&key)))?)
                }
                // A credential helper has this login.
                _ => None,
            };
            by_place.extend(pair.map(|pair| (normalize_key(&key), pair)));
        }
        let helpers = config.cred_helpers.unwrap_or_default();
        let helpers = helpers.into_iter().map(|(key, name)| (normalize_key(&key), name)).collect();
        Ok(Self { by_place, helpers, store: config.creds_store.filter(|name| !name.is_empty()) })
    }

    /// True if there is a login for a repository.
    pub fn knows(&self, place: &Reference) -> bool {
        self.login(place).is_some()
    }

    /// Returns the credential helper for a repository, unless its login is already known.
    pub fn helper(&self, place: &Reference) -> Option<Helper> {
        let name = self.helpers.get(&place.registry).or(self.store.as_ref()).filter(|_| !self.knows(place))?;
        // The name is a suffix of a program name, and must not be a path.
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let server = if place.registry == DOCKER_HUB { "https://index.docker.io/v1/" } else { &place.registry };
        is_name.then(|| Helper { program: format!("{HELPER}{name}"), server: server.to_owned() })
    }

    /// Adds the login that a helper printed. Returns false if the output has no user name and password. An identity
    /// token doesn't count, because it needs another protocol.
    pub fn learn(&mut self, place: &Reference, printed: &[u8]) -> bool {
        match serde_json::from_slice(printed) {
            Ok(HelperOutput { username, secret }) if !username.is_empty() && username != "<token>" => {
                self.by_place.insert(place.registry.clone(), (username, secret));
                true
            }
            _ => false,
        }
    }

    /// Finds the most specific login: that of the repository, then of a namespace, then of the registry.
    fn login(&self, place: &Reference) -> Option<&(String, String)> {
        let mut key = format!("{}/{}", place.registry, place.name);
        loop {
            if let Some(login) = self.by_place.get(&key) {
                return Some(login);
            }
            key.truncate(key.rfind('/')?);
        }
    }

    /// Returns the basic `Authorization` header for a repository.
    pub(crate) fn basic(&self, place: &Reference) -> Option<HeaderValue> {
        let (name, password) = self.login(place)?;
        let mut value =
            HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

fn decode(auth: &str) -> Option<(String, String)> {
    let text = String::from_utf8(STANDARD.decode(auth.trim()).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.trim_end_matches('\0').to_owned()))
}

/// Normalises a key of the config file: `HOST:PORT`, `HOST:PORT/NAMESPACE`, or the older `https://HOST/v1/`.
fn normalize_key(key: &str) -> String {
    let rest = key.split_once("://").map_or(key, |(_, rest)| rest).trim_end_matches('/');
    let place = ["/v1", "/v2"].iter().find_map(|version| rest.strip_suffix(version)).unwrap_or(rest);
    match place.split_once('/').map_or((place, None), |(host, namespace)| (host, Some(namespace))) {
        ("index.docker.io" | "registry-1.docker.io", None) => DOCKER_HUB.to_owned(),
        _ => place.to_owned(),
    }
}

/// Returns the host of a registry's API.
pub(crate) fn api_host(registry: &str) -> &str {
    if registry == DOCKER_HUB { "registry-1.docker.io" } else { registry }
}

/// The authentication that a registry asks for in `WWW-Authenticate`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Challenge {
    /// A user name and password.
    Basic,
    /// A token from a token server.
    Bearer {
        /// The URL of the token server.
        realm: String,
        /// The service that the token is for.
        service: Option<String>,
        /// The access that the token must grant.
        scope: Option<String>,
    },
}

impl Challenge {
    /// Returns the first supported challenge in the headers.
    pub(crate) fn of<'a>(headers: impl Iterator<Item = &'a HeaderValue>) -> Option<Self> {
        headers.filter_map(|value| Self::read(value.to_str().ok()?)).next()
    }

    fn read(text: &str) -> Option<Self> {
        let (scheme, rest) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
        if scheme.eq_ignore_ascii_case("basic") {
            return Some(Self::Basic);
        }
        if !scheme.eq_ignore_ascii_case("bearer") {
            return None;
        }
        let (mut realm, mut service, mut scope, mut rest) = (None, None, None, rest);
        while let Some((name, value)) = rest.split_once('=') {
            let (value, after) = match value.strip_prefix('"') {
                Some(quoted) => quoted.split_once('"')?,
                None => value.split_at(value.find(',').unwrap_or(value.len())),
            };
            match name.trim().to_ascii_lowercase().as_str() {
                "realm" => realm = Some(value.to_owned()),
                "service" => service = Some(value.to_owned()),
                "scope" => scope = Some(value.to_owned()),
                _ => {}
            }
            rest = after.trim_start().trim_start_matches(',');
        }
        Some(Self::Bearer { realm: realm?, service, scope })
    }
}

/// The response of a token server. Both field names are in use.
#[derive(Deserialize)]
pub(crate) struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

impl Token {
    /// Builds the `Authorization` header from a token server's response.
    pub(crate) fn header(answer: &[u8]) -> Option<HeaderValue> {
        let answer: Self = serde_json::from_slice(answer).ok()?;
        let token = answer.token.or(answer.access_token).filter(|token| !token.is_empty())?;
        let mut value = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

/// Percent-encodes a query value. Only unreserved characters stay as they are.
pub(crate) fn escape(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => out.push(char::from(byte)),
            other => out.extend(['%', hex_digit(other >> 4), hex_digit(other & 15)]),
        }
    }
    out
}

fn hex_digit(value: u8) -> char {
    char::from_digit(u32::from(value), 16).unwrap_or('0').to_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn what_docker_keeps() {
        let text = r#"{"auths": {
            "registry.home.example": {"auth": "Ym9iOnNlY3I6ZXQ="},
            "https://old.home.example/v1/": {"auth": "Ym9iOnNlY3I6ZXQ="},
            "plain.home.example:5000": {"username": "bob", "password": "secr:et"},
            "helper.home.example": {}
        }, "credsStore": "pass"}"#;
        let credentials = Credentials::parse(text.as_bytes()).unwrap();
        for registry in ["registry.home.example", "old.home.example", "plain.home.example:5000"] {
            assert_eq!(credentials.basic(&place(registry)).unwrap(), "Basic Ym9iOnNlY3I6ZXQ=", "{registry}");
            assert_eq!(credentials.helper(&place(registry)), None);
        }
        for registry in ["helper.home.example", "plain.home.example", "a.example"] {
            assert_eq!(credentials.basic(&place(registry)), None, "{registry}");
            let helper = Helper { program: "docker-credential-pass".to_owned(), server: registry.to_owned() };
            assert_eq!(credentials.helper(&place(registry)), Some(helper));
        }
        assert!(!format!("{credentials:?}").contains("bob"), "nothing of it is shown");
        assert!(Credentials::parse(b"{}").is_ok());
        assert_eq!(Credentials::parse(b"{\n[").unwrap_err(), CredentialsError::Shape(2));
        let wrong = Credentials::parse(br#"{"auths": {"a.b": {"auth": "geheim"}}}"#).unwrap_err();
        assert_eq!(wrong, CredentialsError::Auth("a.b".to_owned()));
    }

    fn place(registry: &str) -> Reference {
        Reference::parse(&format!("{registry}/bob/zfs:1")).unwrap()
    }

    #[test]
    fn the_longest_key_counts() {
        let text = r#"{"auths": {
            "a.example": {"username": "all", "password": "x"},
            "a.example/bob": {"username": "bob", "password": "x"},
            "a.example/bob/zf": {"username": "other", "password": "x"},
            "a.example/eve": {"username": "eve", "password": "x"},
            "https://index.docker.io/v1/": {"username": "hub", "password": "x"}
        }}"#;
        let credentials = Credentials::parse(text.as_bytes()).unwrap();
        let name = |place: &str| credentials.login(&Reference::parse(place).unwrap()).map(|(name, _)| name.as_str());
        let table = [
            ("a.example/bob/zfs:1", Some("bob")),
            ("a.example/eve:1", Some("eve")),
            ("a.example/zoe/x:1", Some("all")),
            ("docker.io/bob/zfs:1", Some("hub")),
            ("b.example/bob/zfs:1", None),
        ];
        for (place, wanted) in table {
            assert_eq!(name(place), wanted, "{place}");
        }
        assert_eq!(api_host("docker.io"), "registry-1.docker.io");
    }

    #[test]
    fn helpers_are_asked_for_what_is_not_known() {
        let text = br#"{"credHelpers": {"a.example": "a-b", "b.example": "../sh"}, "credsStore": "store"}"#;
        let mut credentials = Credentials::parse(text).unwrap();
        let program =
            |credentials: &Credentials, registry: &str| credentials.helper(&place(registry)).map(|h| h.program);
        assert_eq!(program(&credentials, "a.example").as_deref(), Some("docker-credential-a-b"));
        assert_eq!(program(&credentials, "b.example"), None, "a name is no path");
        assert_eq!(credentials.helper(&place("docker.io")).unwrap().server, "https://index.docker.io/v1/");
        assert!(!credentials.learn(&place("a.example"), b"credentials not found"));
        assert!(!credentials.learn(&place("a.example"), br#"{"Username": "<token>", "Secret": "x"}"#));
        assert!(
            credentials.learn(&place("a.example"), br#"{"ServerURL": "a", "Username": "bob", "Secret": "secr:et"}"#)
        );
        assert_eq!(credentials.basic(&place("a.example")).unwrap(), "Basic Ym9iOnNlY3I6ZXQ=");
        assert_eq!(program(&credentials, "a.example"), None);
    }

    #[test]
    fn what_registries_ask_for() {
        let bearer = |realm: &str, service: &str, scope: Option<&str>| {
            let (service, scope) = (Some(service.to_owned()), scope.map(str::to_owned));
            Some(Challenge::Bearer { realm: realm.to_owned(), service, scope })
        };
        let table = [
            ("Basic realm=\"x\"", Some(Challenge::Basic)),
            ("basic", Some(Challenge::Basic)),
            (
                r#"Bearer realm="https://a.example/token",service="r,x",scope="repository:a:pull""#,
                bearer("https://a.example/token", "r,x", Some("repository:a:pull")),
            ),
            ("bearer service=x, realm=https://a.example", bearer("https://a.example", "x", None)),
            ("Bearer realm=\"open", None),
            ("Bearer", None),
            ("Negotiate", None),
        ];
        for (text, wanted) in table {
            assert_eq!(Challenge::of([HeaderValue::from_static(text)].iter()), wanted, "{text}");
        }
        let both = [HeaderValue::from_static("Negotiate"), HeaderValue::from_static("Basic realm=x")];
        assert_eq!(Challenge::of(both.iter()), Some(Challenge::Basic));
    }

    #[test]
    fn queries_are_escaped() {
        assert_eq!(escape("repository:bob/zfs:pull,push &é"), "repository%3Abob%2Fzfs%3Apull%2Cpush%20%26%C3%A9");
    }
}
