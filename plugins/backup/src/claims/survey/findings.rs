//! Names what a restore leaves out, judges the backups for `runbook ready`, and proves that a recovery is complete.

use std::collections::BTreeSet;

use runbook_backup_core::check::Check;
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use super::Survey;
use crate::claims::history::{self, Backup};
use crate::claims::record::{self, items, split, text};
use crate::claims::selection::SECRET;
use crate::claims::work::Work;
use crate::claims::workloads::{self, Workload};

/// The seconds by which the backup of a PVC may be older than those of the others.
const LEFT_BEHIND: i64 = 2 * 86_400;

pub(super) fn no_repository() -> Check {
    let found = "`repository` isn't set, so no data are restored: on a new cluster, the applications will be empty";
    warn!("{found}");
    Check::new("backup".to_owned(), found, "save them every night with claims-save, and set `repository`")
}

/// Names the new PVCs that may have taken the place of a restored one. Replicas of a StatefulSet keep their numbers.
fn describe_successors(saved: &str, restored: &str, new: &[&str]) -> String {
    let ordinal = |key: &str| key.rsplit('-').next().and_then(|last| last.parse::<u32>().ok());
    match Vec::from_iter(new.iter().filter(|key| ordinal(key) == ordinal(restored))).as_slice() {
        [only] => {
            format!("nothing uses the restored PVC {restored}, but there is a new one: {}", json!({ saved: only }))
        }
        _ => format!("nothing uses the restored PVC {restored}, but these are new: {}", new.join(", ")),
    }
}

fn warn_of<'a>(what: &str, keys: impl IntoIterator<Item = &'a String>) {
    let keys = BTreeSet::from_iter(keys.into_iter().map(String::as_str));
    if !keys.is_empty() {
        warn!("{what}: {}", Vec::from_iter(keys).join(", "));
    }
}

impl Survey<'_> {
    /// Warns of everything that doesn't come from the backup, and returns the checks.
    pub(super) fn report(&self, work: &Work) -> Vec<Check> {
        let selection = &self.input.selection;
        let is_selected = |key: &&String| self.backups.iter().any(|(backup, _)| backup.key == *key);
        let is_in_place = |key: &&String| {
            let origin = self.saved[*key].last().and_then(|newest| history::origin(newest));
            self.restored_from(key).is_some()
                || self.live.get(*key).is_some_and(|live| origin == Some(record::origin(live)))
        };
        warn_of(
            "saved, but left out of this restore",
            self.saved.keys().filter(|key| !is_selected(key) && !is_in_place(key)),
        );

        let (due, kept): (Vec<_>, Vec<_>) =
            self.backups.iter().partition(|(_, target)| work.claims.contains_key(target));
        let kept = kept.iter().filter(|(backup, target)| {
            self.restored_from(target) != Some(&backup.snapshot.id) || selection.replaces(backup.key)
        });
        warn_of(
            "these keep their present data (claims-restore's `claim` takes one back to its backup)",
            kept.map(|(_, target)| target),
        );
        warn_of(
            "these backups have no Secrets, so check the apps' passwords",
            due.iter().filter(|it| it.0.record.as_ref().is_none_or(|record| record.lacks_secrets)).map(|it| &it.1),
        );
        let latest =
            self.saved.values().filter_map(|history| history.last()).map(|it| it.seconds()).max().unwrap_or_default();
        let stale =
            due.iter().filter(|(backup, _)| !backup.is_named && latest - backup.snapshot.seconds() > LEFT_BEHIND);
        warn_of("the last nights didn't save these, so their data are older", stale.map(|it| &it.1));

        let newest =
            self.backups.iter().find_map(|(backup, _)| backup.record.as_ref()).filter(|_| !selection.is_partial());
        let is_unsaved = |key: &&String| !self.saved.contains_key(*key);
        let mut unsaved: BTreeSet<&String> =
            newest.iter().flat_map(|record| &record.all_claims).filter(is_unsaved).collect();
        warn_of("these have no backup, so their data don't come back", unsaved.iter().copied());
        unsaved.extend(self.live.keys().filter(is_unsaved).filter(|_| !selection.is_partial()));

        let saved = self.backups.iter().map(|(backup, _)| {
            let advice = match &backup.record {
                None => "it lacks the PVC's object and Secrets: run `runbook update` on claims-save",
                Some(_) => "",
            };
            Check::new(
                format!("PVC {}", backup.key),
                format!("the backup is {} old", time::age(backup.snapshot.age())),
                advice,
            )
            .of_backup(&backup.snapshot.host, backup.snapshot.age())
        });
        let unsaved = unsaved
            .iter()
            .map(|key| Check::new(format!("PVC {key}"), "no backup, so it will be empty", "save it with claims-save"));
        saved.chain(unsaved).collect()
    }

    /// Names the Secrets that somebody has made with kubectl for a namespace without a saved PVC, and the data that
    /// apps keep outside of PVCs.
    pub(super) fn never_saved(&self) -> Result<Vec<Check>> {
        let is_by_hand = |secret: &Value| {
            items(secret, "/metadata/managedFields").iter().any(|it| text(it, "/manager").starts_with("kubectl"))
        };
        let (all, mut checks) = (self.cluster.list::<Value>(&Selector::new("Namespace"))?, Vec::new());
        for namespace in all.iter().map(record::name) {
            let workloads = workloads::list(self.cluster, namespace)?;
            for app in workloads.iter().filter(|_| namespace != "kube-system") {
                for path in app.host_folders() {
                    let found =
                        format!("{namespace}/{} uses it without a PVC, so claims-save doesn't save it", app.name());
                    warn!("the hostPath {path} isn't restored: {found}");
                    checks.push(Check::new(
                        format!("hostPath {path}"),
                        &found,
                        "give it a PVC, or save it with backup/save",
                    ));
                }
            }
            if self.saved.keys().any(|key| split(key).0 == namespace) {
                continue;
            }
            for name in BTreeSet::from_iter(workloads.iter().flat_map(Workload::secrets)) {
                if self
                    .cluster
                    .get::<Value>(&ObjectRef::new("Secret", name).namespace(namespace))?
                    .is_some_and(|it| is_by_hand(&it))
                {
                    let found = "no backup, since its namespace has no saved PVC";
                    checks.push(Check::new(
                        format!("Secret {namespace}/{name}"),
                        found,
                        "keep a copy with your manifests",
                    ));
                }
            }
        }
        Ok(checks)
    }

    /// Fails if the workloads of a restored PVC use another folder of it than they did, or another password.
    fn prove_same_use(&self, backup: &Backup<'_>, target: &str) -> Result<()> {
        let usage = self.usage(backup, target);
        if let Some(difference) = usage.other_folder() {
            fail!(
                "the app doesn't see the data of {target}: {difference}. Correct that, or move the data and put {} \
                 into `except`",
                backup.key
            );
        }
        if let Some((key, new)) = usage.displaced_password()? {
            fail!(
                "the data of {target} were saved with the Secret {key}, but its app now uses {new}, with other values. \
                 Give it the saved ones. If it doesn't need them, put {SECRET}{key} into `except`"
            );
        }
        Ok(())
    }

    /// Fails unless each PVC has its data, and no application has got an empty one in its place.
    pub(super) fn prove(&self, work: &Work) -> Result<()> {
        let unrestored = Vec::from_iter(work.claims.keys().map(String::as_str)).join(", ");
        ensure!(unrestored.is_empty(), "these PVCs have a backup, but not its data: {unrestored}");
        let (mut unused, mut replaced) = (Vec::new(), Vec::new());
        for (backup, target) in &self.backups {
            if self.restored_from(target) == Some(&backup.snapshot.id) {
                self.prove_same_use(backup, target)?;
            }
            let all = Vec::from_iter(self.live.values());
            let Some(new) = self.usage(backup, target).successors(&all, self.saved) else { continue };
            match Vec::from_iter(new.iter().map(String::as_str)) {
                new if new.is_empty() => unused.push(target),
                new => replaced.push(describe_successors(backup.key, target, &new)),
            }
        }
        ensure!(
            replaced.is_empty(),
            "{}\nIf a new PVC has taken the place of a saved one, put that pair into `rename`, and the saved one into \
             `replace`. Otherwise, put the saved one into `except`",
            replaced.join("\n")
        );
        warn_of("these have their data, but their applications aren't installed", unused);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_only_paired_with_a_pvc_of_its_own_number() {
        let said = |new: &[&str]| describe_successors("a/data-db-1", "a/data-db-1", new);
        assert!(said(&["a/pg-db-0", "a/pg-db-1"]).ends_with(r#"{"a/data-db-1":"a/pg-db-1"}"#));
        assert!(said(&["a/pg-db-0"]).ends_with("these are new: a/pg-db-0"));
    }
}
