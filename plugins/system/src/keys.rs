//! `ssh-key`: who may log in as a user, by key.
//!
//! No SSH crate is used: keys are only compared as text and never decoded, so that other lines of `authorized_keys`,
//! including those with unknown key types, stay as they are.

use runbook_sdk::State;
use runbook_sdk::edit::Original;
use runbook_sdk::prelude::*;

use crate::accounts::Accounts;
use crate::links;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The user to log in as.
    #[input(pattern = "^[A-Za-z_][A-Za-z0-9_.-]*$")]
    user: String,
    /// Public keys, as in a `.pub` file, with or without options in front.
    #[input(min_items = 1)]
    keys: Vec<String>,
    /// Whether these keys are accepted.
    #[input(default = "present")]
    state: State,
    /// Removes all other keys.
    #[input(default = false)]
    only: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let Wanted { user, keys, state, only } = wanted;
    if only && state == State::Absent {
        invalid!("`only` can't be used with `state = \"absent\"`");
    }
    let lines = keys.iter().flat_map(|text| text.lines()).map(str::trim);
    let mut keys: Vec<&str> = Vec::new();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if !keys.contains(&line) {
            keys.push(line);
        }
    }
    if keys.is_empty() {
        invalid!("`keys` has only empty texts");
    }
    if let Some(wrong) = keys.iter().find(|line| blob(line).is_none()) {
        invalid!("keys: {wrong:?} isn't a public key, such as \"ssh-ed25519 AAAA... name\"");
    }
    let machine = Machine::target("host")?;
    let files = machine.files();
    let accounts = Accounts::read(&machine).if_known()?;
    let home = match accounts.as_ref().map(|accounts| accounts.user(&user)) {
        Some(Some(found)) => found.home.clone(),
        Some(None) => fail!("{} has no user {user}: add it with system/user first", machine.name()),
        // In a plan, before the user is there.
        None => format!("/home/{user}"),
    };
    let folder = links::follow(&machine, &format!("{}/.ssh", home.trim_end_matches('/')))?;
    let named = format!("{folder}/authorized_keys");
    // On Proxmox, it's a link into /etc/pve, where modes and owners are fixed.
    let path = links::follow(&machine, &named)?;
    let old = files.read(&path).if_found().if_known()?.flatten();
    let original = old.map(Original::new).transpose().context(&path)?.unwrap_or_default();
    let old: Vec<&str> = original.text().lines().collect();
    let is_asked = |line: &str| blob(line).is_some_and(|it| keys.iter().any(|key| blob(key) == Some(it)));
    let is_there = |key: &str| old.iter().any(|line| blob(line) == blob(key) && blob(key).is_some());
    let new: Vec<&str> = match state {
        State::Absent => old.iter().copied().filter(|line| !is_asked(line)).collect(),
        State::Present => {
            let kept = old.iter().copied().filter(|line| !only || blob(line).is_none() || is_asked(line));
            // Options restrict a key: one that is there without them is another one.
            let kept = kept.map(|line| match keys.iter().copied().find(|key| blob(key) == blob(line)) {
                Some(key) if !options(key).is_empty() && options(key) != options(line) => key,
                _ => line,
            });
            kept.chain(keys.iter().copied().filter(|key| !is_there(key))).collect()
        }
    };
    let mut is_ignored = false;
    if state == State::Present {
        files.directory(folder).mode(0o700).owner(user.as_str()).ensure()?;
        // sshd ignores a file that others can write to.
        let stat = files.stat(&path).if_known()?.flatten();
        is_ignored = stat.is_some_and(|stat| stat.mode & 0o022 != 0 || ![&user, "root"].contains(&stat.owner.as_str()));
        let is_unrestricted = |line: &str| keys.iter().any(|key| blob(key) == blob(line) && options(key).is_empty());
        for line in new.iter().filter(|line| is_unrestricted(line) && !options(line).is_empty()) {
            warn!("a key of {user} on {} keeps its options: {}", machine.name(), options(line));
        }
    }
    if new != old || is_ignored {
        let text: String = new.iter().flat_map(|line| [*line, "\n"]).collect();
        let file = files.file(&path).summary(format!("change the keys that let in as {user}"));
        // The user may write it without root's help, and then can't give it to root's group again.
        let is_roots = path == named && files.stat(&path).if_known()?.flatten().is_some_and(|it| it.group == "root");
        let file = match accounts.as_ref().and_then(|it| it.user(&user)).filter(|_| is_roots && user != "root") {
            Some(account) => file.group(account.gid.to_string()),
            None => file,
        };
        let file = if path == named || is_ignored { file.mode(0o600).owner(user) } else { file };
        match String::from_utf8(Original::bytes(&text)) {
            Ok(text) => file.text(text),
            Err(other) => file.bytes(other.into_bytes()),
        }
        .ensure()?;
    }
    Ok(())
}

/// What a key may be used for, which stands before it.
fn options(line: &str) -> &str {
    let before = blob(line).and_then(|blob| line.split_once(blob)).map_or("", |(before, _)| before.trim());
    before.rsplit_once(char::is_whitespace).map_or("", |(options, _)| options.trim())
}

/// The key itself of a line: what differs in options and comment is the same key.
fn blob(line: &str) -> Option<&str> {
    if line.trim_start().starts_with('#') {
        return None;
    }
    let is_type = |word: &str| word.starts_with("ssh-") || word.starts_with("ecdsa-") || word.starts_with("sk-");
    let words: Vec<&str> = line.split_whitespace().collect();
    let key = words.windows(2).find(|two| is_type(two[0]) && two[1].starts_with("AAAA"));
    key.map(|two| two[1])
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    #[test]
    fn options_of_a_key_come_into_force() {
        let node = fake::Machine::new("n1")
            .file("/etc/passwd", "ann:x:1000:1000::/home/ann:/bin/sh\n")
            .file("/etc/group", "ann:x:1000:\n")
            .directory("/home/ann")
            .file("/home/ann/.ssh/authorized_keys", "ssh-rsa AAAAold x\nssh-ed25519 AAAAnew backup\n");
        let mut world = World::new().machine(node);
        let keys = |key: &str| json!({ "user": "ann", "keys": [key] });
        let restricted = "command=\"borg serve\",restrict ssh-ed25519 AAAAnew nas";
        assert!(world.converges(converge, keys(restricted)).outputs.is_ok());
        let expected = format!("ssh-rsa AAAAold x\n{restricted}\n");
        assert_eq!(world.at("n1").text("/home/ann/.ssh/authorized_keys"), Some(expected));
        // Without any, those that are there stay.
        assert!(world.apply(converge, keys("ssh-ed25519 AAAAnew")).changes.is_empty());
        assert_eq!(options("ssh-rsa AAAAB3 x"), "");
    }

    #[test]
    fn a_key_is_known_by_its_blob() {
        assert_eq!(blob("ssh-ed25519 AAAAC3 ann@laptop"), Some("AAAAC3"));
        assert_eq!(blob("command=\"echo ssh-x\",no-pty ssh-rsa AAAAB3 x"), Some("AAAAB3"));
        for line in ["", "# ssh-rsa AAAAB3", "ssh-rsa", "ssh-rsa hello"] {
            assert_eq!(blob(line), None, "{line}");
        }
    }
}
