//! `prove`: waits until the workloads of a cluster run, and keep running.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use runbook_backup_core::time;
use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::users::{items, text};

const KINDS: [&str; 8] = ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job", "CronJob", "Pod", "Ingress"];

/// The seconds that a container has to run. Without a readiness probe, one that crashes is ready in between.
const STEADY: u64 = 10;

/// The inputs of `prove`.
#[derive(Input)]
pub(crate) struct Expected {
    /// A namespace that must have a workload. The others are checked, too.
    #[input(default = "")]
    namespace: String,
    /// The PVCs that this namespace must have.
    #[input(default = [])]
    claims: Vec<String>,
    /// Only these workloads, each as KIND/NAMESPACE/NAME. By default, all.
    workloads: Option<Vec<String>>,
    /// How long to wait.
    #[input(default = "15m")]
    timeout: Period,
    /// How long to wait before the first look. For about a minute, a restored datastore has the status of the backup's pods.
    /// Their nodes then also have to report.
    #[input(default = "0s")]
    watch: Period,
}

/// The workloads and pods that count, each with its kind.
type Objects = Vec<(&'static str, Value)>;

pub(crate) fn converge(expected: Expected) -> Result<()> {
    let (cluster, namespace) = (Cluster::target()?, expected.namespace.as_str());
    let mut first_seen = BTreeMap::new();
    let mut old_heartbeats = None;
    if !expected.watch.duration().is_zero() {
        run::doing("waiting for the nodes to report their pods");
        old_heartbeats = Some(heartbeats(&cluster)?);
        run::pause(expected.watch)?;
    }
    let all = wait_until("the applications", expected.timeout, Period::seconds(5), || {
        let all = read(&cluster, &expected)?;
        let mut faults = Vec::new();
        if let Some(old) = &old_heartbeats {
            let silent = silent_nodes(&all, old, &heartbeats(&cluster)?);
            faults.extend(
                silent.iter().map(|node| format!("the node {node} doesn't report, so the status of its pods is old")),
            );
        }
        for (kind, object) in &all {
            let fault = fault(kind, object)
                .or_else(|| is_new(object, &mut first_seen).then(|| "has only just started".to_owned()));
            faults.extend(fault.map(|fault| format!("{kind} {} {fault}", key(object))));
            // Other workloads show that by not starting.
            if *kind == "CronJob" && object["spec"]["suspend"] != true {
                faults.extend(missing_secrets(&cluster, kind, object)?);
            }
        }
        if !all
            .iter()
            .filter(|it| it.0 != "Ingress")
            .any(|(_, it)| namespace.is_empty() || it["metadata"]["namespace"] == namespace)
            && expected.workloads.is_none()
        {
            faults.push(format!(
                "there is no workload in {}",
                if namespace.is_empty() { "the cluster" } else { namespace }
            ));
        }
        Ok(if faults.is_empty() { Probe::Ready(all) } else { Probe::NotYet(faults.join("\n")) })
    })?;

    for claim in &expected.claims {
        let live: Option<Value> = cluster.get(&ObjectRef::new("PersistentVolumeClaim", claim).namespace(namespace))?;
        ensure!(live.is_some(), "there is no PVC {namespace}/{claim}: check `namespace` and `claims`");
    }
    for (kind, object) in &all {
        if *kind == "CronJob" && object["status"]["lastSuccessfulTime"].is_null() {
            warn!("the CronJob {} hasn't succeeded yet, so nothing shows that it works", key(object));
        } else if *kind == "Ingress" {
            // Its controller may have a default certificate, or be about to get one.
            missing_secrets(&cluster, kind, object)?.iter().for_each(|missing| warn!("the {missing}"));
        } else if object["spec"]["replicas"] == 0 && owner(object).is_none() {
            warn!("the {kind} {} is scaled to 0, so nothing shows that it works", key(object));
        }
    }
    Ok(())
}

/// The time at which each node has last renewed its Lease, by its own clock.
type Heartbeats = BTreeMap<String, String>;

fn heartbeats(cluster: &Cluster) -> Result<Heartbeats> {
    let leases: Vec<Value> = cluster.list(&Selector::new("Lease.coordination.k8s.io").namespace("kube-node-lease"))?;
    Ok(leases
        .iter()
        .map(|it| (text(it, "/metadata/name").to_owned(), text(it, "/spec/renewTime").to_owned()))
        .collect())
}

/// Returns the nodes that are said to run a pod, and haven't renewed their Leases.
fn silent_nodes<'a>(all: &'a Objects, old: &Heartbeats, now: &Heartbeats) -> BTreeSet<&'a str> {
    let running = all.iter().filter(|(kind, it)| *kind == "Pod" && it["status"]["phase"] == "Running");
    running
        .map(|(_, pod)| text(pod, "/spec/nodeName"))
        .filter(|node| now.get(*node).is_none_or(|it| old.get(*node) == Some(it)))
        .collect()
}

/// Returns a sentence for each Secret that an object needs, and the cluster lacks.
fn missing_secrets(cluster: &Cluster, kind: &str, object: &Value) -> Result<Vec<String>> {
    let mut missing = Vec::new();
    for name in required_secrets(&object["spec"]) {
        let secret = ObjectRef::new("Secret", name).namespace(text(object, "/metadata/namespace"));
        if cluster.get::<Value>(&secret)?.is_none() {
            missing.push(format!("{kind} {} lacks the Secret {name}", key(object)));
        }
    }
    Ok(missing)
}

/// Returns the Secrets that a specification names, except optional ones.
fn required_secrets(spec: &Value) -> BTreeSet<&str> {
    match spec {
        Value::Array(items) => items.iter().flat_map(required_secrets).collect(),
        Value::Object(fields) => {
            let references = ["secretKeyRef", "secretRef", "secret"].map(|key| (&spec[key], "name"));
            let required = references.into_iter().chain([(spec, "secretName")]).filter(|it| it.0["optional"] != true);
            let names = required.filter_map(|(reference, key)| reference[key].as_str());
            names.chain(fields.values().flat_map(required_secrets)).collect()
        }
        _ => BTreeSet::new(),
    }
}

fn key(object: &Value) -> String {
    format!("{}/{}", text(object, "/metadata/namespace"), text(object, "/metadata/name"))
}

fn owner(object: &Value) -> Option<&Value> {
    items(object, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == true)
}

fn read(cluster: &Cluster, expected: &Expected) -> Result<Objects> {
    let is_exempt = |it: &Value| {
        !it["metadata"]["deletionTimestamp"].is_null() || !it["metadata"]["labels"]["runbook/optional"].is_null()
    };
    let namespaces: Vec<Value> = cluster.list(&Selector::new("Namespace"))?;
    let exempt: BTreeSet<&str> =
        namespaces.iter().filter(|it| is_exempt(it)).map(|it| text(it, "/metadata/name")).collect();
    let mut all = Objects::new();
    for kind in KINDS {
        all.extend(cluster.list::<Value>(&Selector::new(kind))?.into_iter().map(|object| (kind, object)));
    }
    let by_uid: BTreeMap<&str, &(&str, Value)> = all.iter().map(|it| (text(&it.1, "/metadata/uid"), it)).collect();
    let counts = |entry: &&(&'static str, Value)| {
        let line = std::iter::successors(Some(*entry), |(_, it)| by_uid.get(text(owner(it)?, "/uid")).copied());
        let line: Vec<_> = line.take(KINDS.len()).collect();
        let is_named =
            |named: &Vec<String>| line.iter().any(|(kind, it)| named.contains(&format!("{kind}/{}", key(it))));
        // A CronJob's failure is history once a later run has succeeded.
        let is_past = line
            .iter()
            .skip(1)
            .any(|(_, it)| text(it, "/status/lastSuccessfulTime") > text(&entry.1, "/metadata/creationTimestamp"));
        !exempt.contains(text(&entry.1, "/metadata/namespace"))
            && !line.iter().any(|(_, it)| is_exempt(it))
            && !is_past
            && expected.workloads.as_ref().is_none_or(is_named)
    };
    Ok(all.iter().filter(counts).cloned().collect())
}

fn has_condition(object: &Value, kind: &str) -> bool {
    items(object, "/status/conditions").iter().any(|it| it["type"] == kind && it["status"] == "True")
}

/// Returns what is wrong with a workload, as the end of a sentence.
fn fault(kind: &str, object: &Value) -> Option<String> {
    let number = |pointer: &str| object.pointer(pointer).and_then(Value::as_u64).unwrap_or_default();
    let owner = owner(object).map_or("", |owner| text(owner, "/kind"));
    let (ready, wanted) = match kind {
        "Pod" => return pod_fault(object, owner),
        "Job" if has_condition(object, "Failed") => return Some("has failed".to_owned()),
        "Job" if owner == "CronJob" || has_condition(object, "Complete") || object["spec"]["suspend"] == true => {
            return None;
        }
        "Job" => return Some("hasn't finished".to_owned()),
        "CronJob" | "Ingress" => return None,
        "ReplicaSet" if owner == "Deployment" => return None,
        "DaemonSet" => (number("/status/numberReady"), number("/status/desiredNumberScheduled")),
        "Deployment" => {
            (number("/status/availableReplicas").min(number("/status/updatedReplicas")), number("/spec/replicas"))
        }
        _ => (number("/status/readyReplicas"), number("/spec/replicas")),
    };
    let is_seen = number("/status/observedGeneration") >= number("/metadata/generation");
    (!is_seen || ready < wanted).then(|| format!("has {ready} of {wanted} pods ready"))
}

fn pod_fault(pod: &Value, owner: &str) -> Option<String> {
    let phase = text(pod, "/status/phase");
    // A workload replaces its failed pods, and is judged itself.
    if phase == "Succeeded" || phase == "Failed" && KINDS.contains(&owner) || has_condition(pod, "Ready") {
        return None;
    }
    let containers =
        ["/status/initContainerStatuses", "/status/containerStatuses"].into_iter().flat_map(|it| items(pod, it));
    let waiting = containers.filter_map(|it| {
        Some(format!("{}, image {}", it.pointer("/state/waiting/reason")?.as_str()?, text(it, "/image")))
    });
    let conditions = items(pod, "/status/conditions").iter().filter_map(|it| Some(it["message"].as_str()?.to_owned()));
    Some(format!("isn't ready: {}", waiting.chain(conditions).next().unwrap_or_else(|| phase.to_owned())))
}

/// True if one of a pod's containers hasn't run for long enough. One that has crashed has to outlast its last run.
fn is_new(pod: &Value, first_seen: &mut BTreeMap<String, u64>) -> bool {
    let now = run::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let is_of_job = owner(pod).is_some_and(|owner| owner["kind"] == "Job");
    let mut is_new = false;
    for container in items(pod, "/status/containerStatuses").iter().filter(|_| !is_of_job) {
        let at = |pointer: &str| u64::try_from(time::parse(text(container, pointer))?).ok();
        let Some(started) = at("/state/running/startedAt") else { continue };
        // The node's clock may be ahead.
        let started = *first_seen.entry(text(container, "/containerID").to_owned()).or_insert(started.min(now));
        let last_run = at("/lastState/terminated/finishedAt").zip(at("/lastState/terminated/startedAt"));
        is_new |= now < started + STEADY + last_run.map_or(0, |(end, start)| end.saturating_sub(start).min(60));
    }
    is_new
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_only_runs_if_its_node_reports() {
        let pod = |node, phase| ("Pod", json!({ "spec": { "nodeName": node }, "status": { "phase": phase } }));
        let all = ["alive", "dead", "gone", "new"].map(|node| pod(node, "Running"));
        let all = [&all[..], &[pod("retired", "Succeeded")]].concat();
        let times = |all: &[(&str, &str)]| Heartbeats::from_iter(all.iter().map(|it| (it.0.into(), it.1.into())));
        let old = times(&[("alive", "1"), ("dead", "1"), ("gone", "1")]);
        let now = times(&[("alive", "2"), ("dead", "1"), ("new", "2")]);
        assert_eq!(Vec::from_iter(silent_nodes(&all, &old, &now)), ["dead", "gone"]);
    }

    #[test]
    fn each_kind_of_workload_can_fail_and_pass() {
        let condition = |kind: &str| json!({ "conditions": [{ "type": kind, "status": "True" }] });
        for (kind, bad, good) in [
            (
                "Deployment",
                json!({ "availableReplicas": 2, "updatedReplicas": 1 }),
                json!({ "availableReplicas": 2, "updatedReplicas": 2 }),
            ),
            ("StatefulSet", json!({ "readyReplicas": 1 }), json!({ "readyReplicas": 2 })),
            ("ReplicaSet", json!({}), json!({ "readyReplicas": 2 })),
            (
                "DaemonSet",
                json!({ "desiredNumberScheduled": 1 }),
                json!({ "desiredNumberScheduled": 1, "numberReady": 1 }),
            ),
            ("Job", condition("Failed"), condition("Complete")),
            ("Job", json!({ "active": 1 }), condition("Complete")),
            ("Pod", json!({ "phase": "Failed" }), json!({ "phase": "Succeeded" })),
            ("Pod", json!({ "phase": "Running" }), condition("Ready")),
        ] {
            let has_fault = |status| fault(kind, &json!({ "spec": { "replicas": 2 }, "status": status })).is_some();
            assert_eq!([bad, good].map(has_fault), [true, false], "{kind}");
        }
        assert!(fault("DaemonSet", &json!({ "metadata": { "generation": 1 } })).is_some());
    }
}
