//! `look` and `check`: the state of a repository, and the reading of its data, one part after the other.

use std::collections::BTreeSet;

use runbook_backup_core::jobs::Job;
use runbook_backup_core::repository::{LEAST_ROOM, data_folder, restic_error};
use runbook_backup_core::snapshots::{Snapshot, Snapshots, TOTALS_TAG};
use runbook_backup_core::words::{count, size};
use runbook_sdk::prelude::*;

use crate::arrivals::Arrivals;
use crate::protection::{self, KEY, PROTECTED};
use crate::read_back::{self, TESTED};
use crate::store::{AT, CHECK, COPY, Login, Store, backups, lost_parts, nights_with, owed, record, short_id};

/// The size up to which each check reads all data.
const SMALL: u64 = 1_000_000_000;

/// The tags of a check's record: the last part that was sound, the size, and the mark of a failure.
const PART: &str = "part=";
const SIZE: &str = "size=";
const DAMAGED: &str = "damaged";

/// The start of the tag for a lost snapshot that the user has given up.
const GONE: &str = "gone=";

pub(crate) const REMEDY: &str = "To repair it, run this runbook with `--var repair=true`";

/// The `with` of `check`.
#[derive(Input)]
pub(crate) struct Wanted {
    #[input(flatten)]
    login: Login,
    /// The number of checks that read all data once. A repository below 1 GB is always read whole.
    #[input(default = 90, minimum = 1, maximum = 256)]
    parts: u64,
}

/// The state of a repository. Times are in seconds since 1970.
#[derive(Default, Output)]
pub(crate) struct Health {
    /// The short ids of the snapshots with data, without nights that lack a part.
    snapshots: Vec<String>,
    /// Its bytes, as of the last check if there was one.
    size: Option<u64>,
    /// The free bytes on its disk, unless its server doesn't tell them.
    free: Option<u64>,
    /// True if they are less than 128 MB and a tenth of its size together.
    is_nearly_full: bool,
    /// The time of its last check.
    checked: Option<u64>,
    /// True if that has found damage.
    is_damaged: bool,
    /// For a second copy: the time at which it last had all snapshots of the first.
    copied: Option<u64>,
    /// True if no saved host could change that copy then.
    is_protected: bool,
}

impl Health {
    fn of(store: &Store<'_>, all: &Snapshots, size: Option<u64>) -> Result<Self> {
        ensure!(backups(all).next().is_some(), "the repository opens, but has no backup");
        let vanished = vanished(all).len();
        ensure!(vanished == 0, "the copy has lost {} of its last pull", count(vanished, "snapshot"));
        let snapshots = backups(all).filter(|it| all.has_all_of(it)).map(|it| short_id(it).to_owned()).collect();
        let (check, copy, free) = (record(all, CHECK), record(all, COPY), store.0.free_room()?);
        Ok(Self {
            snapshots,
            size,
            free,
            is_nearly_full: free.is_some_and(|free| free < LEAST_ROOM + size.unwrap_or_default() / 10),
            checked: check.map(|it| it.number(AT)),
            is_damaged: check.is_some_and(|it| it.has_tag(DAMAGED)),
            copied: copy.map(|it| it.number(AT)),
            is_protected: copy.is_some_and(|it| it.has_tag(PROTECTED)),
        })
    }
}

fn measure(store: &Store<'_>, seconds: &str) -> Result<Option<u64>> {
    store.0.site.look_at([Job::of("look_size", [seconds])]).map(|[ended]| ended.lines.concat().parse().ok())
}

fn recorded_size(all: &Snapshots) -> Option<u64> {
    record(all, CHECK).map(|it| it.number(SIZE)).filter(|size| *size > 0)
}

pub(crate) fn look(login: Login) -> Result<Health> {
    let machine = Machine::target("host")?;
    let store = login.open(&machine)?;
    let all = store.list()?;
    // The list of snapshots is there without any of their data.
    let has_manifest = |it: &&Snapshot| it.values(TOTALS_TAG).next().is_some() && !it.may_lack_data();
    if let Some(night) = backups(&all).filter(has_manifest).last() {
        let sample = Job::of("look_sample", [&night.id, &format!("{}/manifest", data_folder(&night.host))]);
        store.0.site.lines(sample).context(format!("the last backup of {} can't be read", night.host))?;
    }
    let size = recorded_size(&all).map_or_else(|| measure(&store, "30"), |size| Ok(Some(size)))?;
    Health::of(&store, &all, size)
}

pub(crate) fn check(Wanted { login, parts }: Wanted) -> Result<Health> {
    let machine = Machine::target("host")?;
    let store = login.open(&machine)?;
    if store.0.is_about_to_change()? {
        return Err(Error::unknown("an earlier step changes the repository"));
    }
    let all = store.list()?;
    let (earlier, mut bytes) = (record(&all, CHECK), recorded_size(&all));
    let last = earlier.map_or(0, |it| it.number(PART));
    let part = last % parts + 1;
    let (summary, option) = match bytes.map_or_else(|| measure(&store, "600"), |size| Ok(Some(size)))? {
        Some(..SMALL) => ("read all data of the repository".to_owned(), "--read-data".to_owned()),
        _ => (format!("read part {part} of {parts} of the repository"), format!("--read-data-subset={part}/{parts}")),
    };
    let Some(ended) = store.attempt(&summary, Job::of("check_data", [option]))? else { return Ok(Health::default()) };
    bytes = measure(&store, "3600")?.or(bytes);
    let health = Health::of(&store, &all, bytes)?;

    let mut faults =
        Vec::from_iter(health.free.filter(|_| health.is_nearly_full).map(|free| {
            format!("the repository's disk has only {} left: make room, or keep fewer backups", size(free))
        }));
    if let 0 | 3 = ended.code {
        let mut tags = protection::key_tags(&store, earlier)?;
        tags.extend(bytes.map(|bytes| format!("{SIZE}{bytes}")));
        // A damaged part is read again, so that the next check can't pass by looking elsewhere.
        tags.push(format!("{PART}{}", if ended.code == 0 { part } else { last }));
        let known = given_up(&all);
        let lost = &lost_parts(&all) - &known;
        tags.extend(known.iter().map(|id| format!("{GONE}{id}")));
        let mut damage = Vec::from_iter((ended.code != 0).then(|| ended.lines.join("\n")));
        damage.extend(
            (!lost.is_empty()).then(|| format!("a part of these nights is gone: {}", nights_with(&all, &lost))),
        );
        let (tested, failures) = read_back::run(&store, &all, damage.is_empty())?;
        tags.extend(tested);
        damage.extend(failures);
        if !damage.is_empty() {
            tags.push(DAMAGED.to_owned());
            faults.push(format!("the repository is damaged: {}\n{REMEDY}", damage.join("\n")));
        }
        match store.record(&all, CHECK, tags) {
            Err(error) if error.kind() == Kind::Failed => faults.push(error.message().to_owned()),
            other => other?,
        }
    } else {
        faults.push(format!("the repository can't be checked: {}", restic_error(&ended)));
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    if health.free.is_some() {
        // The index takes about a ten-thousandth.
        let megabytes = (bytes.unwrap_or_default() / 10_000_000_000 + 8).min(100);
        store.run("keep a little room for pruning", Job::of("keep_reserve", [megabytes.to_string()]))?;
    }
    Ok(Health { checked: runbook_backup_core::time::now().try_into().ok(), is_damaged: false, ..health })
}

/// Returns the snapshots of the last pull that a copy has lost, unless the user has given them up.
pub(crate) fn vanished(copy: &Snapshots) -> BTreeSet<String> {
    &Arrivals::of(copy).vanished(copy) - &given_up(copy)
}

/// Returns the lost snapshots that the user has given up.
pub(crate) fn given_up(all: &Snapshots) -> BTreeSet<String> {
    &owed(all) & &record(all, CHECK).iter().flat_map(|it| it.values(GONE)).map(str::to_owned).collect()
}

/// Records the result of a repair, which has read all data. Checks no longer miss the parts that are `gone`.
pub(crate) fn record_repair(store: &Store<'_>, all: &Snapshots, gone: &[String], is_sound: bool) -> Result<()> {
    let earlier = record(all, CHECK).into_iter().flat_map(|it: &Snapshot| &it.tags);
    let lasting =
        earlier.filter(|tag| [PART, SIZE, KEY, GONE, TESTED].iter().any(|start| tag.starts_with(start))).cloned();
    let gone = gone.iter().map(|id| format!("{GONE}{id}"));
    store.record(all, CHECK, lasting.chain(gone).chain((!is_sound).then(|| DAMAGED.to_owned())).collect())
}
