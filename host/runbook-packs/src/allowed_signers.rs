//! Parses `allowed_signers`, the list of trusted signing keys in OpenSSH's format (`man ssh-keygen`, ALLOWED SIGNERS).
//!
//! ```text
//! # principals  options                                               key
//! bob@home      namespaces="runbook-pack",valid-before="20270101Z"     ssh-ed25519 AAAA... bob's laptop
//! ```
//!
//! The decisions match those of `ssh-keygen -Y verify`, with two exceptions:
//!
//! - A file with any invalid line is refused as a whole, and every such line is reported. `ssh-keygen` stops at the
//!   first one, so whom it trusts depends on the order of the lines. Lines with RSA keys below 2048 bits count as
//!   invalid. Lines with `cert-authority` trust nobody, since signatures with certificates are refused.
//! - Local times respect daylight saving time. OpenSSH 9.2 reads summer times as winter times, an hour off.
//!
//! The `ssh-key` crate doesn't know this format. `sshcerts` parses it, but has its own key types, so it would add a
//! second SSH key library.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::image::sanitize;
use crate::sshsig::SignerKey;

/// The maximum size of the file in bytes.
pub const MAX_FILE: usize = 1 << 20;

/// The list of trusted signing keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedSigners {
    lines: Vec<Line>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Line {
    number: usize,
    principals: String,
    namespaces: Option<String>,
    after: Option<Timestamp>,
    before: Option<Timestamp>,
    key: SignerKey,
}

/// The line that accepted a signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signer<'a> {
    /// The owner of the key: the principal patterns as they are written in the file.
    pub principals: &'a str,
    /// The line number, from 1.
    pub line: usize,
}

/// The reason why a key isn't accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No line has the key.
    #[error("no line of allowed_signers has the key")]
    Unknown,
    /// The key belongs to another principal.
    #[error("line {line} of allowed_signers has the key, but not for `{principal}`")]
    Principal {
        /// The line number.
        line: usize,
        /// The required principal.
        principal: String,
    },
    /// The key may only sign for other namespaces.
    #[error("line {line} of allowed_signers does not let the key sign for `{namespace}`")]
    Namespace {
        /// The line number.
        line: usize,
        /// The required namespace.
        namespace: String,
    },
    /// The key isn't valid yet.
    #[error("line {line} of allowed_signers lets the key count only from {from} on")]
    NotYet {
        /// The line number.
        line: usize,
        /// The start of its validity.
        from: Timestamp,
    },
    /// The key has expired.
    #[error("line {line} of allowed_signers let the key count only until {until}")]
    Expired {
        /// The line number.
        line: usize,
        /// The end of its validity.
        until: Timestamp,
    },
}

/// An invalid line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {wrong}")]
pub struct Mistake {
    /// The line number, from 1.
    pub line: usize,
    /// The problem.
    pub wrong: Wrong,
}

/// The problem with a line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Wrong {
    /// The file is larger than [`MAX_FILE`].
    #[error("the file is larger than {} KiB", MAX_FILE >> 10)]
    TooLarge,
    /// The line isn't UTF-8, or contains NUL.
    #[error("it is not UTF-8 text")]
    NotText,
    /// Nothing follows the principals.
    #[error("it needs principals, then options if any, then a key: `bob@home ssh-ed25519 AAAA...`")]
    Short,
    /// A quote isn't closed.
    #[error("a quote does not end")]
    Quote,
    /// The key cannot be used.
    #[error("its key: {0}")]
    Key(#[from] crate::sshsig::KeyError),
    /// An option is unknown.
    #[error("`{0}` is not an option (namespaces=\"...\", valid-after=\"...\" and valid-before=\"...\" are)")]
    Option(String),
    /// An option lacks its quoted value.
    #[error("the value of `{0}` must stand in double quotes")]
    Unquoted(&'static str),
    /// An option is repeated.
    #[error("`{0}` stands there twice")]
    Twice(&'static str),
    /// Nothing follows a comma.
    #[error("an option is missing after the comma")]
    Comma,
    /// A time is invalid.
    #[error("`{0}` is not a time: YYYYMMDD[HHMM[SS]], with a Z for UTC")]
    Time(String),
    /// The period of validity is empty.
    #[error("`valid-before` is not after `valid-after`")]
    Never,
}

impl AllowedSigners {
    /// Parses a file. Times without a Z are in this machine's time zone.
    ///
    /// # Errors
    ///
    /// Returns every invalid line.
    pub fn parse(text: &[u8]) -> Result<Self, Vec<Mistake>> {
        Self::parse_in(text, &TimeZone::system())
    }

    /// Parses a file. Times without a Z are in `zone`.
    ///
    /// # Errors
    ///
    /// Returns every invalid line.
    pub fn parse_in(text: &[u8], zone: &TimeZone) -> Result<Self, Vec<Mistake>> {
        if text.len() > MAX_FILE {
            return Err(vec![Mistake { line: 1, wrong: Wrong::TooLarge }]);
        }
        let (mut lines, mut mistakes) = (Vec::new(), Vec::new());
        for (i, line) in text.split(|b| *b == b'\n').enumerate() {
            match read_line(line, i + 1, zone) {
                Ok(read) => lines.extend(read),
                Err(wrong) => mistakes.push(Mistake { line: i + 1, wrong }),
            }
        }
        if mistakes.is_empty() { Ok(Self { lines }) } else { Err(mistakes) }
    }

    /// Checks that a key may sign for `namespace` at this time. If `principal` is given, the key must belong to it. If
    /// several lines have the key, one that accepts it is enough.
    ///
    /// # Errors
    ///
    /// Returns the refusal of the last line that has the key.
    pub fn allow(
        &self,
        key: &SignerKey,
        principal: Option<&str>,
        namespace: &str,
        now: Timestamp,
    ) -> Result<Signer<'_>, Refusal> {
        let mut refusal = Refusal::Unknown;
        for line in self.lines.iter().filter(|line| line.key == *key) {
            match line.refuses(principal, namespace, now) {
                None => return Ok(Signer { principals: &line.principals, line: line.number }),
                Some(why) => refusal = why,
            }
        }
        Err(refusal)
    }
}

impl Line {
    fn refuses(&self, principal: Option<&str>, namespace: &str, now: Timestamp) -> Option<Refusal> {
        let line = self.number;
        if let Some(principal) = principal.filter(|name| !matches_list(name, &self.principals)) {
            return Some(Refusal::Principal { line, principal: principal.to_owned() });
        }
        if self.namespaces.as_ref().is_some_and(|list| !matches_list(namespace, list)) {
            return Some(Refusal::Namespace { line, namespace: namespace.to_owned() });
        }
        // OpenSSH compares whole seconds, and includes both ends.
        if let Some(from) = self.after.filter(|from| now.as_second() < from.as_second()) {
            return Some(Refusal::NotYet { line, from });
        }
        let until = self.before.filter(|until| now.as_second() > until.as_second())?;
        Some(Refusal::Expired { line, until })
    }
}

const BLANK: [char; 3] = [' ', '\t', '\r'];

fn read_line(line: &[u8], number: usize, zone: &TimeZone) -> Result<Option<Line>, Wrong> {
    let text = std::str::from_utf8(line).map_err(|_| Wrong::NotText)?;
    let text = text.trim_matches(BLANK);
    if text.contains('\0') {
        return Err(Wrong::NotText);
    }

    if text.is_empty() || text.starts_with('#') {
        return Ok(None);
    }
    let (principals, rest) = match text.strip_prefix('"') {
        Some(quoted) => quoted.split_once('"').ok_or(Wrong::Quote)?,
        None => text.split_once(BLANK).ok_or(Wrong::Short)?,
    };

    let rest = rest.trim_start_matches(BLANK);
    if rest.is_empty() {
        return Err(Wrong::Short);
    }
    // As in OpenSSH, anything that doesn't look like a key is a list of options.
    let (options, key) = if starts_a_key(rest) { ("", rest) } else { split_options(rest)? };
    let mut read = Options::read(options, zone)?;
    if read.is_authority {
        return Ok(None);
    }
    let key = SignerKey::parse(key)?;
    Ok(Some(Line {
        number,
        principals: principals.to_owned(),
        namespaces: read.namespaces.take(),
        after: read.after,
        before: read.before,
        key,
    }))
}

/// True if the first word is a key type. No option has such a name.
fn starts_a_key(text: &str) -> bool {
    let word = text.split(BLANK).next().unwrap_or_default();
    ["ssh-", "ecdsa-", "sk-"].iter().any(|start| word.starts_with(start))
}

/// Splits the options from the rest of the line, at the first blank outside quotes.
fn split_options(text: &str) -> Result<(&str, &str), Wrong> {
    let (mut quoted, mut escaped) = (false, false);
    for (i, c) in text.char_indices() {
        match c {
            '"' if escaped => {}
            '"' => quoted = !quoted,
            ' ' | '\t' if !quoted => return Ok((&text[..i], &text[i..])),
            _ => {}
        }
        escaped = c == '\\';
    }
    Err(if quoted { Wrong::Quote } else { Wrong::Short })
}

#[derive(Default)]
struct Options {
    is_authority: bool,
    namespaces: Option<String>,
    after: Option<Timestamp>,
    before: Option<Timestamp>,
}

impl Options {
    fn read(mut text: &str, zone: &TimeZone) -> Result<Self, Wrong> {
        let mut options = Self::default();
        while !text.is_empty() {
            let end = text.find([',', '=']).unwrap_or(text.len());
            let (name, rest) = text.split_at(end);
            let (value, rest) = match rest.strip_prefix('=') {
                Some(value) => {
                    let (value, rest) = unquote(value, canonical_option(name)?)?;
                    (Some(value), rest)
                }
                None => (None, rest),
            };
            options.set(name, value, zone)?;
            text = match rest.strip_prefix(',') {
                Some("") => return Err(Wrong::Comma),
                Some(more) => more,
                None if rest.is_empty() => rest,
                None => return Err(Wrong::Option(sanitize(rest))),
            };
        }
        match (options.after, options.before) {
            (Some(after), Some(before)) if before <= after => Err(Wrong::Never),
            _ => Ok(options),
        }
    }

    fn set(&mut self, name: &str, value: Option<String>, zone: &TimeZone) -> Result<(), Wrong> {
        let option = canonical_option(name)?;
        let value = match (option, value) {
            ("cert-authority", None) => {
                self.is_authority = true;
                return Ok(());
            }
            ("cert-authority", Some(_)) => return Err(Wrong::Option(sanitize(name))),
            (_, None) => return Err(Wrong::Unquoted(option)),
            (_, Some(value)) => value,
        };
        let twice = match option {
            "namespaces" => self.namespaces.replace(value).is_some(),
            "valid-after" => self.after.replace(time(&value, zone)?).is_some(),
            _ => self.before.replace(time(&value, zone)?).is_some(),
        };
        if twice { Err(Wrong::Twice(option)) } else { Ok(()) }
    }
}

/// Returns the canonical name of an option, ignoring case.
fn canonical_option(name: &str) -> Result<&'static str, Wrong> {
    ["cert-authority", "namespaces", "valid-after", "valid-before"]
        .into_iter()
        .find(|option| option.eq_ignore_ascii_case(name))
        .ok_or_else(|| Wrong::Option(sanitize(name)))
}

/// Parses a value in double quotes, in which `\"` is a quote. Returns the value and the rest of the text.
fn unquote<'a>(text: &'a str, option: &'static str) -> Result<(String, &'a str), Wrong> {
    let mut rest = text.strip_prefix('"').ok_or(Wrong::Unquoted(option))?;
    let mut value = String::new();
    loop {
        let end = rest.find('"').ok_or(Wrong::Quote)?;
        let (before, after) = (&rest[..end], &rest[end + 1..]);
        match before.strip_suffix('\\') {
            Some(before) => value.extend([before, "\""]),
            None => {
                value.push_str(before);
                return Ok((value, after));
            }
        }
        rest = after;
    }
}

/// Parses `YYYYMMDD`, `YYYYMMDDHHMM` or `YYYYMMDDHHMMSS`. The suffix `Z` or `UTC` selects UTC.
fn time(text: &str, zone: &TimeZone) -> Result<Timestamp, Wrong> {
    let wrong = || Wrong::Time(sanitize(text));
    let upper = text.to_ascii_uppercase();
    let utc = upper.strip_suffix('Z').or_else(|| upper.strip_suffix("UTC"));
    let digits = utc.unwrap_or(&upper);
    if !matches!(digits.len(), 8 | 12 | 14) || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(wrong());
    }
    let full = format!("{digits:0<14}");
    let civil = DateTime::strptime("%Y%m%d%H%M%S", &full).map_err(|_| wrong())?;
    let zone = if utc.is_some() { &TimeZone::UTC } else { zone };
    let at = civil.to_zoned_datetime(zone.clone()).map_err(|_| wrong())?.timestamp();
    // OpenSSH uses the start of 1970 for "not set", and has no earlier times.
    if at.as_second() > 0 { Ok(at) } else { Err(wrong()) }
}

/// Matches an OpenSSH pattern list: patterns with `*` and `?`, separated by commas. A matching pattern that starts with
/// `!` overrides all others.
fn matches_list(text: &str, list: &str) -> bool {
    let mut matched = false;
    for pattern in list.split(',') {
        match pattern.strip_prefix('!') {
            Some(pattern) if matches(text.as_bytes(), pattern.as_bytes()) => return false,
            Some(_) => {}
            None => matched |= matches(text.as_bytes(), pattern.as_bytes()),
        }
    }
    matched
}

/// Matches one pattern. The time is at most the product of both lengths.
fn matches(text: &[u8], pattern: &[u8]) -> bool {
    let (mut t, mut p) = (0, 0);
    // The position of the last star in the pattern, and the end of the text that it matches.
    let mut star: Option<(usize, usize)> = None;
    while t < text.len() {
        match pattern.get(p) {
            Some(b'*') => {
                star = Some((p, t));
                p += 1;
            }
            Some(c) if *c == b'?' || *c == text[t] => (t, p) = (t + 1, p + 1),
            _ => match star {
                Some((at, reached)) => {
                    star = Some((at, reached + 1));
                    (t, p) = (reached + 1, at + 1);
                }
                None => return false,
            },
        }
    }
    pattern[p..].iter().all(|c| *c == b'*')
}
