//! Signs and verifies with ordinary SSH keys, in the SSHSIG format of `ssh-keygen -Y sign`.
//!
//! The `ssh-key` crate parses and verifies signatures, offline and without another program. This module adds the rules
//! about key types and algorithms. Signing runs `ssh-keygen`, because authors have OpenSSH, and it handles agents,
//! passphrases and security keys. Its result is verified before it is returned.

use std::fmt;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use ssh_key::public::KeyData;
use ssh_key::{Algorithm, HashAlg, PublicKey, SshSig};

use crate::image::{MAX_SIGNATURE, sanitize};

/// The namespace of pack signatures. It prevents a signature of a file, commit or login from passing as one of a pack.
pub const NAMESPACE: &str = "runbook-pack";

/// The minimum bits of an RSA key. OpenSSH's default is now 3072, and NIST allows 2048 until 2030.
const MIN_RSA: u32 = 2048;

/// The maximum bits of an RSA key, as in OpenSSH. Larger keys are slow to verify, and a stranger could send one.
const MAX_RSA: u32 = 16384;

/// An SSH public key that may sign packs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignerKey(KeyData);

impl SignerKey {
    /// Parses `ssh-ed25519 AAAA... comment`.
    ///
    /// # Errors
    ///
    /// Fails if the line isn't a public key, or the key's type isn't accepted.
    pub fn parse(line: &str) -> Result<Self, KeyError> {
        // `ssh-key` needs exactly one blank between the words, while OpenSSH accepts any number.
        let words: Vec<&str> = line.split_ascii_whitespace().take(2).collect();
        if words.first().is_some_and(|kind| kind.contains("-cert-v01@")) {
            return Err(KeyError::Certificate);
        }
        let key = PublicKey::from_openssh(&words.join(" ")).map_err(|_| KeyError::Unreadable)?;
        Self::new(key.key_data().clone())
    }

    fn new(key: KeyData) -> Result<Self, KeyError> {
        match &key {
            KeyData::Ed25519(_) | KeyData::Ecdsa(_) | KeyData::SkEd25519(_) | KeyData::SkEcdsaSha2NistP256(_) => {}
            KeyData::Rsa(rsa) if rsa.key_size() < MIN_RSA => return Err(KeyError::Short(rsa.key_size())),
            KeyData::Rsa(rsa) if rsa.key_size() > MAX_RSA => return Err(KeyError::Long),
            KeyData::Rsa(_) => {}
            KeyData::Certificate(_) => return Err(KeyError::Certificate),
            other => return Err(KeyError::Kind(sanitize(other.algorithm().as_str()))),
        }
        Ok(Self(key))
    }

    /// Returns the fingerprint as `ssh-keygen -l` and `ssh-add -l` show it: `SHA256:...`.
    pub fn fingerprint(&self) -> String {
        self.0.fingerprint(HashAlg::Sha256).to_string()
    }

    /// True if the signature algorithm is accepted for this key. For RSA, the algorithm names the hash, and SHA-1 is
    /// refused.
    fn signs_with(&self, algorithm: &Algorithm) -> bool {
        match &self.0 {
            KeyData::Rsa(_) => matches!(algorithm, Algorithm::Rsa { hash: Some(HashAlg::Sha256 | HashAlg::Sha512) }),
            key => key.algorithm() == *algorithm,
        }
    }
}

/// Formats the key as in a `.pub` file, without the comment: `ssh-ed25519 AAAA...`.
impl fmt::Display for SignerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = PublicKey::new(self.0.clone(), "").to_openssh().map_err(|_| fmt::Error)?;
        f.write_str(line.trim_end())
    }
}

/// The reason why a public key can't sign packs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text isn't a public key.
    #[error("it is not an SSH public key")]
    Unreadable,
    /// The key's type is DSA, or is newer than this program.
    #[error("keys of the kind `{0}` are not taken (ed25519, ecdsa, rsa, and those of security keys are)")]
    Kind(String),
    /// The text is a certificate instead of a key.
    #[error("SSH certificates are not taken, plain keys are")]
    Certificate,
    /// The RSA key is too short.
    #[error("an RSA key of {0} bits is too short: it needs {MIN_RSA}")]
    Short(u32),
    /// The RSA key is too long.
    #[error("an RSA key of more than {MAX_RSA} bits is not taken")]
    Long,
}

/// The reason why a signature is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// The data isn't an SSH signature.
    #[error("it is not an SSH signature, or damaged")]
    Unreadable,
    /// The signature was made for another namespace.
    #[error("it was made for `{found}`, not for `{wanted}`")]
    Namespace {
        /// The namespace in the signature.
        found: String,
        /// The required namespace.
        wanted: String,
    },
    /// The key in the signature isn't accepted.
    #[error("it was made with a key that is not taken: {0}")]
    Key(#[from] KeyError),
    /// The algorithm uses SHA-1, or doesn't belong to the key.
    #[error("it was made with `{0}`, which is not taken for its key")]
    Algorithm(String),
    /// The signature doesn't match the content and the key.
    #[error("it is not a signature of this content by the key that it names ({0})")]
    Mismatch(String),
}

/// Verifies an armored signature of `message`, and returns the key that made it. The caller decides whether that key is
/// trusted.
///
/// # Errors
///
/// Fails if it isn't a valid signature of `message` for `namespace`.
pub fn verify(armored: &[u8], message: &[u8], namespace: &str) -> Result<SignerKey, SignatureError> {
    if armored.len() > MAX_SIGNATURE {
        return Err(SignatureError::Unreadable);
    }
    let signature = SshSig::from_pem(armored).map_err(|_| SignatureError::Unreadable)?;
    // The version field isn't signed, so anybody could lower it. Only accept the current one.
    if signature.version() != SshSig::VERSION {
        return Err(SignatureError::Unreadable);
    }
    let key = SignerKey::new(signature.public_key().clone())?;
    if signature.namespace() != namespace {
        let found = sanitize(signature.namespace());
        return Err(SignatureError::Namespace { found, wanted: namespace.to_owned() });
    }
    let algorithm = signature.algorithm();
    if !key.signs_with(&algorithm) {
        return Err(SignatureError::Algorithm(sanitize(algorithm.as_str())));
    }
    let good = PublicKey::new(key.0.clone(), "").verify(namespace, message, &signature).is_ok();
    if good { Ok(key) } else { Err(SignatureError::Mismatch(key.fingerprint())) }
}

/// The reason why signing failed.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// `ssh-keygen` cannot be started.
    #[error("cannot start `ssh-keygen`: {0}")]
    NoProgram(io::Error),
    /// The pipes to `ssh-keygen` failed.
    #[error("cannot talk to `ssh-keygen`: {0}")]
    Broken(io::Error),
    /// `ssh-keygen` didn't sign, and has printed the reason to stderr.
    #[error("`ssh-keygen` did not sign with {}: it ended with {status}", key.display())]
    Refused {
        /// The path of the key.
        key: PathBuf,
        /// The exit status of `ssh-keygen`.
        status: std::process::ExitStatus,
    },
    /// This program wouldn't accept the resulting signature.
    #[error("the signature would not be taken: {0}")]
    Useless(#[from] SignatureError),
}

/// Signs `message` with `ssh-keygen -Y sign`, and returns the armored signature and the public key.
///
/// `key` is a private key, or a public key whose private half is in an agent or a security key. `ssh-keygen` asks for
/// passphrases and touches on the terminal, and prints its messages to stderr.
///
/// # Errors
///
/// Fails if `ssh-keygen` is missing or refuses, or if its signature wouldn't be accepted.
pub fn sign(key: &Path, message: &[u8], namespace: &str) -> Result<(Vec<u8>, SignerKey), SignError> {
    let mut child = Command::new("ssh-keygen")
        .args(["-q", "-Y", "sign", "-n", namespace, "-f"])
        .arg(key)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(SignError::NoProgram)?;
    // `ssh-keygen` reads all input before it writes, so this can't deadlock. If it has already failed, its exit code is
    // the better error.
    let fed = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(message));
    let done = child.wait_with_output().map_err(SignError::Broken)?;
    if !done.status.success() {
        return Err(SignError::Refused { key: key.to_owned(), status: done.status });
    }
    fed.map_err(SignError::Broken)?;
    let signer = verify(&done.stdout, message, namespace)?;
    Ok((done.stdout, signer))
}
