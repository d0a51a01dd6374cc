//! Finds what would hold the migration up after the application has been stopped: a dry run of each create and delete, and whatever keeps
//! the PVC from going away.

use runbook_sdk::placement;
use runbook_sdk::prelude::*;

use crate::claim::Claim;
use crate::consumers::Consumers;
use crate::copy::{self, Task};
use crate::json::{items, name};
use crate::{marks, quota};

/// Finalizers that Kubernetes removes by itself once nothing uses the PVC, or the pod has ended.
const PASSING: [&str; 4] =
    ["kubernetes.io/pvc-protection", "batch.kubernetes.io/job-tracking", "foregroundDeletion", "orphan"];

/// The objects that the migration will create.
pub(crate) struct Upcoming<'a> {
    pub(crate) task: &'a Task<'a>,
    /// The PVC for the copy, unless an earlier try has left it.
    pub(crate) copy_claim: Option<&'a Value>,
    pub(crate) new_claim: &'a Value,
    pub(crate) class: &'a Value,
}

/// Checks all of it, so that one run names every obstacle.
///
/// # Errors
///
/// `conflict` with the obstacles; other errors if the cluster doesn't answer.
pub(crate) fn check(cluster: &Cluster, upcoming: &Upcoming<'_>, users: &Consumers) -> Result<()> {
    let Upcoming { task, copy_claim, new_claim, class } = upcoming;
    let Task { input, claim, place, .. } = task;
    let (namespace, copy_name) = (&input.namespace, marks::copy_claim(&input.namespace, &input.claim));
    let mut found = finalizers(claim, &users.holders);
    if !is_available(class, &place.node) {
        found.push(format!(
            "class {} has no volumes on {}, the node with the data (allowedTopologies)",
            input.to_class, place.hostname
        ));
    }

    let job = copy::manifest(task);
    let pods: Vec<&Value> = users.holders.iter().filter(|pod| quota::is_counted(pod)).collect();
    let mut pod_refusal =
        refusal(cluster.check_create(&copy::pod_of(&job)))?.filter(|why| !quota::fits_without(why, &pods));
    // The Job's controller creates the real pod, so the user needs no right to.
    if pod_refusal.take_if(|why| may_not_create_pods(why)).is_some() {
        warn!(
            "the user of the kubeconfig may not create pods, so it's unknown whether quotas and policies admit the copying pod"
        );
    }
    found.extend(pod_refusal.map(|why| match needs_resources(&why) {
        true => format!(
            "{why}. Set `resources` for the copying pod, such as {{ limits = {{ cpu = \"1\", memory = \"256Mi\" }} }}"
        ),
        false => why,
    }));
    // A Job that an earlier try has left counts against the quota only until it's deleted.
    let is_job_left = cluster.get::<Value>(&marks::job(namespace, &input.claim))?.is_some();
    found.extend(refusal(cluster.check_create(&job))?.filter(|why| !(is_job_left && quota::is_exceeded(why))));
    if let Some(manifest) = copy_claim {
        found.extend(refusal(cluster.check_create(manifest))?);
    }
    // It takes the place of the PVC for the copy, which has its size and class.
    found.extend(refusal(cluster.check_create(new_claim))?.filter(|why| !quota::is_exceeded(why)));

    let ended = users.ended.iter().map(|(pod, _)| ObjectRef::new("Pod", pod).namespace(namespace));
    for object in ended.chain([marks::job(namespace, &input.claim), copy_name, marks::claim(namespace, &input.claim)]) {
        found.extend(refusal(cluster.check_delete(&object))?);
    }
    if found.is_empty() {
        return Ok(());
    }
    conflict!("PVC {} can't be moved, so nothing was stopped:\n- {}", input.key(), found.join("\n- "));
}

/// Returns why the API server refuses a dry run. A plan may not know yet, because of earlier steps.
fn refusal(answer: Result<()>) -> Result<Option<String>> {
    match answer.if_known() {
        Ok(_) => Ok(None),
        Err(error) if matches!(error.kind(), Kind::Failed | Kind::Invalid | Kind::Conflict) => {
            Ok(Some(error.message().to_owned()))
        }
        Err(error) => Err(error),
    }
}

/// True if the API server's message says that RBAC forbids creating pods: `User "ann" cannot create resource "pods"`.
///
/// RBAC, quotas and limit ranges all refuse with the status reason `Forbidden`, so only the message tells them apart.
fn may_not_create_pods(refusal: &str) -> bool {
    refusal.contains(r#"cannot create resource "pods""#)
}

/// True if the API server's message asks for other requests or limits: `must specify limits.cpu` from a ResourceQuota,
/// or `maximum cpu usage per Container is 1` from a LimitRange.
fn needs_resources(refusal: &str) -> bool {
    refusal.contains("must specify") || refusal.contains(" usage per ")
}

/// Names the finalizers that would keep the PVC, or a pod that holds it, from going away.
fn finalizers(claim: &Claim, pods: &[Value]) -> Vec<String> {
    let objects = std::iter::once(("PVC", &claim.0)).chain(pods.iter().map(|pod| ("pod", pod)));
    let named = objects.flat_map(|(kind, object)| {
        let all = items(object, "/metadata/finalizers").iter().filter_map(Value::as_str);
        all.filter(|finalizer| !PASSING.contains(finalizer)).map(move |finalizer| {
            format!("{kind} {} has the finalizer {finalizer}, which may keep it from going away: let its owner finish, or remove it", name(object))
        })
    });
    named.collect()
}

/// True if the class can have volumes on the node.
fn is_available(class: &Value, node: &Value) -> bool {
    let terms = items(class, "/allowedTopologies").iter().map(|term| {
        let rules = items(term, "/matchLabelExpressions").iter();
        let rules: Vec<Value> =
            rules.map(|rule| json!({ "key": rule["key"], "operator": "In", "values": rule["values"] })).collect();
        json!({ "matchExpressions": rules })
    });
    let terms: Vec<Value> = terms.collect();
    terms.is_empty() || placement::fits(&json!({ "nodeSelectorTerms": terms }), node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::tests::bound;

    #[test]
    fn only_finalizers_of_others_are_obstacles() {
        let mut claim = bound("chime", "a", "b");
        let pod = |finalizer: &str| json!({ "metadata": { "name": "p", "finalizers": [finalizer] } });
        assert_eq!(finalizers(&claim, &[pod("batch.kubernetes.io/job-tracking")]), Vec::<String>::new());
        claim.0["metadata"]["finalizers"] = json!(["kubernetes.io/pvc-protection", "example.org/backup"]);
        let found = finalizers(&claim, &[pod("example.org/logs")]);
        assert!(
            found.len() == 2 && found[0].starts_with("PVC chime has the finalizer example.org/backup"),
            "{found:?}"
        );
        assert!(found[1].starts_with("pod p has the finalizer example.org/logs"), "{found:?}");
    }

    #[test]
    fn a_class_may_be_limited_to_some_nodes() {
        let node = json!({ "metadata": { "labels": { "zone": "cellar" } } });
        let class = |zone: &str| json!({ "allowedTopologies": [{ "matchLabelExpressions": [{ "key": "zone", "values": [zone] }] }] });
        assert!(
            is_available(&json!({}), &node)
                && is_available(&class("cellar"), &node)
                && !is_available(&class("attic"), &node)
        );
    }
}
