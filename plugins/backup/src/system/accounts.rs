//! Gives the saved users and groups their numbers on a new machine.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::jobs::Job;

use super::profile::Profile;

type Numbers<'p> = BTreeMap<&'p str, u32>;

/// Returns the number of each saved account. It keeps its own, unless the new machine has that name or that number.
fn assign<'p>(old: &Numbers<'p>, new: &Numbers<'_>) -> Numbers<'p> {
    let mut taken = BTreeSet::from_iter(old.values().chain(new.values()).copied());
    // New numbers are far from the usual ones, which files without a user may have.
    // Several names for one number stay together.
    let mut moved = BTreeMap::from_iter(old.iter().filter_map(|(name, id)| Some((*id, *new.get(name)?))));
    let mut number = |name: &str, id: u32| match new.get(name) {
        Some(own) => *own,
        None => *moved.entry(id).or_insert_with(|| match new.values().any(|it| *it == id) {
            true => (if id < 1000 { 500 } else { 50_000 }..u32::MAX).find(|it| taken.insert(*it)).unwrap_or(id),
            false => id,
        }),
    };
    old.iter().map(|(name, id)| (*name, number(name, *id))).collect()
}

#[derive(Default)]
pub(super) struct Accounts {
    /// Adds those that are missing.
    pub(super) job: Job,
    /// The changes of owners, as `renumber_owners` takes them.
    pub(super) changes: String,
    /// A few words about each user whose number changes.
    pub(super) renumbered: Vec<String>,
}

impl Accounts {
    pub(super) fn merge(old: &Profile, new: &Profile) -> Self {
        let [old_users, new_users] = [old, new].map(|it| it.users.iter().map(|(name, it)| (&**name, it.id)).collect());
        let [old_groups, new_groups] = [old, new].map(|it| it.groups.iter().map(|(name, id)| (&**name, *id)).collect());
        let (users, groups, mut all) =
            (assign(&old_users, &new_users), assign(&old_groups, &new_groups), Self::default());
        for (name, id) in groups.iter().filter(|(name, _)| !new.groups.contains_key(**name)) {
            all.job.add("add_group", [*name, &id.to_string()]);
        }
        for (name, user) in &old.users {
            let (id, group) =
                (users[&**name], old.groups.iter().find(|it| *it.1 == user.group).map_or("nogroup", |it| it.0));
            if !new.users.contains_key(name) {
                all.job.add("add_user", [name, &id.to_string(), group]);
            }
            all.renumbered.extend((id != user.id).then(|| format!("{name} ({} becomes {id})", user.id)));
        }
        let mut changes = BTreeMap::new();
        for (kind, old, new) in [("user", old_users, users), ("group", old_groups, groups)] {
            let changed = old.iter().filter(|(name, id)| new[*name] != **id);
            changes.extend(changed.map(|(name, id)| ((kind, *id), format!("{kind}:{id}:{}", new[name]))));
        }
        Self { changes: Vec::from_iter(changes.into_values()).join(" "), ..all }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clash_changes_a_number_and_a_repetition_changes_none() {
        let old = [("root", 0), ("toor", 0), ("mqtt", 100), ("sshd", 101), ("bob", 1000), ("eve", 1001)].into();
        let mut new = Numbers::from([("root", 0), ("sshd", 100), ("ann", 1000)]);
        let first = assign(&old, &new);
        assert_eq!(
            first,
            [("root", 0), ("toor", 0), ("mqtt", 500), ("sshd", 100), ("bob", 50_000), ("eve", 1001)].into()
        );
        new.extend(first.clone());
        assert_eq!(assign(&old, &new), first);
    }
}
