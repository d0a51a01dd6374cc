//! `test-volume`: a pod writes to a new volume, and reads it back. A healthy Ceph doesn't show that nodes can mount one.

use runbook_sdk::Condition;
use runbook_sdk::prelude::*;

use crate::ceph::{CLASS, CONTROL_PLANE, Osd, ROOK, cluster_ref, items, text};

const JOB: &str = "runbook-volume-test";
/// The annotation that names a Ceph and its OSDs: on the Job that tests them, and after a good test on the storage class.
const TESTED: &str = "runbook/tested";
const SCRIPT: &str = include_str!("../scripts/test-volume.sh");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// How long it may take to make, mount and test the volume.
    #[input(default = "10m")]
    timeout: Period,
}

pub(crate) fn converge(Wanted { timeout }: Wanted) -> Result<()> {
    let cluster = Cluster::target()?;
    let ceph: Value = cluster.get(&cluster_ref())?.context(format!("there is no CephCluster {ROOK}"))?;
    let mut osds: Vec<String> = Osd::list(&cluster)?.into_iter().map(|osd| osd.uuid).collect();
    osds.sort();
    let subject = format!("{} {}", text(&ceph["metadata"]["uid"]), osds.join(" "));

    let (class, job) = (ObjectRef::new("StorageClass", CLASS), ObjectRef::new("Job", JOB).namespace(ROOK));
    let found: Value = cluster.get(&class)?.context(format!("there is no storage class {CLASS}"))?;
    if found["metadata"]["annotations"][TESTED] != subject {
        test(&cluster, &job, &subject, text(&ceph["spec"]["cephVersion"]["image"]), timeout)?;
        let note = json!({ "metadata": { "annotations": { TESTED: subject } } });
        cluster.patch_merge(&class, &note).summary(format!("note on {CLASS} that the test has passed")).run()?;
    }
    if cluster.get::<Value>(&job)?.is_some() {
        cluster.delete(&job).summary("remove the test, and its volume").run()?;
    }
    Ok(())
}

/// Runs the Job, unless it was started for the same disks and hasn't failed.
fn test(cluster: &Cluster, job: &ObjectRef, subject: &str, image: &str, timeout: Period) -> Result<()> {
    let earlier: Option<Value> = cluster.get(job)?;
    let counts = |one: &Value| one["metadata"]["annotations"][TESTED] == subject && !has_failed(one);
    if !earlier.as_ref().is_some_and(counts) {
        if earlier.is_some() {
            cluster.delete(job).summary("remove the earlier test").run()?;
            cluster.wait(job, &Condition::Absent, timeout)?;
        }
        let manifest = manifest(subject, image);
        cluster.apply(&manifest)?.summary("write to a new volume, and read it back").run()?;
    }
    // The wait ends early if the Job fails, and its error has the pod's events.
    let ended = cluster.wait(job, &Condition::Status("Complete".to_owned(), "True".to_owned()), timeout);
    ended.context(format!("a pod can't write to a volume of {CLASS} and read it back"))
}

fn has_failed(job: &Value) -> bool {
    items(&job["status"]["conditions"]).any(|one| one["type"] == "Failed" && one["status"] == "True")
}

/// Returns the Job. It runs Ceph's own image, which the nodes have already.
fn manifest(subject: &str, image: &str) -> Value {
    let claim = json!({
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": CLASS,
        "resources": { "requests": { "storage": "64Mi" } },
    });
    let pod = json!({
        "restartPolicy": "Never",
        "automountServiceAccountToken": false,
        "tolerations": [{ "key": CONTROL_PLANE, "operator": "Exists" }],
        "containers": [{
            "name": "test",
            "image": image,
            "command": ["sh", "-c", SCRIPT],
            "volumeMounts": [{ "name": "test", "mountPath": "/volume" }],
        }],
        "volumes": [{ "name": "test", "ephemeral": { "volumeClaimTemplate": { "spec": claim } } }],
    });
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": { "name": JOB, "namespace": ROOK, "annotations": { TESTED: subject } },
        "spec": { "backoffLimit": 0, "template": { "spec": pod } },
    })
}
