//! `share`: a PVC through which the cluster reads an NFS share, so that it can be moved to Ceph.

use runbook_sdk::Condition;
use runbook_sdk::prelude::*;

use crate::capacity::parse_quantity;
use crate::ceph::{CLASS, text};

/// The annotation with which `openebs/migrate` names the volume that a new one was copied from.
const MIGRATED_FROM: &str = "runbook/migrated-from";

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The NFS share, such as "192.168.1.10:/tank/media".
    share: String,
    /// The PVC, as NAMESPACE/NAME.
    claim: String,
    /// Its size, such as "100Gi".
    size: String,
    /// The name of the share's PersistentVolume. It must be another one for each share.
    volume: String,
}

#[derive(Debug)]
pub(crate) struct Share<'a> {
    server: &'a str,
    path: String,
    namespace: &'a str,
    name: &'a str,
    volume: &'a str,
    pub(crate) bytes: u64,
}

impl<'a> Share<'a> {
    pub(crate) fn parse(share: &'a str, claim: &'a str, size: &str, volume: &'a str) -> Result<Self> {
        let place = share.split_once(":/").filter(|(server, _)| !server.is_empty() && !server.contains('/'));
        let names =
            claim.split_once('/').filter(|(namespace, name)| is_label(namespace) && name.split('.').all(is_label));
        let Some(((server, path), (namespace, name))) = place.filter(|_| !share.contains(' ')).zip(names) else {
            invalid!(
                "give the share as 192.168.1.10:/tank/media, and the PVC that gets its data as NAMESPACE/NAME: \
                 --var claim=media/files"
            )
        };
        let Some(bytes) = parse_quantity(size) else { invalid!("the size {size:?} isn't one such as 200Gi") };
        Ok(Self { server, path: format!("/{path}"), namespace, name, volume, bytes })
    }

    fn claim(&self) -> ObjectRef {
        ObjectRef::new("PersistentVolumeClaim", self.name).namespace(self.namespace)
    }

    /// Refuses a PVC with other data, which would be taken for those of the share. Returns true if the PVC exists.
    pub(crate) fn check(&self, cluster: &Cluster) -> Result<bool> {
        let Self { namespace, name, volume, .. } = self;
        let Some(claim) = cluster.get::<Value>(&self.claim())? else {
            if find_volume(cluster, volume)?.is_some_and(|old| !old["spec"]["claimRef"].is_null()) {
                conflict!(
                    "{namespace}/{name} had this share before, and is gone. If its move was interrupted, resume that run. \
                     To copy the share anew: `kubectl delete pv {volume}`"
                );
            }
            return Ok(false);
        };
        let bound = text(&claim["spec"]["volumeName"]);
        let is_copy = claim["spec"]["storageClassName"] == CLASS
            && !bound.is_empty()
            && find_volume(cluster, bound)?.is_some_and(|new| new["metadata"]["annotations"][MIGRATED_FROM] == *volume);
        if bound != *volume && !is_copy {
            conflict!("{namespace}/{name} is there already, with other data. Choose another name for the PVC");
        }
        Ok(true)
    }
}

fn is_label(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=63).contains(&name.len()) && name.chars().all(is_allowed) && !name.starts_with('-') && !name.ends_with('-')
}

fn find_volume(cluster: &Cluster, name: &str) -> Result<Option<Value>> {
    cluster.get(&ObjectRef::new("PersistentVolume", name))
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let cluster = Cluster::target()?;
    let share = Share::parse(&wanted.share, &wanted.claim, &wanted.size, &wanted.volume)?;
    if !share.check(&cluster)? {
        let create = |kind: &str, metadata: Value, spec: Value| {
            cluster.apply(&json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec }))?.run()
        };
        if cluster.get::<Value>(&ObjectRef::new("Namespace", share.namespace))?.is_none() {
            create("Namespace", json!({ "name": share.namespace }), json!({}))?;
        }
        if find_volume(&cluster, share.volume)?.is_none() {
            let spec = json!({
                "capacity": { "storage": wanted.size },
                "accessModes": ["ReadWriteOnce"],
                "persistentVolumeReclaimPolicy": "Retain",
                "storageClassName": "",
                "nfs": { "server": share.server, "path": share.path, "readOnly": true },
            });
            create("PersistentVolume", json!({ "name": share.volume }), spec)?;
        }
        let spec = json!({
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": "",
            "volumeName": share.volume,
            "resources": { "requests": { "storage": wanted.size } },
        });
        create("PersistentVolumeClaim", json!({ "name": share.name, "namespace": share.namespace }), spec)?;
    }
    cluster.wait(&share.claim(), &Condition::Equals("/status/phase".to_owned(), json!("Bound")), Period::minutes(5))
}
