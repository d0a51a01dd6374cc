//! The managers that own the fields of a Kubernetes object, as `metadata.managedFields` records them.
//!
//! The API server gives a field to whoever writes it last, and then refuses the server-side apply of its former
//! manager. So a patch returns its fields to their managers at once, and a recreated object gets its former managers.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

/// True if runbook writes under this manager's name, in any step or undo.
pub fn is_ours(manager: &str) -> bool {
    manager == "runbook" || manager.starts_with("runbook-")
}

/// The keys that lead to a field in `fieldsV1`, such as `f:spec` and `f:replicas`.
type FieldPath = Vec<String>;

/// Identifies an entry of `managedFields`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ManagerKey {
    name: String,
    is_apply: bool,
    subresource: String,
    /// Empty for an apply, which has one entry for all versions.
    version: String,
}

#[derive(Debug, Clone)]
struct Managed {
    /// The entry as the API server wrote it.
    entry: Value,
    fields: BTreeSet<FieldPath>,
}

/// The managers of an object, with their fields.
#[derive(Debug, Clone, Default)]
pub struct FieldOwners(BTreeMap<ManagerKey, Managed>);

impl FieldOwners {
    /// Reads the managers of an object, a manifest or a merge patch. Returns `None` if it has no `managedFields`.
    pub fn of(object: &Value) -> Option<Self> {
        let entries = object.pointer("/metadata/managedFields")?.as_array()?;
        let owners = entries.iter().filter(|entry| entry["fieldsV1"].is_object()).map(|entry| {
            let text = |key: &str| entry[key].as_str().unwrap_or_default().to_owned();
            let is_apply = entry["operation"] == "Apply";
            let version = if is_apply { String::new() } else { text("apiVersion") };
            let mut fields = BTreeSet::new();
            flatten(&entry["fieldsV1"], &mut Vec::new(), &mut fields);
            let key = ManagerKey { name: text("manager"), is_apply, subresource: text("subresource"), version };
            (key, Managed { entry: entry.clone(), fields })
        });
        Some(Self(owners.collect()))
    }

    /// Takes a field from all managers, as a write to it does.
    #[must_use]
    pub fn without(mut self, path: &[&str]) -> Self {
        self.0.values_mut().for_each(|managed| managed.fields.retain(|field| field != path));
        self
    }

    /// Reverts the effect of a write on the managers: the write turned `wanted` into `left`. Fields that others have
    /// gained or lost since stay as they are, and runbook's patches keep no fields.
    ///
    /// Returns the value for `managedFields`, or `None` if they are right already.
    pub fn restored_managers(&self, wanted: &Self, left: &Self) -> Option<Value> {
        let mut result = self.clone();
        for (key, managed) in &mut result.0 {
            let gained = |field: &FieldPath| left.has(key, field) && !wanted.has(key, field);
            managed.fields.retain(|field| !gained(field));
        }
        for (key, managed) in &wanted.0 {
            let lost = managed.fields.iter().filter(|field| !left.has(key, field)).cloned();
            let empty = || Managed { entry: managed.entry.clone(), fields: BTreeSet::new() };
            result.0.entry(key.clone()).or_insert_with(empty).fields.extend(lost);
        }
        result.0.retain(|key, _| key.is_apply || !is_ours(&key.name));
        (!result.owned().eq(self.owned())).then(|| result.to_json())
    }

    /// Returns the `managedFields` for a manifest that creates the object again, unless it had no managers.
    pub fn for_a_new_object(&self) -> Option<Value> {
        Self::default().restored_managers(self, &Self::default())
    }

    fn has(&self, key: &ManagerKey, field: &FieldPath) -> bool {
        self.0.get(key).is_some_and(|managed| managed.fields.contains(field))
    }

    fn owned(&self) -> impl Iterator<Item = (&ManagerKey, &FieldPath)> {
        self.0.iter().flat_map(|(key, managed)| managed.fields.iter().map(move |field| (key, field)))
    }

    fn to_json(&self) -> Value {
        let entries = self.0.values().filter(|managed| !managed.fields.is_empty()).map(|managed| {
            let mut entry = managed.entry.clone();
            entry["fieldsV1"] = tree(&managed.fields);
            entry
        });
        let entries: Vec<Value> = entries.collect();
        // The API server ignores an empty list. One empty entry clears it.
        if entries.is_empty() { json!([{}]) } else { Value::Array(entries) }
    }
}

/// Collects the fields of a `fieldsV1` tree: its leaves, and the nodes that have a `.`.
fn flatten(node: &Value, path: &mut FieldPath, fields: &mut BTreeSet<FieldPath>) {
    let Some(children) = node.as_object() else { return };
    if !path.is_empty() && (children.is_empty() || children.contains_key(".")) {
        fields.insert(path.clone());
    }
    for (key, child) in children.iter().filter(|(key, _)| *key != ".") {
        path.push(key.clone());
        flatten(child, path, fields);
        path.pop();
    }
}

fn tree(fields: &BTreeSet<FieldPath>) -> Value {
    let mut root = Value::Object(Map::new());
    // In reverse order, the fields below a field come before it.
    for field in fields.iter().rev() {
        let node = field.iter().fold(&mut root, |node, key| &mut node[key]);
        match node {
            Value::Object(children) => drop(children.insert(".".to_owned(), json!({}))),
            _ => *node = json!({}),
        }
    }
    root
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn entry(manager: &str, operation: &str, fields: &Value) -> Value {
        json!({"manager": manager, "operation": operation, "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields})
    }

    fn owners(entries: &[&Value]) -> FieldOwners {
        FieldOwners::of(&json!({"metadata": {"managedFields": entries}})).unwrap()
    }

    #[test]
    fn a_patched_field_goes_back_and_later_changes_of_others_stay() {
        let all = json!({"f:spec": {"f:replicas": {}, "f:ports": {"k:{\"port\":80}": {".": {}, "f:name": {}}}}});
        let rest = json!({"f:spec": {"f:ports": {"k:{\"port\":80}": {".": {}, "f:name": {}}}}});
        let (helm, robbed) = (entry("helm", "Apply", &all), entry("helm", "Apply", &rest));
        let ours = entry("runbook-s", "Update", &json!({"f:spec": {"f:replicas": {}}}));
        let later = entry("kubectl", "Update", &json!({"f:spec": {"f:paused": {}}}));
        let (wanted, left) = (owners(&[&helm]), owners(&[&robbed, &ours]));
        assert_eq!(owners(&[&robbed, &ours, &later]).restored_managers(&wanted, &left), Some(json!([helm, later])));
        assert_eq!(owners(&[&helm, &later]).restored_managers(&wanted, &left), None);
    }

    #[test]
    fn a_manager_that_lost_its_last_field_comes_back() {
        let field = json!({"f:data": {"f:a": {}}});
        let (flux, ours) = (entry("flux", "Apply", &field), entry("runbook-s", "Apply", &field));
        assert_eq!(owners(&[&ours]).restored_managers(&owners(&[&flux]), &owners(&[&ours])), Some(json!([flux])));
    }

    #[test]
    fn patches_keep_nothing_and_applies_keep_theirs() {
        let field = json!({"f:data": {"f:a": {}}});
        let (patched, applied) = (entry("runbook-old", "Update", &field), entry("runbook-s", "Apply", &field));
        let both = owners(&[&patched, &applied]);
        assert_eq!(both.restored_managers(&both, &both), Some(json!([applied])));
        let nobody = FieldOwners::default();
        assert_eq!(owners(&[&patched]).restored_managers(&nobody, &nobody), Some(json!([{}])));
        assert!(!is_ours("runbooks") && !is_ours("helm"));
    }
}
