//! Pushes and pulls packs through the OCI distribution API, and checks whether a registry has a container image.
//!
//! A registry isn't trusted. A pull either returns the bytes of the requested digest or fails, within limits of time
//! and size that the registry can't influence. The caller checks the pack's signatures afterwards.
//!
//! The `oci-client` crate isn't used because its configuration can't enforce these limits. It has connect and read
//! timeouts, but no limit on the size or total time of a response, no policy for redirects, and no custom resolver.
//!
//! Identity tokens, proxies from the environment and chunked uploads aren't supported.

mod auth;
mod client;
mod download;
mod error;
mod http;
mod logins;
mod reference;

pub use auth::{Credentials, CredentialsError, Helper};
pub use client::{Client, Pushed};
pub use download::download;
pub use error::{RegistryError, Why};
pub use http::{Options, Patience};
pub use reference::{Reference, ReferenceError};
