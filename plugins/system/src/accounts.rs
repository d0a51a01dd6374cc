//! The users and groups that a machine itself keeps, and the two families of programs that change them.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

/// A line of /etc/passwd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) gid: String,
    pub(crate) comment: String,
    pub(crate) home: String,
    pub(crate) shell: String,
}

/// A line of /etc/group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) gid: String,
    pub(crate) members: Vec<String>,
}

/// What a change of accounts alters.
pub(crate) const ALTERS: [&str; 5] =
    ["path:/etc/passwd", "path:/etc/group", "path:/etc/shadow", "path:/etc/gshadow", "path:/home"];

/// What a look at accounts reads.
pub(crate) const READS: [&str; 2] = ["path:/etc/passwd", "path:/etc/group"];

#[derive(Debug, Default)]
pub(crate) struct Accounts {
    users: Vec<User>,
    groups: Vec<Group>,
}

impl Accounts {
    pub(crate) fn read(machine: &Machine) -> Result<Self> {
        let files = machine.files();
        // A full name may be in Latin-1.
        let read = |path: &str| files.read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Ok(Self::of(&read("/etc/passwd")?, &read("/etc/group")?))
    }

    fn of(passwd: &str, group: &str) -> Self {
        let fields = |line: &str| line.split(':').map(str::to_owned).collect::<Vec<_>>();
        let users = passwd.lines().map(fields).filter_map(|fields| match fields.as_slice() {
            [name, _, uid, gid, comment, home, shell] => Some(User {
                name: name.clone(),
                uid: uid.clone(),
                gid: gid.clone(),
                comment: comment.clone(),
                home: home.clone(),
                shell: shell.clone(),
            }),
            _ => None,
        });
        let groups = group.lines().map(fields).filter_map(|fields| match fields.as_slice() {
            [name, _, gid, members] => Some(Group {
                name: name.clone(),
                gid: gid.clone(),
                members: members.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect(),
            }),
            _ => None,
        });
        Self { users: users.collect(), groups: groups.collect() }
    }

    pub(crate) fn user(&self, name: &str) -> Option<&User> {
        self.users.iter().find(|user| user.name == name)
    }

    pub(crate) fn group(&self, name: &str) -> Option<&Group> {
        self.groups.iter().find(|group| group.name == name)
    }

    pub(crate) fn users(&self) -> &[User] {
        &self.users
    }

    pub(crate) fn group_with(&self, gid: &str) -> Option<&Group> {
        self.groups.iter().find(|group| group.gid == gid)
    }

    /// Refuses a group that the machine has neither itself nor from a directory such as LDAP.
    pub(crate) fn require_group(&self, machine: &Machine, group: &str) -> Result<()> {
        if self.group(group).or(self.group_with(group)).is_none()
            && machine
                .cmd(["getent", "group", group])
                .reads(READS)
                .observe()
                .if_known()?
                .is_some_and(|it| !it.success())
        {
            fail!("{} has no group {group}: add it with system/group first", machine.name());
        }
        Ok(())
    }

    /// The name of a group with this number.
    pub(crate) fn group_name(&self, gid: &str) -> String {
        self.groups.iter().find(|group| group.gid == gid).map_or(gid, |group| &group.name).to_owned()
    }

    /// The groups that a user is in besides its own.
    pub(crate) fn groups_of(&self, user: &str) -> Vec<String> {
        let of_user = self.groups.iter().filter(|group| group.members.iter().any(|name| name == user));
        of_user.map(|group| group.name.clone()).collect()
    }
}

/// What accounts are changed with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tools {
    /// `useradd` and its kind.
    Shadow,
    /// `adduser` of Alpine, which can make and remove.
    Busybox,
}

impl Tools {
    pub(crate) fn of(machine: &Machine) -> Result<Self> {
        let has_shadow = machine.files().exists("/usr/sbin/useradd").if_known()?;
        Ok(if has_shadow == Some(false) { Self::Busybox } else { Self::Shadow })
    }
}

/// Refuses a user that the machine doesn't have.
pub(crate) fn require_user(machine: &Machine, name: &str) -> Result<()> {
    if name != "root"
        && machine.cmd(["id", "-u", name]).reads(READS).observe().if_known()?.is_some_and(|it| !it.success())
    {
        fail!("{} has no user {name}: add it with system/user first", machine.name());
    }
    Ok(())
}

pub(crate) fn privileged<'a>(machine: &'a Machine, argv: &[&str]) -> Cmd<'a> {
    machine.cmd(argv.iter().copied()).privileged()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_read() {
        let passwd = "root:x:0:0:root:/root:/bin/bash\nops:x:1000:1000:Ops,,,:/home/ops:/bin/sh\n+::::::\nbroken\n";
        let accounts = Accounts::of(passwd, "root:x:0:\nops:x:1000:\nsudo:x:27:ops,ann\n");
        assert_eq!(accounts.user("ops").map(|user| user.home.as_str()), Some("/home/ops"));
        assert_eq!(
            (accounts.groups_of("ops"), accounts.group_name("27")),
            (vec!["sudo".to_owned()], "sudo".to_owned())
        );
        assert!(accounts.user("ann").is_none() && accounts.group("nobody").is_none());
    }
}
