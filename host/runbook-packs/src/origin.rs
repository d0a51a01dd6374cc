//! The places that a pack can be fetched from, and their text in commands, indexes and lock files.

use std::fmt;
use std::path::PathBuf;

use semver::Version;

use crate::config::check_path;
use crate::image::sanitize;
use crate::registry::{Reference, ReferenceError};

/// The beginning of the git tags that hold built packs.
const TAGS: &str = "pack/";

/// A place that has a pack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A file or folder on this computer.
    File(PathBuf),
    /// The address of a file on a web server.
    Download(String),
    /// A git repository: `git+ADDRESS[#TAG[:PATH]]`.
    Git {
        /// The address, as git takes it.
        address: String,
        /// A tag, a version, or `HEAD`.
        tag: Option<String>,
        /// The file. By default, the only pack at the top of the tree.
        path: Option<String>,
    },
    /// An OCI registry.
    Registry(Reference),
}

/// The reason why a text isn't an origin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OriginError {
    /// The address has a password, which would end up in lock files.
    #[error("the address has a password, which would be stored; use git's credential helper, or `docker login`")]
    Password,
    /// The address, tag or path has forbidden characters.
    #[error("`{0}` is not an address, tag or path that a pack can come from")]
    Odd(String),
    /// The reference to a registry is malformed.
    #[error(transparent)]
    Reference(#[from] ReferenceError),
}

impl Origin {
    /// Parses an origin. Returns `None` for a pack's name alone, such as `bob/zfs:1.2.0`.
    ///
    /// # Errors
    ///
    /// Fails if the text is malformed.
    pub fn parse(text: &str) -> Result<Option<Self>, OriginError> {
        let login = text.split_once("://").and_then(|(_, rest)| rest.split('/').next()?.rsplit_once('@'));
        if login.is_some_and(|(login, _)| login.contains(':')) {
            return Err(OriginError::Password);
        }
        if text.is_empty() || text.starts_with('-') || text.contains(char::is_control) {
            return Err(OriginError::Odd(sanitize(text)));
        }
        if let Some(rest) = text.strip_prefix("git+") {
            return Self::git(rest).map(Some);
        }
        let place = text.split(['?', '#']).next().unwrap_or_default().trim_end_matches('/');
        let is_file = place.to_ascii_lowercase().ends_with(".pack");
        let is_like_scp = text.split_once(':').is_some_and(|(to, _)| to.contains('@') && !to.contains('/'));
        Ok(Some(match text {
            _ if is_web(text) && is_file => Self::Download(text.to_owned()),
            _ if text.contains("://") || place.ends_with(".git") => Self::git(text)?,
            _ if is_like_scp && !text.contains("@sha256:") => Self::git(text)?,
            _ if is_file || text.starts_with(['.', '/']) => Self::File(text.into()),
            _ => match Reference::parse(text) {
                Err(ReferenceError::NoRegistry(_)) => return Ok(None),
                reference => Self::Registry(reference?),
            },
        }))
    }

    fn git(text: &str) -> Result<Self, OriginError> {
        let (address, rest) = text.split_once('#').unwrap_or((text, ""));
        let (tag, path) = rest.split_once(':').unwrap_or((rest, ""));
        let is_tag = tag.chars().all(|c| c.is_ascii_alphanumeric() || "._/+-".contains(c)) && !tag.starts_with('-');
        let is_address = !address.is_empty() && !address.starts_with('-');
        if !is_address || !is_tag || !path.is_empty() && (tag.is_empty() || check_path(path).is_err()) {
            return Err(OriginError::Odd(sanitize(text)));
        }
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Ok(Self::Git { address: address.to_owned(), tag: given(tag), path: given(path) })
    }

    /// True if it's on this computer.
    pub fn is_local(&self) -> bool {
        match self {
            Self::File(_) => true,
            Self::Git { address, .. } => {
                address.starts_with("file:") || address.split_once(':').is_none_or(|(host, _)| host.contains('/'))
            }
            Self::Download(_) | Self::Registry(_) => false,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Download(address) => f.write_str(address),
            Self::Registry(reference) => reference.fmt(f),
            Self::Git { address, tag, path } => {
                write!(f, "git+{address}")?;
                tag.iter().try_for_each(|tag| write!(f, "#{tag}"))?;
                path.iter().try_for_each(|path| write!(f, ":{path}"))
            }
        }
    }
}

/// True for an address with HTTP or HTTPS.
pub fn is_web(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

/// Returns the git tag under which a version of a pack is published.
pub fn tag_of(name: &str, version: &str) -> String {
    format!("{TAGS}{}/{version}", name.replace('/', "-"))
}

/// Returns the pack that a git tag is for, with `-` for its `/`, if [`tag_of`] has made the tag.
pub fn pack_of_tag(tag: &str) -> Option<&str> {
    Some(tag.strip_prefix(TAGS)?.split_once('/')?.0)
}

/// Returns the version that a tag names: `1.2.0`, `v1.2.0` or `pack/NAME/1.2.0`.
pub fn version_of_tag(tag: &str) -> Option<Version> {
    let last = if pack_of_tag(tag).is_some() { tag.rsplit('/').next()? } else { tag };
    Version::parse(last.trim_prefix('v')).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_is_recognised_and_its_text_reads_back() {
        for (typed, text, is_local) in [
            ("https://h.lan/x.pack?raw=1", "https://h.lan/x.pack?raw=1", false),
            ("https://h.lan/bob/x", "git+https://h.lan/bob/x", false),
            ("git@h.lan:bob/x#v1.0.0", "git+git@h.lan:bob/x#v1.0.0", false),
            ("git+ssh://h.lan/x#HEAD:a/b.pack", "git+ssh://h.lan/x#HEAD:a/b.pack", false),
            ("/srv/x.git", "git+/srv/x.git", true),
            ("file:///srv/x", "git+file:///srv/x", true),
            ("bob-x-1.0.0.pack", "bob-x-1.0.0.pack", true),
            ("localhost:5000/bob/x:1.0.0", "localhost:5000/bob/x:1.0.0", false),
        ] {
            let origin = Origin::parse(typed).expect(typed).expect(typed);
            assert_eq!((origin.to_string().as_str(), origin.is_local()), (text, is_local));
            assert_eq!(Origin::parse(text), Ok(Some(origin)));
        }
        assert_eq!(Origin::parse("bob/x:1.0.0"), Ok(None));
    }

    #[test]
    fn options_passwords_and_ways_out_are_refused() {
        for text in ["git+--upload-pack=x", "https://h/x#--all", "git+h:x#v1:../y", "https://a:b@h/x.pack", "git+", ""]
        {
            assert!(Origin::parse(text).is_err(), "{text}");
        }
    }
}
