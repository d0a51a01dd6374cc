//! The forms in which a secret's value is searched for: plain, encoded and in parts.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use serde_json::Value;

use super::token;

/// The minimum length in characters of a secret that is redacted. Shorter values would match everywhere.
pub const MIN_SECRET_CHARS: usize = 4;

/// The minimum length in characters of a secret that a run creates. The runbook's author hasn't seen the value, and a
/// short one would hide ordinary words everywhere.
pub const MIN_CREATED_SECRET_CHARS: usize = 12;

#[derive(Clone, PartialEq)]
pub(super) struct Token {
    pub(super) text: String,
    /// The name of the secret, if this is the plain form. Only that form can be turned back into the value.
    pub(super) plain: Option<String>,
    /// True if the form is part of the base64 of a longer string, such as `user:password`. The neighbouring characters
    /// may then hold bits of the secret too.
    pub(super) inside: bool,
}

/// Returns all strings to search for because of one secret, each with its token.
pub(super) fn search_terms(name: &str, value: &str) -> Vec<(String, Token)> {
    if value.chars().count() < MIN_SECRET_CHARS {
        return Vec::new();
    }
    let mut all = forms(name, value);
    // A secret of several lines is also searched for line by line, because output is often cut or indented at line
    // ends.
    if value.trim_end().contains('\n') {
        let lines = value.lines().map(str::trim).filter(|line| line.len() >= 16);
        all.extend(lines.flat_map(|line| forms(name, line)));
    }
    all
}

/// Returns the long words of a secret that mix letters and digits, each with its token. A command often prints more
/// than the secret itself: "join 192.0.2.7:6443 --token TOKEN".
pub(super) fn parts(name: &str, value: &str) -> Vec<(String, Token)> {
    let in_words = |c: char| c.is_alphanumeric() || "._~+/=-:".contains(c);
    let mixed = |word: &&str| {
        word.len() >= 16 && word.contains(|c: char| c.is_ascii_digit()) && word.contains(|c: char| c.is_alphabetic())
    };
    let words = value.split(|c| !in_words(c)).filter(|word| *word != value).filter(mixed);
    words
        .map(|word| (word.to_owned(), Token { text: token(&format!("{name}:part")), plain: None, inside: false }))
        .collect()
}

/// Returns the plain and encoded forms of a value, each with its token.
fn forms(name: &str, value: &str) -> Vec<(String, Token)> {
    let plain = Token { text: token(name), plain: Some(name.to_owned()), inside: false };
    let mut forms = vec![(value.to_owned(), plain)];
    for form in inside_base64(value) {
        forms.push((form, Token { text: token(&format!("{name}:base64")), plain: None, inside: true }));
    }

    let mut derived = |form: String, kind: &str| {
        if form.len() >= MIN_SECRET_CHARS && form != value {
            forms.push((form, Token { text: token(&format!("{name}:{kind}")), plain: None, inside: false }));
        }
    };
    derived(STANDARD.encode(value), "base64");
    derived(STANDARD_NO_PAD.encode(value), "base64");

    // `echo | base64` encodes a trailing newline too.
    derived(STANDARD.encode(format!("{value}\n")), "base64");
    derived(URL_SAFE.encode(value), "base64url");
    derived(URL_SAFE_NO_PAD.encode(value), "base64url");
    derived(hex::encode(value), "hex");
    derived(hex::encode_upper(value), "hex");
    for digits in [b"0123456789ABCDEF", b"0123456789abcdef"] {
        derived(url_encode(value, digits), "url");
    }

    let json = json_escape(value);
    // Go, and so kubectl, escapes `<`, `>` and `&`. Python escapes everything outside ASCII.
    derived(json.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026"), "json");
    derived(ascii(&json), "json");
    derived(json, "json");
    forms
}

/// Returns the substrings that appear in the base64 of any string containing the value, such as a Basic authentication
/// header. There is one for each of the three alignments within a base64 group.
fn inside_base64(value: &str) -> Vec<String> {
    /// The minimum length in characters. A shorter string would match unrelated base64.
    const MIN_EMBEDDED_CHARS: usize = 6;
    let mut forms = Vec::new();
    for offset in 0..3 {
        let text = [&b"\0\0"[..offset], value.as_bytes()].concat();
        let (start, end) = ((offset * 8).div_ceil(6), text.len() * 8 / 6);
        for encoded in [STANDARD_NO_PAD.encode(&text), URL_SAFE_NO_PAD.encode(&text)] {
            let form = encoded.get(start..end).unwrap_or_default();
            if form.len() >= MIN_EMBEDDED_CHARS && form != value && !forms.iter().any(|other| other == form) {
                forms.push(form.to_owned());
            }
        }
    }
    forms
}

pub(super) fn is_base64(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"+/-_".contains(&byte)
}

/// Escapes all non-ASCII characters in the content of a JSON string.
fn ascii(json: &str) -> String {
    use std::fmt::Write as _;
    let mut out = String::new();
    for unit in json.encode_utf16() {
        match u8::try_from(unit).ok().filter(u8::is_ascii) {
            Some(byte) => out.push(char::from(byte)),
            None => drop(write!(out, "\\u{unit:04x}")),
        }
    }
    out
}

/// Escapes a string for JSON, without the surrounding quotes.
pub(super) fn json_escape(text: &str) -> String {
    let json = Value::String(text.to_owned()).to_string();
    json[1..json.len() - 1].to_owned()
}

fn url_encode(value: &str, digits: &[u8; 16]) -> String {
    let mut out = String::new();
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push('%');
            out.extend([byte >> 4, byte & 0xf].map(|digit| char::from(digits[usize::from(digit)])));
        }
    }
    out
}
