//! File operations on a machine. They only need what every POSIX system has: `sh`, and the tools of coreutils or
//! busybox.
//!
//! Each operation takes one round trip, and concurrent reads share one. The script that changes a path also resolves
//! its symbolic links, and then works from inside the resolved directory. So nobody can swap a link between the check
//! and the change.

mod controller;
mod outcome;
mod prior;
mod read;
pub(crate) mod source;
mod write;

use runbook_model::call::{CallError, FileKind, Stat};

use crate::protocol::file_answer::{FileAnswer, NO_MODES, garbled};
use crate::protocol::file_query::{FileQuery, QueryAnswers};
use crate::protocol::output::MachineLabel;
use crate::protocol::path::CheckedPath;

pub(crate) use outcome::find_outcome;
pub(crate) use prior::{prior, prior_query};
pub(crate) use read::read;
pub(crate) use write::write;

/// Returns the granted path without a trailing wildcard. Empty if the call isn't limited to a path.
fn jail(jail: Option<&str>) -> Result<String, CallError> {
    let Some(jail) = jail else { return Ok(String::new()) };
    let plain = jail.strip_suffix("/**").or_else(|| jail.strip_suffix("/*")).unwrap_or(jail);
    let plain = if plain.is_empty() { "/" } else { plain };
    CheckedPath::new(plain).map(|path| path.whole)
}

/// Parses arbitrary bytes as the answer to queries, to a listing and to a write, for fuzzers. Returns the names in the
/// listing, and the total size of the file contents.
pub(crate) fn parse_for_fuzzing(label: &MachineLabel, bytes: &[u8]) -> (Vec<String>, usize) {
    let path = CheckedPath { whole: "/etc/x".to_owned(), parent: "/etc".to_owned(), name: "x".to_owned() };
    let text = String::new;
    let query = FileQuery {
        what: "prior",
        path: path.clone(),
        jail: text(),
        wanted: text(),
        keep: 0,
        owner: text(),
        group: text(),
        alone: false,
    };

    let (mut answers, mut content) = (QueryAnswers::from_bytes(bytes.to_vec()), 0);
    while let Ok(answer) = answers.next(label, &query) {
        let Ok(found) = answer else { continue };
        content += found.content.as_ref().map_or(0, Vec::len);
        let _ = stat(label, &found.stat, Some(found.link_target));
    }

    let _ = FileAnswer::of(label, &path.whole, bytes.to_vec()).and_then(|mut answer| answer.text(label));
    let listed = FileAnswer::of(label, &path.whole, bytes.to_vec()).and_then(|answer| read::entries(label, answer));
    let names = listed.ok().flatten().unwrap_or_default().into_iter().map(|entry| entry.name).collect();
    (names, content)
}

/// Parses a line of the shell function `st`. Also returns the numeric ids of the owner and the group.
fn stat(label: &MachineLabel, line: &str, link_target: Option<String>) -> Result<(Stat, String, String), CallError> {
    let fields: Vec<&str> = line.trim_start_matches(NO_MODES).trim_end_matches('\n').splitn(6, '/').collect();
    let [mode, size, uid, gid, owner, group] = fields[..] else { return Err(garbled(label)) };
    let mode = u32::from_str_radix(mode, 16).map_err(|_| garbled(label))?;
    let kind = match mode & 0o170_000 {
        0o100_000 => FileKind::File,
        0o040_000 => FileKind::Directory,
        0o120_000 => FileKind::Link,
        _ => FileKind::Other,
    };

    let size = size.parse().map_err(|_| garbled(label))?;
    let named = |name: &str, number: &str| {
        if name.is_empty() || name == "UNKNOWN" { number.to_owned() } else { name.to_owned() }
    };

    let stat = Stat {
        kind,
        size: if kind == FileKind::File { size } else { 0 },
        mode: mode & 0o7777,
        owner: named(owner, uid),
        group: named(group, gid),
        link_target: link_target.filter(|_| kind == FileKind::Link),
    };
    Ok((stat, uid.to_owned(), gid.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jails_lose_their_pattern() {
        assert_eq!(jail(Some("/srv/**")).expect("plain"), "/srv");
        assert_eq!(jail(Some("/**")).expect("plain"), "/");
        assert_eq!(jail(None).expect("plain"), "");
    }
}
