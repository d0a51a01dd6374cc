//! Compares a dataset with its copy.

use crate::dataset::{Dataset, Snapshot};
use crate::time;

/// The difference between a dataset and its copy.
#[derive(Debug, PartialEq)]
pub(crate) struct Gap<'a> {
    /// The newest that both have, as the source names it.
    pub(crate) common: Option<&'a Snapshot>,
    /// The snapshots that the copy lacks up to the wanted one, the oldest first.
    pub(crate) missing: Vec<&'a Snapshot>,
    /// The snapshots after the common one that only the copy has.
    pub(crate) own: Vec<&'a Snapshot>,
    /// Bytes that were written to the copy since its newest snapshot.
    pub(crate) written: u64,
    /// There is a copy, and a transfer of it was not the last that happened to it.
    is_used: bool,
}

impl<'a> Gap<'a> {
    pub(crate) fn new(source: &'a Dataset, wanted: &Snapshot, copy: Option<&'a Dataset>) -> Self {
        Self::of_first(source, source.snapshots.iter().position(|one| one == wanted).map_or(0, |at| at + 1), copy)
    }

    /// Returns the gap up to the source's newest snapshot, if it has any.
    pub(crate) fn of_all(source: &'a Dataset, copy: Option<&'a Dataset>) -> Self {
        Self::of_first(source, source.snapshots.len(), copy)
    }

    fn of_first(source: &'a Dataset, wanted: usize, copy: Option<&'a Dataset>) -> Self {
        let theirs: &[Snapshot] = copy.map(|copy| copy.snapshots.as_slice()).unwrap_or_default();
        let place = |in_source: &Snapshot| theirs.iter().position(|other| other.guid == in_source.guid);
        let common = source.snapshots.iter().rposition(|snapshot| place(snapshot).is_some());
        let first = common.map_or(0, |at| at + 1);
        let common = common.map(|at| &source.snapshots[at]);
        let own = common.and_then(place).map_or(0, |at| at + 1);
        Self {
            common,
            missing: source.snapshots.get(first..wanted).unwrap_or_default().iter().collect(),
            own: theirs[own..].iter().collect(),
            written: copy.map(|copy| copy.written).unwrap_or_default(),
            is_used: copy.is_some_and(|copy| copy.token.is_none() || !copy.snapshots.is_empty()),
        }
    }

    /// True if something on the copy would have to go before it could get what it lacks.
    pub(crate) fn is_diverged(&self) -> bool {
        self.is_used && (!self.own.is_empty() || self.written > 0 || self.common.is_none())
    }

    /// Says why a copy that has diverged can't get what it lacks. `copy` and `source` name them with their hosts.
    pub(crate) fn obstacle(&self, copy: &str, source: &str) -> String {
        let own = self.own_words();
        match self.common {
            Some(_) => format!("{copy} has what {source} lacks, and would lose it: {own}"),
            None => format!("{copy} has no snapshot in common with {source}, and would lose all that it has: {own}"),
        }
    }

    /// Describes what only the copy has.
    pub(crate) fn own_words(&self) -> String {
        let mut words: Vec<String> = Vec::new();
        match self.own.as_slice() {
            [] => {}
            [one] => words.push(format!("the snapshot {} of {}", one.name, time::utc(one.created))),
            [first, .., last] => words.push(format!(
                "{} snapshots, from {} to {} of {}",
                self.own.len(),
                first.name,
                last.name,
                time::utc(last.created)
            )),
        }
        if self.written > 0 {
            words.push(format!("{} that were written since its newest snapshot", time::size(self.written)));
        }
        if words.is_empty() { "nothing".into() } else { words.join(" and ") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dataset::tests::dataset;

    fn names<'a>(snapshots: &[&'a Snapshot]) -> Vec<&'a str> {
        snapshots.iter().map(|snapshot| snapshot.name.as_str()).collect()
    }

    #[test]
    fn a_copy_is_brought_up_from_what_both_have() {
        let source = dataset("a", &[("mon", 1), ("tue", 2), ("wed", 3), ("thu", 4)]);
        // Names don't count: somebody may have renamed them.
        let copy = dataset("b", &[("monday", 1), ("tue", 2)]);
        let gap = Gap::new(&source, &source.snapshots[2], Some(&copy));
        assert_eq!(
            (gap.common, names(&gap.missing), gap.is_diverged()),
            (Some(&source.snapshots[1]), vec!["wed"], false)
        );
        let gap = Gap::new(&source, &source.snapshots[1], Some(&copy));
        assert!(gap.missing.is_empty());
        assert!(!Gap::new(&source, &source.snapshots[1], None).is_diverged());
    }

    #[test]
    fn what_the_copy_alone_has_is_named() {
        let source = dataset("a", &[("mon", 1), ("tue", 2)]);
        let copy = dataset("b", &[("mon", 1), ("x", 5), ("y", 6)]);
        let gap = Gap::new(&source, &source.snapshots[1], Some(&copy));
        assert!(gap.is_diverged());
        assert_eq!(gap.own_words(), "2 snapshots, from x to y of 1970-01-01 00:00 UTC");
        let stranger = dataset("b", &[("mon", 9)]);
        let gap = Gap::new(&source, &source.snapshots[1], Some(&stranger));
        assert_eq!((gap.common, names(&gap.own), names(&gap.missing)), (None, vec!["mon"], vec!["mon", "tue"]));
        assert!(gap.obstacle("b", "a").starts_with("b has no snapshot in common with a"));
        let mut written = dataset("b", &[("mon", 1)]);
        written.written = 2048;
        let gap = Gap::new(&source, &source.snapshots[1], Some(&written));
        assert!(gap.is_diverged() && gap.own_words().starts_with("2.0 KiB"));
    }

    #[test]
    fn a_transfer_that_broke_off_is_no_data_of_somebody() {
        let source = dataset("a", &[("mon", 1)]);
        let mut begun = dataset("b", &[]);
        assert!(Gap::new(&source, &source.snapshots[0], Some(&begun)).is_diverged());
        begun.token = Some("1-abc".into());
        assert!(!Gap::new(&source, &source.snapshots[0], Some(&begun)).is_diverged());
    }
}
