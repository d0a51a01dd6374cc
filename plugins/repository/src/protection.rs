//! Tests whether a saved host could destroy the second copy.
//!
//! Each check records its host's SSH keys in the first repository. The keeper of the copy looks for them among those
//! that it accepts. Trying them instead would make OpenSSH and fail2ban lock the saved host out.

use runbook_backup_core::Trouble;
use runbook_backup_core::jobs::Job;
use runbook_backup_core::snapshots::Snapshot;
use runbook_sdk::prelude::*;

use crate::store::{Login, Store};

/// The start of a tag `key=HOST:END` of a check's record. One with an empty end only names the host.
pub(crate) const KEY: &str = "key=";

/// The tag of a copy's record if the test has passed.
pub(crate) const PROTECTED: &str = "protected";

#[derive(Debug, PartialEq)]
pub(crate) enum Protection {
    Tested,
    /// It can't be tested, for this reason.
    Unknown(&'static str),
    /// A saved host has this way in.
    Broken(String),
}

/// Returns the end of the public key in a line.
fn end_of_key(line: &str) -> Option<&str> {
    let key = line.split_whitespace().find(|word| word.starts_with("AAAA"))?;
    key.get(key.len().checked_sub(24)?..)
}

/// Returns the tags for this host's keys, and those that other hosts have recorded.
pub(crate) fn key_tags(store: &Store<'_>, earlier: Option<&Snapshot>) -> Result<Vec<String>> {
    let (own, keys) =
        (format!("{KEY}{}:", store.0.site.machine.name()), store.0.site.lines(Job::new("look_own_keys"))?);
    let others = earlier.iter().flat_map(|it| &it.tags).filter(|tag| tag.starts_with(KEY) && !tag.starts_with(&own));
    let ends = keys.iter().filter_map(|line| end_of_key(line)).chain([""]);
    Ok(others.cloned().chain(ends.map(|end| format!("{own}{end}"))).collect())
}

/// Names a saved host that can log in to the keeper for more than reading the copy, or passing through.
fn login_of_saved_host(check: &Snapshot, keeper: &str, reader: &str, accepted: &[String]) -> Option<String> {
    let is_confined = |user: &str, line: &str| {
        line.starts_with("restrict,command=\"false\"")
            || user == reader && line.starts_with("restrict,command=\"internal-sftp -R\" ")
    };
    check.values(KEY).filter_map(|tag| tag.split_once(':')).find_map(|(host, end)| {
        let mut open = accepted.iter().filter_map(|it| it.split_once(' ')).filter(|(user, it)| !is_confined(user, it));
        match open.find(|(_, line)| end_of_key(line) == Some(end)) {
            Some((user, _)) => Some(format!("{host} has an SSH key for {user} on {keeper}, which ends in {end}")),
            None => (host == keeper).then(|| format!("{keeper} is a saved host itself")),
        }
    })
}

/// `check` is the record in the first repository, and `first` has all credentials that the saved hosts get.
pub(crate) fn test(first: &Login, copy: &Store<'_>, check: Option<&Snapshot>, reader: &str) -> Result<Protection> {
    let (site, address) = (&copy.0.site, copy.address());
    let Some(check) = check.filter(|it| it.values(KEY).next().is_some()) else {
        return Ok(Protection::Unknown("repository-check.toml hasn't recorded the keys of the saved hosts"));
    };
    let accepted = site.lines(Job::new("look_accepted_keys"))?;
    if let Some(login) = login_of_saved_host(check, &site.machine.name(), reader, &accepted) {
        return Ok(Protection::Broken(login));
    }
    let way_in = if let Some(folder) = copy.0.folder() {
        let writable =
            site.lines(Job::of("look_writable", [reader, folder])).context(format!("reading it as {reader}"))?;
        writable.first().map(|path| format!("the user {reader} can write to {path}"))
    } else if address.starts_with("rest:") || address.starts_with("s3:") {
        let as_saved_host = first.open_at(site.machine, &copy.0.key.repository, &first.env)?;
        let [tried] = as_saved_host.0.site.look_at([Job::new("look_login")])?;
        if tried.code != 0 && Trouble::of(Some(tried.code), &tried.errors()) != Trouble::Refused {
            return Ok(Protection::Unknown("its server has neither accepted nor refused their login"));
        }
        (tried.code == 0).then(|| "it opens with nothing but the first repository's login".to_owned())
    } else {
        return Ok(Protection::Unknown("the logins of its server can't be seen from here"));
    };
    Ok(match way_in {
        Some(way) => Protection::Broken(way),
        None if accepted.is_empty() => Protection::Unknown("no file of the keeper lists the SSH keys that it accepts"),
        None => Protection::Tested,
    })
}
