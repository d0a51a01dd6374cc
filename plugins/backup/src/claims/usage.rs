//! Checks that the workloads of a restored PVC use it as they did when it was saved.

use std::collections::BTreeSet;

use runbook_backup_core::claim::RESTORED;
use runbook_sdk::prelude::*;

use super::history::{Backup, Histories};
use super::record::{self, SecretRecord, annotation, reference, split, text};
use super::secrets;
use super::workloads::Workload;
use crate::store::Store;

/// A PVC of the cluster, beside its backup.
pub(super) struct Usage<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) store: Store<'a>,
    pub(super) backup: &'a Backup<'a>,
    /// The PVC, as NAMESPACE/NAME.
    pub(super) target: &'a str,
    /// The workloads of its namespace.
    pub(super) workloads: &'a [Workload],
    /// The saved Secrets that have to fit its data, each with its NAMESPACE/NAME in this cluster.
    pub(super) passwords: Vec<(String, &'a SecretRecord)>,
}

impl Usage<'_> {
    fn users(&self, claim: &str) -> Vec<&Workload> {
        self.workloads.iter().filter(|it| it.mounts(split(claim).1)).collect()
    }

    fn is_as_saved(&self, live: &Value, saved: &SecretRecord) -> Result<bool> {
        secrets::is_as_saved(self.store, &self.backup.snapshot.id, self.backup.key, live, saved)
    }

    /// Says so if the workloads mount another folder of the PVC than they did, or mount it elsewhere.
    pub(super) fn other_folder(&self) -> Option<String> {
        let (record, users) = (self.backup.record.as_ref()?, self.users(self.target));
        let compare = |field: &str, saved: &BTreeSet<String>, read: fn(&Workload, &str) -> Vec<String>| {
            let paths = BTreeSet::from_iter(users.iter().flat_map(|it| read(it, split(self.target).1)));
            (!users.is_empty() && !saved.is_empty() && paths.is_disjoint(saved))
                .then(|| format!("its {field} was {}, and is {}", json!(saved), json!(paths)))
        };
        compare("mountPath", &record.mount_paths, Workload::mount_paths)
            .or_else(|| compare("subPath", &record.sub_paths, Workload::sub_paths))
    }

    /// Returns a Secret that has other values than were saved.
    pub(super) fn changed_password(&self) -> Result<Option<&str>> {
        for (key, saved) in &self.passwords {
            if let Some(live) = self.cluster.get::<Value>(&reference("Secret", key))?
                && !self.is_as_saved(&live, saved)?
            {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// Returns a saved Secret in whose place the workloads use new ones with other values, and the names of those.
    pub(super) fn displaced_password(&self) -> Result<Option<(&str, String)>> {
        let Some(record) = self.backup.record.as_ref().filter(|_| !self.passwords.is_empty()) else { return Ok(None) };
        let used = BTreeSet::from_iter(self.users(self.target).into_iter().flat_map(Workload::secrets));
        let mut new: Vec<Value> = Vec::new();
        for name in used.iter().filter(|name| record.secrets.iter().all(|saved| saved.name != **name)) {
            let live = self.cluster.get::<Value>(&ObjectRef::new("Secret", *name).namespace(split(self.target).0))?;
            new.extend(live.filter(|live| !secrets::describe(live, true).is_renewable));
        }
        for (key, saved) in self.passwords.iter().filter(|it| !used.contains(it.1.name.as_str())) {
            let mut is_found = new.is_empty();
            for live in &new {
                is_found = is_found || self.is_as_saved(live, saved)?;
            }
            if !is_found {
                return Ok(Some((key, Vec::from_iter(new.iter().map(record::name)).join(", "))));
            }
        }
        Ok(None)
    }

    /// If the PVC has lost its workloads, returns those of `all` PVCs that may have taken its place.
    pub(super) fn successors(&self, all: &[&Value], saved: &Histories<'_>) -> Option<Vec<String>> {
        let record = self.backup.record.as_ref().filter(|it| it.is_used && self.users(self.target).is_empty())?;
        let created = |claim| text(claim, "/metadata/creationTimestamp");
        let own = all.iter().find(|claim| record::key(claim) == self.target)?;
        let new = all.iter().map(|claim| (record::key(claim), claim)).filter(|(key, claim)| {
            let is_known = saved.contains_key(key) && created(claim) < created(own)
                || record.all_claims.contains(key)
                || annotation(claim, RESTORED).is_some();
            split(key).0 == split(self.target).0 && !is_known && !self.users(key).is_empty()
        });
        Some(new.map(|(key, _)| key).collect())
    }
}
