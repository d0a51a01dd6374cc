//! Opens repositories, and keeps the plugin's records in them. A record is a tiny snapshot whose tags have the facts.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::jobs::{Ended, Job, Kit, RESTIC_SCRIPT, Site};
use runbook_backup_core::repository::{Key, Repository, restic_error};
use runbook_backup_core::snapshots::{Snapshot, Snapshots};
use runbook_backup_core::words::list;
use runbook_backup_core::{proof, time};
use runbook_sdk::prelude::*;

use crate::arrivals::Arrivals;

pub(crate) const KIT: Kit = &[RESTIC_SCRIPT, include_str!("../scripts/repository.sh")];

/// The host names of the records. No backup can have such a name.
pub(crate) const CHECK: &str = "_check";
pub(crate) const COPY: &str = "_copy";
pub(crate) const REPAIR: &str = "_repair";

/// The start of the tag with a record's time, in seconds since 1970.
pub(crate) const AT: &str = "at=";

/// The inputs that open a repository.
#[derive(Input)]
pub(crate) struct Login {
    /// The restic repository: its name in the inventory, or its address.
    #[input(default = "")]
    pub(crate) repository: Text,
    /// Password of the repository, and of its copy.
    #[input(default = "")]
    password: Text,
    /// Additional environment variables for restic. By default, those of the inventory.
    #[input(default)]
    pub(crate) env: BTreeMap<String, Text>,
}

/// The inputs that open the other copy.
#[derive(Input)]
pub(crate) struct OtherCopy {
    /// The other copy of the repository.
    #[input(default = "")]
    pub(crate) copy_repository: Text,
    /// Its environment variables.
    #[input(default)]
    pub(crate) copy_env: BTreeMap<String, Text>,
}

impl Login {
    pub(crate) fn open<'a>(&self, machine: &'a Machine) -> Result<Store<'a>> {
        ensure!(!self.repository.is_empty(), "no repository is named, or the inventory declares no copy of it");
        ensure!(!self.password.is_empty(), "the repository's password is missing");
        self.open_at(machine, &self.repository, &self.env)
    }

    /// Opens another address with the same password.
    pub(crate) fn open_at<'a>(
        &self,
        machine: &'a Machine,
        address: &Text,
        env: &BTreeMap<String, Text>,
    ) -> Result<Store<'a>> {
        let (repository, password) = (address.clone(), self.password.clone());
        let key = Key { repository, password, env: env.clone(), name: "repository".to_owned() };
        Ok(Store(Repository::new(&Site::even_in_a_plan(machine, KIT)?.0, key)))
    }
}

/// A repository with all of its backups.
pub(crate) struct Store<'a>(pub(crate) Repository<'a>);

impl Store<'_> {
    pub(crate) fn address(&self) -> String {
        self.0.key.repository.to_string()
    }

    fn listing(&self) -> Result<Ended> {
        self.0.clone().without_cache().site.look_at([Repository::snapshots_job()]).map(|[ended]| ended)
    }

    pub(crate) fn list(&self) -> Result<Snapshots> {
        self.0.snapshots(&self.listing()?)
    }

    /// Returns `None` if there is no repository.
    pub(crate) fn list_if_any(&self) -> Result<Option<Snapshots>> {
        self.0.snapshots_if_any(&self.listing()?)
    }

    /// Returns the ids of the damaged snapshots, which restic has left out of the list `all`.
    pub(crate) fn unreadable(&self, all: &Snapshots) -> Result<Vec<String>> {
        let mut ids = BTreeSet::from_iter(self.0.site.lines(Job::new("look_snapshot_files"))?);
        let unlisted = Vec::from_iter(all.0.iter().filter(|it| !ids.remove(&it.id)));
        if !ids.is_empty() || !unlisted.is_empty() {
            // Snapshots may have come and gone meanwhile.
            let now = self.list()?;
            ensure!(!unlisted.iter().any(|it| now.0.contains(it)), "restic's list of the snapshot files is incomplete");
            now.0.iter().for_each(|it| _ = ids.remove(&it.id));
        }
        Ok(Vec::from_iter(ids))
    }

    /// Returns the same repository, with another one as the source of copies. restic has one set of variables for both.
    pub(crate) fn fed_by(&self, source: &Self) -> Self {
        let (mut both, Key { repository, password, mut env, .. }) = (self.0.clone(), source.0.key.clone());
        env.extend([("RESTIC_FROM_REPOSITORY".to_owned(), repository), ("RESTIC_FROM_PASSWORD".to_owned(), password)]);
        env.append(&mut both.site.env);
        both.site.env = env;
        Self(both)
    }

    /// Makes a change that each run makes anew. Returns `None` in a plan.
    pub(crate) fn attempt(&self, summary: &str, job: Job) -> Result<Option<Ended>> {
        let batch = self.0.site.long_change(summary, KIT, &[job])?;
        match batch.with(|change| change.repeats().alters([self.0.facet()])).run()? {
            Some(mut results) => Ok(results.pop()),
            None => self.0.site.depends_on([self.0.facet()]).map(|()| None),
        }
    }

    /// Makes such a change, which has to succeed.
    pub(crate) fn run(&self, summary: &str, job: Job) -> Result<Option<Vec<String>>> {
        match self.attempt(summary, job)? {
            Some(ended) if ended.code != 0 => fail!("restic can't {summary}: {}", restic_error(&ended)),
            ended => Ok(ended.map(|it| it.lines)),
        }
    }

    /// Replaces the record of a kind.
    pub(crate) fn record(&self, all: &Snapshots, kind: &str, mut tags: Vec<String>) -> Result<()> {
        tags.extend([proof::TAG.to_owned(), all.next_tag(kind), format!("{AT}{}", time::now())]);
        let earlier = all.0.iter().filter(|it| it.host == kind).map(|it| &it.id);
        let job = Job::of("write_record", options(kind, &tags)).then("drop_records").args(earlier);
        if self.run("record the result in the repository", job)?.is_some_and(|lines| lines == ["kept"]) {
            warn!("earlier records of the host {kind} stay, since the repository is locked or append-only");
        }
        Ok(())
    }
}

/// Returns the options of `write_record`.
pub(crate) fn options(kind: &str, tags: &[String]) -> Vec<String> {
    tags.chunks(1000).map(|some| format!("--tag={}", some.join(","))).chain([format!("--host={kind}")]).collect()
}

/// Returns the last record of a kind.
pub(crate) fn record<'s>(all: &'s Snapshots, kind: &str) -> Option<&'s Snapshot> {
    all.0.iter().rfind(|it| it.host == kind)
}

/// Returns all snapshots but the plugin's records.
pub(crate) fn contents(all: &Snapshots) -> impl Iterator<Item = &Snapshot> {
    all.0.iter().filter(|it| ![CHECK, COPY, REPAIR].contains(&it.host.as_str()))
}

/// Returns the snapshots that have data.
pub(crate) fn backups(all: &Snapshots) -> impl Iterator<Item = &Snapshot> {
    contents(all).filter(|it| !it.has_tag(proof::TAG))
}

/// Returns the short ids of the snapshots that nights need, and that are gone. restic knows nothing of that need.
pub(crate) fn lost_parts(all: &Snapshots) -> BTreeSet<String> {
    backups(all).flat_map(|it| all.lost_parts(it)).collect()
}

/// Returns the short ids of all that a repository should have, and hasn't: those parts, and snapshots of its last pull.
pub(crate) fn owed(all: &Snapshots) -> BTreeSet<String> {
    &lost_parts(all) | &Arrivals::of(all).vanished(all)
}

/// Names the nights that need one of these parts.
pub(crate) fn nights_with(all: &Snapshots, parts: &BTreeSet<String>) -> String {
    let nights = backups(all).filter(|it| it.needs().is_some_and(|own| !own.is_disjoint(parts)));
    list(nights.map(|it| format!("{} of {}", it.host, it.minute())))
}

/// Returns the beginning of a snapshot's first id, which it has in each copy.
pub(crate) fn short_id(snapshot: &Snapshot) -> &str {
    snapshot.lasting_id().get(..8).unwrap_or(snapshot.lasting_id())
}
