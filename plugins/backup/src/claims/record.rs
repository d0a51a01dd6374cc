//! The description of a PVC that is stored in each of its snapshots, and the helpers for reading objects.

use std::collections::BTreeSet;

use runbook_backup_core::claim::{ORIGIN, RESTORED, RESTORED_AT, RESTORING};
use runbook_sdk::prelude::*;
use serde_json::Map;

/// The folder below which a snapshot has `NAMESPACE/pvc/NAME/claim.json` and `secrets.json`.
pub(super) const OBJECTS: &str = "/run/runbook-claims";

/// The version of `claim.json`.
pub(super) const FORMAT: u32 = 1;

pub(super) const CLAIM: &str = "PersistentVolumeClaim";
pub(super) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The beginnings of the annotations and labels that only hold for one object in one cluster.
const LOCAL_MARKS: [&str; 7] = [
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/",
    "kubernetes.io/metadata.name",
    ORIGIN,
    RESTORED,
    RESTORING,
];

/// The content of `claim.json`. It holds no secret.
#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) format: u32,
    pub(super) claim: Value,
    pub(super) namespace: Value,
    /// The PersistentVolume, unless a provisioner has made it.
    pub(super) volume: Option<Value>,
    pub(super) created: String,
    pub(super) node: String,
    /// Its folder on that node. It's empty if it was copied through a pod, and in older backups.
    #[serde(default)]
    pub(super) path: String,
    /// True if a workload mounted the PVC.
    pub(super) is_used: bool,
    /// The folders of the PVC that were mounted. The whole volume is the empty path.
    #[serde(default)]
    pub(super) sub_paths: BTreeSet<String>,
    /// The places at which the containers had it.
    #[serde(default)]
    pub(super) mount_paths: BTreeSet<String>,
    pub(super) secrets: Vec<SecretRecord>,
    /// True if its workloads use Secrets, or did so, and the backup doesn't have those.
    #[serde(default)]
    pub(super) lacks_secrets: bool,
    /// All bound PVCs of the cluster, saved or not.
    pub(super) all_claims: Vec<String>,
}

/// A Secret in `secrets.json`, without its values.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SecretRecord {
    pub(super) name: String,
    pub(super) keys: Vec<String>,
    /// True if a workload of this PVC uses it, and not just another one in the namespace.
    pub(super) is_own: bool,
    /// True for certificates and registry logins. A newer one is as good, whereas a password has to fit the data.
    pub(super) is_renewable: bool,
}

impl SecretRecord {
    /// Returns a saved key that the Secret no longer has.
    pub(super) fn lost_key(&self, live: &Value) -> Option<&String> {
        self.keys.iter().find(|key| live["data"][key].is_null())
    }
}

pub(super) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

pub(super) fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

pub(super) fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][key].as_str()
}

/// Returns NAMESPACE/NAME.
pub(super) fn key(object: &Value) -> String {
    format!("{}/{}", text(object, "/metadata/namespace"), name(object))
}

/// Splits NAMESPACE/NAME.
pub(super) fn split(key: &str) -> (&str, &str) {
    key.split_once('/').unwrap_or((key, ""))
}

pub(super) fn reference(kind: &str, key: &str) -> ObjectRef {
    let (namespace, name) = split(key);
    ObjectRef::new(kind, name).namespace(namespace)
}

pub(super) fn origin(claim: &Value) -> &str {
    annotation(claim, ORIGIN).unwrap_or_else(|| text(claim, "/metadata/uid"))
}

pub(super) fn restored_at(claim: &Value) -> Option<i64> {
    annotation(claim, RESTORED_AT)?.parse().ok()
}

/// Returns the folder that has the objects of a PVC, in its snapshots.
pub(super) fn objects_folder(key: &str) -> String {
    let (namespace, name) = split(key);
    format!("{OBJECTS}/{namespace}/pvc/{name}")
}

pub(super) fn remove(object: &mut Value, pointer: &str, keys: &[&str]) {
    if let Some(fields) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        fields.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

/// Returns a manifest that creates the object in another cluster.
///
/// Labels, annotations and field managers stay, so that Helm, Flux and Pulumi recognise it as theirs. Owners don't,
/// since the garbage collector deletes an object whose owner is missing.
pub(super) fn manifest(kind: &str, live: &Value, fields: &[&str]) -> Value {
    let pick = |from: &Value, keys: &[&str]| -> Map<String, Value> {
        keys.iter().filter_map(|&key| Some((key.to_owned(), from.get(key)?.clone()))).collect()
    };
    let mut metadata = pick(&live["metadata"], &["name", "namespace", "labels", "annotations", "managedFields"]);
    for value in metadata.values_mut() {
        match value {
            Value::Object(marks) => marks.retain(|key, _| !LOCAL_MARKS.iter().any(|start| key.starts_with(start))),
            Value::Array(managers) => managers.retain(|manager| {
                let is_kubernetes = matches!(
                    text(manager, "/manager"),
                    "kube-controller-manager" | "kube-scheduler" | "kubelite" | "k3s"
                );
                manager["subresource"].is_null() && !is_kubernetes && !text(manager, "/manager").starts_with("runbook-")
            }),
            _ => {}
        }
    }
    metadata.retain(|_, value| *value != json!({}) && *value != json!([]));
    let mut manifest = json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata });
    for (key, value) in pick(live, fields) {
        manifest[key] = value;
    }
    manifest
}

/// Moves a manifest to NAMESPACE/NAME.
pub(super) fn relocate(manifest: &mut Value, to: &str) {
    const RELEASE_NAMESPACE: &str = "meta.helm.sh/release-namespace";
    if key(manifest) == to {
        return;
    }
    let (namespace, name) = split(to);
    if annotation(manifest, RELEASE_NAMESPACE) == Some(text(manifest, "/metadata/namespace")) {
        manifest["metadata"]["annotations"][RELEASE_NAMESPACE] = json!(namespace);
    }
    remove(manifest, "/metadata/annotations", &[LAST_APPLIED]);
    manifest["metadata"]["namespace"] = json!(namespace);
    manifest["metadata"]["name"] = json!(name);
}
