//! Simulates writes to objects. Each is atomic. A dry run is a write to a copy of the cluster.

use std::collections::BTreeSet;

use runbook_model::call::{CallError, ObjectRef, PatchType};
use runbook_model::delta::comparable;
use runbook_model::ownership::is_ours;
use serde_json::{Value, json};

use super::{Cluster, Object, key, merge, namespace_key};

/// A patch and its target.
pub(crate) struct Patch<'a> {
    pub(crate) object: &'a ObjectRef,
    pub(crate) kind: PatchType,
    pub(crate) body: &'a Value,
    pub(crate) subresource: Option<&'a str>,
}

impl Cluster {
    /// Makes a server-side apply, and returns the resulting object.
    pub(crate) fn apply(&mut self, manifest: &Value, force: bool, manager: &str) -> Result<Value, CallError> {
        let name = ObjectRef::of(manifest)?;
        self.check(&name)?;
        let fields = merge::leaves(manifest);
        let Some(object) = self.objects.get(&key(&name)).cloned() else {
            return self.create(&name, manifest.clone(), manager, fields);
        };

        let Object { mut live, mut owners } = object;
        let before = live.clone();
        let mut conflicts = BTreeSet::new();
        for path in fields.iter().filter(|path| merge::at(&live, path) != merge::at(manifest, path)) {
            for (other, theirs) in owners.iter_mut().filter(|(other, _)| *other != manager) {
                if theirs.contains(path) {
                    if !is_ours(other) {
                        conflicts.insert(format!("{} (managed by {other})", path.join(".")));
                    }
                    theirs.remove(path);
                }
            }
        }

        if !force && !conflicts.is_empty() {
            let list: Vec<String> = conflicts.into_iter().collect();
            return Err(CallError::Conflict(format!("apply {name}: others manage {}", list.join(", "))));
        }
        merge::apply(&mut live, manifest);

        // Remove the fields that this manager applied earlier and now leaves out, unless others manage them too.
        let ours = owners.insert(manager.to_owned(), fields.clone()).unwrap_or_default();
        let mut dropped: Vec<&Vec<String>> = ours.difference(&fields).collect();
        dropped.retain(|path| !owners.iter().any(|(other, theirs)| other != manager && theirs.contains(*path)));
        dropped.iter().for_each(|path| merge::remove_path(&mut live, path));
        self.store(&name, Object { live, owners }, &before)
    }

    fn create(
        &mut self,
        name: &ObjectRef,
        manifest: Value,
        manager: &str,
        fields: BTreeSet<Vec<String>>,
    ) -> Result<Value, CallError> {
        if let Some(namespace) = &name.namespace
            && !self.objects.contains_key(&namespace_key(namespace))
        {
            return Err(CallError::NotFound(format!("create {name}: there is no namespace {namespace}")));
        }
        let live = self.with_server_metadata(manifest);
        let object = Object { live, owners: [(manager.to_owned(), fields)].into() };
        let object = with_managers(object);
        let live = object.live.clone();
        self.objects.insert(key(name), object);
        self.reconcile();
        Ok(live)
    }

    /// Stores a written object, with a new resource version if it changed. Returns it as the response has it, before
    /// the controllers run.
    fn store(&mut self, name: &ObjectRef, mut object: Object, before: &Value) -> Result<Value, CallError> {
        // Empty annotations and labels are the same as none.
        if let Some(metadata) = object.live["metadata"].as_object_mut() {
            metadata.retain(|name, value| !(matches!(name.as_str(), "annotations" | "labels") && *value == json!({})));
        }
        if comparable(&object.live) != comparable(before) || object.live["status"] != before["status"] {
            object.live["metadata"]["resourceVersion"] = json!(self.next().to_string());
        }
        if object.live["spec"] != before["spec"] {
            let generation = before["metadata"]["generation"].as_u64().unwrap_or(0) + 1;
            object.live["metadata"]["generation"] = json!(generation);
        }
        let object = with_managers(object);
        let live = object.live.clone();
        self.objects.insert(key(name), object);
        self.reconcile();
        Ok(live)
    }

    /// Patches an object or its subresource, and returns the result.
    pub(crate) fn patch(&mut self, patch: &Patch, manager: &str) -> Result<Value, CallError> {
        let name = patch.object;
        self.check(name)?;
        let Some(Object { mut live, mut owners }) = self.objects.get(&key(name)).cloned() else {
            return Err(CallError::NotFound(format!("patch {name}: it is not there")));
        };

        let before = live.clone();
        let wanted = patch.body.pointer("/metadata/resourceVersion");
        if wanted.is_some_and(|wanted| *wanted != before["metadata"]["resourceVersion"]) {
            return Err(CallError::Conflict(format!("patch {name}: it was changed meanwhile")));
        }

        match patch.kind {
            PatchType::Merge => merge::merge(&mut live, patch.body),
            PatchType::Strategic => merge::apply(&mut live, patch.body),
            PatchType::JsonPatch => merge::json_patch(&mut live, patch.body)?,
        }

        // Only the server can set these fields.
        for field in ["uid", "resourceVersion", "creationTimestamp", "generation", "managedFields"] {
            live["metadata"][field] = before["metadata"][field].clone();
        }
        match patch.subresource {
            None => live["status"] = before["status"].clone(),
            Some("status") => {
                let status = live["status"].clone();
                live = before.clone();
                live["status"] = status;
            }
            Some(_) => {}
        }

        if live["status"].is_null()
            && let Some(map) = live.as_object_mut()
        {
            map.remove("status");
        }

        // runbook hands the fields of its patches back, so only other managers take them over.
        if !is_ours(manager) {
            let changed =
                merge::leaves(&live).into_iter().filter(|path| merge::at(&live, path) != merge::at(&before, path));
            let changed: BTreeSet<Vec<String>> = changed.collect();
            owners.values_mut().for_each(|theirs| theirs.retain(|path| !changed.contains(path)));
            owners.entry(manager.to_owned()).or_default().extend(changed);
        }

        let after = self.store(name, Object { live, owners }, &before)?;
        Ok(match patch.subresource {
            Some("scale") => scale_of(&after),
            _ => after,
        })
    }

    /// Deletes an object, but only if it has the given UID. Returns true if it existed.
    pub(crate) fn delete(&mut self, name: &ObjectRef, uid: Option<&str>, orphan: bool) -> Result<bool, CallError> {
        self.check(name)?;
        let Some(object) = self.objects.get_mut(&key(name)) else { return Ok(false) };
        if let Some(uid) = uid.filter(|uid| object.live["metadata"]["uid"] != **uid) {
            return Err(CallError::Conflict(format!("delete {name}: it is another object than {uid}")));
        }
        if object.live["metadata"]["deletionTimestamp"].is_null() {
            object.live["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:01Z");
        }
        if orphan {
            let owner = object.live["metadata"]["uid"].clone();
            self.objects.values_mut().for_each(|other| disown(&mut other.live, &owner));
        }
        self.reconcile();
        Ok(true)
    }
}

/// Returns the `Scale` of a workload.
pub(crate) fn scale_of(workload: &Value) -> Value {
    json!({"kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": workload["metadata"],
        "spec": {"replicas": workload["spec"]["replicas"]}})
}

fn disown(object: &mut Value, owner: &Value) {
    if let Some(owners) = object["metadata"].get_mut("ownerReferences").and_then(Value::as_array_mut) {
        owners.retain(|reference| reference["uid"] != *owner);
    }
}

pub(super) fn with_managers(mut object: Object) -> Object {
    let managers = object.owners.iter().filter(|(_, fields)| !fields.is_empty());
    object.live["metadata"]["managedFields"] =
        managers.map(|(manager, _)| json!({"manager": manager, "operation": "Apply"})).collect();
    object
}
