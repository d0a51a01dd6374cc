//! A volume.

use runbook_sdk::placement;
use serde_json::{Value, json};

use crate::json::{annotation, leaving, name, text};
use crate::marks;

/// A PersistentVolume as the API server has it.
#[derive(Debug, Clone)]
pub(crate) struct Volume(pub(crate) Value);

impl Volume {
    pub(crate) fn name(&self) -> &str {
        name(&self.0)
    }

    pub(crate) fn class(&self) -> &str {
        text(&self.0, "/spec/storageClassName")
    }

    /// `Available`, `Bound`, `Released` or `Failed`.
    pub(crate) fn phase(&self) -> &str {
        text(&self.0, "/status/phase")
    }

    pub(crate) fn policy(&self) -> &str {
        text(&self.0, "/spec/persistentVolumeReclaimPolicy")
    }

    pub(crate) fn is_leaving(&self) -> bool {
        leaving(&self.0)
    }

    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        annotation(&self.0, key)
    }

    /// Whether something in the cluster made it, and can delete it with its data.
    pub(crate) fn is_provisioned(&self) -> bool {
        self.annotation("pv.kubernetes.io/provisioned-by").is_some()
    }

    /// How a person does away with it and its data.
    pub(crate) fn by_hand(&self) -> String {
        let folder = placement::folder(&self.0);
        let folder = folder.map(|path| format!(", then remove {path} on its node")).unwrap_or_default();
        format!("By hand, when the data is not needed any more: `kubectl delete pv {}`{folder}", self.name())
    }

    /// The nodes from where it can be reached; none: its volume does not say.
    pub(crate) fn affinity(&self) -> Option<&Value> {
        placement::affinity(&self.0)
    }

    /// Whether its data lies on a node, and nothing keeps pods from other nodes.
    pub(crate) fn is_loose(&self) -> bool {
        self.affinity().is_none() && placement::folder(&self.0).is_some()
    }

    /// Whether it is bound to this PVC, or kept for it.
    pub(crate) fn is_of(&self, namespace: &str, claim: &str) -> bool {
        text(&self.0, "/spec/claimRef/namespace") == namespace && text(&self.0, "/spec/claimRef/name") == claim
    }

    /// UID of the PVC that it is bound to.
    pub(crate) fn claim_uid(&self) -> &str {
        text(&self.0, "/spec/claimRef/uid")
    }

    /// The patch that keeps it for a PVC that is yet to be made.
    pub(crate) fn reserve(namespace: &str, claim: &str) -> Value {
        json!({ "spec": { "claimRef": {
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": namespace, "name": claim,
            "uid": null, "resourceVersion": null,
        } } })
    }

    /// The patch that keeps it when its PVC goes; none where it is kept anyway.
    pub(crate) fn retain(&self) -> Option<Value> {
        (self.policy() != "Retain").then(|| {
            json!({
                "metadata": { "annotations": { marks::POLICY: self.policy() } },
                "spec": { "persistentVolumeReclaimPolicy": "Retain" },
            })
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The volume of microk8s-hostpath in the notes.
    pub(crate) fn hostpath() -> Volume {
        Volume(json!({
            "apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": { "name": "pvc-1", "annotations": { "pv.kubernetes.io/provisioned-by": "microk8s.io/hostpath" } },
            "spec": {
                "capacity": { "storage": "256Mi" }, "accessModes": ["ReadWriteOnce"],
                "persistentVolumeReclaimPolicy": "Delete", "storageClassName": "microk8s-hostpath",
                "claimRef": { "kind": "PersistentVolumeClaim", "name": "chime", "namespace": "homeslice", "uid": "uid-of-chime" },
                "hostPath": { "path": "/var/snap/microk8s/common/default-storage/x", "type": "DirectoryOrCreate" },
                "nodeAffinity": { "required": { "nodeSelectorTerms": [
                    { "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": ["moe"] }] },
                ] } },
            },
            "status": { "phase": "Bound" },
        }))
    }

    #[test]
    fn a_volume_is_read() {
        let volume = hostpath();
        assert!(
            volume.is_of("homeslice", "chime") && !volume.is_of("homeslice", "chime-mig") && volume.is_provisioned()
        );
        assert!(!volume.is_loose() && volume.affinity().is_some());
        assert_eq!(volume.retain().unwrap()["metadata"]["annotations"][marks::POLICY], "Delete");
        let mut kept = volume;
        kept.0["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
        kept.0["spec"]["nodeAffinity"] = Value::Null;
        assert!(kept.retain().is_none() && kept.is_loose());
    }
}
