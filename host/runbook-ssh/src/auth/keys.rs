//! Finds the keys to log in with: key files, the agent's keys, and their certificates.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use russh::keys::agent::AgentIdentity;
use russh::keys::{Certificate, HashAlg, PrivateKey, PublicKey, decode_secret_key};

use crate::auth::Login;

/// One key to try, with its certificate if it has one.
pub(super) struct KeyCandidate {
    pub(super) public: PublicKey,
    pub(super) certificate: Option<Box<Certificate>>,
    pub(super) description: String,
    pub(super) from: KeySource,
}

#[derive(Clone)]
pub(super) enum KeySource {
    Agent(Box<AgentIdentity>),
    File(PathBuf, KeyFile),
}

#[derive(Clone)]
pub(super) enum KeyFile {
    Plain(Arc<PrivateKey>),
    Encrypted(Arc<str>),
}

impl KeyCandidate {
    /// True if the key can sign without a passphrase prompt.
    pub(super) fn needs_no_passphrase(&self) -> bool {
        !matches!(self.from, KeySource::File(_, KeyFile::Encrypted(_)))
    }

    /// True if both are the same credential. A certificate and its bare key count as different.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.public.key_data() == other.public.key_data() && self.certificate == other.certificate
    }
}

/// Returns the certificates and then the key of the first named file, if that key needs neither the agent nor a
/// passphrase.
pub(super) fn own(login: &Login) -> Vec<KeyCandidate> {
    let Some(path) = login.files.first() else { return Vec::new() };
    let Ok((public, Ok(file @ KeyFile::Plain(_)))) = read_key(path) else { return Vec::new() };
    let source = KeySource::File(path.clone(), file);
    // Problems with certificates are reported later, by `gather`.
    let mut found = beside(login, path, &public, &source, &mut Vec::new());
    found.push(KeyCandidate { public, certificate: None, description: path.display().to_string(), from: source });
    found
}

/// Returns all candidates in the order in which they are tried: named files (for which the agent signs if it has the
/// key), the agent's other keys, and default files. Keys that can't be used are added to `unusable`.
pub(super) fn gather(
    login: &Login,
    identities: Option<Vec<AgentIdentity>>,
    unusable: &mut Vec<String>,
) -> Vec<KeyCandidate> {
    let mut held = identities.unwrap_or_default();
    let mut found = Vec::new();
    for path in &login.files {
        found.extend(of_file(login, path, true, &mut held, unusable));
    }

    let mut defaults = Vec::new();
    for path in login.defaults.iter().filter(|_| login.files.is_empty()) {
        defaults.extend(of_file(login, path, false, &mut held, unusable));
    }

    // Add the named certificates whose keys only the agent has.
    for path in &login.certificates {
        for identity in held.iter().filter(|identity| !is_certificate(identity)) {
            let public = identity.public_key().into_owned();
            found.extend(certified(
                path,
                &public,
                &KeySource::Agent(Box::new(identity.clone())),
                true,
                &mut Vec::new(),
            ));
        }
    }

    if !login.identities_only {
        found.extend(held.into_iter().map(of_agent));
    }
    found.extend(defaults);
    let mut unique: Vec<KeyCandidate> = Vec::new();
    for candidate in found {
        if !unique.iter().any(|known| known.is_same(&candidate)) {
            unique.push(candidate);
        }
    }
    unique
}

/// Returns the candidates for one key file, certificates first. The agent's identities for this key are removed from
/// `held`.
fn of_file(
    login: &Login,
    path: &Path,
    named: bool,
    held: &mut Vec<AgentIdentity>,
    unusable: &mut Vec<String>,
) -> Vec<KeyCandidate> {
    let (public, file) = match read_key(path) {
        Ok(found) => found,
        Err(KeyFileError::Missing) if !named => return Vec::new(),
        Err(reason) => {
            unusable.push(format!("{} ({reason})", path.display()));
            return Vec::new();
        }
    };

    let (mine, others) = held.drain(..).partition(|identity| identity.public_key().key_data() == public.key_data());
    *held = others;
    let (certificates, bare): (Vec<AgentIdentity>, Vec<AgentIdentity>) = mine.into_iter().partition(is_certificate);
    let mut found: Vec<KeyCandidate> = certificates.into_iter().map(of_agent).collect();

    let (source, description) = match (bare.into_iter().next(), file) {
        (Some(identity), _) => {
            let candidate = of_agent(identity);
            (candidate.from, candidate.description)
        }
        (None, Ok(file)) => (KeySource::File(path.to_owned(), file), path.display().to_string()),
        (None, Err(why)) => {
            if found.is_empty() && (named || !matches!(why, NeedsAgent::Public)) {
                unusable.push(format!("{} ({why})", path.display()));
            }
            return found;
        }
    };

    found.extend(beside(login, path, &public, &source, unusable));
    found.push(KeyCandidate { public, certificate: None, description, from: source });
    found
}

/// Returns the certificate files that match a key: `KEY-cert.pub`, and those that are named explicitly.
fn beside(
    login: &Login,
    path: &Path,
    public: &PublicKey,
    source: &KeySource,
    unusable: &mut Vec<String>,
) -> Vec<KeyCandidate> {
    let name = path.to_string_lossy();
    let own = PathBuf::from(format!("{}-cert.pub", name.trim_suffix(".pub")));
    let mut found: Vec<KeyCandidate> = certified(&own, public, source, false, unusable).into_iter().collect();
    found.extend(login.certificates.iter().filter_map(|named| certified(named, public, source, true, unusable)));
    found
}

/// Reads a certificate file. `None` unless the certificate is for this key and hasn't expired.
fn certified(
    path: &Path,
    public: &PublicKey,
    source: &KeySource,
    named: bool,
    unusable: &mut Vec<String>,
) -> Option<KeyCandidate> {
    let text = match runbook_files::read_to_string(path) {
        Ok(text) => text,
        Err(_) if !named => return None,
        Err(error) => {
            unusable.push(format!("{} ({error})", path.display()));
            return None;
        }
    };

    let Ok(certificate) = Certificate::from_openssh(text.trim()) else {
        unusable.push(format!("{} (not a certificate)", path.display()));
        return None;
    };

    if certificate.public_key() != public.key_data() {
        return None;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    if now >= certificate.valid_before() {
        unusable.push(format!("{} (this certificate has expired: have the key signed again)", path.display()));
        return None;
    }

    Some(KeyCandidate {
        public: public.clone(),
        certificate: Some(Box::new(certificate)),
        description: path.display().to_string(),
        from: source.clone(),
    })
}

fn is_certificate(identity: &AgentIdentity) -> bool {
    matches!(identity, AgentIdentity::Certificate { .. })
}

fn of_agent(identity: AgentIdentity) -> KeyCandidate {
    let public = identity.public_key().into_owned();
    let certificate = match &identity {
        AgentIdentity::Certificate { certificate, .. } => Some(Box::new(certificate.clone())),
        AgentIdentity::PublicKey { .. } => None,
    };
    let kind = if certificate.is_some() { "certificate" } else { "key" };
    let comment: String = identity.comment().chars().filter(|c| !c.is_control()).take(80).collect();
    let description = format!("agent {kind} {} ({comment})", public.fingerprint(HashAlg::Sha256));
    KeyCandidate { public, certificate, description, from: KeySource::Agent(Box::new(identity)) }
}

enum KeyFileError {
    Missing,
    Other(String),
}

impl fmt::Display for KeyFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("no such file"),
            Self::Other(reason) => f.write_str(reason),
        }
    }
}

/// The reason why a key file can't be used without the agent.
enum NeedsAgent {
    /// The file only has the public key.
    Public,
    /// The file only has a handle for a key that is in a hardware security key.
    Hardware(PathBuf),
    /// The file is encrypted in an unsupported old format.
    Old(String),
}

impl fmt::Display for NeedsAgent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Public => f.write_str("a public key that the agent does not hold"),
            Self::Hardware(path) => {
                write!(
                    f,
                    "its key is in a security key, which only the agent can use: run `ssh-add {}` first",
                    path.display()
                )
            }
            Self::Old(reason) => f.write_str(reason),
        }
    }
}

/// Reads the public key of a key file, and also the private key unless only the agent can use it. As with ssh,
/// `KEY.pub` alone is enough.
fn read_key(path: &Path) -> Result<(PublicKey, Result<KeyFile, NeedsAgent>), KeyFileError> {
    let beside = PathBuf::from(format!("{}.pub", path.display()));
    let public_beside = || {
        let text = runbook_files::read_to_string(&beside).ok()?;
        PublicKey::from_openssh(text.trim()).ok()
    };

    let text = match runbook_files::read_to_string(path) {
        Ok(text) => text,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            return public_beside().map(|public| (public, Err(NeedsAgent::Public))).ok_or(KeyFileError::Missing);
        }
        Err(e) => return Err(KeyFileError::Other(e.to_string())),
    };

    if let Ok(public) = PublicKey::from_openssh(text.trim()) {
        return Ok((public, Err(NeedsAgent::Public)));
    }
    // In OpenSSH's own format, the public key is readable without the passphrase.
    if let Ok(private) = PrivateKey::from_openssh(&text) {
        let public = private.public_key().clone();
        let file = if public.algorithm().as_str().starts_with("sk-") {
            Err(NeedsAgent::Hardware(path.to_owned()))
        } else if private.is_encrypted() {
            Ok(KeyFile::Encrypted(text.into()))
        } else {
            Ok(KeyFile::Plain(Arc::new(private)))
        };
        return Ok((public, file));
    }

    // Both older formats announce encryption in clear text: "BEGIN ENCRYPTED PRIVATE KEY" and "Proc-Type: 4,ENCRYPTED".
    if !text.contains("ENCRYPTED") {
        let decoded = decode_secret_key(&text, None);
        let private = decoded.map_err(|e| KeyFileError::Other(format!("not a private key that can be read: {e}")))?;
        return Ok((private.public_key().clone(), Ok(KeyFile::Plain(Arc::new(private)))));
    }

    let rewrite = format!("`ssh-keygen -p -f {}` rewrites it", path.display());
    let cipher = text.lines().find_map(|line| line.strip_prefix("DEK-Info:")).map(|info| info.trim());
    let cipher = cipher.map(|info| info.split(',').next().unwrap_or(info));
    let old = match cipher {
        Some("AES-128-CBC") if text.contains("BEGIN RSA PRIVATE KEY") => None,
        Some(cipher) => Some(format!("encrypted with {cipher} in an old format that is not supported: {rewrite}")),
        None => None,
    };

    match (public_beside(), old) {
        (Some(public), None) => Ok((public, Ok(KeyFile::Encrypted(text.into())))),
        (Some(public), Some(old)) => Ok((public, Err(NeedsAgent::Old(old)))),
        (None, Some(old)) => Err(KeyFileError::Other(old)),
        (None, None) => Err(KeyFileError::Other(format!(
            "encrypted in an old format, and there is no {}: {rewrite}",
            beside.display()
        ))),
    }
}
