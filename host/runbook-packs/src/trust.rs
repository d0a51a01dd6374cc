//! Decides whether a pack may be used: it must be intact, match its config, and be signed by a key that the user
//! trusts.

use jiff::Timestamp;

use crate::allowed_signers::{AllowedSigners, Refusal};
use crate::image::Image;
use crate::pack::{Pack, PackError};
use crate::sshsig::{self, NAMESPACE, SignatureError, SignerKey};

/// A pack that may be used.
#[derive(Debug, Clone, PartialEq)]
pub struct Trusted {
    /// The pack.
    pub pack: Pack,
    /// The owner of the signing key, as `allowed_signers` names it.
    pub principals: String,
    /// The fingerprint of the signing key.
    pub fingerprint: String,
}

/// The reason why a pack may not be used.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum TrustError {
    /// The image isn't a valid pack.
    #[error(transparent)]
    Pack(#[from] PackError),
    /// The pack has no signature.
    #[error("it is not signed")]
    Unsigned,
    /// No signature is valid for this pack.
    #[error("its signature is none of this pack: {0}")]
    Signature(#[from] SignatureError),
    /// The signing key isn't in `allowed_signers`.
    #[error("it is signed by a key that is not known here: {}", .0.fingerprint())]
    UnknownKey(Box<SignerKey>),
    /// The signing key is listed, but not for packs, or not for the current time.
    #[error("its signature does not count: {0}")]
    Refused(Refusal),
}

impl TrustError {
    /// Returns the line to add to `allowed_signers`, if the problem is an unknown key.
    pub fn line_to_add(&self, pack: &str) -> Option<String> {
        let Self::UnknownKey(key) = self else { return None };
        let owner = pack.split('/').next().unwrap_or(pack);
        Some(format!("{owner} namespaces=\"{NAMESPACE}\" {key}"))
    }
}

/// Reads a pack, and decides whether it may be used. Every use of a pack goes through this function. One accepted
/// signature is enough; signatures that others have added are no reason to refuse it.
///
/// # Errors
///
/// Returns the reason for refusing the pack.
pub fn verify(image: Image, signers: &AllowedSigners, now: Timestamp) -> Result<Trusted, TrustError> {
    let pack = Pack::read(image)?;
    let (principals, fingerprint) = signer(&pack, signers, now)?;
    Ok(Trusted { pack, principals, fingerprint })
}

/// Finds an accepted signature of a pack, and returns its principals and fingerprint.
///
/// # Errors
///
/// Returns the most helpful reason why no signature is accepted.
pub fn signer(pack: &Pack, signers: &AllowedSigners, now: Timestamp) -> Result<(String, String), TrustError> {
    let image = pack.image();
    let mut refused = TrustError::Unsigned;
    for signature in &image.signatures {
        let error = match sshsig::verify(signature, &image.manifest, NAMESPACE) {
            Ok(key) => match signers.allow(&key, None, NAMESPACE, now) {
                Ok(signer) => return Ok((signer.principals.to_owned(), key.fingerprint())),
                Err(Refusal::Unknown) => TrustError::UnknownKey(Box::new(key)),
                Err(refusal) => TrustError::Refused(refusal),
            },
            Err(error) => TrustError::Signature(error),
        };
        if rank(&error) > rank(&refused) {
            refused = error;
        }
    }
    Err(refused)
}

/// Returns the keys that have signed a pack, trusted or not.
pub fn keys(pack: &Pack) -> Vec<SignerKey> {
    let Image { signatures, manifest, .. } = pack.image();
    signatures.iter().filter_map(|signature| sshsig::verify(signature, manifest, NAMESPACE).ok()).collect()
}

/// Ranks errors by how helpful they are. A higher number is more helpful.
fn rank(error: &TrustError) -> u8 {
    match error {
        TrustError::Pack(_) | TrustError::Unsigned => 0,
        TrustError::Signature(_) => 1,
        TrustError::UnknownKey(_) => 2,
        TrustError::Refused(_) => 3,
    }
}
