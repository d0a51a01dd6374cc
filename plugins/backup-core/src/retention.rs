//! Decides which backups have expired. The periods are those of `restic forget`.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use crate::proof::{Marker, open_failure};
use crate::snapshots::{KEEP_TAG, NUMBER_TAG, Snapshot};
use crate::time;

/// The seconds by which a host's clock may be ahead, before its backups count as dated in the future.
pub const CLOCK_SKEW: i64 = 3600;

/// The consequence of pruning, as the manifests name it.
pub const CONSEQUENCE: &str = "Data that only the removed backups had are lost.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rule {
    Last,
    Hourly,
    Daily,
    Weekly,
    Monthly,
    Yearly,
}

const RULES: [(&str, Rule); 6] = [
    ("last", Rule::Last),
    ("hourly", Rule::Hourly),
    ("daily", Rule::Daily),
    ("weekly", Rule::Weekly),
    ("monthly", Rule::Monthly),
    ("yearly", Rule::Yearly),
];

impl Rule {
    /// Returns the number of the period that a local time is in, or `None` if each backup is a period of its own.
    fn period(self, local: i64) -> Option<i64> {
        let day = local.div_euclid(86400);
        match self {
            Self::Last => None,
            Self::Hourly => Some(local.div_euclid(3600)),
            Self::Daily => Some(day),
            // Weeks begin on Monday, and day 0 was a Thursday.
            Self::Weekly => Some((day + 3).div_euclid(7)),
            Self::Monthly => Some(time::month(day)),
            Self::Yearly => Some(time::month(day).div_euclid(12)),
        }
    }
}

/// The number of periods of each length that keep their newest backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy(BTreeMap<Rule, u32>);

impl FromStr for Policy {
    type Err = String;

    /// Parses "7 daily, 4 weekly, 12 monthly". A number may also follow its word, as in "last 3".
    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = |why: &str| {
            format!(
                "{text:?} {why}. Write it like \"7 daily, 4 weekly, 12 monthly\"; there are also last, hourly and yearly"
            )
        };
        let lower = text.to_lowercase();
        let mut counts = BTreeMap::new();
        for part in lower.split(',') {
            for pair in Vec::from_iter(part.split_whitespace()).chunks(2) {
                let rule = RULES.iter().find(|(name, _)| pair.contains(name));
                let count = pair.iter().find_map(|word| word.parse::<u32>().ok());
                let ((name, rule), count) = rule.zip(count).ok_or_else(|| wrong("isn't understood"))?;
                if counts.insert(*rule, count).is_some() {
                    return Err(wrong(&format!("has `{name}` twice")));
                }
            }
        }
        if counts.values().all(|count| *count == 0) {
            return Err(wrong("would keep nothing"));
        }
        Ok(Self(counts))
    }
}

/// A backup that may expire.
#[derive(Debug, Clone, Copy)]
struct Backup<'a> {
    /// Its whole id.
    id: &'a str,
    /// Its time, as restic writes it.
    time: &'a str,
    /// False if a part of it couldn't be saved.
    is_complete: bool,
}

/// The moment at which a policy is applied.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// Seconds since 1970.
    pub now: i64,
    /// True in a plan in which an earlier step makes another backup.
    pub expects_backup: bool,
}

/// The ids of the backups that a policy doesn't keep.
#[derive(Debug, Default, PartialEq, Eq)]
struct Expired<'a> {
    /// Those that can be removed.
    removable: BTreeSet<&'a str>,
    /// Those that stay, because they are the last ones that a test restore has proven.
    proven: BTreeSet<&'a str>,
}

/// A backup whose time is known.
struct Dated<'a> {
    backup: Backup<'a>,
    seconds: i64,
    /// The offset of the saved host's time zone, in which periods are counted.
    offset: i64,
}

impl Policy {
    /// Keeps at least two nights, for a server on which a power cut can still take the newest.
    pub fn keep_a_spare(&mut self) {
        if self.0.values().all(|count| *count < 2) {
            runbook_sdk::info!("the last two backups stay, since restic doesn't flush the newest over SFTP");
            self.0.insert(Rule::Last, 2);
        }
    }

    /// Finds the nights that can be removed, and says why others stay. `all` are those of the name, whatever their tags.
    pub fn removable<'a>(
        &self,
        nights: &[&'a Snapshot],
        all: &[&Snapshot],
        markers: &[Marker],
        moment: Moment,
    ) -> BTreeSet<&'a str> {
        let backups = Vec::from_iter(nights.iter().map(|it| Backup {
            id: &it.id,
            time: &it.time,
            is_complete: !it.may_lack_data(),
        }));
        let Expired { mut removable, proven } = self.expired(&backups, markers, moment);
        // The nights of a job with an older runbook have no number and no ledger.
        let last = all.iter().rfind(|it| it.number(NUMBER_TAG) > 0);
        for night in nights {
            let has_ledger = last.is_some_and(|last| last.id == night.id && !moment.expects_backup);
            let is_kept = has_ledger || last.is_some_and(|last| last.values(KEEP_TAG).any(|id| night.is(id)));
            if is_kept && removable.remove(night.id.as_str()) {
                runbook_sdk::info!(
                    "the backup of {} stays: it has data that later ones lack ({:.8})",
                    night.minute(),
                    night.id
                );
            } else if proven.contains(night.id.as_str()) {
                runbook_sdk::info!("the backup of {} stays: it has the last test restore", night.minute());
            }
        }
        removable
    }

    /// Finds the expired backups. `backups` are in the order in which they were made.
    ///
    /// The newest one and the newest complete one never expire, nor does one whose time is in the future or unreadable.
    /// An incomplete backup may stay as the newest of its period, but it never takes the place of a complete one.
    fn expired<'a>(&self, backups: &[Backup<'a>], markers: &[Marker], moment: Moment) -> Expired<'a> {
        let date = |backup: &Backup<'a>| {
            Some(Dated { backup: *backup, seconds: time::parse(backup.time)?, offset: time::offset(backup.time)? })
        };
        let mut dated: Vec<Dated<'a>> = backups.iter().filter_map(date).collect();
        dated.retain(|it| it.seconds <= moment.now.saturating_add(CLOCK_SKEW));
        let proven = last_proven(&dated, markers);
        if let Some(offset) = dated.last().map(|it| it.offset).filter(|_| moment.expects_backup) {
            dated.push(Dated { backup: Backup { id: "", time: "", is_complete: true }, seconds: moment.now, offset });
        }

        let mut kept = self.kept(dated.iter().rev().collect());
        kept.extend(self.kept(dated.iter().rev().filter(|it| it.backup.is_complete).collect()));
        let expired = dated.iter().filter(|it| it.seconds <= moment.now && !kept.contains(it.backup.id));
        let (proven, removable) = expired.map(|it| it.backup.id).partition(|id| proven.contains(id));
        Expired { removable, proven }
    }

    /// Returns the backups that restic would keep. A rule that has periods left over also keeps the oldest backup, as
    /// it does since restic 0.17.
    fn kept<'a>(&self, newest_first: Vec<&Dated<'a>>) -> BTreeSet<&'a str> {
        let mut kept = BTreeSet::new();
        for (rule, count) in &self.0 {
            let (mut left, mut last) = (*count, None);
            for (at, it) in newest_first.iter().enumerate() {
                let period = rule.period(it.seconds + it.offset);
                if left > 0 && (period.is_none() || period != last || at + 1 == newest_first.len()) {
                    kept.insert(it.backup.id);
                    (left, last) = (left - 1, period);
                }
            }
        }
        kept
    }
}

/// Returns the backups that were last proven: at all, as a whole, and for each stack. If somebody has tried an old
/// night lately, both that one and the newest proven one count.
fn last_proven<'a>(oldest_first: &[Dated<'a>], markers: &[Marker]) -> BTreeSet<&'a str> {
    let mut by_subject: BTreeMap<(&str, &str), Vec<(usize, i64)>> = BTreeMap::new();
    for Marker { proof, seconds, .. } in markers.iter().filter(|it| !it.proof.has_failed) {
        let Some(at) = oldest_first.iter().position(|it| it.backup.id.starts_with(&proof.of)) else { continue };
        let started = proof.stacks.iter().map(|stack| ("started", stack.as_str()));
        let data = proof.stacks.iter().chain(&proof.data_only).map(|stack| ("data", stack.as_str()));
        for subject in
            [("any", "")].into_iter().chain(proof.is_whole.then_some(("whole", ""))).chain(started).chain(data)
        {
            by_subject.entry(subject).or_default().push((at, *seconds));
        }
    }
    let last = by_subject.values().flat_map(|all| [all.iter().max(), all.iter().max_by_key(|(at, time)| (time, at))]);
    last.flatten().map(|(at, _)| oldest_first[*at].backup.id).collect()
}

/// Returns the ids of the markers whose backups aren't among the `remaining` snapshots. A failure stays while it's open.
pub fn spent_markers<'m>(markers: &'m [Marker], remaining: &[&str]) -> Vec<&'m str> {
    let is_spent = |marker: &&Marker| match marker.proof.has_failed {
        true => open_failure(markers) != Some(marker),
        false => !remaining.iter().any(|id| id.starts_with(&marker.proof.of)),
    };
    markers.iter().filter(is_spent).map(|marker| marker.id.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proof::Proof;

    const NOW: Moment = Moment { now: 1_798_344_000, expects_backup: false }; // 2026-12-27 04:00 UTC, a Sunday

    /// Returns the times that are left. Each is its backup's id, too, and one that ends in `Z` is complete.
    fn left<'t>(keep: &str, times: &[&'t str], markers: &[Marker], moment: Moment) -> Vec<&'t str> {
        let backup = |time: &&'t str| Backup { id: time, time, is_complete: !time.ends_with("-00:00") };
        let backups: Vec<Backup<'t>> = times.iter().map(backup).collect();
        let expired = keep.parse::<Policy>().unwrap().expired(&backups, markers, moment);
        times.iter().copied().filter(|time| !expired.removable.contains(time)).collect()
    }

    const NIGHTS: [&str; 7] = [
        "2025-12-31T03:00:00Z",
        "2026-11-30T03:00:00Z",
        "2026-12-20T03:00:00Z",
        "2026-12-21T03:00:00Z",
        "2026-12-26T03:00:00Z",
        "2026-12-26T22:00:00Z",
        "2026-12-27T03:00:00Z",
    ];

    fn nights(numbers: &[usize]) -> Vec<&'static str> {
        numbers.iter().map(|at| NIGHTS[*at]).collect()
    }

    #[test]
    fn a_policy_is_read_in_any_case_and_nonsense_is_refused() {
        let policy = |text: &str| text.parse::<Policy>();
        assert_eq!(policy(" 7 Daily,4 WEEKLY, last 2,").unwrap(), policy("2 last 7 daily 4 weekly").unwrap());
        for wrong in ["", " , ", "0 daily, 0 last", "7", "daily", "7 days", "-1 daily", "7, daily", "1 daily, 2 daily"]
        {
            assert!(policy(wrong).is_err(), "{wrong}");
        }
        assert!(policy("7 daily, 4").is_err() && policy("1.5 daily").is_err() && policy("daily weekly").is_err());
    }

    #[test]
    fn each_period_keeps_its_newest_backup() {
        let left = |keep| left(keep, &NIGHTS, &[], NOW);
        assert_eq!(left("3 last"), nights(&[4, 5, 6]));
        assert_eq!(left("3 daily"), nights(&[3, 5, 6]));
        assert_eq!(left("2 weekly, 0 daily"), nights(&[2, 6]));
        assert_eq!(left("2 monthly"), nights(&[1, 6]));
        assert_eq!(left("2 yearly"), nights(&[0, 6]));
    }

    #[test]
    fn periods_are_those_of_the_saved_host() {
        let times = ["2026-12-24T03:00:00+02:00", "2026-12-25T23:30:00+02:00", "2026-12-26T00:30:00+02:00"];
        assert_eq!(left("2 daily", &times, &[], NOW), times[1..]);
    }

    #[test]
    fn the_oldest_stays_while_periods_are_left() {
        assert_eq!(left("2 monthly", &NIGHTS[2..], &[], NOW), nights(&[2, 6]));
    }

    #[test]
    fn incomplete_and_future_backups_push_nothing_out() {
        let times = [
            "2026-12-22T03:00:00Z",
            "2026-12-23T03:00:00Z",
            "2026-12-24T03:00:00-00:00",
            "2026-12-25T03:00:00-00:00",
            "2031-01-01T03:00:00Z",
            "2031-01-01T04:00:00Z",
            "some day",
        ];
        assert_eq!(left("1 daily", &times, &[], NOW), [1, 3, 4, 5, 6].map(|at| times[at]));
    }

    #[test]
    fn a_plan_counts_the_backup_that_is_to_come() {
        let moment = Moment { expects_backup: true, ..NOW };
        assert_eq!(left("2 daily", &NIGHTS[..6], &[], moment), nights(&[5]));
    }

    #[test]
    fn the_last_proven_backups_stay_also_for_each_stack() {
        let marker = |night: usize, seconds, is_whole, stack: &str| Marker {
            id: format!("m{night}"),
            seconds,
            proof: Proof { of: NIGHTS[night].to_owned(), is_whole, stacks: vec![stack.to_owned()], ..Proof::default() },
        };
        let mut markers =
            vec![marker(1, 1, true, "a"), marker(2, 2, true, "a"), marker(3, 3, false, "b"), marker(4, 4, false, "a")];
        let remaining = left("1 last", &NIGHTS, &markers, NOW);
        assert_eq!(remaining, nights(&[2, 3, 4, 6]));
        assert_eq!(spent_markers(&markers, &remaining), ["m1"]);
        markers.push(marker(0, 5, true, "a"));
        assert_eq!(left("1 last", &NIGHTS, &markers, NOW), nights(&[0, 2, 3, 4, 6]));
    }
}
