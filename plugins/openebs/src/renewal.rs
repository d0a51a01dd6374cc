//! Builds the PVC that takes the place of the old one: the same for whoever uses or applies it, on another class and volume.

use runbook_backup_core::claim::ORIGIN;
use serde_json::{Map, Value, json};

use crate::claim::Claim;

/// Annotations that Kubernetes wrote for the old volume.
const OF_THE_OLD_VOLUME: [&str; 9] = [
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "pv.kubernetes.io/migrated-to",
    "volume.kubernetes.io/selected-node",
    "volume.kubernetes.io/storage-provisioner",
    "volume.kubernetes.io/storage-resizer",
    "volume.kubernetes.io/node-expansion-not-required",
    "volume.beta.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-class",
];
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A field that belongs to the old class's driver. With it, the PVC wouldn't bind to the new volume.
const ATTRIBUTES_CLASS: &str = "volumeAttributesClassName";

impl Claim {
    /// Returns the manifest of the new PVC, without its `volumeName`. A PVC that names its volume isn't filled from its data
    /// source, and ignores its selector, so both can stay as git has them.
    pub(crate) fn renewed(&self, class: &str, size: &str) -> Value {
        let old = &self.0["metadata"];
        let kept = ["name", "namespace", "labels", "annotations", "ownerReferences", "managedFields"];
        let mut metadata: Map<String, Value> =
            kept.iter().filter_map(|&key| Some((key.to_owned(), old.get(key)?.clone()))).collect();
        if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
            annotations.retain(|key, _| !OF_THE_OLD_VOLUME.contains(&key.as_str()));
            if let Some(applied) = annotations.remove(LAST_APPLIED).and_then(|applied| last_applied(&applied, class)) {
                annotations.insert(LAST_APPLIED.to_owned(), applied);
            }
        }
        if let Some(origin) = old["annotations"].get(ORIGIN).or(old.get("uid")) {
            // Its backups continue those of the old PVC.
            metadata.entry("annotations").or_insert(json!({}))[ORIGIN] = origin.clone();
        }
        if let Some(Value::Array(managers)) = metadata.get_mut("managedFields") {
            managers.retain(|manager| manager["subresource"] != "status");
            // A manager that stops naming the old volume would otherwise try to remove the new one's name.
            managers
                .iter_mut()
                .filter_map(|manager| manager.pointer_mut("/fieldsV1/f:spec"))
                .for_each(|spec| remove(spec, "f:volumeName"));
        }
        metadata.retain(|_, value| *value != json!({}) && *value != json!([]));

        let mut spec = self.0["spec"].clone();
        remove(&mut spec, "volumeName");
        remove(&mut spec, ATTRIBUTES_CLASS);
        spec["storageClassName"] = json!(class);
        spec["resources"]["requests"]["storage"] = json!(size);
        json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec })
    }

    /// Names the fields that the user has set and the new PVC can't keep.
    pub(crate) fn lost_fields(&self) -> Vec<String> {
        let mut lost = Vec::new();
        if let Some(name) = self.0["spec"][ATTRIBUTES_CLASS].as_str().filter(|name| !name.is_empty()) {
            lost.push(format!("spec.{ATTRIBUTES_CLASS} ({name})"));
        }
        if self.names_its_volume() {
            lost.push(format!("spec.volumeName ({})", self.volume()));
        }
        lost
    }

    /// True if the PVC's manifest has chosen the volume, and not Kubernetes.
    fn names_its_volume(&self) -> bool {
        let annotations = &self.0["metadata"]["annotations"];
        annotations["pv.kubernetes.io/bind-completed"].is_string()
            && annotations["pv.kubernetes.io/bound-by-controller"].is_null()
    }
}

/// Adapts what `kubectl apply` has noted, so that its next run doesn't try to remove fields that can't change.
fn last_applied(annotation: &Value, class: &str) -> Option<Value> {
    let mut applied: Value = serde_json::from_str(annotation.as_str()?).ok()?;
    let spec = applied.get_mut("spec")?;
    remove(spec, "volumeName");
    if let Some(old) = spec.get_mut("storageClassName") {
        *old = json!(class);
    }
    Some(json!(applied.to_string()))
}

fn remove(object: &mut Value, key: &str) {
    if let Some(fields) = object.as_object_mut() {
        fields.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::tests::bound;

    #[test]
    fn the_new_claim_keeps_all_but_what_belongs_to_the_old_volume() {
        let mut old = bound("chime", "microk8s-hostpath", "pvc-1");
        old.0["metadata"]["uid"] = json!("uid-1");
        old.0["spec"][ATTRIBUTES_CLASS] = json!("fast");
        old.0["spec"]["selector"] = json!({ "matchLabels": { "disk": "ssd" } });
        old.0["spec"]["resources"]["limits"] = json!({ "storage": "2Gi" });
        old.0["metadata"]["annotations"][LAST_APPLIED] =
            json!(r#"{"spec":{"storageClassName":"old","volumeName":"pvc-1"}}"#);
        old.0["metadata"]["managedFields"] = json!([
            { "manager": "helm", "fieldsV1": { "f:spec": { "f:accessModes": {}, "f:volumeName": {} } } },
            { "manager": "kube-controller-manager", "subresource": "status" },
        ]);
        let expected = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {
                "name": "chime", "namespace": "homeslice", "labels": { "app": "nginx" },
                "annotations": {
                    "backup": "yes", ORIGIN: "uid-1", LAST_APPLIED: r#"{"spec":{"storageClassName":"openebs-hostpath"}}"#,
                },
                "managedFields": [{ "manager": "helm", "fieldsV1": { "f:spec": { "f:accessModes": {} } } }],
            },
            "spec": {
                "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" }, "limits": { "storage": "2Gi" } },
                "storageClassName": "openebs-hostpath", "volumeMode": "Filesystem",
                "dataSource": { "kind": "VolumeSnapshot", "name": "old" }, "selector": { "matchLabels": { "disk": "ssd" } },
            },
        });
        assert_eq!(old.renewed("openebs-hostpath", "1Gi"), expected);
        assert_eq!(old.lost_fields(), ["spec.volumeAttributesClassName (fast)", "spec.volumeName (pvc-1)"]);
        let mut ordinary = bound("chime", "a", "b");
        ordinary.0["metadata"]["annotations"]["pv.kubernetes.io/bound-by-controller"] = json!("yes");
        assert!(ordinary.lost_fields().is_empty());
    }
}
