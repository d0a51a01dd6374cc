//! Computes the undo of a change in a cluster, from the object's state before the change and now.
//!
//! Only the fields that the change altered are restored, and only if they are still as the change left them. Changes by
//! others to the rest of the object stay. If that can't be determined or done, a [`Conflict`] says why.

use serde_json::{Value, json};

use crate::call::{
    Condition, DeleteOptions, FilePrior, KubeRead, KubeWrite, ObjectRef, PatchType, PodUndo, Prior, SourceRef,
};
use crate::delta::{comparable, comparable_part};
use crate::grant::holds_data;
use crate::ownership::FieldOwners;

mod fields;

pub use fields::{Field, shows_write};
use fields::{differences, project, reverting_patch, shape};

/// The time in milliseconds that a recreated pod may take to start. Its image may have to be pulled again.
const POD_START_TIMEOUT_MS: u32 = 5 * 60 * 1000;

/// The reason why a change in a cluster can't be undone.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Conflict {
    /// Somebody else has changed fields that the change had set.
    #[error(
        "{object}: others changed it since: {}; set it as it should be, then tell that this is done",
        join_fields(.fields)
    )]
    Fields {
        /// The object that has the fields.
        object: Box<ObjectRef>,
        /// The fields that differ.
        fields: Vec<Field>,
    },
    /// The altered object was deleted.
    #[error("{0}: it is not there any more, so its fields cannot be put back")]
    Gone(ObjectRef),
    /// The deleted object is still terminating.
    #[error("{0}: it is still being deleted; wait until it is gone, then undo again")]
    Terminating(ObjectRef),
    /// Another object has taken the name of the deleted one.
    #[error("{object}: another one is there by now, with the UID {uid}; delete it, or keep it instead of the old one")]
    Replaced {
        /// The deleted object.
        object: Box<ObjectRef>,
        /// The UID of the new object.
        uid: String,
    },
    /// The change can't be undone. The string says why.
    #[error("it cannot be undone: {0}")]
    Irreversible(String),
    /// Only a person can undo the change, with these instructions.
    #[error("only a person can undo it: {0}")]
    ByHand(String),
    /// The journal doesn't have the state before the change.
    #[error("{0}: what was there before was not recorded")]
    Unrecorded(String),
}

fn join_fields(fields: &[Field]) -> String {
    fields.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// Returns the writes that undo a change. The list is empty if nothing is left to undo.
///
/// `prior` is the recorded state before the change, with the values of secrets filled in. `current` is the object as it
/// is now, in the same form as in a prior, or `None` if it doesn't exist. Programs and files in pods ignore `current`.
///
/// # Errors
///
/// The change can't be undone, or not yet.
pub fn inverse_writes(op: &KubeWrite, prior: &Prior, current: Option<&Value>) -> Result<Vec<KubeWrite>, Conflict> {
    match op {
        KubeWrite::Apply { manifest, .. } => {
            let object = ObjectRef::of(manifest).map_err(|error| Conflict::Unrecorded(error.to_string()))?;
            match recorded_objects(prior, &object)? {
                (None, would) => undo_creation(&object, manifest, would, current),
                (Some(live), would) => {
                    let mut writes = undo_update(&object, None, live, would, current)?;
                    // A forced apply has taken fields from their managers.
                    if let ([KubeWrite::Patch { patch, .. }], Some(managers)) =
                        (writes.as_mut_slice(), former_managers(live, would, current))
                    {
                        patch["metadata"]["managedFields"] = managers;
                    }
                    Ok(writes)
                }
            }
        }
        KubeWrite::Patch { object, subresource, .. } => match recorded_objects(prior, object)? {
            (None, _) => Err(Conflict::Unrecorded(object.to_string())),
            (Some(live), would) => undo_update(object, subresource.as_ref(), live, would, current),
        },
        KubeWrite::Scale { object, .. } => match recorded_objects(prior, object)? {
            (None, _) => Err(Conflict::Unrecorded(object.to_string())),
            (Some(live), would) => undo_scale(object, live, would, current),
        },
        KubeWrite::Delete { object, .. } | KubeWrite::Evict { pod: object, .. } => {
            match recorded_objects(prior, object)? {
                (None, _) => Ok(Vec::new()),
                (Some(live), _) => undo_deletion(object, live, current),
            }
        }
        KubeWrite::Exec { pod, container, undo, .. } => match undo {
            PodUndo::Inverse(argv) => Ok(vec![KubeWrite::Exec {
                pod: pod.clone(),
                container: container.clone(),
                argv: argv.clone(),
                stdin: Vec::new().into(),
                done_when: None,
                undo: PodUndo::ByHand("it undid another change".to_owned()),
            }]),
            PodUndo::Harmless => Ok(Vec::new()),
            PodUndo::Irreversible(consequence) => Err(Conflict::Irreversible(consequence.clone())),
            PodUndo::ByHand(what) => Err(Conflict::ByHand(what.clone())),
        },
        KubeWrite::CopyIn { pod, container, source, path } => undo_copy(pod, container.as_ref(), source, path, prior),
        KubeWrite::PutBack { path, .. } => {
            Err(Conflict::Irreversible(format!("{path} was put back by an undo, and undos are not undone")))
        }
    }
}

/// Returns the wait that must follow the undo of this change, before earlier changes are undone. A recreated pod has to
/// be ready before anything can be undone inside it.
pub fn wait_after_undo(op: &KubeWrite, prior: &Prior) -> Option<KubeRead> {
    let (
        KubeWrite::Delete { object, .. } | KubeWrite::Evict { pod: object, .. },
        Prior::Object { live: Some(live), .. },
    ) = (op, prior)
    else {
        return None;
    };

    let conditions = live.pointer("/status/conditions").and_then(Value::as_array);
    let is_ready = |c: &Value| c["type"] == "Ready" && c["status"] == "True";
    let ran = live["kind"] == "Pod" && !has_controller(live) && conditions.into_iter().flatten().any(is_ready);
    ran.then(|| KubeRead::Wait {
        object: object.clone(),
        condition: Condition::Status("Ready".to_owned(), "True".to_owned()),
        timeout_ms: POD_START_TIMEOUT_MS,
    })
}

fn recorded_objects<'a>(
    prior: &'a Prior,
    object: &ObjectRef,
) -> Result<(Option<&'a Value>, Option<&'a Value>), Conflict> {
    match prior {
        Prior::Object { live, would } => Ok((live.as_ref(), would.as_ref())),
        Prior::None | Prior::DoneWhen(_) | Prior::Process { .. } | Prior::File(_) | Prior::PodFile { .. } => {
            Err(Conflict::Unrecorded(object.to_string()))
        }
    }
}

/// Undoes the creation of an object by deleting it, if the fields that the run set are unchanged.
fn undo_creation(
    object: &ObjectRef,
    manifest: &Value,
    would: Option<&Value>,
    current: Option<&Value>,
) -> Result<Vec<KubeWrite>, Conflict> {
    let Some(current) = current.filter(|current| !is_terminating(current)) else { return Ok(Vec::new()) };
    let Some(would) = would else { return Err(Conflict::Unrecorded(object.to_string())) };
    // Only the manifest's fields are compared. Those that the server fills in, such as ports and the names of token
    // volumes, differ in each dry run.
    let shape = shape(manifest);
    let mut fields = Vec::new();
    differences(&project(&shape, would), &project(&shape, current), "", &mut fields);
    if !fields.is_empty() {
        return Err(fields_conflict(object, fields));
    }
    let options = DeleteOptions { uid: text(current, "/metadata/uid").map(str::to_owned), ..DeleteOptions::default() };
    Ok(vec![KubeWrite::Delete { object: object.clone(), options }])
}

/// Undoes an apply or patch of an existing object by restoring the fields that it altered.
fn undo_update(
    object: &ObjectRef,
    subresource: Option<&String>,
    live: &Value,
    would: Option<&Value>,
    current: Option<&Value>,
) -> Result<Vec<KubeWrite>, Conflict> {
    let Some(would) = would else { return Err(Conflict::Unrecorded(object.to_string())) };
    let Some(current) = current else { return Err(gone_conflict(object, would)) };
    let mut fields = Vec::new();
    let part = |object| comparable_part(object, subresource.map(String::as_str));
    let (before, left, now) = (part(live), part(would), part(current));
    let patch = reverting_patch(Some(&before), Some(&left), Some(&now), "", &mut fields);
    if !fields.is_empty() {
        return Err(fields_conflict(object, fields));
    }

    let Some(mut patch) = patch.filter(Value::is_object) else { return Ok(Vec::new()) };
    refuse_references(object, &patch)?;
    refuse_loss(object, &patch, current)?;
    if let Some(version) = current.pointer("/metadata/resourceVersion") {
        // With this precondition, a change between our read and the patch is a conflict.
        patch["metadata"]["resourceVersion"] = version.clone();
    }
    let subresource = subresource.cloned();
    Ok(vec![KubeWrite::Patch { object: object.clone(), patch_type: PatchType::Merge, patch, subresource }])
}

/// Returns the `managedFields` that revert what a change did to them, unless it did nothing.
fn former_managers(live: &Value, would: Option<&Value>, current: Option<&Value>) -> Option<Value> {
    FieldOwners::of(current?)?.restored_managers(&FieldOwners::of(live)?, &FieldOwners::of(would?)?)
}

fn undo_scale(
    object: &ObjectRef,
    live: &Value,
    would: Option<&Value>,
    current: Option<&Value>,
) -> Result<Vec<KubeWrite>, Conflict> {
    const REPLICAS: &str = "/spec/replicas";
    let before = live.pointer(REPLICAS).and_then(Value::as_u64).and_then(|number| u32::try_from(number).ok());
    let left = would.and_then(|would| would.pointer(REPLICAS));
    let (Some(before), Some(left)) = (before, left) else { return Err(Conflict::Unrecorded(object.to_string())) };
    let Some(current) = current else { return Err(Conflict::Gone(object.clone())) };
    match current.pointer(REPLICAS) {
        Some(now) if *now == json!(before) => Ok(Vec::new()),
        Some(now) if now == left => Ok(vec![KubeWrite::Scale { object: object.clone(), replicas: before }]),
        now => {
            let field =
                Field { pointer: REPLICAS.to_owned(), left: Some(left.clone()), now: now.cloned(), hidden: false };
            Err(Conflict::Fields { object: Box::new(object.clone()), fields: vec![field] })
        }
    }
}

/// Undoes a deletion by recreating the object, unless a controller does that or data were lost with it.
fn undo_deletion(object: &ObjectRef, live: &Value, current: Option<&Value>) -> Result<Vec<KubeWrite>, Conflict> {
    if has_controller(live) {
        return Ok(Vec::new());
    }
    if has_finished(live) && current.is_none() {
        return Err(Conflict::Irreversible(format!("{object} had ended, and would run again if it were made again")));
    }

    let mut manifest = manifest_of(live);
    let uid = |object: &Value| text(object, "/metadata/uid").map(str::to_owned);
    match current {
        Some(current) if uid(current) == uid(live) && is_terminating(current) => {
            Err(Conflict::Terminating(object.clone()))
        }
        // The object was never deleted, or somebody has created an equal one.
        Some(current) if uid(current) == uid(live) || manifest_of(current) == manifest => Ok(Vec::new()),
        Some(current) => Err(Conflict::Replaced {
            object: Box::new(object.clone()),
            uid: uid(current).unwrap_or_else(|| "?".to_owned()),
        }),
        None if holds_data(&object.kind) => {
            Err(Conflict::Irreversible(format!("{object} was deleted, and what it held went with it")))
        }
        None => {
            if let Some(managers) = FieldOwners::of(live).and_then(|former| former.for_a_new_object()) {
                manifest["metadata"]["managedFields"] = managers;
            }
            refuse_references(object, &manifest)?;
            Ok(vec![KubeWrite::Apply { manifest, force: true }])
        }
    }
}

fn undo_copy(
    pod: &ObjectRef,
    container: Option<&String>,
    source: &SourceRef,
    path: &str,
    prior: &Prior,
) -> Result<Vec<KubeWrite>, Conflict> {
    let before = match prior {
        Prior::DoneWhen(true) => return Ok(Vec::new()),
        Prior::PodFile { sha256: Some(sha256), .. } if *sha256 == source.sha256 => return Ok(Vec::new()),
        Prior::PodFile { content: Some(content), .. } => Some(content.clone()),
        Prior::PodFile { sha256: None, content: None } => None,
        Prior::PodFile { sha256: Some(_), content: None } => {
            let limit = FilePrior::KEEP >> 20;
            return Err(Conflict::Irreversible(format!(
                "{path} in {pod} had more than {limit} MiB before, which were not kept"
            )));
        }
        Prior::None | Prior::DoneWhen(false) | Prior::Process { .. } | Prior::File(_) | Prior::Object { .. } => {
            return Err(Conflict::Unrecorded(format!("{path} in {pod}")));
        }
    };

    Ok(vec![KubeWrite::PutBack {
        pod: pod.clone(),
        container: container.cloned(),
        path: path.to_owned(),
        before,
        left: source.sha256.clone(),
    }])
}

/// Converts a live object to a manifest that recreates it.
fn manifest_of(live: &Value) -> Value {
    let mut manifest = comparable(live);
    if let Some(metadata) = manifest.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("deletionTimestamp");
        metadata.remove("deletionGracePeriodSeconds");
        if let Some(Value::Array(finalizers)) = metadata.get_mut("finalizers") {
            // These finalizers only belong to a deletion in progress.
            finalizers.retain(|finalizer| finalizer != "foregroundDeletion" && finalizer != "orphan");
        }
    }

    match manifest["kind"].as_str() {
        Some("Pod") => {
            // The scheduler chooses the node.
            remove(&mut manifest, "/spec", "nodeName");
        }
        Some("Job") if manifest["spec"]["manualSelector"] != true => {
            // The server derives the selector and these labels from the UID, and accepts no others.
            remove(&mut manifest, "/spec", "selector");
            for label in ["controller-uid", "job-name"] {
                for labels in ["/metadata/labels", "/spec/template/metadata/labels"] {
                    remove(&mut manifest, labels, label);
                    remove(&mut manifest, labels, &format!("batch.kubernetes.io/{label}"));
                }
            }
        }
        Some(_) | None => {}
    }
    manifest
}

fn remove(object: &mut Value, pointer: &str, key: &str) {
    if let Some(map) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        map.remove(key);
    }
}

/// Refuses to restore a value that contains a reference to a secret. The host would fill in the secret, and whoever put
/// the reference there could read it.
fn refuse_references(object: &ObjectRef, value: &Value) -> Result<(), Conflict> {
    fn holds_one(value: &Value) -> bool {
        match value {
            Value::Object(map) => {
                map.contains_key("$secret") || map.contains_key("$text") || map.values().any(holds_one)
            }
            Value::Array(items) => items.iter().any(holds_one),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
        }
    }
    match holds_one(value) {
        true => Err(Conflict::ByHand(format!("{object} had a field `$secret` or `$text`, which is not written back"))),
        false => Ok(()),
    }
}

/// The field that says what happens to a PersistentVolume and its data when its PVC is deleted.
const RECLAIM_POLICY: &str = "/spec/persistentVolumeReclaimPolicy";

/// True if the object is a PersistentVolume that is deleted with its data once no PVC is bound to it.
pub(crate) fn is_deleted_when_released(volume: &Value) -> bool {
    volume["kind"] == "PersistentVolume" && text(volume, RECLAIM_POLICY).is_some_and(|policy| policy != "Retain")
}

/// Returns the conflict for an altered object that no longer exists.
fn gone_conflict(object: &ObjectRef, left: &Value) -> Conflict {
    match is_deleted_when_released(left) {
        true => Conflict::Irreversible(format!("{object} was let go, and its data with it")),
        false => Conflict::Gone(object.clone()),
    }
}

/// Refuses to restore a reclaim policy that would at once delete the data of a volume without a PVC.
fn refuse_loss(object: &ObjectRef, patch: &Value, current: &Value) -> Result<(), Conflict> {
    let is_bound = !matches!(text(current, "/status/phase"), Some("Released" | "Failed"));
    match text(patch, RECLAIM_POLICY) {
        Some(policy) if current["kind"] == "PersistentVolume" && policy != "Retain" && !is_bound => {
            Err(Conflict::Irreversible(format!(
                "no PVC holds {object} any more, and with its former reclaim policy {policy} \
                 its data would be deleted"
            )))
        }
        Some(_) | None => Ok(()),
    }
}

fn fields_conflict(object: &ObjectRef, mut fields: Vec<Field>) -> Conflict {
    let secret = object.kind.group.is_empty() && object.kind.kind == "Secret";
    fields.iter_mut().for_each(|field| field.hidden = secret);
    Conflict::Fields { object: Box::new(object.clone()), fields }
}

fn text<'a>(object: &'a Value, pointer: &str) -> Option<&'a str> {
    object.pointer(pointer).and_then(Value::as_str)
}

/// True if the object is being deleted.
fn is_terminating(object: &Value) -> bool {
    text(object, "/metadata/deletionTimestamp").is_some()
}

/// True if a controller owns the object, and so recreates it.
fn has_controller(object: &Value) -> bool {
    let owners = object.pointer("/metadata/ownerReferences").and_then(Value::as_array);
    owners.into_iter().flatten().any(|owner| owner["controller"] == true)
}

/// True if the object is a finished pod or job, which would run again if it were recreated.
fn has_finished(object: &Value) -> bool {
    match object["kind"].as_str() {
        Some("Pod") => matches!(text(object, "/status/phase"), Some("Succeeded" | "Failed")),
        Some("Job") => {
            let conditions = object.pointer("/status/conditions").and_then(Value::as_array);
            let is_end = |c: &Value| (c["type"] == "Complete" || c["type"] == "Failed") && c["status"] == "True";
            conditions.into_iter().flatten().any(is_end)
        }
        Some(_) | None => false,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
