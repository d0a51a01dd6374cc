//! Lists the pods that may write to the PVCs of a namespace, and what stops each of them.

use runbook_sdk::prelude::*;

use crate::users::{items, text};

/// A Deployment, StatefulSet or ReplicaSet.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Workload {
    pub(crate) kind: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

/// A pod that hasn't ended, with one of its PVCs.
pub(crate) struct Writer {
    pub(crate) claim: String,
    pub(crate) pod: String,
    /// Empty if the pod isn't scheduled yet.
    pub(crate) node: String,
    /// The workload to scale to 0; `None` if scaling can't stop the pod for a while.
    pub(crate) workload: Option<Workload>,
}

pub(crate) fn writers(cluster: &Cluster, namespace: &str) -> Result<Vec<Writer>> {
    let pods: Vec<Value> = cluster.list(&Selector::new("Pod").namespace(namespace))?;
    let sets: Vec<Value> = cluster.list(&Selector::new("StatefulSet").namespace(namespace))?;
    let mut writers = Vec::new();
    let has_ended = |pod: &Value| matches!(text(pod, "/status/phase"), "Succeeded" | "Failed");
    for pod in pods.iter().filter(|pod| !has_ended(pod) && !is_idle_helper(pod)) {
        let claims = items(pod, "/spec/volumes")
            .iter()
            .filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        writers.extend(claims.map(|claim| Writer {
            claim: claim.to_owned(),
            pod: text(pod, "/metadata/name").to_owned(),
            node: text(pod, "/spec/nodeName").to_owned(),
            workload: workload(pod, &sets).map(|(kind, name)| Workload {
                kind: kind.to_owned(),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
            }),
        }));
    }
    Ok(writers)
}

/// True for a pod that an earlier backup or restore has left, unless a restore may still write through it.
fn is_idle_helper(pod: &Value) -> bool {
    let mut mounts = items(pod, "/spec/containers").iter().flat_map(|it| items(it, "/volumeMounts"));
    text(pod, "/metadata/name").starts_with("runbook-bind-")
        && (pod["metadata"]["deletionTimestamp"].is_string() || mounts.all(|mount| mount["readOnly"] == true))
}

fn workload<'a>(pod: &'a Value, sets: &[Value]) -> Option<(&'a str, &'a str)> {
    let owner = items(pod, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == true)?;
    let (kind, name) = (text(owner, "/kind"), text(owner, "/name"));
    let deletes_its_claims = |set: &Value| {
        set["metadata"]["name"] == name
            && text(set, "/spec/persistentVolumeClaimRetentionPolicy/whenScaled") == "Delete"
    };
    match kind {
        // A Deployment names its ReplicaSets after itself and the hash of their template.
        "ReplicaSet" => match pod["metadata"]["labels"]["pod-template-hash"].as_str() {
            Some(hash) => Some(("Deployment", name.strip_suffix(hash)?.strip_suffix('-')?)),
            None => Some((kind, name)),
        },
        "StatefulSet" if !sets.iter().any(deletes_its_claims) => Some((kind, name)),
        _ => None,
    }
}
