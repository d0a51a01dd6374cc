//! Filters and tests with regular expressions.

use std::fmt::Write as _;

use minijinja::value::{Kwargs, Rest};
use minijinja::{Error, Value};
#[cfg(feature = "unicode")]
use regex::Regex;
#[cfg(not(feature = "unicode"))]
use regex_lite::Regex;

use crate::Values;
use crate::arguments::{failure, plain, text};

pub(crate) fn regex(pattern: &str, ignores_case: bool) -> Result<Regex, Error> {
    let pattern = if ignores_case { format!("(?i){pattern}") } else { pattern.to_owned() };
    Regex::new(&pattern).map_err(|error| failure(format!("{pattern:?} is not a regular expression: {error}")))
}

pub(crate) fn matches_regex<V: Values>(value: &Value, pattern: &str) -> Result<bool, Error> {
    Ok(regex(pattern, false)?.is_match(text::<V>(value, "search")?))
}

/// Converts a replacement in Python's syntax (`\1`, `\g<name>`) to that of the regex crate.
fn replacement(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        if c == '$' {
            out.push_str("$$");
        } else if c == '\\' && rest.starts_with(|next: char| next.is_ascii_digit()) {
            let digits = rest.bytes().take(2).take_while(u8::is_ascii_digit).count();
            let _ = write!(out, "${{{}}}", &rest[..digits]);
            rest = &rest[digits..];
        } else if let Some((name, after)) =
            rest.strip_prefix("g<").filter(|_| c == '\\').and_then(|r| r.split_once('>'))
        {
            let _ = write!(out, "${{{name}}}");
            rest = after;
        } else if c == '\\' && rest.starts_with('\\') {
            out.push('\\');
            rest = &rest[1..];
        } else {
            out.push(c);
        }
    }
    out
}

pub(crate) fn regex_replace<V: Values>(
    value: &Value,
    pattern: &str,
    with: Option<&str>,
    options: Kwargs,
) -> Result<String, Error> {
    let ignores_case = options.get::<Option<bool>>("ignorecase")?.unwrap_or_default();
    options.assert_all_used()?;
    let with = replacement(with.unwrap_or_default());
    Ok(regex(pattern, ignores_case)?.replace_all(&plain::<V>(value, "regex_replace")?, with.as_str()).into_owned())
}

/// Returns the first match. With arguments such as `'\\1'`, returns a list of those groups instead.
pub(crate) fn regex_search<V: Values>(
    value: &Value,
    pattern: &str,
    groups: Rest<String>,
    options: Kwargs,
) -> Result<Value, Error> {
    let ignores_case = options.get::<Option<bool>>("ignorecase")?.unwrap_or_default();
    options.assert_all_used()?;
    let text = text::<V>(value, "regex_search")?;
    let Some(found) = regex(pattern, ignores_case)?.captures(text) else { return Ok(Value::from(())) };
    let group = |number: usize| found.get(number).map_or("", |group| group.as_str()).to_owned();
    if groups.is_empty() {
        return Ok(Value::from(group(0)));
    }
    let named = |name: &String| match name.trim_start_matches('\\').parse::<usize>() {
        Ok(number) => Ok(group(number)),
        Err(_) => Err(failure(format!("{name:?} names no group: write '\\\\1' for the first"))),
    };
    groups.iter().map(named).collect::<Result<Vec<_>, Error>>().map(Value::from)
}

/// Returns all matches. If the pattern has groups, returns the groups of each match instead.
pub(crate) fn regex_findall<V: Values>(value: &Value, pattern: &str) -> Result<Value, Error> {
    let text = text::<V>(value, "regex_findall")?;
    let regex = regex(pattern, false)?;
    let found = regex.captures_iter(text).map(|found| {
        let group = |number: usize| Value::from(found.get(number).map_or("", |group| group.as_str()));
        match found.len() {
            1 => group(0),
            2 => group(1),
            many => Value::from((1..many).map(group).collect::<Vec<_>>()),
        }
    });
    Ok(Value::from(found.collect::<Vec<_>>()))
}

pub(crate) fn escape(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        if r"\.+*?()|[]{}^$#&-~".contains(c) {
            out.push('\\');
        }
        out.push(c);
    }
    out
}
