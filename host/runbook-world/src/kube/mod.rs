//! A small simulated API server. It stores objects of any kind, with the behaviour that plugins can observe in a real
//! one.
//!
//! The server tracks UIDs, resource versions, generations, owner references, finalizers and field managers, so a
//! server-side apply conflicts where a real one would. It also simulates the controllers ([`controllers`],
//! [`workloads`], [`storage`]). It serves the built-in kinds, those of its objects, and those that a description adds.
//! Any other kind is an error, not a missing object. It has no schemas, so it neither sets defaults nor validates
//! fields.

mod controllers;
mod merge;
pub(crate) mod pods;
mod storage;
mod workloads;
pub(crate) mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use runbook_model::call::{CallError, ObjectRef, ResourceKind, Selector};
use serde_json::{Value, json};

use crate::machine::{Machine, Program};
use crate::tree::Tree;

/// The identity of an object: kind, group, namespace (empty if it has none) and name.
pub(crate) type Key = [String; 4];

/// The cluster-scoped kinds.
const CLUSTER_WIDE: [&str; 12] = [
    "Namespace",
    "Node",
    "PersistentVolume",
    "StorageClass",
    "ClusterRole",
    "ClusterRoleBinding",
    "CustomResourceDefinition",
    "PriorityClass",
    "CSIDriver",
    "CSINode",
    "VolumeAttachment",
    "IngressClass",
];

/// The group and name of each kind that every cluster serves.
const BUILT_IN_KINDS: [(&str, &str); 27] = [
    ("", "Namespace"),
    ("", "Node"),
    ("", "Pod"),
    ("", "Service"),
    ("", "ConfigMap"),
    ("", "Secret"),
    ("", "ServiceAccount"),
    ("", "Event"),
    ("", "Endpoints"),
    ("", "PersistentVolume"),
    ("", "PersistentVolumeClaim"),
    ("", "ReplicationController"),
    ("apps", "Deployment"),
    ("apps", "StatefulSet"),
    ("apps", "DaemonSet"),
    ("apps", "ReplicaSet"),
    ("batch", "Job"),
    ("batch", "CronJob"),
    ("autoscaling", "HorizontalPodAutoscaler"),
    ("policy", "PodDisruptionBudget"),
    ("storage.k8s.io", "StorageClass"),
    ("storage.k8s.io", "VolumeAttachment"),
    ("networking.k8s.io", "Ingress"),
    ("rbac.authorization.k8s.io", "Role"),
    ("rbac.authorization.k8s.io", "RoleBinding"),
    ("rbac.authorization.k8s.io", "ClusterRole"),
    ("rbac.authorization.k8s.io", "ClusterRoleBinding"),
];

/// The prefix of the UIDs that the simulation assigns.
const UID: &str = "uid-";

/// True if a string is a UID that the simulation assigned.
pub(crate) fn is_uid(text: &str) -> bool {
    text.strip_prefix(UID).is_some_and(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The field manager of the objects that exist from the start.
const INITIAL_MANAGER: &str = "somebody-else";

/// A simulated cluster.
#[derive(Clone)]
pub struct Cluster {
    /// The UID of the kube-system namespace.
    pub uid: String,
    objects: BTreeMap<Key, Object>,
    /// The source of UIDs and resource versions.
    counter: u64,
    served: BTreeSet<(String, String)>,
    /// The programs in pods. Patterns can't capture `{pod}`, because each pod has its own values.
    pub programs: Vec<Arc<dyn Program>>,
    /// The files and values of the pods that have been used, by `namespace/name`, without their volumes.
    pub pods: BTreeMap<String, Machine>,
    /// The files in volumes, which outlive the pods that mount them. The key is the volume's name, or `namespace/name`
    /// of the PVC if no volume is described.
    pub volumes: BTreeMap<String, Tree>,
    /// The gaps that the controllers met, such as the command of a job that nobody described.
    pub(crate) gaps: BTreeSet<String>,
}

/// An object and its field managers.
#[derive(Debug, Clone)]
struct Object {
    live: Value,
    owners: BTreeMap<String, BTreeSet<Vec<String>>>,
}

impl Default for Cluster {
    fn default() -> Self {
        let mut cluster = Self {
            uid: "uid-kube-system".to_owned(),
            objects: BTreeMap::new(),
            counter: 0,
            served: BUILT_IN_KINDS.iter().map(|(group, kind)| ((*group).to_owned(), (*kind).to_owned())).collect(),
            programs: Vec::new(),
            pods: BTreeMap::new(),
            volumes: BTreeMap::new(),
            gaps: BTreeSet::new(),
        };
        for name in ["default", "kube-system"] {
            let _ = cluster.add(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}));
        }
        cluster
    }
}

fn key(object: &ObjectRef) -> Key {
    let ObjectRef { kind, namespace, name } = object;
    [kind.kind.clone(), kind.group.clone(), namespace.clone().unwrap_or_default(), name.clone()]
}

impl Cluster {
    /// Adds an object that exists from the start. Its namespace is created if it is missing.
    ///
    /// # Errors
    ///
    /// Names the field that the object lacks.
    pub fn add(&mut self, object: Value) -> Result<(), String> {
        self.admit(object)?;
        self.reconcile();
        Ok(())
    }

    /// Like [`Cluster::add`], but the controllers don't run until [`Cluster::start_controllers`].
    pub(crate) fn admit(&mut self, object: Value) -> Result<(), String> {
        let name = ObjectRef::of(&object).map_err(|error| error.to_string())?;
        self.serve(&name.kind.group, &name.kind.kind);
        if let Some(namespace) = &name.namespace
            && !self.objects.contains_key(&namespace_key(namespace))
        {
            self.admit(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}))?;
        }
        let owned = merge::leaves(&object);
        let live = self.with_server_metadata(object);
        self.objects.insert(key(&name), Object { live, owners: [(INITIAL_MANAGER.to_owned(), owned)].into() });
        Ok(())
    }

    /// Runs the controllers for the first time.
    pub(crate) fn start_controllers(&mut self) {
        self.reconcile();
    }

    /// Serves a kind in addition to the built-in ones.
    pub fn serve(&mut self, group: &str, kind: &str) {
        self.served.insert((group.to_owned(), kind.to_owned()));
    }

    /// Returns all objects.
    pub(crate) fn objects(&self) -> impl Iterator<Item = (&Key, &Value)> {
        self.objects.iter().map(|(key, object)| (key, &object.live))
    }

    /// Maps each UID to a description of its object.
    pub(crate) fn names_of_uids(&self) -> BTreeMap<&str, String> {
        let named = self.objects.iter().filter_map(|([kind, _, namespace, name], object)| {
            Some((object.live["metadata"]["uid"].as_str()?, format!("the UID of {kind} {namespace}/{name}")))
        });
        named.collect()
    }

    pub(crate) fn object(&self, key: &Key) -> Option<&Value> {
        self.objects.get(key).map(|object| &object.live)
    }

    /// Replaces or removes an object, as somebody outside of the run would.
    pub(crate) fn set(&mut self, key: &Key, object: Option<Value>) {
        match object {
            Some(mut live) => {
                let version = self.next();
                live["metadata"]["resourceVersion"] = json!(version.to_string());
                let owners = self.objects.get(key).map(|object| object.owners.clone()).unwrap_or_default();
                self.objects.insert(key.clone(), Object { live, owners });
            }
            None => drop(self.objects.remove(key)),
        }
        self.reconcile();
    }

    fn next(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// Adds the metadata that the server gives a new object.
    fn with_server_metadata(&mut self, mut object: Value) -> Value {
        let number = self.next();
        let metadata = &mut object["metadata"];
        for (name, value) in [
            ("uid", json!(format!("{UID}{number}"))),
            ("resourceVersion", json!(number.to_string())),
            ("generation", json!(1)),
            ("creationTimestamp", json!("2026-01-01T00:00:00Z")),
        ] {
            if metadata[name].is_null() {
                metadata[name] = value;
            }
        }
        object
    }

    /// Checks that the kind is served, and that the reference has a namespace exactly if the kind needs one.
    fn check(&self, object: &ObjectRef) -> Result<(), CallError> {
        self.check_kind(&object.kind)?;
        let wide = CLUSTER_WIDE.contains(&object.kind.kind.as_str());
        match &object.namespace {
            Some(_) if wide => Err(CallError::Invalid(format!(
                "a {} belongs to no namespace: leave the namespace out",
                object.kind.kind
            ))),
            None if !wide => Err(CallError::Invalid(format!("{object} needs a namespace: none is assumed"))),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the default namespace for a kind. It is empty for a cluster-scoped kind.
    pub(crate) fn namespace_of(&self, kind: &str) -> &str {
        if CLUSTER_WIDE.contains(&kind) { "" } else { "default" }
    }

    pub(crate) fn check_kind(&self, kind: &ResourceKind) -> Result<(), CallError> {
        if self.served.contains(&(kind.group.clone(), kind.kind.clone())) {
            return Ok(());
        }
        Err(CallError::NotFound(format!("the cluster does not serve the kind {} of {:?}", kind.kind, kind.group)))
    }

    pub(crate) fn get(&self, object: &ObjectRef) -> Result<Option<&Value>, CallError> {
        self.check(object)?;
        Ok(self.object(&key(object)))
    }

    pub(crate) fn list(&self, selector: &Selector) -> Result<Vec<Value>, CallError> {
        self.check_kind(&selector.kind)?;
        let of_kind = self.objects.iter().filter(|([kind, group, namespace, _], _)| {
            *kind == selector.kind.kind
                && *group == selector.kind.group
                && selector.namespace.as_ref().is_none_or(|wanted| wanted == namespace)
        });
        let mut found = Vec::new();
        for (_, Object { live, .. }) in of_kind {
            if selected(live, selector)? {
                found.push(live.clone());
            }
        }
        Ok(found)
    }
}

fn namespace_key(namespace: &str) -> Key {
    ["Namespace".to_owned(), String::new(), String::new(), namespace.to_owned()]
}

/// True if an object matches the label and field selectors.
fn selected(live: &Value, selector: &Selector) -> Result<bool, CallError> {
    let labels = selector.labels.as_deref().map(terms).transpose()?.unwrap_or_default();
    let fields = selector.fields.as_deref().map(terms).transpose()?.unwrap_or_default();
    let label = |name: &str| live["metadata"]["labels"][name].as_str();
    let field = |path: &str| live.pointer(&format!("/{}", path.replace('.', "/"))).and_then(Value::as_str);
    let holds = |is: Option<&str>, (_, wanted): &(String, Term)| match wanted {
        Term::There => is.is_some(),
        Term::Is(text) => is.unwrap_or_default() == text,
        Term::IsNot(text) => is.unwrap_or_default() != text,
        Term::In(texts) => is.is_some_and(|is| texts.iter().any(|text| text == is)),
    };
    Ok(labels.iter().all(|term| holds(label(&term.0), term)) && fields.iter().all(|term| holds(field(&term.0), term)))
}

enum Term {
    There,
    Is(String),
    IsNot(String),
    In(Vec<String>),
}

/// Parses a selector such as `a=b,c!=d,e,f in (g,h)`.
fn terms(selector: &str) -> Result<Vec<(String, Term)>, CallError> {
    let mut parts = Vec::new();
    let (mut depth, mut start) = (0, 0);
    for (at, c) in selector.char_indices() {
        match c {
            '(' => depth += 1,
            ')' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(&selector[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }

    parts.push(&selector[start..]);
    let term = |part: &str| {
        let part = part.trim();
        let pair = |(name, value): (&str, &str)| (name.trim().to_owned(), value.trim().to_owned());
        if let Some((name, value)) = part.split_once("!=").map(pair) {
            return Ok((name, Term::IsNot(value)));
        }
        if let Some((name, value)) = part.split_once("==").or_else(|| part.split_once('=')).map(pair) {
            return Ok((name, Term::Is(value)));
        }
        if let Some((name, values)) = part.split_once(" in ").map(pair) {
            let values = values.trim_matches(['(', ')']).split(',').map(|value| value.trim().to_owned());
            return Ok((name, Term::In(values.collect())));
        }
        match part.contains([' ', '!']) {
            true => Err(CallError::Invalid(format!("the selector {selector:?} is not understood here"))),
            false => Ok((part.to_owned(), Term::There)),
        }
    };
    parts.into_iter().filter(|part| !part.trim().is_empty()).map(term).collect()
}

#[cfg(test)]
mod tests;
