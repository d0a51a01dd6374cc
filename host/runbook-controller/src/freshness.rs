//! Judges the age of backups and test restores, for `ready`, `status` and the page. Times are in milliseconds.

use std::collections::BTreeMap;

const DAY: u64 = 24 * 60 * 60 * 1000;

/// The age above which a test restore, a rehearsal or a measured recovery time says too little.
pub(crate) const QUARTER: u64 = 92 * DAY;

/// The age above which a backup or a check for drift is too old, unless a schedule says otherwise.
pub(crate) const UNSCHEDULED_LIMIT: u64 = 8 * DAY;

/// The difference between two computers' clocks that is tolerated.
pub(crate) const CLOCK_SKEW: u64 = 5 * 60 * 1000;

/// A thing whose age is judged.
#[derive(Clone, Copy)]
pub(crate) enum Aging<'a> {
    /// The last backup of this subject.
    Backup(&'a str),
    TestRestore,
}

/// The ages that the schedules of a folder allow for the backups of each subject.
#[derive(Debug, Default)]
pub struct AgeLimits(BTreeMap<String, u64>);

impl AgeLimits {
    /// Notes a job that saves a subject. The most frequent one counts.
    pub(crate) fn add(&mut self, subject: &str, limit: u64) {
        let known = self.0.entry(subject.to_owned()).or_insert(limit);
        *known = limit.min(*known);
    }

    /// True if something from the time `at` is new enough. A time in the future never is.
    pub(crate) fn is_fresh(&self, what: Aging<'_>, at: u64, now: u64) -> bool {
        let limit = match what {
            Aging::Backup(subject) => self.0.get(subject).copied().unwrap_or(UNSCHEDULED_LIMIT),
            Aging::TestRestore => QUARTER,
        };
        at <= now + CLOCK_SKEW && now.saturating_sub(at) <= limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_ages_by_its_most_frequent_job() {
        let mut limits = AgeLimits::default();
        limits.add("nas", 2 * DAY);
        limits.add("nas", 32 * DAY);
        let is_fresh = |what, day| limits.is_fresh(what, day * DAY, 100 * DAY);
        assert_eq!([97, 98, 101].map(|day| is_fresh(Aging::Backup("nas"), day)), [false, true, false]);
        assert_eq!([91, 92].map(|day| is_fresh(Aging::Backup("pi"), day)), [false, true]);
        assert_eq!([7, 8].map(|day| is_fresh(Aging::TestRestore, day)), [false, true]);
    }
}
