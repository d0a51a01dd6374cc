//! `pool`: the pool that keeps each copy on another machine, and its storage class.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::ceph::{CLASS, Ceph, POOL, ROOK, pool_ref, text};

const DRIVER: &str = "rook-ceph.rbd.csi.ceph.com";

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The number of machines that keep all data. If the pool has more, that stays.
    #[input(default = 2, minimum = 2, maximum = 10)]
    copies: u64,
    /// How long Rook may take to make the pool.
    #[input(default = "10m")]
    timeout: Period,
}

/// Refuses a pool or a class of our names that keeps data in another way. Returns true if the class exists.
pub(crate) fn check(cluster: &Cluster, ceph: &Ceph) -> Result<bool> {
    if let Some(spec) = ceph.pool.as_ref().map(|pool| &pool["spec"]) {
        let is_mirrored = spec["replicated"]["size"].as_u64().is_some_and(|size| size > 0);
        if !is_mirrored || !["", "host"].contains(&text(&spec["failureDomain"])) {
            conflict!("the pool {POOL} is there already, and doesn't keep a copy on each of several hosts");
        }
    }
    let Some(class) = cluster.get::<Value>(&ObjectRef::new("StorageClass", CLASS))? else { return Ok(false) };
    if class["provisioner"] != DRIVER || class["parameters"]["clusterID"] != ROOK || class["parameters"]["pool"] != POOL
    {
        conflict!("the storage class {CLASS} is there already, for other storage than the pool {POOL}");
    }
    Ok(true)
}

pub(crate) fn converge(Wanted { copies, timeout }: Wanted) -> Result<()> {
    let cluster = Cluster::target()?;
    let ceph = Ceph::read(&cluster)?;
    let has_class = check(&cluster, &ceph)?;
    let summary = format!("keep all data of the pool {POOL} on {copies} machines");
    if ceph.pool.is_none() {
        let pool = json!({
            "apiVersion": "ceph.rook.io/v1",
            "kind": "CephBlockPool",
            "metadata": { "name": POOL, "namespace": ROOK },
            "spec": { "failureDomain": "host", "replicated": { "size": copies, "requireSafeReplicaSize": true } },
        });
        cluster.apply(&pool)?.summary(summary).run()?;
    } else if ceph.copies(0) < copies {
        let patch = json!({ "spec": { "replicated": { "size": copies } } });
        cluster.patch_merge(&pool_ref(), &patch).summary(summary).run()?;
    }
    if !has_class {
        cluster.apply(&class())?.run()?;
    }
    wait_until("Rook to set up the pool", timeout, Period::seconds(2), || {
        let pool: Value = cluster.get(&pool_ref())?.unwrap_or_default();
        let (phase, seen) = (text(&pool["status"]["phase"]), &pool["status"]["observedGeneration"]);
        Ok(match phase {
            "Ready" if seen.is_null() || *seen == pool["metadata"]["generation"] => Probe::Ready(()),
            "Ready" | "" => Probe::NotYet("Rook hasn't taken it up yet".to_owned()),
            _ => Probe::NotYet(format!("its phase is {phase}")),
        })
    })
}

fn class() -> Value {
    let mut parameters = json!({
        "clusterID": ROOK,
        "pool": POOL,
        "imageFormat": "2",
        "imageFeatures": "layering",
        "csi.storage.k8s.io/fstype": "ext4",
    });
    for (purpose, secret) in [
        ("provisioner", "rook-csi-rbd-provisioner"),
        ("controller-expand", "rook-csi-rbd-provisioner"),
        ("controller-publish", "rook-csi-rbd-provisioner"),
        ("node-stage", "rook-csi-rbd-node"),
    ] {
        parameters[format!("csi.storage.k8s.io/{purpose}-secret-name")] = json!(secret);
        parameters[format!("csi.storage.k8s.io/{purpose}-secret-namespace")] = json!(ROOK);
    }
    json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": { "name": CLASS },
        "provisioner": DRIVER,
        "parameters": parameters,
        "allowVolumeExpansion": true,
        "reclaimPolicy": "Delete",
    })
}
