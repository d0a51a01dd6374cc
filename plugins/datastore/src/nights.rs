//! The snapshots of datastores in a repository, and the choice among them.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::jobs::{Job, Kit, RESTIC, RESTIC_SCRIPT, Site};
use runbook_backup_core::ledger::Ledger;
use runbook_backup_core::repository::{Key, Repository, data_folder};
use runbook_backup_core::snapshots::{Snapshot, Snapshots};
use runbook_backup_core::words::list;
use runbook_sdk::prelude::*;

use crate::node::Distribution;

/// The kit that stores and fetches the folder of a night.
pub(crate) const FOLDER: Kit = &[RESTIC_SCRIPT, include_str!("../scripts/folder.sh")];

/// The name of the only item in the ledger.
pub(crate) const ITEM: &str = "datastore";

/// The starts of a night's tags. That of a spare member has neither a cluster nor objects.
pub(crate) const KIND_TAG: &str = "datastore=";
pub(crate) const CLUSTER_TAG: &str = "cluster=";
pub(crate) const OBJECTS_TAG: &str = "objects=";
pub(crate) const REVISION_TAG: &str = "revision=";
pub(crate) const ENTRY_TAG: &str = "entry=";
pub(crate) const AUTHORITY_TAG: &str = "authority=";
pub(crate) const VERSION_TAG: &str = "version=";

/// The inputs that open a repository.
#[derive(Input)]
pub(crate) struct Login {
    /// The restic repository, as in `backup/save`.
    #[input(default = "")]
    repository: Text,
    /// Password of the repository. Whoever has it can read the cluster's keys and Secrets.
    #[input(default = "")]
    password: Text,
    /// Additional environment variables for restic, as in `backup/save`.
    #[input(default)]
    env: BTreeMap<String, Text>,
}

impl Login {
    /// Returns the backups of a name, as they are today.
    pub(crate) fn open<'a>(&self, machine: &'a Machine, name: &str) -> Result<Repository<'a>> {
        let Self { repository, password, env } = self;
        ensure!(
            !password.is_empty(),
            "the repository's password is missing: export the variable that `password` names"
        );
        let key =
            Key { repository: repository.clone(), password: password.clone(), env: env.clone(), name: name.to_owned() };
        let mut opened = Repository::new(&Site::new(machine, RESTIC), key);
        opened.site.reads = vec!["package".to_owned(), "repository-access".to_owned(), opened.facet()];
        Ok(opened)
    }
}

/// Returns the name of a host's backup.
pub(crate) fn name_for(host: &str) -> String {
    format!("datastore_{host}")
}

pub(crate) fn ledger(repository: &Repository<'_>, night: &Snapshot) -> Result<Ledger> {
    let text = repository.site.lines(repository.file_job(&night.id, "ledger.json"))?.concat();
    serde_json::from_str(&text).ok().context("its ledger is damaged")
}

/// Returns the job that restores a part of a night into a folder.
pub(crate) fn fetch_job(folder: &str, night: &Snapshot, part: &str) -> Job {
    Job::of("fetch_part", [folder, &night.id, &format!("{}/{part}", data_folder(&night.host))])
}

pub(crate) fn cluster_of(night: &Snapshot) -> Option<&str> {
    night.values(CLUSTER_TAG).next()
}

/// The nights of one kind of cluster.
pub(crate) struct Nights<'a>(Vec<&'a Snapshot>);

impl<'a> Nights<'a> {
    pub(crate) fn of(all: &'a Snapshots, distribution: Distribution) -> Self {
        Self(all.0.iter().filter(|it| it.has_tag(&format!("{KIND_TAG}{}", distribution.word()))).collect())
    }

    pub(crate) fn hosts(&self) -> String {
        list(BTreeSet::from_iter(self.0.iter().map(|it| it.host.trim_start_matches(&name_for("")))))
    }

    /// Returns the night with this ID, or else the newest good one of the cluster that these hosts were saved with.
    pub(crate) fn choose(&self, hosts: &[String], id: &str) -> Result<&'a Snapshot> {
        let with_objects = || self.0.iter().copied().filter(|it| cluster_of(it).is_some());
        if !id.is_empty() {
            let named = with_objects().find(|it| it.id.starts_with(id));
            return named.context(format!("`snapshot`: {id} is no backup of this kind of cluster's objects"));
        }
        let last_good = BTreeMap::from_iter(with_objects().filter(|it| !it.may_lack_data()).map(|it| (&it.host, it)));
        let is_own = |night: &&Snapshot| hosts.iter().any(|host| name_for(host) == night.host);
        let has_own = last_good.values().any(is_own);
        let candidates = Vec::from_iter(last_good.values().copied().filter(|it| !has_own || is_own(it)));
        let cluster = cluster_of(candidates.first().context("the repository has no backup of such a cluster")?);
        if candidates.iter().any(|it| cluster_of(it) != cluster) {
            let lines = candidates.iter().map(|it| format!("\n{:.8}: {}", it.id, describe(it)));
            conflict!("these backups are of different clusters. Choose one by its ID{}", String::from_iter(lines));
        }
        let same = last_good.into_values().filter(|it| cluster_of(it) == cluster);
        same.max_by_key(|it| it.seconds()).context("the repository has no backup of such a cluster")
    }

    /// Returns the night with a host's keys that goes best with the chosen objects.
    pub(crate) fn keys_of(&self, host: &str, chosen: &Snapshot) -> Option<&'a Snapshot> {
        let own = self.0.iter().copied().filter(|it| it.host == name_for(host));
        let fitting = own.filter(|it| cluster_of(it).is_none_or(|cluster| Some(cluster) == cluster_of(chosen)));
        fitting.min_by_key(|it| (it.id != chosen.id, it.seconds().abs_diff(chosen.seconds())))
    }

    /// Returns the newest good night of a cluster, on any of its nodes, if that is ahead of this revision.
    pub(crate) fn ahead_of(&self, cluster: &str, revision: u64) -> Option<&'a Snapshot> {
        let good = self.0.iter().copied().filter(|it| cluster_of(it) == Some(cluster) && !it.may_lack_data());
        good.max_by_key(|it| it.seconds()).filter(|it| it.number(REVISION_TAG) > revision)
    }

    /// Returns the newest night that was passed over for the chosen one.
    pub(crate) fn suspect_after(&self, chosen: &Snapshot) -> Option<&'a Snapshot> {
        self.0.iter().copied().rfind(|it| it.may_lack_data() && it.seconds() > chosen.seconds())
    }
}

pub(crate) fn describe(night: &Snapshot) -> String {
    let host = night.host.trim_start_matches(&name_for(""));
    format!("{} objects, saved on {host} at {}", night.number(OBJECTS_TAG), night.said())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repository() -> Snapshots {
        let night = |(id, day, host, tags): (&str, u8, &str, &[&str])| {
            let tags = [&["datastore=k3s"], tags].concat();
            Snapshot::of(id, &format!("2026-01-0{day}T03:00:00Z"), &name_for(host), &tags)
        };
        let nights: [(_, _, _, &[&str]); 6] = [
            ("a1", 1, "a", &["cluster=old"]),
            ("b2", 2, "b", &["cluster=old"]),
            ("s2", 2, "spare", &[]),
            ("a3", 3, "a", &["cluster=new", runbook_backup_core::claim::SUSPECT_TAG]),
            ("c3", 3, "c", &["cluster=new"]),
            ("c4", 4, "c", &["cluster=new"]),
        ];
        Snapshots(nights.map(night).into())
    }

    #[test]
    fn the_objects_come_from_the_newest_good_night_of_the_hosts_own_cluster() {
        let all = repository();
        let nights = Nights::of(&all, Distribution::K3s);
        let choose = |hosts: &[&str], id| {
            nights.choose(&Vec::from_iter(hosts.iter().map(|it| (*it).to_owned())), id).map(|it| it.id.as_str())
        };
        assert_eq!(choose(&["a", "spare"], ""), Ok("b2"));
        assert_eq!((choose(&["c"], ""), choose(&["a"], "a3")), (Ok("c4"), Ok("a3")));
        for hosts in [&["a", "c"][..], &["stranger"]] {
            // The list has their ages, so it needs a clock.
            let mut said = String::new();
            let refuse = |_: Value| {
                said = choose(hosts, "").unwrap_err().message().to_owned();
                Ok(())
            };
            drop(runbook_sdk::fake::World::new().plan(refuse, json!({})));
            assert!(said.contains("different clusters"), "{said}");
        }
        assert!(choose(&["a"], "s2").is_err() && Nights::of(&all, Distribution::Talos).choose(&[], "").is_err());
    }

    #[test]
    fn keys_of_another_cluster_are_never_taken() {
        let all = repository();
        let keys = |host| Nights::of(&all, Distribution::K3s).keys_of(host, &all.0[1]).map(|it| it.id.as_str());
        assert_eq!(["a", "spare", "c"].map(keys), [Some("a1"), Some("s2"), None]);
    }
}
