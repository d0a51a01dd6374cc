//! What each host had mounted while the run changed it. The journal has these notes as baselines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use runbook_model::call::{Mounts, Target};
use runbook_model::history::History;
use serde::Deserialize as _;

use crate::sync::lock;

/// The key of a note is this, its number, and its target.
const KEY: &str = "runbook: mounts ";

/// The last note of each target.
pub(crate) struct MountNotes(Mutex<BTreeMap<String, Note>>);

#[derive(Default)]
struct Note {
    number: u64,
    mounts: Mounts,
    /// True if it's from an earlier session, and the host hasn't shown these mounts since.
    is_unchecked: bool,
}

impl MountNotes {
    pub(crate) fn of(past: &History) -> Self {
        let mut notes = BTreeMap::<String, Note>::new();
        for ((_, key), value) in &past.baselines {
            if let Some((number, target)) = key.strip_prefix(KEY).and_then(|rest| rest.split_once(' '))
                && let (Ok(number), Ok(mounts)) = (number.parse(), Mounts::deserialize(value))
                && notes.get(target).is_none_or(|it| it.number < number)
            {
                notes.insert(target.to_owned(), Note { number, mounts, is_unchecked: true });
            }
        }
        Self(Mutex::new(notes))
    }

    pub(crate) fn is_unchecked(&self, target: &Target) -> bool {
        lock(&self.0).get(&target.to_string()).is_some_and(|it| it.is_unchecked)
    }

    /// Returns the mount points that a target had in the last session, and lacks since a reboot.
    pub(crate) fn lost(&self, target: &Target, now: &Mounts) -> BTreeSet<String> {
        let mut notes = lock(&self.0);
        let note = notes.entry(target.to_string()).or_default();
        let missing = &note.mounts.points - &now.points;
        note.is_unchecked &= note.mounts.boot_id != now.boot_id && !missing.is_empty();
        if note.is_unchecked { missing } else { BTreeSet::new() }
    }

    /// Replaces the note, and returns the new key. A note stays if it still holds, or names a disk that is awaited.
    pub(crate) fn add(&self, target: &Target, now: &Mounts) -> Option<String> {
        let mut notes = lock(&self.0);
        let note = notes.entry(target.to_string()).or_default();
        if note.is_unchecked || note.mounts == *now || note.mounts.points.is_empty() && now.points.is_empty() {
            return None;
        }
        (note.number, note.mounts) = (note.number.saturating_add(1), now.clone());
        Some(format!("{KEY}{} {target}", note.number))
    }
}
