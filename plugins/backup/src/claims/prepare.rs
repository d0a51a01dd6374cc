//! `prepare-claims`: creates the missing PVCs of a restore, and gets each a volume without starting its application.

use std::collections::BTreeMap;

use runbook_backup_core::claim::{RESTORING, item_key};
use runbook_sdk::Condition;
use runbook_sdk::prelude::*;

use super::nodes::Nodes;
use super::record::{CLAIM, reference, split, text};
use super::secrets::with_references;
use super::work::{ClaimWork, Work};
use super::workloads::BINDER;

/// The time for a provisioner, which may have to pull the image of its helper.
const BINDS: Period = Period::minutes(5);

/// The inputs of `prepare-claims`.
#[derive(Input)]
pub(crate) struct PrepareInput {
    /// The output of `backup/survey-claims`.
    work: Value,
}

/// The outputs of `prepare-claims`.
#[derive(Default, Output)]
pub(crate) struct Prepared {
    /// The empty folders to fill. Each has `host`, `path`, the backup's `name` and `snapshot`, and a `key` for `for_each`.
    empty: Vec<Value>,
    /// The folders whose data are to be replaced, in the same form.
    full: Vec<Value>,
    /// The PVCs whose folder among `empty` is only a stage for `backup/fill-claims`.
    through_pods: Vec<String>,
}

pub(crate) fn converge(input: PrepareInput) -> Result<Prepared> {
    let (cluster, work): (_, Work) = (Cluster::target()?, serde_json::from_value(input.work)?);
    let mut unbound: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (key, claim) in &work.claims {
        if !create(&cluster, key, claim)? {
            unbound.entry((split(key).0, &claim.former_node, &claim.nodes)).or_default().push(split(key).1);
        }
    }
    for (index, ((namespace, _, nodes), names)) in unbound.iter().enumerate() {
        let pod = binder(namespace, index, nodes, names);
        let object = ObjectRef::of(&pod)?;
        let account = ObjectRef::new("ServiceAccount", "default").namespace(*namespace);
        cluster.wait(&account, &Condition::Exists, Period::minutes(1))?;
        cluster.delete(&object).grace(0).repeats().run()?;
        cluster.delete(&object).grace(0).repeats().at_step_end().run()?;
        cluster.apply(&pod)?.summary(format!("ask for volumes with {object}")).repeats().run()?;
    }

    let (nodes, mut prepared) = (Nodes::read(&cluster)?, Prepared::default());
    for (key, claim) in &work.claims {
        let is_bound = Condition::Equals("/status/phase".to_owned(), json!("Bound"));
        cluster.wait(&reference(CLAIM, key), &is_bound, BINDS)?;
        let shares = |(_, other): &(&String, &ClaimWork)| other.folder.is_some() && other.folder == claim.folder;
        let newest = work.claims.iter().filter(shares).max_by_key(|(_, other)| other.time);
        if let Some((other, _)) = newest.filter(|(other, _)| *other != key) {
            warn!("{key} has the same folder as {other}, and gets the newer backup, which is that one's");
            continue;
        }
        let located = claim
            .folder
            .clone()
            .map_or_else(|| locate(&cluster, &nodes, key, work.mover.is_some()), |it| Ok(Some(it)))?;
        let is_moved = located.is_none();
        let staged = || work.mover.as_ref().map(|mover| (mover.host.clone(), mover.folder(key)));
        let (host, path) = located.or_else(staged).context("it has no folder")?;
        prepared.through_pods.extend(is_moved.then(|| key.clone()));
        // The backup of an outer volume has this folder, too, but maybe from a moment at which its app ran.
        let mut others = work.claims.values().filter_map(|other| other.folder.as_ref());
        let is_nested = others.any(|(its_host, outer)| *its_host == host && path.starts_with(&format!("{outer}/")));
        if is_nested {
            warn!("{key} is inside another volume, whose copy of it is kept as {path}.before-...");
        }
        let folders = if claim.replaces && !is_moved || is_nested { &mut prepared.full } else { &mut prepared.empty };
        let key = item_key(&key.replace('/', "."));
        folders
            .push(json!({ "key": key, "host": host, "path": path, "name": claim.backup, "snapshot": claim.snapshot }));
    }
    prepared.full.sort_by_key(|folder| text(folder, "/path").len());
    Ok(prepared)
}

/// Creates what is missing of a PVC, and returns true if it's bound. An empty one gets a mark, so that no backup takes it.
fn create(cluster: &Cluster, key: &str, claim: &ClaimWork) -> Result<bool> {
    let live: Option<Value> = cluster.get(&reference(CLAIM, key))?;
    if let Some(live) = live {
        if !claim.replaces {
            let mark = json!({ "metadata": { "annotations": { RESTORING: claim.snapshot } } });
            let summary = format!("reserve the empty PVC {key} for its backup of {}", claim.made);
            cluster.patch_merge(&reference(CLAIM, key), &mark).summary(summary).run()?;
        }
        return Ok(live["status"]["phase"] == "Bound");
    }
    ensure!(!claim.objects.is_empty(), "the PVC {key} has been deleted meanwhile: start the run anew");
    for saved in &claim.objects {
        let (object, mut manifest) = (ObjectRef::of(saved)?, with_references(saved)?);
        if saved["kind"] == CLAIM {
            manifest["metadata"]["annotations"][RESTORING] = json!(claim.snapshot);
            cluster
                .apply(&manifest)?
                .summary(format!("create the PVC {key} for its backup of {}", claim.made))
                .run()?;
        } else if cluster.get::<Value>(&object).if_known()?.flatten().is_none() {
            cluster.apply(&manifest)?.summary(format!("create {object}")).run()?;
        }
    }
    Ok(false)
}

/// Returns the host and path of a PVC that has just been bound, unless it's filled through a pod.
fn locate(cluster: &Cluster, nodes: &Nodes, key: &str, has_mover: bool) -> Result<Option<(String, String)>> {
    let claim: Value = cluster.get(&reference(CLAIM, key))?.context(format!("the PVC {key} is gone"))?;
    let volume = cluster.get(&ObjectRef::new("PersistentVolume", text(&claim, "/spec/volumeName")))?;
    let volume: Value = volume.context(format!("the volume of {key} is gone"))?;
    if has_mover && nodes.needs_pod(&volume) {
        return Ok(None);
    }
    let folder = nodes.folder(&volume, &[]);
    let folder = folder.map_err(|error| Error::failed(format!("{key} {}", error.message())))?;
    Ok(Some((folder.machine.name(), folder.path)))
}

/// Returns a pod that makes the scheduler choose a node for these PVCs. It never starts, so it needs no image.
fn binder(namespace: &str, index: usize, nodes: &[String], claims: &[&str]) -> Value {
    let volume = |(at, claim): (usize, &&str)| json!({ "name": format!("v{at}"), "persistentVolumeClaim": { "claimName": claim } });
    let term =
        |node: &String| json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [node] }] });
    // Among several nodes, it avoids tainted ones, as the application would.
    let tolerations = if nodes.len() == 1 { json!([{ "operator": "Exists" }]) } else { json!([]) };
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": format!("{BINDER}{index}"),
            "namespace": namespace,
            "labels": { "app.kubernetes.io/managed-by": "runbook", "sidecar.istio.io/inject": "false" },
        },
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
            "tolerations": tolerations,
            "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": {
                "nodeSelectorTerms": Vec::from_iter(nodes.iter().map(term)),
            } } },
            "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{
                "name": "none",
                "image": "runbook.invalid/none:1",
                "imagePullPolicy": "Never",
                "resources": { "limits": { "cpu": "10m", "memory": "16Mi" } },
                "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
            }],
            "volumes": Vec::from_iter(claims.iter().enumerate().map(volume)),
        },
    })
}
