//! The tokens that replace secrets in text.

use std::collections::BTreeSet;

use memchr::memmem::find;

const OPEN: &str = "\u{27E6}secret:";
const CLOSE: &str = "\u{27E7}";

/// Returns the token for a secret.
pub fn token(name: &str) -> String {
    format!("{OPEN}{name}{CLOSE}")
}

/// Replaces each token of the plain form with the value of its secret.
pub fn fill_in_secrets<'a>(bytes: &[u8], value_of: impl Fn(&str) -> Option<&'a str>) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while let Some(start) = find(rest, OPEN.as_bytes()) {
        let after = &rest[start + OPEN.len()..];
        let value = find(after, CLOSE.as_bytes())
            .and_then(|end| std::str::from_utf8(&after[..end]).ok().map(|name| (end, name)))
            .and_then(|(end, name)| value_of(name).map(|value| (end, value)));
        if let Some((end, value)) = value {
            out.extend_from_slice(&rest[..start]);
            out.extend_from_slice(value.as_bytes());
            rest = &after[end + CLOSE.len()..];
        } else {
            out.extend_from_slice(&rest[..start + OPEN.len()]);
            rest = after;
        }
    }
    out.extend_from_slice(rest);
    out
}

/// Returns the names of the secrets whose plain-form tokens appear in a string.
pub fn names(text: &str) -> BTreeSet<String> {
    let tokens = text.split(OPEN).skip(1);
    tokens
        .filter_map(|rest| Some(rest.split_once(CLOSE)?.0))
        .filter(|name| !name.contains(':'))
        .map(str::to_owned)
        .collect()
}
