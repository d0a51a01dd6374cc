//! The datasets of a service, and which of them correspond to each other.

use runbook_sdk::prelude::*;

use crate::dataset::is_within;

/// A dataset of the service, with all that are below it.
#[derive(Debug, Clone, Input)]
pub(crate) struct Entry {
    /// A name for it.
    pub(super) name: String,
    /// The dataset in production.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.: /-]*$")]
    pub(super) source: String,
    /// Its read-only copy at the standby.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.:-]*(/[A-Za-z0-9_.: -]+)+$")]
    pub(super) copy: String,
    /// The dataset that the service uses at the standby, in the same pool as the copy.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.:-]*(/[A-Za-z0-9_.: -]+)+$")]
    pub(super) live: String,
    /// The PVC whose volume `live` is, as "NAMESPACE/NAME".
    #[input(pattern = "^[^/]+/[^/]+$")]
    pub(super) claim: Option<String>,
    /// The workload that uses the PVC, as "KIND/NAMESPACE/NAME".
    #[input(pattern = "^[^/]+/[^/]+/[^/]+$")]
    pub(super) workload: Option<String>,
}

/// One of the three places of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Source,
    Copy,
    Live,
}

impl Entry {
    pub(super) fn at(&self, side: Side) -> &str {
        match side {
            Side::Source => &self.source,
            Side::Copy => &self.copy,
            Side::Live => &self.live,
        }
    }
}

/// A single dataset of the service: that of an entry, or one below it.
#[derive(Debug, Clone)]
pub(super) struct Member<'a> {
    pub(super) entry: &'a Entry,
    /// The rest of its name, such as "/db". It's empty for the entry's own dataset.
    pub(super) rest: String,
}

impl Member<'_> {
    pub(super) fn at(&self, side: Side) -> String {
        format!("{}{}", self.entry.at(side), self.rest)
    }

    pub(super) fn is_entry(&self) -> bool {
        self.rest.is_empty()
    }
}

/// The entries of a service.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a>(pub(super) &'a [Entry]);

impl<'a> Layout<'a> {
    /// Refuses entries that would overwrite each other.
    pub(super) fn new(entries: &'a [Entry]) -> Result<Self> {
        for (at, entry) in entries.iter().enumerate() {
            let Entry { name, copy, live, .. } = entry;
            if copy.split('/').next() != live.split('/').next() {
                invalid!("{name}: {copy} and {live} must be in the same pool, since one is a clone of the other");
            }
            if entry.claim.is_some() != entry.workload.is_some() {
                invalid!("{name}: `claim` and `workload` only go together");
            }
            if let Some(other) = entries.iter().find(|it| is_within(copy, &it.live) || is_within(&it.live, copy)) {
                invalid!("{name}: the copy {copy} and the live dataset {} must not contain each other", other.live);
            }
            for side in [Side::Source, Side::Copy, Side::Live] {
                if let Some(other) = entries[..at].iter().find(|other| other.at(side) == entry.at(side)) {
                    invalid!("{} and {name} both name {}", other.name, entry.at(side));
                }
            }
        }
        Ok(Self(entries))
    }

    pub(super) fn names(self, side: Side) -> Vec<&'a str> {
        self.0.iter().map(|entry| entry.at(side)).collect()
    }

    /// Returns the entries' datasets that aren't below that of another entry.
    pub(super) fn roots(self, side: Side) -> Vec<&'a str> {
        let names = self.names(side);
        names
            .iter()
            .copied()
            .filter(|name| !names.iter().any(|other| other != name && is_within(name, other)))
            .collect()
    }

    /// Returns the members that these datasets of one side are. A dataset belongs to the nearest entry above it.
    pub(super) fn members<'n>(self, side: Side, names: impl IntoIterator<Item = &'n str>) -> Vec<Member<'a>> {
        let member = |name: &str| {
            let above = self.0.iter().filter(|entry| is_within(name, entry.at(side)));
            let entry = above.max_by_key(|entry| entry.at(side).len())?;
            Some(Member { entry, rest: name.get(entry.at(side).len()..)?.to_owned() })
        };
        names.into_iter().filter_map(member).collect()
    }
}

/// Sorts members so that each comes after those above it on this side. Refuses if two have the same name there.
pub(super) fn sort(members: &mut [Member<'_>], side: Side) -> Result<()> {
    members.sort_by_key(|member| member.at(side));
    match members.windows(2).find(|pair| pair[0].at(side) == pair[1].at(side)) {
        Some([one, other]) => {
            invalid!("{} and {} both have a dataset for {}", one.entry.name, other.entry.name, one.at(side))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::site) fn entry(source: &str, copy: &str, live: &str) -> Entry {
        let (source, copy, live) = (source.to_owned(), copy.to_owned(), live.to_owned());
        Entry { name: source.clone(), source, copy, live, claim: None, workload: None }
    }

    #[test]
    fn a_dataset_belongs_to_the_nearest_entry() {
        let entries = [entry("t/blog", "b/blog", "b/live/blog"), entry("t/blog/db", "b/db", "b/live/blog/db")];
        let layout = Layout::new(&entries).unwrap();
        let members =
            layout.members(Side::Source, ["t", "t/blog", "t/blog/db", "t/blog/db/wal", "t/blog/dbx", "t/blog2"]);
        let copies: Vec<String> = members.iter().map(|member| member.at(Side::Copy)).collect();
        assert_eq!(copies, ["b/blog", "b/db", "b/db/wal", "b/blog/dbx"]);
        assert_eq!((layout.roots(Side::Live), layout.roots(Side::Copy)), (vec!["b/live/blog"], vec!["b/blog", "b/db"]));
    }

    #[test]
    fn entries_that_would_overwrite_each_other_are_refused() {
        let refusal = |entries: &[Entry]| Layout::new(entries).err().map(|error| error.message().to_owned()).unwrap();
        assert!(refusal(&[entry("t/a", "b/a", "c/a")]).contains("same pool"));
        assert!(refusal(&[entry("t/a", "b/a", "b/a/live")]).contains("contain each other"));
        assert!(refusal(&[entry("t/a", "b/a", "b/l"), entry("t/b", "b/b", "b/l")]).contains("both name b/l"));
        let entries = [entry("t/a", "b/a", "b/l"), entry("t/db", "b/a/db", "b/db")];
        let mut members = Layout(&entries).members(Side::Source, ["t/a", "t/a/db", "t/db"]);
        assert!(sort(&mut members, Side::Copy).is_err() && sort(&mut members, Side::Live).is_ok());
    }
}
