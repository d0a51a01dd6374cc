//! Reads plugins without running or compiling them, and builds, signs, stores and transfers packs.
//!
//! [`read`] returns the manifest, imports, exports and digest of a component. Components are untrusted: sizes are
//! checked before parsing, nothing recurses over their structure, and nothing panics.
//!
//! A pack is a set of components, runbooks and documents. [`source`] builds it from an author's folder, [`pack`] reads
//! it, and [`lock`] pins it together with the permissions that the user granted. [`trust`] decides from its signatures
//! ([`sshsig`], [`allowed_signers`]) whether it may be used. On disk and in registries it is an OCI image ([`image`],
//! [`layout`], [`registry`]). It may also come from [`git`] or a web server ([`origin`]), and be listed in an
//! [`index`].

pub mod allowed_signers;
mod attached;
mod check;
mod code;
mod component;
pub mod config;
mod embed;
mod file;
pub mod git;
pub mod https;
pub mod image;
pub mod index;
pub mod laws;
pub mod layout;
pub mod lock;
pub mod origin;
mod own_certificate;
pub mod pack;
mod pattern;
mod private;
pub mod registry;
mod schema;
pub mod secret_files;
pub mod source;
pub mod sshsig;
pub mod store;
mod tar;
pub mod trust;

pub use check::{Mistake, PatternError, Wrong, check};
pub use code::{CodeError, check_code};
pub use component::{Component, MAX_COMPONENT, MAX_MANIFEST, ReadError, digest, read, read_own};
pub use embed::{TomlError, embed, from_toml};
pub use file::read_file;
pub use schema::{Schema, SchemaError};
