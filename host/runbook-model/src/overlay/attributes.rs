//! The mode, owner and group of planned files, which a plan sometimes has to guess.

use crate::call::{Attributes, FileKind, Stat};

/// The attributes of a planned entry that no change has specified. The `Stat` has guesses for them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct GuessedAttributes {
    pub(super) mode: bool,
    pub(super) owner: bool,
    pub(super) group: bool,
    /// A directory that is only inferred from a path below it may be a link to one.
    pub(super) kind: bool,
}

impl GuessedAttributes {
    /// Returns the guessed attributes after a change. `before` belongs to the existing entry, which keeps the
    /// attributes that the change doesn't name; it is `None` for a new entry.
    pub(super) fn after(said: &Attributes, before: Option<Self>, is_known: bool) -> Self {
        let unsaid =
            Self { mode: said.mode.is_none(), owner: said.owner.is_none(), group: said.group.is_none(), kind: false };
        match before {
            Some(before) => Self {
                mode: unsaid.mode && before.mode,
                owner: unsaid.owner && before.owner,
                group: unsaid.group && before.group,
                kind: false,
            },
            // A new file has the default mode, but its owner depends on who creates it.
            None => Self { mode: unsaid.mode && !is_known, ..unsaid },
        }
    }

    /// Replaces the guessed attributes in `stat` with the wanted ones. Also returns true if a wanted attribute can't be
    /// compared with certainty.
    pub(super) fn assume_wanted(self, mut stat: Stat, wanted: &Attributes) -> (Stat, bool) {
        let mut is_uncertain = false;
        if let Some(mode) = wanted.mode.filter(|_| self.mode) {
            stat.mode = mode;
            is_uncertain = true;
        }

        let names = [(&wanted.owner, self.owner, &mut stat.owner), (&wanted.group, self.group, &mut stat.group)];
        for (wanted, guessed, is) in names {
            let Some(wanted) = wanted else { continue };
            // A numeric id may be the same account as a name.
            let is_number = |name: &str| name.bytes().all(|byte| byte.is_ascii_digit());
            if guessed || (wanted != is && is_number(wanted) != is_number(is)) {
                wanted.clone_into(is);
                is_uncertain = true;
            }
        }
        (stat, is_uncertain)
    }
}

/// Builds the metadata of a planned entry. Attributes that the change doesn't name come from `old`, the existing entry.
pub(super) fn stat(kind: FileKind, size: u64, mode: u32, attributes: &Attributes, old: Option<&Stat>) -> Stat {
    let root = || "root".to_owned();
    Stat {
        kind,
        size,
        mode: attributes.mode.or(old.map(|old| old.mode)).unwrap_or(mode),
        owner: attributes.owner.clone().or_else(|| old.map(|old| old.owner.clone())).unwrap_or_else(root),
        group: attributes.group.clone().or_else(|| old.map(|old| old.group.clone())).unwrap_or_else(root),
        link_target: None,
    }
}
