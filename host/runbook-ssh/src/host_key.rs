//! Checks that the server is the intended host. The check is strict, and its errors tell the user how to proceed.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use russh::keys::ssh_key::certificate::CertType;
use russh::keys::{Algorithm, Certificate, EcdsaCurve, HashAlg, PublicKey, PublicKeyOrCertificate};
use russh::{Preferred, cipher, kex};

use crate::config::FileError;
use crate::known_hosts::{HostKey, HostNames, KnownHosts, Line, Match, match_pattern};

/// The keys and authorities that are trusted for one host.
#[derive(Debug, Clone, Default)]
pub(crate) struct HostKeyPolicy {
    pub(crate) known: KnownHosts,
    pub(crate) names: HostNames,
    /// The pinned fingerprint. If it is set, no other key is accepted.
    pub(crate) pin: Option<String>,
    /// True if the pin is the key that the host showed earlier in this run, rather than one from the inventory.
    pub(crate) shown_before: bool,
    /// The host field for a new known_hosts line, such as "10.0.0.1" or "[10.0.0.1]:2222".
    pub(crate) entry: String,
    /// The file to which the user should add a new line.
    pub(crate) file: PathBuf,
}

/// The reason why a server's host key isn't trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostKeyError {
    /// No known_hosts file has a key for the host.
    Unknown {
        /// The type and fingerprint of the server's key.
        shown: String,
        /// The known_hosts line that would make the key known.
        line: String,
        /// The file for that line.
        file: PathBuf,
        /// The certificate authorities that are trusted for the host, as "FILE:LINE".
        authorities: Vec<String>,
    },
    /// The known_hosts files have a different key for the host.
    Changed(Box<ChangedKey>),
    /// The key is revoked.
    Revoked {
        /// The type and fingerprint of the server's key.
        shown: String,
        /// The line that revokes it, as "FILE:LINE".
        place: String,
    },
    /// The inventory pins a different key.
    Pinned {
        /// The types and fingerprints of the server's keys.
        shown: Vec<String>,
        /// The pinned fingerprint.
        pin: String,
    },
    /// The host showed a different key earlier in this run.
    NotTheSame {
        /// The types and fingerprints of the server's keys.
        shown: Vec<String>,
        /// The fingerprint of the earlier key.
        before: String,
    },
    /// The host certificate is invalid.
    Certificate {
        /// The identity and authority of the certificate.
        shown: String,
        /// The reason why it is invalid.
        reason: String,
    },
}

/// The details of a host key that differs from the known one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedKey {
    /// The type and fingerprint of the server's key.
    pub shown: String,
    /// The type and fingerprint of the known key.
    pub expected: String,
    /// The file that has the known key.
    pub file: PathBuf,
    /// The number of its line in that file.
    pub line: usize,
    /// The host name that the line matches, for `ssh-keygen -R`.
    pub name: String,
    /// The line that would make the new key known.
    pub new_line: String,
}

impl std::error::Error for HostKeyError {}

impl fmt::Display for HostKeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { shown, line, file, authorities } => {
                write!(f, "its host key is not known: it shows {shown}")?;
                if !authorities.is_empty() {
                    write!(f, " and no certificate of the authority in {}", authorities.join(", "))?;
                }
                if file == Path::new("/dev/null") {
                    let fingerprint = shown.split(' ').next_back().unwrap_or_default();
                    return write!(
                        f,
                        ", and your ssh_config keeps no keys of it (UserKnownHostsFile /dev/null); if its console says \
                         the same (ssh-keygen -lf /etc/ssh/ssh_host_*_key.pub), set for this host in the \
                         runbook:\nhost_key = {fingerprint:?}"
                    );
                }
                let file = file.display();
                write!(
                    f,
                    "; if its console says the same (ssh-keygen -lf /etc/ssh/ssh_host_*_key.pub), add to \
                     {file}:\n{line}"
                )
            }
            Self::Changed(changed) => {
                let ChangedKey { shown, expected, file, line, name, new_line } = &**changed;
                let file = file.display();
                write!(
                    f,
                    "its host key has changed: it shows {shown}, but {file}:{line} says {expected}; either somebody \
                     stands in between, this is another machine, or it was installed anew. Only if its console shows \
                     the new fingerprint: remove the old line (ssh-keygen -f '{file}' -R '{name}'), and \
                     add:\n{new_line}"
                )
            }
            Self::Revoked { shown, place } => {
                write!(f, "its host key {shown} is revoked by {place}; give the machine a new host key")
            }
            Self::Pinned { shown, pin } => write!(
                f,
                "its host key is not the pinned one: it shows {}, but the inventory says host_key = {pin:?}; if the \
                 machine was installed anew, check the fingerprint on its console and change host_key",
                shown.join(" and ")
            ),
            Self::NotTheSame { shown, before } => write!(
                f,
                "another machine answers there: it shows {}, and the host that is meant showed {before} before; look \
                 who has that address",
                shown.join(" and ")
            ),
            Self::Certificate { shown, reason } => write!(f, "its host certificate ({shown}) does not hold: {reason}"),
        }
    }
}

impl HostKeyPolicy {
    /// Checks the key or certificate that a server shows.
    pub(crate) fn check(&self, shown: &PublicKeyOrCertificate) -> Result<(), HostKeyError> {
        let key = host_key(&shown.public_key());
        if let Some(certificate) = shown.certificate() {
            return match self.check_certificate(certificate, SystemTime::now()) {
                // As in OpenSSH, an invalid certificate doesn't matter if its key is known by itself.
                Err(HostKeyError::Certificate { .. })
                    if matches!(self.known.check(&self.names, &key), Match::Known(_)) =>
                {
                    Ok(())
                }
                verdict => verdict,
            };
        }

        let words = format!("{} {}", key.algorithm, key.fingerprint());
        let line = format!("{} {}", self.entry, key.openssh());
        if let Some(pin) = &self.pin {
            // A pin replaces the known_hosts files, except for their revocations.
            if let Some(line) = self.known.revoked(&self.names, &key) {
                return Err(HostKeyError::Revoked { shown: words, place: line.place() });
            }
            let same = key.fingerprint().trim_end_matches('=') == pin.trim().trim_end_matches('=');
            return if same { Ok(()) } else { Err(HostKeyError::Pinned { shown: vec![words], pin: pin.clone() }) };
        }

        match self.known.check(&self.names, &key) {
            Match::Known(_) => Ok(()),
            Match::Revoked(by) => Err(HostKeyError::Revoked { shown: words, place: by.place() }),
            Match::Changed(lines) => Err(self.changed(words, &lines, line)),
            Match::Unknown => Err(HostKeyError::Unknown {
                shown: words,
                line,
                file: self.file.clone(),
                authorities: self.known.authorities(&self.names).iter().map(|l| l.place()).collect(),
            }),
        }
    }

    fn changed(&self, shown: String, lines: &[&Line], new_line: String) -> HostKeyError {
        let (file, line, expected, name) = match lines.first() {
            Some(first) => (
                first.file.clone(),
                first.number,
                format!("{} {}", first.key.algorithm, first.key.fingerprint()),
                self.names.all().find(|n| first.is_for(n)).unwrap_or(&self.entry).to_owned(),
            ),
            None => (self.file.clone(), 0, String::new(), self.entry.clone()),
        };
        HostKeyError::Changed(Box::new(ChangedKey { shown, expected, file, line, name, new_line }))
    }

    /// Checks a certificate as OpenSSH does. It must be a host certificate, signed by an authority that is trusted for
    /// the host, valid now, and issued for one of the host's names. It must have no critical options, because none are
    /// defined for hosts, and neither key may be revoked.
    fn check_certificate(&self, certificate: &Certificate, now: SystemTime) -> Result<(), HostKeyError> {
        let own = host_key(&PublicKey::new(certificate.public_key().clone(), ""));
        let authority = host_key(&PublicKey::new(certificate.signature_key().clone(), ""));
        let id: String = certificate.key_id().chars().filter(|c| !c.is_control()).take(80).collect();
        let shown = format!("{id:?}, signed by {} {}", authority.algorithm, authority.fingerprint());
        for key in [&own, &authority] {
            if let Some(line) = self.known.revoked(&self.names, key) {
                return Err(HostKeyError::Revoked { shown, place: line.place() });
            }
        }

        let bad = |reason: String| Err(HostKeyError::Certificate { shown: shown.clone(), reason });
        if !self.known.authorities(&self.names).iter().any(|l| l.key == authority) {
            return bad("no @cert-authority line trusts that authority for this host".to_owned());
        }

        if certificate.cert_type() != CertType::Host {
            return bad("it is a user's certificate".to_owned());
        }
        let seconds = now.duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
        if seconds < certificate.valid_after() {
            return bad("it is not valid yet (is the clock here right?)".to_owned());
        }

        if seconds >= certificate.valid_before() {
            return bad("it has expired: sign the host's key again".to_owned());
        }
        let trusted = certificate.signature_key().fingerprint(HashAlg::Sha256);
        if certificate.validate_at(seconds, [&trusted]).is_err() {
            return bad("the authority's signature is wrong".to_owned());
        }

        if let Some(option) = certificate.critical_options().0.keys().next() {
            return bad(format!("it has the critical option {option:?}, which is not understood"));
        }
        let principals = certificate.valid_principals();
        let bare: Vec<String> = self.names.all().map(|n| without_port(n).to_ascii_lowercase()).collect();
        let named = principals.iter().any(|p| bare.iter().any(|n| match_pattern(&p.to_ascii_lowercase(), n)));
        if !principals.is_empty() && !named {
            return bad(format!("it is for {}, not for {}", principals.join(", "), bare.join(", ")));
        }
        Ok(())
    }

    /// Returns the algorithms to offer. The types of known keys come first, because a server only shows one key. Key
    /// types in `except` are left out. Certificates are only requested if an authority is trusted. SHA-1 signatures and
    /// compression are never offered.
    ///
    /// The rest is russh's default: the ML-KEM hybrid comes first, and strict key exchange is used with every server
    /// that supports it.
    pub(crate) fn preferred(&self, except: &[String]) -> Preferred {
        let mut families: Vec<Vec<Algorithm>> = vec![
            vec![Algorithm::Ed25519],
            vec![Algorithm::Ecdsa { curve: EcdsaCurve::NistP256 }],
            vec![Algorithm::Ecdsa { curve: EcdsaCurve::NistP384 }],
            vec![Algorithm::Ecdsa { curve: EcdsaCurve::NistP521 }],
            vec![Algorithm::Rsa { hash: Some(HashAlg::Sha512) }, Algorithm::Rsa { hash: Some(HashAlg::Sha256) }],
        ];
        let known = if self.pin.is_some() { Vec::new() } else { self.known.algorithms(&self.names) };
        families.retain(|f| !except.iter().any(|e| e == key_type(&f[0])));
        families.sort_by_key(|f| known.iter().position(|k| *k == key_type(&f[0])).unwrap_or(known.len()));
        let key: Vec<Algorithm> = families.into_iter().flatten().collect();
        let certified = self.pin.is_none() && !self.known.authorities(&self.names).is_empty();
        Preferred {
            host_key_certificates: if certified { key.clone().into() } else { Vec::new().into() },
            key: key.into(),
            kex: key_exchanges().into(),
            cipher: ciphers().into(),
            compression: vec![russh::compression::NONE].into(),
            ..Preferred::DEFAULT
        }
    }
}

/// Returns russh's key exchanges, followed by the larger Diffie-Hellman groups. Hardened servers may offer only those.
fn key_exchanges() -> Vec<kex::Name> {
    let larger = [kex::DH_G16_SHA512, kex::DH_G18_SHA512, kex::DH_G17_SHA512, kex::DH_G15_SHA512];
    [&Preferred::DEFAULT.kex[..], &larger].concat()
}

/// Returns the ciphers in order of preference. All are secure. AES-GCM comes first if this CPU has AES instructions, as
/// most do, and otherwise ChaCha20. The server's CPU isn't known in advance.
fn ciphers() -> Vec<cipher::Name> {
    let mut ciphers = Preferred::DEFAULT.cipher.into_owned();
    #[cfg(target_arch = "x86_64")]
    let knows_aes = std::arch::is_x86_feature_detected!("aes") && std::arch::is_x86_feature_detected!("pclmulqdq");
    #[cfg(target_arch = "aarch64")]
    let knows_aes = std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let knows_aes = false;
    if knows_aes {
        ciphers.sort_by_key(|cipher| *cipher != cipher::AES_256_GCM);
    }
    ciphers
}

/// Returns the key type that files use for an algorithm. All RSA signature algorithms use "ssh-rsa" keys.
fn key_type(algorithm: &Algorithm) -> &str {
    if algorithm.clone().is_rsa() { "ssh-rsa" } else { algorithm.as_str() }
}

/// Returns the fingerprint of the server's key itself, even if it comes in a certificate.
pub(crate) fn fingerprint(shown: &PublicKeyOrCertificate) -> String {
    host_key(&shown.public_key()).fingerprint()
}

fn host_key(public: &PublicKey) -> HostKey {
    // Encoding into memory can't fail, and an empty blob would match no line.
    let blob = public.to_bytes().unwrap_or_default();
    HostKey::from_blob(blob).unwrap_or_else(|| HostKey { algorithm: public.algorithm().to_string(), blob: Vec::new() })
}

/// Turns "[10.0.0.1]:2222" into "10.0.0.1".
fn without_port(name: &str) -> &str {
    name.strip_prefix('[').and_then(|n| n.split_once("]:")).map_or(name, |(host, _)| host)
}

/// Reads the known_hosts lines for a host with these names, and the list of revoked keys.
///
/// # Errors
///
/// Fails if a file exists but can't be read, because it might revoke a key.
pub(crate) fn read_known_hosts(
    files: &[PathBuf],
    revoked: Option<&Path>,
    names: &HostNames,
) -> Result<KnownHosts, FileError> {
    let mut known = KnownHosts::default();
    if let Some(file) = revoked {
        let text = runbook_files::read(file).map_err(|error| FileError { path: file.to_owned(), error })?;
        if text.starts_with(b"SSHKRL") {
            let why =
                "a binary list of revoked keys is not supported: write one public key on each line of RevokedHostKeys";
            return Err(FileError { path: file.to_owned(), error: std::io::Error::other(why) });
        }
        known.add_revoked(file, &String::from_utf8_lossy(&text));
    }

    let mut seen: Vec<&Path> = Vec::new();
    for file in files {
        if seen.contains(&file.as_path()) {
            continue;
        }
        seen.push(file);
        match runbook_files::read(file) {
            Ok(text) => known.add_for(names, file, &String::from_utf8_lossy(&text)),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(FileError { path: file.clone(), error }),
        }
    }
    Ok(known)
}
