//! Reads what the cluster has of Ceph. The fields are those of Rook's pkg/apis/ceph.rook.io/v1/types.go.

use runbook_sdk::prelude::*;

use crate::disk::Disk;

/// The namespace of Rook, and the name of the CephCluster.
pub(crate) const ROOK: &str = "rook-ceph";
pub(crate) const POOL: &str = "replicapool";
pub(crate) const CLASS: &str = "rook-ceph-block";
pub(crate) const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

const CLUSTER_KIND: &str = "CephCluster.ceph.rook.io";

pub(crate) fn definition_ref() -> ObjectRef {
    ObjectRef::new("CustomResourceDefinition", "cephclusters.ceph.rook.io")
}

pub(crate) fn cluster_ref() -> ObjectRef {
    ObjectRef::new(CLUSTER_KIND, ROOK).namespace(ROOK)
}

pub(crate) fn pool_ref() -> ObjectRef {
    ObjectRef::new("CephBlockPool.ceph.rook.io", POOL).namespace(ROOK)
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(crate) fn name_of(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// The daemon of one disk. Rook makes a Deployment for each, in pkg/operator/ceph/cluster/osd/spec.go.
#[derive(Debug)]
pub(crate) struct Osd {
    pub(crate) name: String,
    pub(crate) node: String,
    /// The label on its disk has the same one.
    pub(crate) uuid: String,
    pub(crate) is_ready: bool,
}

impl Osd {
    pub(crate) fn list(cluster: &Cluster) -> Result<Vec<Self>> {
        let selector = Selector::new("Deployment").namespace(ROOK).labels("app=rook-ceph-osd");
        Ok(cluster.list::<Value>(&selector)?.iter().map(Self::of).collect())
    }

    fn of(deployment: &Value) -> Self {
        let containers = items(&deployment["spec"]["template"]["spec"]["containers"]);
        let uuid = containers.flat_map(|one| items(&one["env"])).find(|one| one["name"] == "ROOK_OSD_UUID");
        Self {
            name: name_of(deployment).to_owned(),
            node: text(&deployment["metadata"]["labels"]["failure-domain"]).to_owned(),
            uuid: uuid.map_or("", |one| text(&one["value"])).to_owned(),
            is_ready: deployment["status"]["readyReplicas"].as_u64().is_some_and(|ready| ready > 0),
        }
    }
}

/// The objects of Ceph. All are missing in a cluster without Rook.
#[derive(Debug, Default)]
pub(crate) struct Ceph {
    pub(crate) cluster: Option<Value>,
    pub(crate) pool: Option<Value>,
    pub(crate) osds: Vec<Osd>,
    /// True if this version of Rook knows `spec.cephConfig`.
    pub(crate) has_config: bool,
    /// True if it can choose the type of the keys with which nodes mount volumes.
    pub(crate) has_key_type: bool,
}

impl Ceph {
    /// Refuses a Ceph to which disks can't be added by their names.
    pub(crate) fn read(cluster: &Cluster) -> Result<Self> {
        let osds = Osd::list(cluster)?;
        let Some(kind) = cluster.get::<Value>(&definition_ref())? else { return Ok(Self { osds, ..Self::default() }) };
        let knows = |field: &str| {
            let field =
                format!("/schema/openAPIV3Schema/properties/spec/properties/{}", field.replace('.', "/properties/"));
            items(&kind["spec"]["versions"]).any(|version| version.pointer(&field).is_some())
        };
        let (has_config, has_key_type) = (knows("cephConfig"), knows("security.cephx.csi.keyType"));

        let all: Vec<Value> = cluster.list(&Selector::new(CLUSTER_KIND))?;
        let ours = all.iter().find(|one| name_of(one) == ROOK && one["metadata"]["namespace"] == ROOK);
        match (ours, all.iter().find(|one| !is_external(one))) {
            (Some(ours), _) => require_named_disks(ours)?,
            // Two of them would keep their keys in the same folder, /var/lib/rook.
            (None, Some(other)) => conflict!(
                "the cluster has Ceph already, as the CephCluster {}/{}. Add the disks to that one",
                text(&other["metadata"]["namespace"]),
                name_of(other)
            ),
            (None, None) => {}
        }
        Ok(Self { cluster: ours.cloned(), pool: cluster.get(&pool_ref())?, osds, has_config, has_key_type })
    }

    /// Returns the number of copies, which is never less than the pool has.
    pub(crate) fn copies(&self, wanted: u64) -> u64 {
        self.pool.as_ref().and_then(|pool| pool["spec"]["replicated"]["size"].as_u64()).unwrap_or_default().max(wanted)
    }

    /// Returns the entries of `spec.storage.nodes`.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Value> {
        self.cluster.iter().flat_map(|cluster| items(&cluster["spec"]["storage"]["nodes"]))
    }

    /// Returns the entry with which the CephCluster names a disk.
    pub(crate) fn entry_of(&self, node: &str, disk: &Disk) -> Option<&Value> {
        let mut devices = self.nodes().filter(|one| one["name"] == node).flat_map(|one| items(&one["devices"]));
        devices.find(|device| ["name", "fullpath"].into_iter().any(|key| disk.answers_to(text(&device[key]))))
    }

    pub(crate) fn osd_on(&self, disk: &Disk) -> Option<&Osd> {
        self.osds.iter().find(|osd| disk.has_osd(&osd.uuid))
    }
}

fn is_external(cluster: &Value) -> bool {
    cluster["spec"]["external"]["enable"] == true
}

fn require_named_disks(cluster: &Value) -> Result<()> {
    let storage = &cluster["spec"]["storage"];
    let has_filter = |selection: &Value| {
        selection["useAllDevices"] == true
            || ["deviceFilter", "devicePathFilter"].into_iter().any(|key| !text(&selection[key]).is_empty())
    };
    let obstacle = if is_external(cluster) {
        "is external"
    } else if !cluster["metadata"]["deletionTimestamp"].is_null() {
        "is being deleted"
    } else if !text(&cluster["spec"]["cleanupPolicy"]["confirmation"]).is_empty() {
        "has a `cleanupPolicy`, so Rook no longer changes it"
    } else if storage["useAllNodes"] == true
        || has_filter(storage)
        || items(&storage["nodes"]).any(has_filter)
        || items(&storage["devices"]).chain(items(&storage["storageClassDeviceSets"])).next().is_some()
    {
        "doesn't name its disks node by node: add them there yourself"
    } else {
        return Ok(());
    };
    conflict!("the CephCluster {ROOK} {obstacle}")
}
