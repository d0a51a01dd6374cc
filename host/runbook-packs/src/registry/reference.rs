//! Parses references to images in a registry, such as `registry.home.example/bob/zfs:1.2.0` or `...@sha256:...`.

use std::fmt;

use super::auth::DOCKER_HUB;
use crate::image::{Digest, sanitize};

/// The maximum bytes of a repository name and of a tag, as the distribution API defines them.
const MAX_NAME: usize = 255;
const MAX_TAG: usize = 128;

/// A reference to an image in a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The registry: `HOST` or `HOST:PORT`.
    pub registry: String,
    /// The repository: `bob/zfs`.
    pub name: String,
    /// The tag. No trust is based on it.
    pub tag: Option<String>,
    /// The digest of the manifest.
    pub digest: Option<Digest>,
}

/// The reason why a string isn't a reference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    /// The registry is missing. There is no default registry.
    #[error("`{0}` names no registry: write HOST/NAME:TAG or HOST/NAME@sha256:...")]
    NoRegistry(String),
    /// The registry's name is invalid.
    #[error("`{0}` is not a registry: a host name or an address, with `:PORT` if need be")]
    Registry(String),
    /// The repository's name is invalid.
    #[error("`{0}` is not the name of a repository: lower-case words, joined by `.`, `_`, `-` and `/`")]
    Name(String),
    /// The tag is invalid.
    #[error("`{0}` is not a tag: up to {MAX_TAG} letters, digits, `.`, `_` and `-`")]
    Tag(String),
    /// The digest is invalid.
    #[error("`{0}` is not a digest: `sha256:` and 64 lower-case hex digits")]
    Digest(String),
}

impl Reference {
    /// Parses the reference of a pack.
    ///
    /// # Errors
    ///
    /// Fails if the text is malformed.
    pub fn parse(text: &str) -> Result<Self, ReferenceError> {
        let (rest, digest) = match text.split_once('@') {
            Some((rest, digest)) => {
                (rest, Some(Digest::parse(digest).map_err(|_| ReferenceError::Digest(sanitize(digest)))?))
            }
            None => (text, None),
        };
        let Some((registry, rest)) = rest.split_once('/').filter(|(host, _)| is_place(host)) else {
            return Err(ReferenceError::NoRegistry(sanitize(text)));
        };
        let (name, tag) = match rest.split_once(':') {
            Some((name, tag)) => (name, Some(tag)),
            None => (rest, None),
        };
        if !is_registry(registry) {
            return Err(ReferenceError::Registry(sanitize(registry)));
        }
        if name.len() > MAX_NAME || !name.split('/').all(is_component) {
            return Err(ReferenceError::Name(sanitize(name)));
        }
        if let Some(tag) = tag.filter(|tag| !is_tag(tag)) {
            return Err(ReferenceError::Tag(sanitize(tag)));
        }
        Ok(Self { registry: registry.to_owned(), name: name.to_owned(), tag: tag.map(str::to_owned), digest })
    }

    /// Parses the name of a container image as Docker does: `nginx` is `docker.io/library/nginx:latest`.
    ///
    /// # Errors
    ///
    /// Fails if the text is malformed.
    pub fn image(text: &str) -> Result<Self, ReferenceError> {
        let has_registry = text.split_once('/').is_some_and(|(host, _)| is_place(host));
        let mut place = if has_registry { Self::parse(text)? } else { Self::parse(&format!("{DOCKER_HUB}/{text}"))? };
        if place.registry == "index.docker.io" {
            place.registry = DOCKER_HUB.to_owned();
        }
        if place.registry == DOCKER_HUB && !place.name.contains('/') {
            place.name = format!("library/{}", place.name);
        }
        if place.at().is_none() {
            place.tag = Some("latest".to_owned());
        }
        Ok(place)
    }

    /// True if the registry is on the loopback address. Such a reference means a different registry on each machine.
    pub fn is_loopback(&self) -> bool {
        let registry = self.registry.as_str();
        let host =
            registry.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).map_or(registry, |(host, _)| host);
        let address = host.trim_start_matches('[').trim_end_matches(']');
        host == "localhost" || address.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
    }

    /// Returns the digest if there is one, or else the tag, for use in an API path.
    pub(crate) fn at(&self) -> Option<&str> {
        self.digest.as_ref().map(Digest::as_str).or(self.tag.as_deref())
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.name)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        self.digest.as_ref().map_or(Ok(()), |digest| write!(f, "@{digest}"))
    }
}

/// True if the part before the first slash is a registry, and not part of a repository name. This is Docker's rule.
fn is_place(host: &str) -> bool {
    host == "localhost" || host.contains(['.', ':'])
}

fn is_registry(text: &str) -> bool {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    let good_host = match host.strip_circumfix('[', ']') {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host.len() <= MAX_NAME
                && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b))
        }
    };
    good_host && port.is_none_or(|port| port.bytes().all(|b| b.is_ascii_digit()) && port.parse::<u16>().is_ok())
}

fn is_component(word: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = word.as_bytes();
    let ends = bytes.first().is_some_and(|b| plain(*b)) && bytes.last().is_some_and(|b| plain(*b));
    let joined = |w: &[u8]| plain(w[0]) || plain(w[1]) || w == b"__" || w == b"--";
    ends && bytes.iter().all(|b| plain(*b) || b"._-".contains(b)) && bytes.windows(2).all(joined)
}

fn is_tag(tag: &str) -> bool {
    let good = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    (1..=MAX_TAG).contains(&tag.len()) && tag.bytes().all(good) && !tag.starts_with(['.', '-'])
}
