//! `finish-claims`: restores the Secrets of PVCs that have been filled, and marks these as restored.

use std::collections::BTreeMap;

use runbook_backup_core::claim::{ORIGIN, RESTORED, RESTORED_AT, RESTORING};
use runbook_sdk::prelude::*;

use super::nodes::Nodes;
use super::record::{self, CLAIM, annotation, reference, split, text};
use super::secrets;
use super::work::{ClaimWork, Work};
use super::workloads::{self, Workload};
use crate::store::{self, Login, Store};

/// The inputs of `finish-claims`.
#[derive(Input)]
pub(crate) struct FinishInput {
    #[input(flatten)]
    login: Login,
    /// The output of `backup/survey-claims`.
    work: Value,
    /// Finishes the PVCs and Secrets that are replaced. Otherwise, those that were missing or empty.
    #[input(default = false)]
    replaced: bool,
}

pub(crate) fn converge(input: FinishInput) -> Result<()> {
    let (cluster, mut work): (_, Work) = (Cluster::target()?, serde_json::from_value(input.work)?);
    work.claims.retain(|_, claim| claim.replaces == input.replaced);
    work.secrets.retain(|_, secret| secret.copy.is_some() == input.replaced);
    let nodes = Nodes::read(&cluster)?;
    if !work.secrets.is_empty() {
        restore_secrets(&cluster, Store { machine: nodes.reader(), login: &input.login }, &work)?;
    }
    // The times of files and snapshots come from the nodes' clocks, too.
    let now: i64 = store::look(nodes.reader(), &["now"]).observe()?.json()?;
    work.claims.iter().try_for_each(|(key, claim)| mark(&cluster, key, claim, now))
}

fn restore_secrets(cluster: &Cluster, store: Store<'_>, work: &Work) -> Result<()> {
    let mut by_snapshot: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (key, secret) in &work.secrets {
        by_snapshot.entry((&secret.snapshot, &secret.claim)).or_default().push(key);
    }
    secrets::clear_fetched(store).at_step_end().run()?;
    for ((snapshot, claim), keys) in by_snapshot {
        let names = Vec::from_iter(keys.iter().map(|key| split(key).1));
        for (key, mut saved) in keys.iter().zip(secrets::fetch(store, snapshot, claim, &names)?) {
            record::relocate(&mut saved, key);
            secrets::restore(cluster, &saved, work.secrets[*key].copy.as_deref())?;
        }
    }
    Ok(())
}

fn mark(cluster: &Cluster, key: &str, claim: &ClaimWork, now: i64) -> Result<()> {
    let (object, (namespace, name)) = (reference(CLAIM, key), split(key));
    let live: Value = cluster.get(&object)?.context(format!("the PVC {key} is gone"))?;
    let is_marked = annotation(&live, RESTORED) == Some(&claim.snapshot) && annotation(&live, RESTORING).is_none();
    if is_marked && record::restored_at(&live) != claim.last_restore {
        return Ok(());
    }
    // A pod that GitOps or a CronJob has started meanwhile still sees the folder from before the restore.
    let is_early = |it: &&Workload| {
        it.kind == "Pod" && it.mounts(name) && !claim.pods.iter().any(|uid| uid == text(&it.object, "/metadata/uid"))
    };
    for pod in workloads::list(cluster, namespace)?.iter().filter(is_early) {
        let summary = format!("restart the pod {}, which started before {key} had its data", pod.name());
        let object = ObjectRef::new("Pod", pod.name()).namespace(namespace);
        cluster.delete(&object).uid(text(&pod.object, "/metadata/uid")).summary(summary).run()?;
    }
    let marks =
        json!({ RESTORING: null, RESTORED: claim.snapshot, RESTORED_AT: now.to_string(), ORIGIN: claim.origin });
    let patch = json!({ "metadata": { "annotations": marks } });
    cluster.patch_merge(&object, &patch).summary(format!("mark the PVC {key} as restored")).run().map(drop)
}
