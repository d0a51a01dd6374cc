//! Parses `known_hosts` files in the format of sshd(8), and finds the lines for a host. This module does no I/O.
//!
//! It is written by hand because russh's matcher supports no wildcards, negation, `@revoked` or `@cert-authority`. That
//! matcher also reports a changed key for any other line with the same algorithm, and treats an unreadable file as
//! empty.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest as _, Sha256};

/// A public key in SSH wire format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostKey {
    /// The name of the key type, such as "ssh-ed25519".
    pub algorithm: String,
    /// The encoded key, which begins with the name of its type.
    pub blob: Vec<u8>,
}

impl HostKey {
    /// Wraps an encoded key. `None` if its first field isn't a valid type name.
    pub fn from_blob(blob: Vec<u8>) -> Option<Self> {
        let length = u32::from_be_bytes(blob.get(..4)?.try_into().ok()?) as usize;
        let algorithm = std::str::from_utf8(blob.get(4..length.checked_add(4)?)?).ok()?.to_owned();
        Some(Self { algorithm, blob })
    }

    /// Returns the fingerprint as `ssh-keygen -l` shows it: "SHA256:" and base64 without padding.
    pub fn fingerprint(&self) -> String {
        format!("SHA256:{}", STANDARD_NO_PAD.encode(Sha256::digest(&self.blob)))
    }

    /// Formats the key as in OpenSSH's files: "ssh-ed25519 AAAA...".
    pub fn openssh(&self) -> String {
        format!("{} {}", self.algorithm, STANDARD.encode(&self.blob))
    }
}

/// The role that a known_hosts line gives to its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marker {
    /// The key is a host key.
    Plain,
    /// The key signs host certificates.
    Authority,
    /// The key must never be accepted.
    Revoked,
}

/// One parsed line of a known_hosts file.
#[derive(Debug, Clone)]
pub struct Line {
    /// The file that has the line.
    pub file: PathBuf,
    /// The line number, from 1. Comments and empty lines are counted.
    pub number: usize,
    /// The role of the key.
    pub marker: Marker,
    /// The public key.
    pub key: HostKey,
    hosts: HostField,
}

impl Line {
    /// Returns the location as "FILE:LINE".
    pub fn place(&self) -> String {
        format!("{}:{}", self.file.display(), self.number)
    }

    /// True if the line applies to the host `name`, such as "nas", "10.0.0.1" or "[10.0.0.1]:2222".
    pub fn is_for(&self, name: &str) -> bool {
        self.hosts.has(&name.to_ascii_lowercase())
    }
}

#[derive(Debug, Clone)]
enum HostField {
    Patterns(Vec<String>),
    Hashed { salt: Vec<u8>, hash: Vec<u8> },
}

impl HostField {
    /// True if `name`, which must be in lower case, matches.
    fn has(&self, name: &str) -> bool {
        match self {
            Self::Hashed { salt, hash } => Hmac::<sha1::Sha1>::new_from_slice(salt)
                .is_ok_and(|mac| mac.chain_update(name.as_bytes()).verify_slice(hash).is_ok()),
            Self::Patterns(patterns) => match_list(patterns, name),
        }
    }
}

/// The names under which a host's key is looked up.
#[derive(Debug, Clone, Default)]
pub struct HostNames {
    /// The groups of names, in the order in which they are tried. The names within a group are equivalent.
    pub groups: Vec<Vec<String>>,
    /// Other names of the same machine. Their lines can make a key known, but never make it count as changed.
    pub also: Vec<String>,
}

impl HostNames {
    /// Iterates over all names.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().flatten().chain(&self.also).map(String::as_str)
    }
}

/// The result of looking up the key that a host shows.
#[derive(Debug)]
pub enum Match<'a> {
    /// This line has the key.
    Known(&'a Line),
    /// The lines for the host have other keys. Those of the same type come first.
    Changed(Vec<&'a Line>),
    /// This line revokes the key.
    Revoked(&'a Line),
    /// No line applies to the host.
    Unknown,
}

/// The parsed lines of some `known_hosts` files.
#[derive(Debug, Clone, Default)]
pub struct KnownHosts {
    lines: Vec<Line>,
    notes: Vec<String>,
}

impl KnownHosts {
    /// Adds the lines of a file. Invalid lines are skipped as in OpenSSH, and are listed in the notes.
    pub fn add(&mut self, file: &Path, text: &str) {
        for (index, raw) in text.lines().enumerate() {
            let content = raw.trim();
            if content.is_empty() || content.starts_with('#') {
                continue;
            }
            self.add_line(file, index + 1, content);
        }
    }

    fn add_line(&mut self, file: &Path, number: usize, content: &str) {
        match parse_line(file, number, content) {
            Ok(line) => self.lines.push(line),
            Err(reason) => self.notes.push(format!("{}:{number}: ignored: {reason}", file.display())),
        }
    }

    /// Adds the lines of a file that apply to a host with these names, or whose host field is invalid. Other lines
    /// aren't parsed in full, because files that grew over years are long, and are read for each host.
    pub(crate) fn add_for(&mut self, names: &HostNames, file: &Path, text: &str) {
        let mut wanted: Vec<String> = names.all().map(str::to_ascii_lowercase).collect();
        wanted.sort_unstable();
        wanted.dedup();
        for (index, raw) in text.lines().enumerate() {
            let content = raw.trim();
            if content.is_empty() || content.starts_with('#') || !may_apply_to(&wanted, content) {
                continue;
            }
            self.add_line(file, index + 1, content);
        }
    }

    /// Adds a list of keys that are revoked for all hosts, one on each line.
    pub(crate) fn add_revoked(&mut self, file: &Path, text: &str) {
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if !line.is_empty() && !line.starts_with('#') {
                self.add_line(file, number, &format!("@revoked * {line}"));
            }
        }
    }

    /// Returns a message for each line that was skipped.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Looks up `key` for a host with these names. The first group of names that has a line of the key's type decides.
    /// The key is known if any line of that group has it, even if another line of the same type differs.
    pub fn check(&self, names: &HostNames, key: &HostKey) -> Match<'_> {
        if let Some(line) = self.revoked(names, key) {
            return Match::Revoked(line);
        }
        let mut others = Vec::new();

        for group in &names.groups {
            let lines: Vec<_> = self.plain(group).collect();
            if let Some(known) = lines.iter().find(|l| l.key == *key) {
                return Match::Known(known);
            }
            // A line of the same type is decisive. After a line of another type, the next group may still have the key.
            let same_type = lines.iter().any(|l| l.key.algorithm == key.algorithm);
            others.extend(lines);
            if same_type {
                others.sort_by_key(|l| l.key.algorithm != key.algorithm);
                return Match::Changed(others);
            }
        }

        if let Some(known) = self.plain(&names.also).find(|l| l.key == *key) {
            return Match::Known(known);
        }
        if others.is_empty() { Match::Unknown } else { Match::Changed(others) }
    }

    /// Returns the line that revokes `key` for the host, if there is one.
    pub fn revoked(&self, names: &HostNames, key: &HostKey) -> Option<&Line> {
        self.matching(names, Marker::Revoked).find(|l| l.key == *key)
    }

    /// Returns the certificate authorities that are trusted for the host.
    pub fn authorities(&self, names: &HostNames) -> Vec<&Line> {
        self.matching(names, Marker::Authority).collect()
    }

    /// Returns the distinct types of the host's known keys, so that the server can be asked for one of them.
    pub fn algorithms(&self, names: &HostNames) -> Vec<&str> {
        let mut found: Vec<&str> = Vec::new();
        for group in names.groups.iter().chain([&names.also]) {
            for line in self.plain(group) {
                if !found.contains(&line.key.algorithm.as_str()) {
                    found.push(&line.key.algorithm);
                }
            }
        }
        found
    }

    fn plain<'a>(&'a self, group: &[String]) -> impl Iterator<Item = &'a Line> {
        self.lines.iter().filter(move |l| l.marker == Marker::Plain && group.iter().any(|n| l.is_for(n)))
    }

    fn matching<'a>(&'a self, names: &HostNames, marker: Marker) -> impl Iterator<Item = &'a Line> {
        self.lines.iter().filter(move |l| l.marker == marker && names.all().any(|n| l.is_for(n)))
    }
}

/// True if a line applies to one of the lower-case `names`, or if its host field is invalid. The key isn't parsed.
fn may_apply_to(names: &[String], content: &str) -> bool {
    let mut fields = content.split_ascii_whitespace();
    let hosts = match fields.next() {
        Some(marker) if marker.starts_with('@') => fields.next(),
        hosts => hosts,
    };
    // This is the fast path: most lines that aren't hashed have no patterns.
    if let Some(plain) = hosts.filter(|hosts| !hosts.bytes().any(|byte| matches!(byte, b'|' | b'*' | b'?' | b'!'))) {
        return plain.split(',').any(|host| names.iter().any(|name| name.eq_ignore_ascii_case(host)));
    }
    match hosts.map(parse_hosts) {
        Some(Ok(hosts)) => names.iter().any(|name| hosts.has(name)),
        _ => true,
    }
}

/// The reason why a line is skipped.
#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("no {0}")]
    Missing(&'static str),
    #[error("unknown marker {0}")]
    UnknownMarker(String),
    #[error("the {0} is not base64")]
    NotBase64(&'static str),
    #[error("the {0} is cut off")]
    CutOff(&'static str),
    #[error("the key is of type {actual:?}, not {named}")]
    WrongType { actual: String, named: String },
    #[error("the host name is hashed in an unknown way")]
    UnknownHash,
}

fn parse_line(file: &Path, number: usize, content: &str) -> Result<Line, LineError> {
    let mut fields = content.split_ascii_whitespace();
    let mut next = |what| fields.next().ok_or(LineError::Missing(what));
    let mut first = next("host names")?;
    let marker = match first {
        "@cert-authority" => Marker::Authority,
        "@revoked" => Marker::Revoked,
        other if other.starts_with('@') => return Err(LineError::UnknownMarker(other.to_owned())),
        _ => Marker::Plain,
    };
    if marker != Marker::Plain {
        first = next("host names")?;
    }
    let hosts = parse_hosts(first)?;
    let algorithm = next("key type")?;
    let blob = STANDARD.decode(next("key")?).map_err(|_| LineError::NotBase64("key"))?;
    let key = HostKey::from_blob(blob).ok_or(LineError::CutOff("key"))?;
    if key.algorithm != algorithm {
        return Err(LineError::WrongType { actual: key.algorithm, named: algorithm.to_owned() });
    }
    Ok(Line { file: file.to_owned(), number, marker, key, hosts })
}

fn parse_hosts(field: &str) -> Result<HostField, LineError> {
    let Some(hashed) = field.strip_prefix("|1|") else {
        if field.starts_with('|') {
            return Err(LineError::UnknownHash);
        }
        return Ok(HostField::Patterns(field.split(',').map(str::to_ascii_lowercase).collect()));
    };
    let decode = |part: &str| STANDARD.decode(part).map_err(|_| LineError::NotBase64("hashed host name"));
    let (salt, hash) = hashed.split_once('|').ok_or(LineError::CutOff("hashed host name"))?;
    Ok(HostField::Hashed { salt: decode(salt)?, hash: decode(hash)? })
}

/// True if a pattern in the list matches, and no negated pattern does. Patterns and name must be in lower case.
pub(crate) fn match_list<P: AsRef<str>>(patterns: &[P], name: &str) -> bool {
    let mut found = false;
    for pattern in patterns {
        match pattern.as_ref().strip_prefix('!') {
            Some(negated) if match_pattern(negated, name) => return false,
            Some(_) => {}
            None => found |= match_pattern(pattern.as_ref(), name),
        }
    }
    found
}

/// Matches a name against a pattern. `*` stands for any characters, and `?` for one. Nothing else is special, not even
/// brackets.
pub(crate) fn match_pattern(pattern: &str, name: &str) -> bool {
    let (pattern, name) = (pattern.as_bytes(), name.as_bytes());
    let (mut p, mut n) = (0, 0);
    let mut star = None;
    while n < name.len() {
        match pattern.get(p) {
            Some(b'*') => {
                star = Some((p, n));
                p += 1;
            }
            Some(&c) if c == b'?' || c == name[n] => {
                p += 1;
                n += 1;
            }
            _ => {
                let Some((at, taken)) = star else { return false };
                star = Some((at, taken + 1));
                p = at + 1;
                n = taken + 1;
            }
        }
    }
    pattern[p..].iter().all(|c| *c == b'*')
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
