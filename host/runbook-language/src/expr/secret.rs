//! Secrets in expressions. Their values never get here: a marker replaces each reference to a secret before the
//! evaluation, and is turned back into a reference afterwards.
//!
//! A marker is ` \u{10F8F0}aZ:NAME\u{10F8F1} `. The two special characters are from a private use area and are refused
//! in all other data, so a marker can't be forged. The mixed case and the spaces ensure that a filter which alters
//! strings (`upper`, `trim`, `split` ...) damages the marker, which is detected. So a secret can be passed on and
//! concatenated, but not transformed.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

/// The key of a reference to a secret: `{"$secret": "name"}`.
pub const SECRET: &str = "$secret";
/// The key of a string that contains secrets: `{"$text": ["plain", {"$secret": "name"}]}`.
pub const TEXT: &str = "$text";

const BEGIN: char = '\u{10F8F0}';
const END: char = '\u{10F8F1}';
/// The first character of a marker after it has been escaped.
const ESCAPED: &str = "u{10f8f0}";
const HEAD: &str = " \u{10F8F0}aZ:";
const TAIL: &str = "\u{10F8F1} ";

/// True if a key is reserved for references to secrets in the values that go to plugins.
pub fn is_reserved(key: &str) -> bool {
    key == SECRET || key == TEXT
}

/// True if a value is a reference to a secret, or a `$text` that contains one.
pub fn is_reference(value: &Value) -> bool {
    value.as_object().is_some_and(|o| o.len() == 1 && o.keys().all(|k| is_reserved(k)))
}

/// True if a string contains a character that only markers may contain.
pub(super) fn has_marker(text: &str) -> bool {
    text.contains([BEGIN, END])
}

/// Converts a reference to a string with markers. Returns `None` if the reference is malformed.
pub(super) fn to_markers(reference: &Map<String, Value>) -> Option<String> {
    if let Some(name) = reference.get(SECRET) {
        return Some(format!("{HEAD}{}{TAIL}", name.as_str()?));
    }
    let mut out = String::new();
    for part in reference.get(TEXT)?.as_array()? {
        match part {
            Value::String(plain) if !has_marker(plain) => out.push_str(plain),
            Value::Object(inner) if inner.contains_key(SECRET) => out.push_str(&to_markers(inner)?),
            _ => return None,
        }
    }
    Some(out)
}

/// Returns the names of the secrets whose markers are in a string.
pub(super) fn names_in(text: &str) -> BTreeSet<String> {
    text.split(HEAD).skip(1).filter_map(|rest| rest.split_once(TAIL)).map(|(name, _)| name.to_owned()).collect()
}

/// Turns the markers in a result back into references.
///
/// `issued` holds the names of the secrets whose markers the expression was given.
///
/// # Errors
///
/// Fails if a marker is damaged, which means that the expression transformed a secret.
pub(super) fn from_markers(text: &str, issued: &BTreeSet<String>) -> Result<Value, DamagedMarker> {
    if !has_marker(text) {
        // The debug format of a list that contains a secret has the marker's characters in escaped form.
        return if !issued.is_empty() && text.contains(ESCAPED) {
            Err(DamagedMarker)
        } else {
            Ok(Value::String(text.to_owned()))
        };
    }

    let mut parts: Vec<Value> = Vec::new();
    let mut rest = text;
    while let Some(start) = rest.find(HEAD) {
        let (plain, marked) = rest.split_at(start);
        let (name, after) = marked[HEAD.len()..].split_once(TAIL).ok_or(DamagedMarker)?;
        if has_marker(plain) || !issued.contains(name) {
            return Err(DamagedMarker);
        }
        if !plain.is_empty() {
            parts.push(Value::String(plain.to_owned()));
        }
        parts.push(reference(name));
        rest = after;
    }

    if has_marker(rest) || text.contains(ESCAPED) {
        return Err(DamagedMarker);
    }
    if !rest.is_empty() {
        parts.push(Value::String(rest.to_owned()));
    }
    match parts.as_slice() {
        [one] if one.is_object() => Ok(one.clone()),
        _ => Ok(Value::Object(Map::from_iter([(TEXT.to_owned(), Value::Array(parts))]))),
    }
}

/// Builds the reference `{"$secret": "name"}`.
pub fn reference(name: &str) -> Value {
    Value::Object(Map::from_iter([(SECRET.to_owned(), Value::String(name.to_owned()))]))
}

/// The error for a damaged marker.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DamagedMarker;
