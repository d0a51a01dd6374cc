//! Pieces together the longest history that the files of one node give: a snapshot, and the entries after it.
//!
//! Only closed segments say where their entries belong, and even they can be wrong: if a segment is missing, dqlite gives the
//! next open one its numbers. So positions are checked against the snapshot, and against the other nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Entry, EntryKind, Folder, Member, Segment, Snapshot};

/// Files that dqlite sets aside in one start are at most this many nanoseconds apart.
const ONE_START: u64 = 10_000_000_000;

/// The indices at which other nodes have writes, by their marks.
pub(super) type Positions<'a> = BTreeMap<&'a str, u64>;

/// The parts of a folder that a history may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// The files that dqlite loads, once the other files are out of its way.
    Loadable,
    /// All whole entries, also in damaged files and in those that dqlite has set aside.
    Everything,
}

/// Consecutive whole entries of a segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run<'a> {
    pub(super) segment: &'a Segment,
    pub(super) entries: &'a [Entry],
    /// The index of the first entry, or a lower bound for it.
    pub(super) first: u64,
    pub(super) is_placed: bool,
    is_loadable: bool,
}

impl<'a> Run<'a> {
    fn at(&self, index: u64) -> Option<&'a Entry> {
        self.entries.get(usize::try_from(index.checked_sub(self.first)?).ok()?)
    }

    fn after(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    pub(super) fn writes(&self) -> impl Iterator<Item = (u64, &'a Entry)> + use<'a> {
        (self.first..).zip(self.entries).filter(|(_, entry)| entry.is_write())
    }

    /// Returns how far its first writes are from where `known` has them, if all are equally far.
    fn shift(&self, known: &Positions<'_>) -> Option<i128> {
        let distance = |(index, entry): (u64, &Entry)| Some(i128::from(*known.get(&*entry.mark)?) - i128::from(index));
        let mut distances = self.writes().take(3).map(distance);
        let first = distances.next()??;
        distances.all(|other| other == Some(first)).then_some(first)
    }

    /// True unless the snapshot contradicts the run, which shows that its entries have the wrong numbers.
    fn fits(&self, snapshot: &Snapshot) -> bool {
        let Some(entry) = self.at(snapshot.index()) else { return true };
        let last = self.writes().take_while(|(index, _)| *index <= snapshot.index()).last();
        let is_held =
            |(_, write): (u64, &Entry)| snapshot.holds.as_ref().is_none_or(|holds| holds.contains(&write.mark));
        entry.term == snapshot.term() && last.is_none_or(is_held)
    }
}

/// Returns all runs of a folder, each at the position that is most likely its own.
pub(super) fn runs<'a>(folder: &'a Folder, elsewhere: &Positions<'_>) -> Vec<Run<'a>> {
    let mut segments: Vec<&Segment> = folder.segments.iter().collect();
    segments.sort_by_key(|one| (one.set_aside_at(), one.counter(), one.range()));
    let newest = folder.snapshots.iter().max_by_key(|one| one.index());
    let after_snapshot = newest.map_or(1, |one| one.index() + 1);

    let mut runs: Vec<Run<'a>> = Vec::new();
    let mut own = Positions::new();
    // The position of the next open segment, and whether it's exact.
    let (mut next, mut is_exact) = (after_snapshot, true);
    let mut set_aside_at = None;
    for segment in segments {
        if let Some(time) = segment.set_aside_at() {
            if set_aside_at.is_none_or(|before| time - before > ONE_START) {
                (next, is_exact) = (1, false);
            }
            set_aside_at = Some(time);
        }
        let before = (next, is_exact);
        if let Some((first, last)) = segment.range() {
            (next, is_exact) = (first, segment.len() <= last - first + 1);
        }
        for (number, entries) in segment.runs.iter().enumerate().filter(|(_, entries)| !entries.is_empty()) {
            let is_loadable = set_aside_at.is_none()
                && (segment.is_whole() || (number == 0 && segment.format == 1 && segment.counter().is_some()));
            let mut run = Run { segment, entries, first: next, is_placed: is_exact && number == 0, is_loadable };
            if let Some((_, last)) = segment.range().filter(|_| number > 0 && number + 1 == segment.runs.len()) {
                // The last run of a closed segment ends with it, unless that is torn.
                if !segment.is_torn && last + 1 >= run.after() {
                    (run.first, run.is_placed) = (last + 1 - entries.len() as u64, true);
                }
            }
            if run.shift(&own).is_some_and(|shift| shift < 0) && set_aside_at.is_none() {
                // It was left over when somebody unpacked another node's files here.
                (next, is_exact) = before;
                continue;
            }
            match run.shift(elsewhere).and_then(|shift| u64::try_from(shift).ok()) {
                Some(shift) => run = Run { first: run.first + shift, is_placed: true, ..run },
                None if newest.is_some_and(|newest| is_misplaced(&run, newest)) => {
                    run = Run { first: after_snapshot, is_placed: false, ..run };
                }
                None => {}
            }
            run.is_loadable &= run.first == next;
            if run.is_placed && is_outdated(&run, runs.last()) {
                continue;
            }
            if run.is_placed {
                own.extend(run.writes().map(|(index, entry)| (&*entry.mark, index)));
            }
            (next, is_exact) = (run.after(), run.is_placed);
            runs.push(run);
        }
        match segment.range() {
            Some((_, last)) if next <= last + 1 => (next, is_exact) = (last + 1, true),
            Some(_) => {}
            None => is_exact &= !segment.is_torn,
        }
    }
    runs
}

/// True if a run can't be where the files before it put it, because a segment between them is missing.
fn is_misplaced(run: &Run<'_>, newest: &Snapshot) -> bool {
    // Open segments reach the newest snapshot, except on a node that got the snapshot from its leader.
    let ends_too_early = run.segment.counter().is_some()
        && run.after() <= newest.index()
        && run.segment.modified > newest.modified
        && run.entries.last().is_some_and(|entry| entry.term >= newest.term());
    !run.fits(newest) || ends_too_early
}

/// True for an open segment that was written in an earlier term than the segment before it.
fn is_outdated(run: &Run<'_>, before: Option<&Run<'_>>) -> bool {
    let term = before.filter(|before| before.after() == run.first).and_then(|before| before.entries.last());
    run.segment.counter().is_some() && term.zip(run.entries.first()).is_some_and(|(last, next)| next.term < last.term)
}

/// The data of one node.
#[derive(Debug, Clone, Default)]
pub(super) struct History<'a> {
    pub(super) snapshot: Option<&'a Snapshot>,
    /// The entries by their indices, without gaps. Those up to the snapshot only serve to compare nodes.
    pub(super) entries: BTreeMap<u64, (&'a Entry, &'a Segment)>,
    /// The term of the last entry that a leader wrote.
    pub(super) term: u64,
}

impl<'a> History<'a> {
    /// Returns the history with the most writes that these runs give. It's empty if there is none.
    pub(super) fn best(folder: &'a Folder, runs: &[Run<'a>], reach: Reach) -> Self {
        let usable = |run: &&Run<'a>| run.is_placed && (run.is_loadable || reach == Reach::Everything);
        let runs: Vec<Run<'a>> = runs.iter().filter(usable).copied().collect();
        let mut snapshots: Vec<&Snapshot> = folder.snapshots.iter().filter(|one| one.is_whole()).collect();
        snapshots.sort_by_key(|one| std::cmp::Reverse(one.index()));
        let histories = snapshots.into_iter().map(Some).chain([None]).map(|snapshot| {
            let mut history = Self { snapshot, term: snapshot.map_or(0, Snapshot::term), ..Self::default() };
            let fitting: Vec<Run<'a>> =
                runs.iter().filter(|run| snapshot.is_none_or(|one| run.fits(one))).copied().collect();
            history.prepend(&fitting);
            history.extended(&fitting, reach)
        });
        histories.reduce(Self::or_better).unwrap_or_default()
    }

    fn or_better(self, other: Self) -> Self {
        if (other.writes_beyond(&self), other.end()) > (self.writes_beyond(&other), self.end()) { other } else { self }
    }

    /// Adds the entries that lead up to the snapshot.
    fn prepend(&mut self, runs: &[Run<'a>]) {
        let mut index = self.base();
        while let Some(run) =
            runs.iter().find(|run| run.at(index).is_some() && (index == self.base() || run.after() == index + 1))
        {
            self.entries.extend((run.first..=index).zip(run.entries.iter().map(|entry| (entry, run.segment))));
            index = run.first - 1;
        }
    }

    /// Adds entries as long as any run goes on. Where several do, it follows each of them.
    fn extended(self, runs: &[Run<'a>], reach: Reach) -> Self {
        let next = self.end() + 1;
        let may_overlap = reach == Reach::Everything || next == self.base() + 1;
        let mut branches: Vec<Self> = Vec::new();
        for run in runs.iter().filter(|run| run.at(next).is_some() && (may_overlap || run.first == next)) {
            let Some(longer) = self.followed_by(run) else { continue };
            // Of two runs with the same entries, the longer one is enough.
            if !branches.iter().any(|other| other.contains(&longer)) {
                branches.retain(|other| !longer.contains(other));
                branches.push(longer);
            }
        }
        branches.into_iter().map(|branch| branch.extended(runs, reach)).reduce(Self::or_better).unwrap_or(self)
    }

    fn contains(&self, other: &Self) -> bool {
        self.end() >= other.end() && self.last_shared_with(other) == other.end()
    }

    fn followed_by(&self, run: &Run<'a>) -> Option<Self> {
        // A write to pages that the database doesn't have yet shows that a segment is missing.
        let pages = self.writes().rev().map(|(_, write, _)| write.pages_after).find(|pages| *pages > 0);
        let next = run.writes().find(|(index, _)| *index > self.end());
        if pages.zip(next).is_some_and(|(pages, (_, write))| write.pages_before > pages) {
            return None;
        }
        let mut longer = self.clone();
        for (index, entry) in (run.first..).zip(run.entries) {
            if index <= self.end() {
                if self.at(index).is_some_and(|known| known != entry) {
                    return None;
                }
                continue;
            }
            // A forced list of members is followed by an election.
            let was_forced = longer.at(index - 1).is_some_and(|last| last.is_forced_after(longer.term));
            let is_in_order =
                entry.is_forced_after(longer.term) || entry.term >= longer.term.saturating_add(was_forced.into());
            // Without its metadata, a node begins again at term 1.
            let has_restarted = was_forced && run.segment.modified >= longer.entries[&(index - 1)].1.modified;
            if index == 1 && entry.kind != EntryKind::Members || !(is_in_order || has_restarted) {
                return None;
            }
            longer.term = if has_restarted && entry.kind != EntryKind::Members {
                entry.term
            } else {
                longer.term.max(entry.term)
            };
            longer.entries.insert(index, (entry, run.segment));
        }
        Some(longer)
    }

    /// Returns the index of the snapshot, or 0.
    pub(super) fn base(&self) -> u64 {
        self.snapshot.map_or(0, Snapshot::index)
    }

    /// Returns the index of the last entry, or 0 if there are no data.
    pub(super) fn end(&self) -> u64 {
        self.entries.last_key_value().map_or(self.base(), |(index, _)| *index)
    }

    /// Returns the lowest index whose entry is known, or would be.
    pub(super) fn first(&self) -> u64 {
        self.entries.first_key_value().map_or(self.base() + 1, |(index, _)| *index)
    }

    pub(super) fn at(&self, index: u64) -> Option<&'a Entry> {
        self.entries.get(&index).map(|(entry, _)| *entry)
    }

    pub(super) fn writes(&self) -> impl DoubleEndedIterator<Item = (u64, &'a Entry, &'a Segment)> {
        self.entries.iter().map(|(index, (entry, segment))| (*index, *entry, *segment)).filter(|one| one.1.is_write())
    }

    /// Returns the names of the segments that it uses.
    pub(super) fn segments(&self) -> BTreeSet<&'a str> {
        self.entries.values().map(|(_, segment)| segment.name.as_str()).collect()
    }

    /// Returns the time of the file with the last write.
    pub(super) fn written_at(&self) -> Option<&'a str> {
        let last = self.writes().next_back().map(|(_, _, segment)| segment.modified.as_str());
        last.or(self.snapshot.map(|one| one.modified.as_str()))
    }

    /// Returns the time of the last undamaged file that it uses.
    pub(super) fn whole_until(&self) -> Option<&'a str> {
        let last = self.writes().rev().find(|(_, _, segment)| segment.is_whole());
        last.map(|(_, _, segment)| segment.modified.as_str()).max(self.snapshot.map(|one| one.modified.as_str()))
    }

    /// Returns the lists of members, the newest first, each with whether `.reconfigure` may have written it.
    pub(super) fn memberships(&self, folder: &'a Folder) -> impl Iterator<Item = (&'a [Member], bool)> {
        let logged = self.entries.range(self.base() + 1..).rev().filter_map(|(index, (entry, _))| {
            Some((folder.members.get(&entry.mark)?.as_slice(), *index > 1 && entry.term == 1))
        });
        logged.chain(self.snapshot.and_then(|one| Some((one.members.as_deref()?, false))))
    }

    /// Returns the index up to which two histories are the same.
    fn last_shared_with(&self, other: &Self) -> u64 {
        let (early, late) = if self.end() <= other.end() { (self, other) } else { (other, self) };
        let first = early.first().max(late.first());
        if first <= early.end() {
            return (first..=early.end())
                .find(|index| early.at(*index) != late.at(*index))
                .map_or(early.end(), |index| index - 1);
        }
        // They have no index in common, but no entry of the earlier one can have a higher term than the later one.
        let term = late.snapshot.map_or(u64::MAX, Snapshot::term);
        let foreign = early.entries.iter().find(|(_, (entry, _))| entry.term > term);
        foreign.map_or(early.end(), |(index, _)| index - 1)
    }

    /// Returns the number of its writes that the other history lacks. Entries that only a snapshot has count as writes.
    pub(super) fn writes_beyond(&self, other: &Self) -> u64 {
        let shared = self.last_shared_with(other);
        let in_snapshot = (self.first() - 1).saturating_sub(shared);
        in_snapshot + self.writes().filter(|(index, ..)| *index > shared).count() as u64
    }
}
