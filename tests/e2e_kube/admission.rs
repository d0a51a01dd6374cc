//! Quotas, Pod Security, policies and schemas: their refusals come before anything is stopped, and their warnings are shown.

use std::time::Duration;

use runbook_tests::wait_until;
use serde_json::json;

use crate::bench::Bench;
use crate::migrate::MOVE;

/// Refuses pods that run as root, and the deletion of claims, in one namespace.
const POLICY: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: "${NAMESPACE}"}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [persistentvolumeclaims]}
  validations:
    - {expression: "request.operation != 'DELETE'", message: claims are kept for ever}
    - {expression: "request.operation == 'DELETE' || object.spec.?securityContext.?runAsUser.orValue(1) != 0", message: nobody is root}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: "${NAMESPACE}"}
spec:
  policyName: "${NAMESPACE}"
  validationActions: [Deny]
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: "${NAMESPACE}"}}}
"#;

fn set_quota(bench: &Bench, hard: &serde_json::Value) {
    let quota = json!({ "apiVersion": "v1", "kind": "ResourceQuota", "metadata": { "name": "room" }, "spec": { "hard": hard } });
    bench.cluster.apply_text(&quota.to_string());
    bench.cluster.wait_for("resourcequota/room", "is counted", |quota| quota["status"]["hard"] == *hard);
}

#[test]
fn a_migration_finds_every_obstacle_before_it_stops_the_application() {
    let bench = Bench::with_release(&[]);
    let cluster = &bench.cluster;
    let refused = |steps: &str, reasons: &[&str]| {
        bench.runbook(steps);
        let asked = bench.asked();
        for outcome in [bench.plan().code(1), bench.exec().code(1)] {
            let said = format!("{}{}", outcome.stdout, outcome.stderr);
            assert!(
                reasons.iter().all(|reason| said.contains(reason)) && !said.contains("may not do that"),
                "{reasons:?}: {outcome}"
            );
        }
        assert_eq!(bench.changes_since(asked), Vec::<String>::new());
    };
    let can_be_deleted =
        || cluster.try_kubectl(&["delete", "pvc/chime", "--dry-run=server", "--wait=false"]).code == Some(0);
    let finalizers = |list: &str| {
        cluster.kubectl(&[
            "patch",
            "pvc/chime",
            "--type=merge",
            "-p",
            &format!(r#"{{"metadata": {{"finalizers": [{list}]}}}}"#),
        ])
    };

    cluster.apply_text(POLICY);
    wait_until("the policy is in force", Duration::from_secs(60), || !can_be_deleted());
    finalizers(r#""kubernetes.io/pvc-protection", "example.org/backup""#);
    refused(MOVE, &["nobody is root", "claims are kept for ever", "the finalizer example.org/backup"]);
    finalizers(r#""kubernetes.io/pvc-protection""#);
    cluster.kubectl(&["delete", "validatingadmissionpolicybinding,validatingadmissionpolicy", cluster.namespace()]);
    wait_until("the policy is gone", Duration::from_secs(60), can_be_deleted);

    set_quota(&bench, &json!({ "limits.memory": "100Mi", "pods": "1", "persistentvolumeclaims": "1" }));
    refused(MOVE, &["must specify limits.memory", "Set `resources`", "requested: persistentvolumeclaims=1"]);
    set_quota(&bench, &json!({ "limits.memory": "100Mi", "pods": "1", "persistentvolumeclaims": "2" }));
    let limited = |memory: &str| {
        MOVE.replace("image =", &format!("resources = {{ limits = {{ memory = \"{memory}\" }} }}, image ="))
    };
    refused(&limited("101Mi"), &["exceeded quota: room"]);
    assert!(
        cluster.get("pvc/chime").expect("it is there")["metadata"]["deletionTimestamp"].is_null(),
        "a dry run deleted it"
    );

    // The copy fits into the room that the application leaves.
    bench.runbook(&limited("100Mi"));
    let moved = bench.exec().ok();
    assert!(!moved.stderr.contains("propagationPolicy"), "a dry run has caused a warning: {moved}");
    assert_eq!(cluster.get("pvc/chime").expect("it is there")["spec"]["storageClassName"], "openebs-hostpath");
    assert_eq!(bench.served(), "ding\n");
}

const APPLY: &str = "[[step]]\nid = \"s\"\nuses = \"core/kube-apply\"\ncluster = \"lab\"\nwith = { file = \"objects.json\", namespace = \"${NAMESPACE}\" }";

#[test]
fn pod_security_is_heard() {
    let bench = Bench::new();
    let namespace = format!("namespace/{}", bench.cluster.namespace());
    bench.cluster.kubectl(&["label", &namespace, "pod-security.kubernetes.io/enforce=restricted"]);
    let pod = json!({ "metadata": { "name": "web", "labels": { "app": "web" } }, "spec": { "containers": [{ "name": "web", "image": "none" }] } });
    let spec = json!({ "replicas": 0, "selector": { "matchLabels": { "app": "web" } }, "template": pod });
    bench.env.write(
        "objects.json",
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "web" }, "spec": spec })
            .to_string(),
    );
    bench.runbook(APPLY);
    for outcome in [bench.plan().ok(), bench.exec().ok()] {
        let said = format!("{}{}", outcome.stdout, outcome.stderr);
        assert_eq!(said.matches("would violate PodSecurity \"restricted:latest\"").count(), 1, "{outcome}");
    }
    bench.env.write(
        "objects.json",
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": pod["metadata"], "spec": pod["spec"] }).to_string(),
    );
    let refused = bench.exec().code(1).stderr_has("violates PodSecurity");
    assert!(!refused.stderr.contains("may not do that"), "{refused}");
}

#[test]
fn a_definition_is_upgraded_together_with_its_object() {
    let bench = Bench::new();
    let group = format!("{}.example.org", bench.cluster.namespace());
    bench.runbook(APPLY);
    let write = |versions: &[&str], fields: &[&str], spec: serde_json::Value| {
        let fields: serde_json::Map<_, _> =
            fields.iter().map(|&field| (field.to_owned(), json!({ "type": "string" }))).collect();
        let schema = json!({ "openAPIV3Schema": { "type": "object", "properties": { "spec": { "type": "object", "properties": fields } } } });
        let served: Vec<_> = versions
            .iter()
            .map(|&name| json!({ "name": name, "served": true, "storage": name == "v1", "schema": schema }))
            .collect();
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": { "name": format!("widgets.{group}") },
            "spec": { "group": group, "scope": "Namespaced", "names": { "kind": "Widget", "plural": "widgets" }, "versions": served },
        });
        let note = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "note" }, "data": spec });
        let version = format!("{group}/{}", versions[versions.len() - 1]);
        let widget = json!({ "apiVersion": version, "kind": "Widget", "metadata": { "name": "w" }, "spec": spec });
        bench.env.write("objects.json", format!("{definition}\n---\n{note}\n---\n{widget}\n"));
    };
    for (versions, field) in [(&["v1"][..], "size"), (&["v1"], "colour"), (&["v1", "v2"], "shape")] {
        write(versions, &["size", field], json!({ field: "new" }));
        bench.plan().ok();
        bench.exec().ok();
        assert_eq!(bench.cluster.get(&format!("widgets.{group}/w")).expect("it is there")["spec"][field], "new");
    }
    // With the installed schema, a mistake still keeps everything from being applied.
    write(&["v1", "v2"], &["size", "shape"], json!({ "shpae": "wrong" }));
    bench.exec().code(1).stderr_has("nothing was applied");
    assert_eq!(bench.cluster.get("configmap/note").expect("it is there")["data"], json!({ "shape": "new" }));
    bench.cluster.kubectl(&["delete", &format!("crd/widgets.{group}")]);
}
