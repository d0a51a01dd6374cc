//! The planned state of Kubernetes objects.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Certainty, Overlay, OverlayRead, Sequenced, unknown, unknown_error};
use crate::call::{
    Answer, CallError, Condition, KubeRead, KubeWrite, ObjectRef, PatchType, Prior, ReadOp, Response, Selector, Target,
};
use crate::delta::PLANNED;
use crate::facet::{self, Facet};

/// The kinds that own pods and name them after themselves.
const WORKLOADS: [&str; 7] =
    ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob"];

/// The kind, group, namespace and name of an object. The API version is left out, since all versions are one object.
pub(super) type ObjectKey = (String, String, Option<String>, String);

/// The state of an object after all planned changes.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct PlannedObject {
    /// The object. `None` if it is deleted.
    value: Option<Value>,
    /// True if `value` is the complete object. Otherwise the object has these fields and perhaps others.
    is_whole: bool,
}

impl Overlay {
    fn object(&self, target: &Target, object: &ObjectRef) -> Option<&Sequenced<PlannedObject>> {
        self.objects.get(&(target.clone(), key(object)))
    }

    /// Returns the step that must run before a pod's contents are known, because it changes the pod or its owner.
    pub(super) fn step_altering_pod(&self, target: &Target, pod: &ObjectRef) -> Option<&str> {
        if let Some(step) = self.altering_step(&[Facet::pod(target, pod), Facet::object(target, pod)], 0) {
            return Some(step);
        }
        let belongs = |(on, (kind, _, namespace, name)): &(Target, ObjectKey)| {
            let is_owner = WORKLOADS.contains(&kind.as_str())
                && pod.name.strip_prefix(name.as_str()).is_some_and(|rest| rest.starts_with('-'));
            on == target && *namespace == pod.namespace && (is_owner || (kind == "Pod" && *name == pod.name))
        };
        self.objects.keys().any(belongs).then(|| self.pending_step(target))
    }

    pub(super) fn read_object(&self, target: &Target, read: &KubeRead) -> OverlayRead {
        let reads = facet::reads(target, &ReadOp::Kube(read.clone()));
        let (KubeRead::Get { object } | KubeRead::Wait { object, .. }) = read else {
            if let Some(step) = self.altering_step(&reads, 0) {
                return unknown(step);
            }
            return match read {
                KubeRead::List { .. } => OverlayRead::Merge,
                KubeRead::WaitNone { .. } if self.objects.keys().any(|(t, _)| t == target) => {
                    unknown(self.pending_step(target))
                }
                _ => OverlayRead::Through,
            };
        };

        let planned = self.object(target, object);
        if let Some(step) = self.altering_step(&reads, planned.map_or(0, |planned| planned.seq)) {
            return unknown(step);
        }

        let planned = planned.map(|planned| &planned.item);
        match (read, planned) {
            (KubeRead::Get { .. }, Some(PlannedObject { value, is_whole: true })) => {
                OverlayRead::Answer(Ok(Answer::Object(value.clone())))
            }
            (KubeRead::Get { .. }, None) if self.pending_namespace(target, object.namespace.as_deref()) => {
                OverlayRead::Answer(Ok(Answer::Object(None)))
            }
            (KubeRead::Wait { condition, .. }, Some(PlannedObject { value, .. })) => match (value, condition) {
                (Some(_), Condition::Exists) | (None, Condition::Absent) => OverlayRead::Answer(Ok(Answer::Unit)),
                (Some(value), Condition::Equals(pointer, wanted)) if value.pointer(pointer) == Some(wanted) => {
                    OverlayRead::Answer(Ok(Answer::Unit))
                }
                _ => unknown(self.pending_step(target)),
            },
            (_, Some(_)) => unknown(self.pending_step(target)),
            (_, None) => OverlayRead::Through,
        }
    }

    pub(super) fn merge_objects(&self, target: &Target, selector: &Selector, objects: Vec<Value>) -> Response {
        let planned = self.objects.iter().filter(|((t, key), _)| {
            t == target
                && key.0 == selector.kind.kind
                && key.1 == selector.kind.group
                && (selector.namespace.is_none() || key.2 == selector.namespace)
        });

        let mut merged: BTreeMap<ObjectKey, Value> =
            objects.into_iter().filter_map(|object| ObjectRef::of(&object).ok().map(|r| (key(&r), object))).collect();
        for ((_, key), Sequenced { item: PlannedObject { value, is_whole }, .. }) in planned {
            let selects = selector.labels.is_some() || selector.fields.is_some();
            match value {
                // Only the API server can tell whether a new object matches the selectors.
                Some(_) if !is_whole || (selects && !merged.contains_key(key)) => {
                    return Err(unknown_error(self.pending_step(target)));
                }
                Some(object) => {
                    merged.insert(key.clone(), object.clone());
                }
                None => {
                    merged.remove(key);
                }
            }
        }
        Ok(Answer::Objects(merged.into_values().collect()))
    }

    /// True if the namespace exists only in the plan.
    fn pending_namespace(&self, target: &Target, namespace: Option<&str>) -> bool {
        namespace.is_some_and(|name| {
            let key = ("Namespace".to_owned(), String::new(), None, name.to_owned());
            // A live namespace that was only altered doesn't have the mark.
            let planned = self.objects.get(&(target.clone(), key)).and_then(|planned| planned.item.value.as_ref());
            planned.is_some_and(|value| value.get(PLANNED).is_some())
        })
    }

    pub(super) fn kube_prior(&self, target: &Target, op: &KubeWrite) -> Option<Result<Prior, CallError>> {
        let object = match op {
            KubeWrite::Apply { manifest, .. } => match ObjectRef::of(manifest) {
                Ok(object) => object,
                Err(error) => return Some(Err(error.into())),
            },
            KubeWrite::Patch { object, .. } | KubeWrite::Delete { object, .. } | KubeWrite::Scale { object, .. } => {
                object.clone()
            }
            KubeWrite::Exec { pod, done_when: None, .. } | KubeWrite::Evict { pod, .. } => {
                return self.step_altering_pod(target, pod).map(|_| Ok(Prior::None));
            }
            KubeWrite::Exec { pod, .. } | KubeWrite::CopyIn { pod, .. } | KubeWrite::PutBack { pod, .. } => {
                return self.step_altering_pod(target, pod).map(|step| Err(unknown_error(step)));
            }
        };

        let planned = self.object(target, &object);
        let since = planned.map_or(0, |planned| planned.seq);
        if let Some(step) = self.altering_step(&[Facet::object(target, &object)], since) {
            return Some(Err(unknown_error(step)));
        }

        let (live, is_whole) = match planned.map(|planned| &planned.item) {
            Some(PlannedObject { value, is_whole }) => (value.clone(), *is_whole),
            None if self.pending_namespace(target, object.namespace.as_deref()) => (None, true),
            None => return None,
        };
        let would = match (op, live.clone()) {
            (KubeWrite::Apply { manifest, .. }, None) => Some(planned_object(manifest)),
            (KubeWrite::Apply { manifest, .. }, Some(mut live)) => {
                merge_patch(&mut live, manifest);
                Some(live)
            }
            (KubeWrite::Delete { .. }, _) => None,
            (_, None) => return Some(Err(CallError::NotFound(object.to_string()))),
            (KubeWrite::Scale { replicas, .. }, Some(mut live)) => {
                live["spec"]["replicas"] = Value::from(*replicas);
                Some(live)
            }
            (KubeWrite::Patch { patch, patch_type: PatchType::Merge | PatchType::Strategic, .. }, Some(mut live)) => {
                merge_patch(&mut live, patch);
                Some(live)
            }
            (KubeWrite::Patch { patch_type: PatchType::JsonPatch, .. }, Some(_)) => {
                return Some(Err(unknown_error(self.pending_step(target))));
            }
            (
                KubeWrite::Evict { .. } | KubeWrite::Exec { .. } | KubeWrite::CopyIn { .. } | KubeWrite::PutBack { .. },
                Some(live),
            ) => Some(live),
        };

        // For a partly known object, only a deletion or a write that changes nothing can be predicted. An unforced
        // apply may also conflict with fields that another step applied, which only the API server can tell.
        let may_clash = matches!(op, KubeWrite::Apply { force: false, .. }) && live.is_some();
        if (!is_whole || may_clash) && would.is_some() && would != live {
            return Some(Err(unknown_error(self.pending_step(target))));
        }
        Some(Ok(Prior::Object { live, would }))
    }

    pub(super) fn record_object(
        &mut self,
        target: &Target,
        op: &KubeWrite,
        prior: &Prior,
        certainty: Certainty,
        step: &str,
    ) {
        let object = match op {
            KubeWrite::Apply { manifest, .. } => match ObjectRef::of(manifest) {
                Ok(object) => object,
                Err(_) => return,
            },
            KubeWrite::Patch { object, .. } | KubeWrite::Delete { object, .. } | KubeWrite::Scale { object, .. } => {
                object.clone()
            }
            KubeWrite::Evict { pod, .. } => pod.clone(),
            KubeWrite::Exec { pod, .. } | KubeWrite::CopyIn { pod, .. } | KubeWrite::PutBack { pod, .. } => {
                self.mark_dirty(Facet::part(target, "objects"), step);
                return self.alter(Facet::pod(target, pod), step);
            }
        };

        self.mark_dirty(Facet::object(target, &object), step);
        let (value, is_whole) = match (op, prior, certainty) {
            (_, _, Certainty::Perhaps) => return self.alter(Facet::object(target, &object), step),
            (KubeWrite::Delete { .. } | KubeWrite::Evict { .. }, ..) => (None, true),
            (KubeWrite::Apply { manifest, .. }, _, Certainty::IfNeeded) => (Some(manifest.clone()), false),
            (_, _, Certainty::IfNeeded) => return self.alter(Facet::object(target, &object), step),
            (KubeWrite::Apply { .. }, Prior::Object { live: Some(_), would: Some(would) }, _) => {
                (Some(would.clone()), true)
            }
            (KubeWrite::Apply { .. }, Prior::Object { live: None, would: Some(would) }, _) => {
                (Some(planned_object(would)), true)
            }
            (KubeWrite::Apply { manifest, .. }, ..) => (Some(planned_object(manifest)), true),
            (_, Prior::Object { would, .. }, _) => (would.clone(), true),
            _ => return,
        };
        let seq = self.next_seq();
        self.objects.insert((target.clone(), key(&object)), Sequenced { seq, item: PlannedObject { value, is_whole } });
    }
}

/// Marks an object as existing only in the plan.
fn planned_object(manifest: &Value) -> Value {
    let mut object = manifest.clone();
    if let Some(map) = object.as_object_mut() {
        map.insert(PLANNED.to_owned(), Value::Bool(true));
    }
    object
}

fn key(object: &ObjectRef) -> ObjectKey {
    (object.kind.kind.clone(), object.kind.group.clone(), object.namespace.clone(), object.name.clone())
}

/// Applies a JSON merge patch (RFC 7386).
fn merge_patch(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = Value::Object(serde_json::Map::new());
    }
    if let Some(map) = target.as_object_mut() {
        for (key, value) in patch {
            if value.is_null() {
                map.remove(key);
            } else {
                merge_patch(map.entry(key.clone()).or_insert(Value::Null), value);
            }
        }
    }
}
