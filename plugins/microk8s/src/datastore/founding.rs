//! Replaces the first entry of a single node's log. It has a file of its own, and only says that the node is the member.

use super::facts::{Entry, EntryKind, Folder, Member, Role, Segment};

/// The mark of the replacement, by which `scripts/stage.py` knows it.
const MARK: &str = "founding";

/// Returns the member of the replacement, if the folder has needed one.
pub(super) fn founder(folder: &Folder) -> Option<&Member> {
    folder.members.get(MARK)?.first()
}

/// Adds the entry to the facts if it's lost, and the log still has the write that began the database.
pub(super) fn replace_if_lost(folder: &mut Folder) {
    let Some((id, address)) = folder.identity().filter(|_| folder.snapshots.is_empty()) else { return };
    let is_live = |it: &Segment| it.set_aside_at().is_none();
    let segments = folder.segments.iter().filter(|it| is_live(it) && it.len() > 0);
    let Some(first) = segments.min_by_key(|it| (it.counter(), it.range())) else { return };
    let (entries, index) = (&first.runs[0], first.range().map_or(2, |(index, _)| index));
    let is_start = entries.iter().find(|it| it.is_write()).is_some_and(|it| it.pages_before == 0 && it.pages_after > 0);
    if !is_start || index > 2 || entries[0].kind == EntryKind::Members {
        return;
    }
    let (modified, name) = (first.modified.clone(), |first: u64, last: u64| format!("{first:016}-{last:016}"));
    folder.segments.retain(|it| it.len() > 0 || it.range() != Some((1, 1)));
    // If dqlite has tried to start since, it has numbered the other entries from 1.
    for segment in folder.segments.iter_mut().filter(|it| index == 1 && is_live(it)) {
        if let Some((first, last)) = segment.range() {
            segment.name = name(first + 1, last + 1);
        }
    }
    let entry = Entry { term: 1, kind: EntryKind::Members, mark: MARK.to_owned(), pages_before: 0, pages_after: 0 };
    let runs = vec![vec![entry]];
    folder.segments.push(Segment { name: name(1, 1), modified, size: 1, format: 1, runs, is_torn: false });
    folder.members.insert(MARK.to_owned(), vec![Member { id, address, role: Role::Voter, host: String::new() }]);
}
