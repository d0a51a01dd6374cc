//! Parses the `proxy-url` of a kubeconfig. The proxy's credentials never appear in messages.
//!
//! `hyper-util` speaks the proxy protocols. The URL is parsed here to accept what kubectl accepts, such as no scheme,
//! or an `@` in the password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri};
use percent_encoding::percent_decode_str;

/// The address and credentials of a proxy.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proxy {
    pub(crate) kind: ProxyKind,
    /// The URL without the credentials.
    pub(crate) address: Uri,
    /// The user name and password.
    pub(crate) login: Option<(String, String)>,
}

/// The protocol of a proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProxyKind {
    Http,
    /// An HTTP proxy that is reached over TLS.
    Https,
    Socks5,
}

/// The reason why a `proxy-url` is invalid. It never contains the credentials.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyUrlError {
    #[error("proxy-url: {scheme}://{host} is none of http, https and socks5")]
    Scheme { scheme: String, host: String },
    #[error("proxy-url: {host}: {error}")]
    Address { host: String, error: http::uri::InvalidUri },
}

impl Proxy {
    /// Parses a `proxy-url` as kubectl does.
    ///
    /// # Errors
    ///
    /// Fails for an unknown scheme or an invalid address. The error doesn't contain the credentials.
    pub(crate) fn parse(url: &str) -> Result<Self, ProxyUrlError> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let authority = &rest[..rest.find(['/', '?', '#']).unwrap_or(rest.len())];
        let (login, host) = authority.rsplit_once('@').map_or((None, authority), |(login, host)| (Some(login), host));
        let (kind, port) = match scheme {
            "http" => (ProxyKind::Http, ""),
            "https" => (ProxyKind::Https, ""),
            "socks5" | "socks5h" => (ProxyKind::Socks5, ":1080"),
            other => return Err(ProxyUrlError::Scheme { scheme: other.to_owned(), host: host.to_owned() }),
        };
        let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
        let port = if has_port { "" } else { port };
        let address = format!("{scheme}://{host}{port}")
            .parse()
            .map_err(|error| ProxyUrlError::Address { host: host.to_owned(), error })?;
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let login = login.map(|login| {
            let (name, password) = login.split_once(':').unwrap_or((login, ""));
            (decoded(name), decoded(password))
        });
        Ok(Self { kind, address, login })
    }

    /// Returns the `Proxy-Authorization` header for an HTTP proxy.
    pub(crate) fn authorization(&self) -> Option<HeaderValue> {
        let (name, password) = self.login.as_ref()?;
        HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_logins_are_told_apart() {
        let read = |url: &str| {
            let Proxy { kind, address, login } = Proxy::parse(url).unwrap_or_else(|error| panic!("{url}: {error}"));
            (kind, address.to_string(), login)
        };
        let login = |name: &str, password: &str| Some((name.to_owned(), password.to_owned()));
        assert_eq!(read("http://10.0.0.1:3128"), (ProxyKind::Http, "http://10.0.0.1:3128/".to_owned(), None));
        assert_eq!(
            read("https://me:p%40ss:word@gate.example/"),
            (ProxyKind::Https, "https://gate.example/".to_owned(), login("me", "p@ss:word"))
        );
        assert_eq!(
            read("http://me:p@ss@gate:8080"),
            (ProxyKind::Http, "http://gate:8080/".to_owned(), login("me", "p@ss"))
        );
        assert_eq!(
            read("socks5://me@[fd00::1]"),
            (ProxyKind::Socks5, "socks5://[fd00::1]:1080/".to_owned(), login("me", ""))
        );
        assert_eq!(read("gate:3128"), (ProxyKind::Http, "http://gate:3128/".to_owned(), None));
    }

    #[test]
    fn no_message_has_the_password() {
        for url in
            ["ftp://me:hunter2@gate", "http://me:hunter2@ga te", "socks4://me:hunter2@gate:1", "https://me:hunter2@"]
        {
            let error = Proxy::parse(url).err().map(|error| error.to_string()).unwrap_or_default();
            assert!(error.starts_with("proxy-url: ") && !error.contains("hunter2"), "{url}: {error}");
        }
    }

    #[test]
    fn http_proxies_get_the_login_as_a_header() {
        let proxy = Proxy::parse("http://Aladdin:open%20sesame@gate").expect("a proxy");
        assert_eq!(proxy.authorization().expect("a header"), "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
    }
}
