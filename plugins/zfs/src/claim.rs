//! `claim`: a PVC of Kubernetes gets the data of a snapshot. Its volume is a dataset, made by OpenEBS' zfs-localpv.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::clone;
use crate::dataset::{existing, find};

const DRIVER: &str = "zfs.csi.openebs.io";

/// The `with` of the step.
#[derive(Input)]
#[input(one_of("snapshot", "from_claim"))]
pub(crate) struct Wanted {
    /// Namespace of the PVC.
    #[input(min_length = 1)]
    namespace: String,
    /// The PVC that gets the data. Nothing may use it meanwhile: scale its workload to 0 in the same block.
    #[input(min_length = 1)]
    claim: String,
    /// The snapshot, such as "backup/db@monday". Without "@", the newest one of that dataset.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.: /-]*(@[A-Za-z0-9_.: -]+)?$")]
    snapshot: Option<String>,
    /// Another PVC in the same namespace whose data it gets, from the newest snapshot in `copies`.
    #[input(min_length = 1)]
    from_claim: Option<String>,
    /// The dataset on the host that contains the copies of the volumes, under their original names, such as "backup/encrypted/k3s".
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.: /-]*$")]
    copies: Option<String>,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Given {
    /// The dataset of the PVC.
    dataset: String,
    /// The snapshot that it was given.
    snapshot: String,
    /// When the snapshot was taken. Later data aren't in it.
    created: String,
    /// Where the earlier dataset is now. null if none was moved.
    moved: Option<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Given> {
    let (machine, cluster) = (Machine::target("host")?, Cluster::target()?);
    let volume = Volume::of(&cluster, &wanted.namespace, &wanted.claim)?;
    let snapshot = match (&wanted.snapshot, &wanted.from_claim, &wanted.copies) {
        (Some(snapshot), ..) => snapshot.clone(),
        (None, Some(from), Some(copies)) => {
            format!("{copies}/{}", Volume::of(&cluster, &wanted.namespace, from)?.name)
        }
        _ => invalid!("`from_claim` needs `copies`, the dataset that has the copies of the volumes"),
    };
    let dataset = volume.dataset();
    let old = find(&machine, &dataset)?;
    if old.is_none() {
        let parent = existing(&machine, &volume.pool);
        parent.context(format!("PVC {}/{} is on node {}", wanted.namespace, wanted.claim, volume.node))?;
    }
    let (source, name) =
        snapshot.split_once('@').map_or((snapshot.as_str(), None), |(source, name)| (source, Some(name)));
    let found = existing(&machine, source)?;
    let newest = format!("{source}@{}", found.snapshot(name, &machine.name())?.name);
    if old.as_ref().and_then(|old| old.origin.as_deref()) != Some(&newest) {
        unused(&cluster, &wanted.namespace, &wanted.claim)?;
    }
    // One that is there has its settings, which the clone gets.
    let properties = if old.is_some() { BTreeMap::new() } else { volume.properties };
    let cloned = clone::put(&machine, &newest, &dataset, &properties)?;
    Ok(Given { dataset, snapshot: cloned.snapshot, created: cloned.created, moved: cloned.moved })
}

/// A volume that zfs-localpv made.
#[derive(Debug, PartialEq)]
pub(crate) struct Volume {
    /// Of the dataset, without those above it.
    name: String,
    /// The dataset above it.
    pool: String,
    node: String,
    /// The settings that zfs-localpv gave it.
    pub(crate) properties: BTreeMap<String, String>,
}

impl Volume {
    pub(crate) fn of(cluster: &Cluster, namespace: &str, claim: &str) -> Result<Self> {
        let object = ObjectRef::new("PersistentVolumeClaim", claim).namespace(namespace);
        let Some(live) = cluster.get::<Value>(&object)? else {
            return Err(Error::new(Kind::NotFound, format!("there is no {object}")));
        };
        let volume = text(&live, "/spec/volumeName");
        if volume.is_empty() || text(&live, "/status/phase") == "Lost" {
            conflict!("{object} has no volume: it must be Bound");
        }
        let Some(volume) = cluster.get::<Value>(&ObjectRef::new("PersistentVolume", volume))? else {
            conflict!("the volume {volume} of {object} is gone");
        };
        let own = (text(&volume, "/spec/claimRef/namespace"), text(&volume, "/spec/claimRef/name"));
        if own != (namespace, claim) {
            conflict!("{object} names a volume that belongs to {}/{}", own.0, own.1);
        }
        if text(&volume, "/spec/csi/driver") != DRIVER {
            conflict!("the volume of {object} isn't a ZFS dataset, because {DRIVER} didn't make it");
        }
        let handle = text(&volume, "/spec/csi/volumeHandle");
        // It is in the namespace of the driver, which its owner chose.
        let all: Vec<Value> = cluster.list(&Selector::new("ZFSVolume.zfs.openebs.io"))?;
        let Some(made) = all.iter().find(|one| text(one, "/metadata/name") == handle) else {
            conflict!("OpenEBS knows no ZFSVolume {handle}, which {object} is on");
        };
        Ok(Self::read(made))
    }

    fn read(made: &Value) -> Self {
        let mut properties = BTreeMap::new();
        if text(made, "/spec/volumeType") != "ZVOL" {
            properties.insert("mountpoint".to_owned(), "legacy".to_owned());
            for (name, key) in [
                ("quota", "capacity"),
                ("recordsize", "recordsize"),
                ("compression", "compression"),
                ("dedup", "dedup"),
            ] {
                let value = text(made, &format!("/spec/{key}"));
                if !value.is_empty() {
                    properties.insert(name.to_owned(), value.to_owned());
                }
            }
        }
        Self {
            name: text(made, "/metadata/name").to_owned(),
            pool: text(made, "/spec/poolName").to_owned(),
            node: text(made, "/spec/ownerNodeID").to_owned(),
            properties,
        }
    }

    pub(crate) fn dataset(&self) -> String {
        format!("{}/{}", self.pool, self.name)
    }
}

/// Checks that no pod has the PVC. In a plan, those that an earlier step will have stopped don't count.
pub(crate) fn unused(cluster: &Cluster, namespace: &str, claim: &str) -> Result<()> {
    let pods: Option<Vec<Value>> = cluster.list(&Selector::new("Pod").namespace(namespace)).if_known()?;
    let users: Vec<String> = pods
        .iter()
        .flatten()
        .filter(|pod| !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed"))
        .filter(|pod| {
            let volumes = pod.pointer("/spec/volumes").and_then(Value::as_array);
            volumes.into_iter().flatten().any(|one| text(one, "/persistentVolumeClaim/claimName") == claim)
        })
        .map(|pod| text(pod, "/metadata/name").to_owned())
        .collect();
    if !users.is_empty() {
        conflict!(
            "PVC {namespace}/{claim} is in use by {}: scale that to 0 in the same block (core/kube-scale)",
            users.join(", ")
        );
    }
    Ok(())
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_has_the_settings_that_openebs_gave_it() {
        let made = json!({
            "metadata": { "name": "pvc-1" },
            "spec": { "poolName": "backup/znvm/k3s", "ownerNodeID": "remote", "volumeType": "DATASET", "capacity": "10737418240", "recordsize": "128k" },
        });
        let volume = Volume::read(&made);
        assert_eq!((volume.dataset().as_str(), volume.node.as_str()), ("backup/znvm/k3s/pvc-1", "remote"));
        let settings: Vec<String> = volume.properties.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(settings, ["mountpoint=legacy", "quota=10737418240", "recordsize=128k"]);
        let mut disk = made;
        disk["spec"]["volumeType"] = json!("ZVOL");
        assert_eq!(Volume::read(&disk).properties, BTreeMap::new());
    }
}
