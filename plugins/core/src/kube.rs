//! `kube-apply` and `kube-wait`.

use std::collections::HashMap;

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};
use runbook_sdk::{Condition, ResourceKind, Selector};

use crate::manifest::{documents, flatten};
use crate::{kube_kinds, sops};

/// Kinds without namespaces that need not be asked about.
const CLUSTER_WIDE: [&str; 8] = [
    "Namespace",
    "Node",
    "PersistentVolume",
    "StorageClass",
    "ClusterRole",
    "ClusterRoleBinding",
    "CustomResourceDefinition",
    "PriorityClass",
];

/// What stands under `with` of `kube-apply`.
#[derive(Input)]
#[input(one_of("manifest", "file"))]
pub(crate) struct ApplyInput {
    /// The objects: YAML or JSON text with one or more documents, a table, or a list of tables.
    #[input(secret, image = "manifest")]
    manifest: Option<Objects>,
    /// YAML or JSON file on this computer with the objects.
    #[input(image = "manifest-file")]
    file: Option<ControllerPath>,
    /// Namespace for objects that don't name one. By default, the one of the kubeconfig's context, or else `default`, as
    /// with kubectl.
    namespace: Option<String>,
    /// Takes over fields that somebody else manages. Otherwise, they're reported as a conflict.
    #[input(default = false)]
    force: bool,
}

/// Objects as text, a table, or a list of tables.
#[derive(Deserialize, Input)]
#[serde(transparent)]
#[input(schema = r#"{ "type": ["string", "object", "array"] }"#)]
struct Objects(Value);

/// What stands under `outputs` of `kube-apply`.
#[derive(Output)]
pub(crate) struct ApplyOutput {
    /// The objects, such as "Deployment media/plex".
    objects: Vec<String>,
}

pub(crate) fn apply(input: ApplyInput) -> Result<ApplyOutput> {
    let cluster = Cluster::target()?;
    let source = input.file.as_deref().map(str::to_owned);
    let mut objects = match (input.manifest, input.file) {
        (Some(Objects(manifest)), None) if manifest.is_string() || Text::is_reference(&manifest) => {
            documents("manifest", &serde_json::from_value(manifest)?)?
        }
        (Some(Objects(manifest)), None) => flatten(manifest),
        (None, Some(file)) => documents(&file, &Tree::controller().read_text(&file)?.into())?,
        _ => invalid!("give exactly one of `manifest` and `file`"),
    };
    ensure!(!objects.is_empty(), "there is no object in the manifest");
    sops::refuse_ciphertext(&objects, source.as_deref())?;
    // All of them are looked through before the first is applied, so that a mistake in one does not leave half of them there.
    let several = objects.len() > 1;
    let (known, kinds_come) = (HashMap::new(), false);
    let mut namespaces = Namespaces { cluster: &cluster, wanted: input.namespace, known, kinds_come };
    for (index, object) in objects.iter_mut().enumerate() {
        let placed = ObjectRef::of(object).and_then(|name| namespaces.place(object, &name));
        match placed {
            // Its kind may be defined by an object before it.
            Err(error) if several && matches!(error.kind(), Kind::NotFound | Kind::Unknown) => {}
            Err(error) if several => return Err(error.context(format!("object {}", index + 1))),
            placed => placed?,
        }
    }
    for (index, object) in objects.iter().enumerate().skip(1) {
        match cluster.check(object, input.force) {
            Err(error)
                if error.kind() == Kind::Invalid
                    && kube_kinds::schema_changes(&cluster, &objects[..index], object)? => {}
            Err(error) if matches!(error.kind(), Kind::Invalid | Kind::Conflict) => {
                return Err(error.context("nothing was applied"));
            }
            // What it needs may come with an object before it: a namespace, a kind, a service account.
            _ => {}
        }
    }
    let mut applied = Vec::new();
    let mut changed_definitions: Vec<Value> = Vec::new();
    for object in &mut objects {
        if changed_definitions.iter().any(|definition| kube_kinds::defines(definition, object)) {
            kube_kinds::wait_until_served(&cluster, |cluster| {
                let name = ObjectRef::of(object)?;
                namespaces.place(object, &name)?;
                cluster.check(object, input.force)
            })?;
        }
        namespaces.place(object, &ObjectRef::of(object)?)?;
        let name = ObjectRef::of(object)?;
        let verdict = cluster.apply(object)?.force(input.force).run()?;
        if name.kind.kind == "CustomResourceDefinition" && verdict != Verdict::Unchanged {
            // Objects of the new kind may follow in the same manifest.
            let is_known = Condition::Status("Established".into(), "True".into());
            // In a plan there is nothing to wait for.
            namespaces.kinds_come |= cluster.wait(&name, &is_known, Period::minutes(1)).if_known()?.is_none();
            changed_definitions.push(object.clone());
        }
        applied.push(name.to_string());
    }
    Ok(ApplyOutput { objects: applied })
}

/// Where objects go that name no namespace.
struct Namespaces<'a> {
    cluster: &'a Cluster,
    /// As the step has it.
    wanted: Option<String>,
    /// That of each kind; none: it has none.
    known: HashMap<String, Option<String>>,
    /// In a plan: an object before them defines a kind.
    kinds_come: bool,
}

impl Namespaces<'_> {
    /// Puts a namespace into an object that needs one.
    fn place(&mut self, object: &mut Value, name: &ObjectRef) -> Result<()> {
        match (&name.namespace, &self.wanted) {
            (Some(own), Some(wanted)) if own != wanted => {
                invalid!("{name}: its namespace is {own}, and the step says `namespace = {wanted:?}`")
            }
            (Some(_), _) => return Ok(()),
            (None, _) if CLUSTER_WIDE.contains(&name.kind.kind.as_str()) => return Ok(()),
            (None, _) => {}
        }
        let namespace = match self.default_of(&name.kind).if_known() {
            Ok(Some(default)) => default.map(|default| self.wanted.clone().unwrap_or(default)),
            // In a plan, before there is such a cluster or kind.
            Ok(None) => self.wanted.clone(),
            Err(error) if self.kinds_come && error.kind() == Kind::NotFound => self.wanted.clone(),
            Err(error) => return Err(error),
        };
        if let Some(namespace) = namespace {
            object["metadata"]["namespace"] = namespace.into();
        }
        Ok(())
    }

    fn default_of(&mut self, kind: &ResourceKind) -> Result<Option<String>> {
        let key = format!("{kind}/{}", kind.version);
        if let Some(known) = self.known.get(&key) {
            return Ok(known.clone());
        }
        let namespace = self.cluster.default_namespace(kind)?;
        self.known.insert(key, namespace.clone());
        Ok(namespace)
    }
}

/// What stands under `with` of `kube-wait`.
#[derive(Input)]
#[input(one_of("until", "condition", ("field", "equals")), one_of("name", "labels"))]
pub(crate) struct WaitInput {
    /// Kind of the object, such as "Deployment" or "Certificate.cert-manager.io". Kubernetes' own kinds need no group.
    #[input(pattern = "^[A-Z][A-Za-z0-9]*([.][a-z0-9.-]+)?$")]
    kind: String,
    /// Name of the object.
    #[input(default, min_length = 1)]
    name: String,
    /// Instead of `name`: all objects with these labels, such as "app=web". There must be at least one.
    #[input(min_length = 1)]
    labels: Option<String>,
    /// Its namespace. Leave it out for kinds that have none.
    #[input(min_length = 1)]
    namespace: Option<String>,
    /// What to wait for. "rolled-out": all replicas are updated and available.
    until: Option<Until>,
    /// Type of the condition to wait for, such as "Ready".
    #[input(min_length = 1)]
    condition: Option<String>,
    /// The status that the condition should have.
    #[input(default = "True")]
    status: Status,
    /// JSON pointer to the field to wait for, such as "/status/phase".
    #[input(pattern = "^/")]
    field: Option<String>,
    /// The value that `field` should have.
    equals: Option<Value>,
    /// How long to wait.
    #[input(pattern = "^([0-9]+(ms|s|m|h|d))+$", default = "5m")]
    timeout: Period,
}

#[derive(Debug, Clone, Copy, Input)]
enum Until {
    Exists,
    Absent,
    RolledOut,
}

/// The status of a condition, as Kubernetes writes it.
#[derive(Deserialize, Input)]
#[serde(transparent)]
#[input(schema = r#"{ "enum": ["True", "False", "Unknown"] }"#)]
struct Status(String);

pub(crate) fn wait(input: WaitInput) -> Result<()> {
    let cluster = Cluster::target()?;
    let timeout = input.timeout;
    let Some(labels) = &input.labels else {
        let object = ObjectRef::new(input.kind.as_str(), &input.name).maybe_namespace(input.namespace.as_deref());
        return cluster.wait(&object, &condition(input)?, timeout);
    };
    let mut all = Selector::new(input.kind.as_str()).labels(labels);
    if let Some(namespace) = &input.namespace {
        all = all.namespace(namespace);
    }
    let (what, kind) = (format!("a {} with {labels}", input.kind), input.kind.clone());
    let condition = condition(input)?;
    if condition == Condition::Absent {
        return cluster.wait_none(&all, timeout);
    }
    let found = wait_until(&what, timeout, Period::seconds(2), || {
        let found: Vec<Value> = cluster.list(&all)?;
        Ok(if found.is_empty() { Probe::NotYet("there is none".to_owned()) } else { Probe::Ready(found) })
    })?;
    for object in found {
        let text = |key: &str| object["metadata"][key].as_str();
        let object = ObjectRef::new(kind.as_str(), text("name").unwrap_or_default()).maybe_namespace(text("namespace"));
        cluster.wait(&object, &condition, timeout)?;
    }
    Ok(())
}

fn condition(input: WaitInput) -> Result<Condition> {
    Ok(match (input.until, input.condition, input.field, input.equals) {
        (Some(Until::Exists), None, None, None) => Condition::Exists,
        (Some(Until::Absent), None, None, None) => Condition::Absent,
        (Some(Until::RolledOut), None, None, None) => Condition::RolledOut,
        (None, Some(condition), None, None) => Condition::Status(condition, input.status.0),
        (None, None, Some(field), Some(value)) => Condition::Equals(field, value),
        _ => invalid!("give exactly one of `until`, `condition`, and `field` with `equals`"),
    })
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    #[test]
    fn a_plan_shows_objects_of_a_kind_that_comes_with_them() {
        let manifest = "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: { name: widgets.home }\n\
                        ---\napiVersion: home/v1\nkind: Widget\nmetadata: { name: a }\n";
        let cluster = fake::Cluster::new("home").objects("CustomResourceDefinition", []).objects("Widget", []);
        let world = World::new().cluster(cluster);
        let run = world.plan(apply, json!({ "manifest": manifest }));
        assert!(run.outputs.is_ok() && run.summaries().len() == 2, "{run:?}");
    }

    #[test]
    fn exactly_one_condition_is_given() {
        let wait = |value: Value| {
            let mut input = json!({ "kind": "Pod", "name": "a" });
            input.as_object_mut().unwrap().extend(value.as_object().unwrap().clone());
            condition(serde_json::from_value(input).unwrap())
        };
        assert_eq!(wait(json!({ "until": "rolled-out" })), Ok(Condition::RolledOut));
        assert_eq!(wait(json!({ "condition": "Ready" })), Ok(Condition::Status("Ready".into(), "True".into())));
        assert_eq!(
            wait(json!({ "field": "/status/phase", "equals": "Bound" })),
            Ok(Condition::Equals("/status/phase".into(), json!("Bound")))
        );
        for wrong in [json!({}), json!({ "field": "/a" }), json!({ "until": "exists", "condition": "Ready" })] {
            assert!(wait(wrong).is_err());
        }
    }
}
