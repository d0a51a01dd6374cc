//! Compares what is on a host with what the oracle has.

use std::path::Path;

use crate::files::{self, Entry, Snapshot, is_at_or_below};
use crate::oracle::{Outcomes, UndoResult};
use crate::process::Finished;
use crate::scenario::{Edit, OutsideWrite, TREE, id};

/// Fails with the faults, if there are any.
pub(crate) fn no_faults(faults: impl IntoIterator<Item = String>) -> Result<(), String> {
    let faults: Vec<String> = faults.into_iter().collect();
    if faults.is_empty() { Ok(()) } else { Err(faults.join("\n")) }
}

/// Describes each path at which a folder of a host differs from the oracle's.
pub(crate) fn differences(machine: usize, host: &Path, oracle: &Path) -> Vec<String> {
    let (found, expected) = (files::snapshot(host), files::snapshot(oracle));
    files::differing(&found, &expected).iter().map(|path| difference(machine, path, &found, &expected)).collect()
}

fn difference(machine: usize, path: &str, found: &Snapshot, expected: &Snapshot) -> String {
    format!("h{}: {path} is {:?}, expected {:?}", machine + 1, found.get(path), expected.get(path))
}

/// Describes each step whose outcome isn't the oracle's. A plan may also say that it doesn't know.
pub(crate) fn wrong_outcomes(found: &Finished, expected: &Outcomes, is_plan: bool) -> Vec<String> {
    let wrong = |((step, host), expected): (&(usize, String), &&str)| {
        let found = found.outcome(*step, host).unwrap_or("missing");
        let is_right = found == *expected || (is_plan && found == "may_change");
        (!is_right).then(|| format!("{} on {host} is {found}, expected {expected}", id(*step)))
    };
    expected.iter().filter_map(wrong).collect()
}

/// One machine after an undo that has met a conflict, there or on another machine.
pub(crate) struct ContestedUndo<'a> {
    pub(crate) machine: usize,
    /// The root of the machine's own files, in which moved data is searched.
    pub(crate) layer: &'a Path,
    pub(crate) expected: &'a UndoResult,
    /// The undo ended with exit code 0, and so claims to have undone everything.
    pub(crate) is_complete: bool,
    pub(crate) output: &'a str,
}

impl ContestedUndo<'_> {
    pub(crate) fn faults(&self, outside: &[OutsideWrite]) -> Vec<String> {
        let tree = files::snapshot(&self.layer.join(&TREE[1..]));
        let contested = outside.iter().filter(|write| write.machine == self.machine && self.is_contested(&write.path));
        let mut faults: Vec<String> = contested.filter_map(|write| self.lost(write, &tree)).collect();

        // Every other path is undone, or, if the undo has stopped, somewhere on the way.
        let last = self.expected.states.last().expect("there is a first state");
        for path in files::differing(&tree, last) {
            let is_on_the_way = self.expected.states.iter().any(|state| state.get(&path) == tree.get(&path));
            let is_excused = self.is_contested(&path) || self.is_named(&format!("{TREE}/{path}"));
            if !is_excused && (self.is_complete || !is_on_the_way) {
                faults.push(difference(self.machine, &path, &tree, last));
            }
        }
        faults
    }

    fn is_contested(&self, path: &str) -> bool {
        self.expected.conflicts.iter().any(|conflict| is_at_or_below(path, conflict))
    }

    /// Describes an outside write that is neither in its place nor in one that the undo has named.
    fn lost(&self, write: &OutsideWrite, tree: &Snapshot) -> Option<String> {
        let has_it = |entry: &Entry| match (&write.edit, entry) {
            (Edit::Append(line), Entry::File { text, .. }) => text.lines().any(|it| it == line),
            (Edit::Chmod(wanted), Entry::File { mode, .. }) => mode == wanted,
            _ => false,
        };
        if write.edit == Edit::Remove || tree.get(&write.path).is_some_and(has_it) {
            return None;
        }
        let everything = files::snapshot(self.layer);
        let is_moved = everything.iter().any(|(path, entry)| has_it(entry) && self.is_named(&format!("/{path}")));
        (!is_moved).then(|| format!("h{}: the undo has destroyed {:?} of {}", self.machine + 1, write.edit, write.path))
    }

    /// True if the output names this absolute path, or a folder above it, and the run has never used that name.
    fn is_named(&self, path: &str) -> bool {
        let is_new = |path: &str| match path.strip_prefix(TREE).and_then(|path| path.strip_prefix('/')) {
            Some(path) => self.expected.states.iter().all(|state| !state.contains_key(path)),
            None => !is_at_or_below(TREE, path),
        };
        Path::new(path).ancestors().filter_map(Path::to_str).any(|path| is_new(path) && self.output.contains(path))
    }
}
