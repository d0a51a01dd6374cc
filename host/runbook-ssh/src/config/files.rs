//! Finds and reads the files that an `Include` names.
//!
//! The glob(7) matching is written by hand because it must agree with the libc glob that ssh uses. The `glob` crate has
//! neither backslash escapes nor classes such as `[[:digit:]]`, and calling libc would need `unsafe`.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use crate::config::error::FileError;

pub(super) fn parent(file: &Path) -> PathBuf {
    file.parent().map(Path::to_owned).unwrap_or_default()
}

/// Returns the name and home directory of the current user from /etc/passwd. ssh uses these, regardless of the
/// environment.
pub(crate) fn system_user() -> Option<(String, PathBuf)> {
    let uid = rustix::process::getuid().as_raw().to_string();
    let users = runbook_files::read_to_string("/etc/passwd").ok()?;
    users.lines().find_map(|line| {
        let fields: Vec<&str> = line.split(':').collect();
        let (name, home) = (fields.first()?, fields.get(5)?);
        (fields.get(2) == Some(&uid.as_str())).then(|| ((*name).to_owned(), PathBuf::from(home)))
    })
}

/// Returns ssh's error message if other users could write to this configuration file.
pub(super) fn permission_problem(path: &Path) -> Option<String> {
    let data = std::fs::metadata(path).ok().filter(std::fs::Metadata::is_file)?;
    let foreign = data.uid() != 0 && data.uid() != rustix::process::getuid().as_raw();
    (foreign || data.mode() & 0o022 != 0).then(|| format!("Bad owner or permissions on {}", path.display()))
}

/// Returns the path and text of each file that matches a pattern. Missing files are skipped.
pub(super) fn included(pattern: &str, base: &Path, home: &Path) -> Result<Vec<(PathBuf, String)>, FileError> {
    let path = match (pattern.strip_prefix("~/"), pattern.starts_with('~')) {
        (Some(rest), _) => home.join(rest),
        (None, false) => base.join(pattern),
        (None, true) => {
            let error = std::io::Error::other("it is in the home of another user: write its whole path in Include");
            return Err(FileError { path: PathBuf::from(pattern), error });
        }
    };
    let mut texts = Vec::new();
    for file in glob(&path)?.into_iter().filter(|file| !file.is_dir()) {
        match runbook_files::read(&file) {
            Ok(text) => texts.push((file, String::from_utf8_lossy(&text).into_owned())),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(FileError { path: file, error }),
        }
    }
    Ok(texts)
}

/// Returns the existing paths that match a pattern, in sorted order. Each component may use `*`, `?` and `[...]`.
fn glob(pattern: &Path) -> Result<Vec<PathBuf>, FileError> {
    let mut found = vec![PathBuf::new()];
    for part in pattern.components() {
        let name = part.as_os_str().to_string_lossy();
        if !matches!(part, Component::Normal(_)) || !name.contains(['*', '?', '[', '\\']) {
            found.iter_mut().for_each(|path| path.push(part));
            continue;
        }
        let mut next = Vec::new();
        for folder in found {
            let entries = match std::fs::read_dir(&folder) {
                Ok(entries) => entries,
                Err(e) if matches!(e.kind(), std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory) => {
                    continue;
                }
                Err(error) => return Err(FileError { path: folder, error }),
            };
            let mut names: Vec<String> =
                entries.filter_map(Result::ok).map(|e| e.file_name().to_string_lossy().into_owned()).collect();
            names.retain(|entry| (!entry.starts_with('.') || name.starts_with('.')) && fits(&name, entry));
            names.sort();
            next.extend(names.into_iter().map(|entry| folder.join(entry)));
        }
        found = next;
    }
    found.retain(|path| path.exists());
    Ok(found)
}

/// True if a name matches a glob(7) pattern.
fn fits(pattern: &str, name: &str) -> bool {
    let mut rest = pattern.chars();
    match rest.next() {
        None => name.is_empty(),
        Some('*') => {
            let mut tails = name.char_indices().map(|(at, _)| &name[at..]).chain([""]);
            tails.any(|tail| fits(rest.as_str(), tail))
        }
        Some(first) => {
            let mut left = name.chars();
            let Some(c) = left.next() else { return false };
            let (fitting, after) = match first {
                '?' => (true, rest.as_str()),
                '[' => class(rest.as_str(), c).unwrap_or((c == '[', rest.as_str())),
                '\\' => (rest.next() == Some(c), rest.as_str()),
                plain => (plain == c, rest.as_str()),
            };
            fitting && fits(after, left.as_str())
        }
    }
}

/// Matches a character against the bracket class at the start of `text`. Returns the result and the rest of the
/// pattern, or `None` if the class isn't closed.
fn class(text: &str, c: char) -> Option<(bool, &str)> {
    let negated = text.starts_with(['!', '^']);
    let members = if negated { &text[1..] } else { text };
    let (mut rest, mut found) = (members, false);
    loop {
        // A closing bracket in first position is a member of the class.
        if let Some(after) = rest.strip_prefix(']').filter(|_| rest.len() < members.len()) {
            return Some((found != negated, after));
        }
        if let Some((name, after)) = rest.strip_prefix("[:").and_then(|named| named.split_once(":]")) {
            found |= is_in(name, c);
            rest = after;
            continue;
        }
        let mut chars = rest.chars();
        let low = chars.next()?;
        let mut ahead = chars.clone();
        let high = match (ahead.next(), ahead.next()) {
            (Some('-'), Some(high)) if high != ']' => {
                chars = ahead;
                high
            }
            _ => low,
        };
        found |= (low..=high).contains(&c);
        rest = chars.as_str();
    }
}

fn is_in(class: &str, c: char) -> bool {
    match class {
        "alpha" => c.is_alphabetic(),
        "digit" => c.is_ascii_digit(),
        "alnum" => c.is_alphanumeric(),
        "upper" => c.is_uppercase(),
        "lower" => c.is_lowercase(),
        "xdigit" => c.is_ascii_hexdigit(),
        "punct" => c.is_ascii_punctuation(),
        "space" => c.is_whitespace(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::fits;

    #[test]
    fn names_and_patterns() {
        for (pattern, name, expected) in [
            ("*.conf", "a.conf", true),
            ("*.conf", "a.conf.off", false),
            ("[0-9]*", "10-lan", true),
            ("[!0-9]*", "10-lan", false),
            ("[^a]", "b", true),
            ("[]a]x", "]x", true),
            ("[a-]x", "-x", true),
            ("a?c*", "abc", true),
            ("*", "", true),
            ("[[:digit:]_]x", "7x", true),
            ("[[:digit:]_]x", "ax", false),
            ("[a", "[a", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("ü?", "üx", true),
        ] {
            assert_eq!(fits(pattern, name), expected, "{pattern} {name}");
        }
    }
}
