//! The errors of registry operations.

use crate::image::{Digest, ImageError};

/// A failed push or pull.
#[derive(Debug, thiserror::Error)]
#[error("{registry}: {what}: {why}")]
pub struct RegistryError {
    /// The name of the registry.
    pub registry: String,
    /// The requested item, such as "the manifest of bob/zfs:1.0".
    pub what: String,
    /// The cause.
    pub why: Why,
}

/// The cause of a registry error. Text from the registry is shortened, and has no control characters.
#[derive(Debug, thiserror::Error)]
pub enum Why {
    /// No connection could be made.
    #[error("cannot be reached: {0}")]
    Connect(String),
    /// The registry closed the connection, or only one side used TLS.
    #[error("the connection broke: {0}")]
    Broken(String),
    /// No response came within this many seconds.
    #[error("no answer within {0} s")]
    NoAnswer(u64),
    /// The response stalled for this many seconds.
    #[error("nothing more came for {0} s in the middle of the answer")]
    Silent(u64),
    /// The response wasn't complete after this many seconds.
    #[error("the answer is too slow: not whole after {0} s")]
    Slow(u64),
    /// The response was shorter than announced.
    #[error("the answer ended early")]
    Truncated,
    /// The response exceeded its size limit.
    #[error("the answer is longer than the {0} bytes that it may have")]
    TooLong(u64),
    /// The credentials are missing, wrong or insufficient.
    #[error("access is denied ({0})")]
    Denied(String),
    /// A token was needed, but couldn't be obtained.
    #[error("no access token: {0}")]
    Token(String),
    /// The item doesn't exist.
    #[error("it is not there")]
    NotFound,
    /// The response had any other unexpected status.
    #[error("the registry answered {status}{}", if said.is_empty() { String::new() } else { format!(": {said}") })]
    Status {
        /// The HTTP status code.
        status: u16,
        /// The registry's message.
        said: String,
    },
    /// A redirect wasn't followed.
    #[error("it is redirected {0}")]
    Redirect(String),
    /// The item has an unexpected media type.
    #[error("something else lies there: `{0}`")]
    MediaType(String),
    /// The content doesn't match the requested digest.
    #[error("the registry gave other content: asked for {wanted}, got {found}")]
    Digest {
        /// The requested digest.
        wanted: Digest,
        /// The digest of the content.
        found: Digest,
    },
    /// The content doesn't match the digest in the response header.
    #[error("the registry says that it is {said}, but its content is {found}")]
    Header {
        /// The digest in the header.
        said: String,
        /// The digest of the content.
        found: Digest,
    },
    /// The image is invalid.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The list of signatures is invalid.
    #[error("its list of signatures cannot be read: {0}")]
    Referrers(String),
    /// The reference has neither a tag nor a digest.
    #[error("say which: a tag (`:1.0`) or a digest (`@sha256:...`) is missing")]
    Which,
    /// The client's options are invalid.
    #[error("{0}")]
    Setup(String),
}
