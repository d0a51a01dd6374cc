//! `user`: an account of the machine itself.

use runbook_sdk::State;
use runbook_sdk::prelude::*;

use crate::accounts::{ALTERS, Accounts, READS, Tools, User, privileged};
use crate::undo;

/// What stands under `with`. What is left out stays as it is, or is the system's default for a new user.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Login name.
    #[input(pattern = "^[A-Za-z_][A-Za-z0-9_.-]*$")]
    name: String,
    /// Whether the user should exist. The home of a removed user stays.
    #[input(default = "present")]
    state: State,
    /// Its number (ID).
    uid: Option<u32>,
    /// Its main group, by name or number. The group must exist.
    group: Option<String>,
    /// Other groups that it belongs to.
    groups: Option<Vec<String>>,
    /// Removes it from all groups that aren't in `groups`.
    #[input(default = false)]
    only_groups: bool,
    /// Its login shell.
    shell: Option<TargetPath>,
    /// Its home folder. If that of an existing user changes, the files stay in the old one.
    home: Option<TargetPath>,
    /// Its full name, or a description.
    #[input(pattern = "^[^:\n]*$")]
    comment: Option<String>,
    /// It's for a service: a new user gets a number below those of people, and no home.
    #[input(default = false)]
    system: bool,
    /// Whether a new user gets a home folder. By default, yes, unless it's for a service.
    create_home: Option<bool>,
    /// Hash of its password, from `mkpasswd` or `openssl passwd -6`.
    password_hash: Option<Text>,
    /// Doesn't change the password of an existing user. Then `password_hash` is only for a new one.
    #[input(default = false)]
    keep_password: bool,
    /// Whether to lock its password. Logging in with SSH keys still works, except on Alpine.
    locked: Option<bool>,
}

pub(crate) fn converge(mut wanted: Wanted) -> Result<()> {
    if wanted.only_groups && wanted.groups.is_none() {
        invalid!("`only_groups` needs `groups`");
    }
    let machine = Machine::target("host")?;
    let tools = Tools::of(&machine)?;
    // In a plan, before somebody can look: as if it were to be made or removed.
    let accounts = Accounts::read(&machine).if_known()?.unwrap_or_default();
    if wanted.state == State::Present {
        require_possible(&machine, &accounts, &wanted)?;
    }
    for group in wanted.groups.iter_mut().flatten() {
        *group = accounts.group_name(group);
    }
    let name = &wanted.name;
    let is_new = accounts.user(name).is_none();
    let has_password = wanted.password_hash.is_some() || wanted.locked.is_some();
    // Recorded once for a run: a later look sees the user that this step added itself.
    let is_let_in = wanted.state == State::Present
        && !has_password
        && machine.facts().if_known()?.is_some_and(|facts| ["alpine", "postmarketos"].contains(&facts.os_id.as_str()))
        && run::baseline("new", &is_new)?;
    match (accounts.user(name), wanted.state) {
        (None, State::Absent) => return Ok(()),
        (Some(user), State::Absent) => return remove(&machine, tools, &accounts, user),
        (None, State::Present) => add(&machine, tools, &accounts, &wanted)?,
        (Some(user), State::Present) => alter(&machine, tools, &accounts, user, &wanted)?,
    }
    if is_let_in {
        let_in(&machine, name)?;
    }
    // A locked password has `!` before its hash.
    let lock_sign = if wanted.locked == Some(true) { "!" } else { "" };
    if let Some(hash) = wanted.password_hash.as_ref().filter(|_| is_new || !wanted.keep_password) {
        let set = |hash: &Text| {
            privileged(&machine, &["chpasswd", "-e"]).stdin(Text::plain(format!("{name}:")).and(hash).and("\n"))
        };
        let hash = &Text::plain(lock_sign).and(hash);
        let is_set = machine.cmd(["sh", "-c", HAS_HASH, "has_hash", name]).env("RUNBOOK_HASH", hash).privileged();
        let change = set(hash)
            .change(format!("set the password of {name}"))
            .done_when(is_set.reads(["path:/etc/shadow"]))
            .alters(["path:/etc/shadow"]);
        let change = if is_new {
            // It goes with its user.
            change.harmless()
        } else {
            match no_password(&machine, name)? {
                Some(none) => change.undo(set(&Text::plain(none))).guarded_by(undo::state(&machine, "password", name)),
                None => change.undo_by_hand(format!("passwd {name} on {}", machine.name())),
            }
        };
        change.run()?;
    }
    match wanted.locked {
        Some(locked) => lock(&machine, name, locked),
        None => Ok(()),
    }
}

/// Refuses what `useradd` or `usermod` would refuse, and a password in the place of its hash.
fn require_possible(machine: &Machine, accounts: &Accounts, wanted: &Wanted) -> Result<()> {
    if let Some(hash) = wanted.password_hash.as_ref().and_then(Text::as_plain) {
        let is_hash = hash.is_empty() || hash.starts_with(['$', '!', '*']) || hash.len() == 13;
        if !is_hash || hash.contains([':', '\n', '\r']) {
            invalid!("`password_hash` isn't a hash: make one with `openssl passwd -6`");
        }
    }
    let uid = wanted.uid.map(|uid| uid.to_string());
    let own = accounts.user(&wanted.name).map(|user| &user.uid);
    if let Some(other) = accounts.users().iter().find(|user| Some(&user.uid) == uid.as_ref() && own != uid.as_ref()) {
        conflict!("the user {} has the number {} on {}", other.name, other.uid, machine.name());
    }
    // A new user gets a group of its own name.
    let others = wanted.groups.iter().flatten().filter(|group| **group != wanted.name);
    wanted.group.iter().chain(others).try_for_each(|group| accounts.require_group(machine, group))
}

/// To Alpine's SSH server, a new user is locked, also for who has a key: there's a `!` in the place of the password.
fn let_in(machine: &Machine, name: &str) -> Result<()> {
    let look = privileged(machine, &["sh", "-c", LOCKED, "open", name]).reads(["path:/etc/shadow"]);
    let set = privileged(machine, &["chpasswd", "-e"]).stdin(format!("{name}:*\n"));
    // It goes with its user.
    let change = set.change(format!("let {name} log in with SSH keys")).done_when(look).harmless();
    change.alters(["path:/etc/shadow"]).run()?;
    Ok(())
}

/// What a user has in the place of a password, such as `!`. None: there is a password, or nobody can look yet.
fn no_password(machine: &Machine, name: &str) -> Result<Option<String>> {
    let look = machine.cmd(["sh", "-c", NONE, "none", name]).privileged().reads(["path:/etc/shadow"]);
    let text = look.observe().if_known()?.map(|output| output.ok().map(|output| output.text())).transpose()?;
    // It's written back: nothing else may stand in it.
    let is_none = |text: &&str| text.chars().all(|c| ['!', '*'].contains(&c));
    Ok(text.and_then(|text| text.strip_prefix('=').filter(is_none).map(str::to_owned)))
}

fn lock(machine: &Machine, name: &str, locked: bool) -> Result<()> {
    if !locked && no_password(machine, name)?.is_some_and(|none| none.starts_with('!') && !none.contains('*')) {
        fail!("{name} has no password on {} that could be unlocked: give `password_hash`", machine.name());
    }
    let set = |locked: bool| privileged(machine, &["usermod", if locked { "--lock" } else { "--unlock" }, name]);
    let word = if locked { "locked" } else { "open" };
    let look = machine.cmd(["sh", "-c", LOCKED, word, name]).privileged().reads(["path:/etc/shadow"]);
    let what = if locked { "lock" } else { "unlock" };
    let change = set(locked).change(format!("{what} the password of {name}")).done_when(look.clone());
    let change = change.undo(set(!locked)).checked_by(look);
    change.alters(["path:/etc/shadow"]).run()?;
    Ok(())
}

/// Tells the signs of an account without a password.
pub(crate) const NONE: &str = include_str!("../scripts/password-none.sh");

/// Whether a user's password is locked.
pub(crate) const LOCKED: &str = include_str!("../scripts/password-locked.sh");

/// Whether a user's password is the one in the environment.
pub(crate) const HAS_HASH: &str = include_str!("../scripts/password-same.sh");

/// Adds a removed user again, with the same numbers and groups.
const AGAIN: &str = include_str!("../scripts/user-again.sh");

/// Removes a user, and keeps the group of the same name.
const REMOVE_ALONE: &str = include_str!("../scripts/user-remove.sh");

fn exists<'a>(machine: &'a Machine, name: &str) -> runbook_sdk::Cmd<'a> {
    machine.cmd(["id", "-u", name]).reads(READS)
}

fn add(machine: &Machine, tools: Tools, accounts: &Accounts, wanted: &Wanted) -> Result<()> {
    let name = &wanted.name;
    let uid = wanted.uid.map(|uid| uid.to_string());
    let has_own_group = accounts.group(name).is_some();
    let group = wanted.group.clone().or_else(|| has_own_group.then(|| name.clone()));
    let groups: Vec<String> =
        wanted.groups.iter().flatten().filter(|it| has_own_group || *it != name).cloned().collect();
    let (mut argv, options, remove) = match tools {
        Tools::Shadow => (vec!["useradd"], ["--uid", "--gid", "--shell", "--home-dir", "--comment"], "userdel"),
        Tools::Busybox => (vec!["adduser", "-D"], ["-u", "-G", "-s", "-h", "-g"], "deluser"),
    };
    let values = [&uid, &group, &text(&wanted.shell), &text(&wanted.home), &wanted.comment];
    for (option, value) in options.into_iter().zip(values) {
        argv.extend(value.iter().flat_map(|value| [option, value.as_str()]));
    }
    let home = wanted.create_home.unwrap_or(!wanted.system);
    match tools {
        Tools::Shadow => {
            argv.extend(wanted.system.then_some("--system"));
            argv.push(if home { "--create-home" } else { "--no-create-home" });
        }
        Tools::Busybox => {
            argv.extend(wanted.system.then_some("-S"));
            argv.extend((!home).then_some("-H"));
            argv.push("--");
        }
    }
    let together = groups.join(",");
    if tools == Tools::Shadow && !groups.is_empty() {
        argv.extend(["--groups", &together]);
    }
    argv.push(name);
    let remove: &[&str] =
        if has_own_group { &["sh", "-e", "-c", REMOVE_ALONE, "user-remove", name] } else { &[remove, name] };
    privileged(machine, &argv)
        .change(format!("add the user {name}{}", in_groups(&groups)))
        .done_when(exists(machine, name))
        .undo(privileged(machine, remove))
        .guarded_by(undo::state(machine, "user", name))
        .alters(ALTERS)
        .run()?;
    if tools == Tools::Busybox {
        groups.iter().try_for_each(|group| join(machine, name, group))?;
    }
    Ok(())
}

fn in_groups(groups: &[String]) -> String {
    if groups.is_empty() { String::new() } else { format!(", in {}", groups.join(", ")) }
}

fn text(path: &Option<TargetPath>) -> Option<String> {
    path.as_ref().map(|path| path.to_string())
}

/// Busybox: puts a user into a group.
fn join(machine: &Machine, name: &str, group: &str) -> Result<()> {
    privileged(machine, &["addgroup", name, group])
        .change(format!("put {name} into the group {group}"))
        .undo(privileged(machine, &["delgroup", name, group]))
        .checked_by(undo::state(machine, "user", name))
        .alters(ALTERS)
        .run()?;
    Ok(())
}

fn alter(machine: &Machine, tools: Tools, accounts: &Accounts, user: &User, wanted: &Wanted) -> Result<()> {
    let name = &wanted.name;
    let is_group = |group: &String| *group == user.gid || *group == accounts.group_name(&user.gid);
    let fields = [
        ("--uid", "number", user.uid.clone(), wanted.uid.map(|uid| uid.to_string())),
        ("--gid", "group", accounts.group_name(&user.gid), wanted.group.clone().filter(|group| !is_group(group))),
        ("--shell", "shell", user.shell.clone(), text(&wanted.shell)),
        ("--home", "home", user.home.clone(), text(&wanted.home)),
        ("--comment", "comment", user.comment.clone(), wanted.comment.clone()),
    ];
    let (mut now, mut before, mut said) = (vec!["usermod".to_owned()], vec!["usermod".to_owned()], Vec::new());
    for (option, what, old, new) in fields {
        let Some(new) = new.filter(|new| *new != old) else { continue };
        said.push(format!("{what} {new}"));
        now.extend([option.to_owned(), new]);
        before.extend([option.to_owned(), old]);
    }
    let old = accounts.groups_of(name);
    let asked = wanted.groups.clone().unwrap_or_default();
    let own = accounts.group_name(&user.gid);
    let missing: Vec<String> = asked.iter().filter(|group| !old.contains(group) && **group != own).cloned().collect();
    let surplus = old.iter().any(|group| wanted.only_groups && !asked.contains(group));
    if tools == Tools::Busybox {
        ensure!(
            said.is_empty() && !surplus,
            "{} has no usermod, which is needed to change {name} ({}): install the package `shadow` first",
            machine.name(),
            said.join(", ")
        );
        return missing.iter().try_for_each(|group| join(machine, name, group));
    }
    if !missing.is_empty() || surplus {
        let kept = old.iter().filter(|group| !wanted.only_groups || asked.contains(group));
        let all: Vec<String> = kept.cloned().chain(missing).collect();
        said.push(format!("groups {}", all.join(", ")));
        now.extend(["--groups".to_owned(), all.join(",")]);
        before.extend(["--groups".to_owned(), old.join(",")]);
    }
    if said.is_empty() {
        return Ok(());
    }
    if let Some(home) = text(&wanted.home).filter(|home| *home != user.home)
        && wanted.create_home.unwrap_or(!wanted.system)
        && machine.files().exists(&home).if_known()? == Some(false)
    {
        let uid = wanted.uid.map_or_else(|| user.uid.clone(), |uid| uid.to_string());
        let group = wanted.group.as_deref().unwrap_or(&user.gid);
        machine.files().directory(&home).mode(0o700).owner(uid).group(group).ensure()?;
        warn!("the files of {name} stay in {} on {}", user.home, machine.name());
    }
    let modify = |argv: Vec<String>| machine.cmd(argv).arg(name).privileged();
    let change = modify(now).change(format!("change the user {name}: {}", said.join("; ")));
    change.undo(modify(before)).guarded_by(undo::state(machine, "user", name)).alters(ALTERS).run()?;
    Ok(())
}

fn remove(machine: &Machine, tools: Tools, accounts: &Accounts, user: &User) -> Result<()> {
    let (name, group) = (user.name.as_str(), accounts.group_name(&user.gid));
    let groups = accounts.groups_of(name).join(",");
    let User { uid, gid, home, shell, comment, .. } = user;
    let program = if tools == Tools::Shadow { "userdel" } else { "deluser" };
    let again = ["sh", "-e", "-c", AGAIN, "user-again", name, uid, gid, &group, home, shell, comment, &groups];
    let change = privileged(machine, &[program, name])
        .change(format!("remove the user {name}"))
        .undo(privileged(machine, &again))
        .guarded_by(undo::state(machine, "user", name))
        .undo_loses(format!(
            "the password of {name}, if there was one: set it with `passwd {name}` on {}",
            machine.name()
        ));
    change.alters(ALTERS).run()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use runbook_sdk::fake::{self, World};

    use super::*;

    #[test]
    fn the_place_of_a_password_is_told_and_no_password() {
        let path = std::env::temp_dir().join(format!("runbook-shadow-{}", std::process::id()));
        std::fs::write(&path, "ops:!:1:\nann:$6$salt$hash:1:\nbob::1:\nweb:*:1:\nold:!$6$salt$hash:1:\n").unwrap();
        let script = NONE.replace("/etc/shadow", path.to_str().unwrap());
        for (name, told) in [("ops", "=!\n"), ("ann", ""), ("bob", "=\n"), ("web", "=*\n"), ("old", ""), ("nobody", "")]
        {
            let output = Command::new("sh").args(["-c", &script, "none", name]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), told, "{name}");
        }
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_new_user_of_alpine_can_log_in_with_a_key() {
        let [hostname, os_id, os_version, arch, boot_id] = ["n1", "alpine", "3.20", "x86_64", "1"].map(str::to_owned);
        let (exists, open) = (["id", "-u", "ann"], ["sh", "-c", LOCKED, "open", "ann"]);
        let node = fake::Machine::new("n1")
            .facts(runbook_sdk::Facts { hostname, os_id, os_version, arch, boot_id })
            .absent("/usr/sbin/useradd")
            .file("/etc/passwd", "root:x:0:0:root:/root:/bin/ash\n")
            .file("/etc/group", "root:x:0:\n")
            .fails(exists, 1, "")
            .fails(open, 1, "")
            .changes(["adduser", "-D", "--", "ann"], move |n1| {
                n1.answers(exists, "1000\n").file("/etc/passwd", "ann:x:1000:1000::/home/ann:/bin/ash\n")
            })
            .changes(["chpasswd", "-e"], move |n1| n1.answers(open, ""));
        let run = World::new().machine(node).converges(converge, json!({ "name": "ann" }));
        assert_eq!(run.summaries(), ["add the user ann", "let ann log in with SSH keys"]);
    }

    #[test]
    fn only_a_password_can_be_unlocked() {
        let none = ["sh", "-c", NONE, "none", "ops"];
        let node = fake::Machine::new("n1")
            .file("/usr/sbin/useradd", "")
            .file("/etc/passwd", "ops:x:1000:1000::/home/ops:/bin/sh\n")
            .file("/etc/group", "ops:x:1000:\n")
            .fails(["sh", "-c", LOCKED, "open", "ops"], 1, "")
            .changes(["usermod", "--unlock", "ops"], |n1| n1.answers(["sh", "-c", LOCKED, "open", "ops"], ""));
        let inputs = json!({ "name": "ops", "locked": false });
        let error = World::new().machine(node.clone().answers(none, "=!\n")).plan(converge, inputs.clone()).outputs;
        assert!(error.unwrap_err().message().contains("give `password_hash`"));
        let run = World::new().machine(node.answers(none, "")).converges(converge, inputs);
        assert_eq!(run.summaries(), ["unlock the password of ops"]);
    }
}
