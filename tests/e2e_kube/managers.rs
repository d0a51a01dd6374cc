//! Field ownership: after runbook has been at an object, Helm, Flux and Argo CD can apply it as before, and so can runbook.

use runbook_model::call::{Call, Change, KubeWrite, Request, WriteOp};
use runbook_model::event::Event;
use serde_json::{Value, json};

use crate::bench::{Bench, assert_same};
use crate::migrate::MOVE;

/// The kinds of Argo CD and Flux, as far as `gitops/pause` reads them. No controller runs.
const KINDS: [(&str, &str, &str); 2] =
    [("Application", "argoproj.io", "v1alpha1"), ("Kustomization", "kustomize.toolkit.fluxcd.io", "v1")];

const PAUSE: &str = r#"
[[step]]
id = "quiet"

[[step.do]]
id = "git"
uses = "gitops/pause"
cluster = "lab"
with = { of = ["Application/${NAMESPACE}/web", "Kustomization/${NAMESPACE}/web"] }

[[step.do]]
id = "stop"
uses = "core/kube-scale"
cluster = "lab"
with = { namespace = "${NAMESPACE}", name = "chime", replicas = 0 }
"#;

/// Applies an object as a GitOps controller would, but without taking fields by force.
fn apply_as(bench: &Bench, manager: &str, object: &Value) {
    let file = bench.env.write("theirs.json", object.to_string()).display().to_string();
    bench.cluster.kubectl(&["apply", "--server-side", &format!("--field-manager={manager}"), "-f", &file]);
}

fn git_has(bench: &Bench, prune: bool, suspend: bool) {
    let specs = [json!({ "syncPolicy": { "automated": { "prune": prune } } }), json!({ "suspend": suspend })];
    for ((kind, group, version), spec) in KINDS.into_iter().zip(specs) {
        let object = json!({ "apiVersion": format!("{group}/{version}"), "kind": kind, "metadata": { "name": "web" }, "spec": spec });
        apply_as(bench, "git", &object);
    }
}

#[test]
fn what_was_paused_and_scaled_goes_back_to_its_managers() {
    let bench = Bench::with_release(&[]);
    let cluster = &bench.cluster;
    for (kind, group, version) in KINDS {
        let plural = format!("{}s", kind.to_lowercase());
        let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": { "name": format!("{plural}.{group}") },
            "spec": {
                "group": group, "scope": "Namespaced", "names": { "kind": kind, "plural": plural },
                "versions": [{ "name": version, "served": true, "storage": true, "schema": schema }],
            },
        });
        cluster.apply_text(&definition.to_string());
        cluster.kubectl(&["wait", "--for=condition=Established", &format!("crd/{plural}.{group}")]);
    }
    git_has(&bench, true, false);
    let managers =
        || ["application/web", "kustomization/web", "deployment/chime"].map(|object| cluster.managers(object));
    let before = managers();

    bench.runbook(PAUSE);
    // The run dies after its first patch has arrived, and before it could hand the fields back. kubectl sends that patch.
    let killed = bench.env.run(&["exec", "r.toml", "--drill-kill", "git"]);
    assert_eq!(killed.signal, Some(9), "{killed}");
    let sent = bench.env.journal().into_iter().rev().find_map(|record| match record.event {
        Event::Intended {
            request: Request { call: Call::Change(Change { op: WriteOp::Kube(op), .. }), .. }, ..
        } => Some(op),
        _ => None,
    });
    let Some(KubeWrite::Patch { object, patch, .. }) = sent else { panic!("{sent:?}") };
    cluster.kubectl(&[
        "patch",
        &object.kind.kind,
        "web",
        "--field-manager=runbook-git",
        "--type=merge",
        "-p",
        &patch.to_string(),
    ]);
    assert_ne!(managers(), before);
    bench.resume().ok();
    assert_eq!(managers(), before);
    bench.undo().ok();
    assert_eq!(managers(), before);
    git_has(&bench, false, true);
    bench.release(&["replicas=2"]);
    assert_eq!(cluster.get("application/web").expect("it is there")["spec"]["syncPolicy"]["automated"]["prune"], false);
}

#[test]
fn helm_upgrades_a_release_whose_claim_has_moved() {
    let populated = [
        "claim.dataSourceRef.apiGroup=volsync.backube",
        "claim.dataSourceRef.kind=ReplicationDestination",
        "claim.dataSourceRef.name=chime",
    ];
    let bench = Bench::with_release(&populated);
    let cluster = &bench.cluster;
    let old = cluster.folder_of("chime");
    cluster.kubectl(&[
        "patch",
        "pvc/chime",
        "--type=merge",
        "-p",
        r#"{"spec": {"volumeAttributesClassName": "fast"}}"#,
    ]);
    let before = cluster.managers("deployment/chime");

    bench.runbook(&MOVE.replace("image =", "keep_old = false, image ="));
    bench.plan().ok().stdout_has("can't keep spec.volumeAttributesClassName (fast)");
    bench.exec().ok();
    assert!(!old.exists(), "the provisioner has deleted the old volume");
    assert_eq!(cluster.managers("deployment/chime"), before);
    let managers = cluster.managers("pvc/chime");
    assert!(managers.keys().all(|manager| !manager.starts_with("runbook")), "{managers:?}");
    assert_eq!(managers["helm Apply"]["f:spec"]["f:storageClassName"], json!({}));

    bench.release(&[&populated[..], &["class=openebs-hostpath", "release=2", "replicas=2"]].concat());
    assert_eq!(cluster.get("pvc/chime").expect("it is there")["metadata"]["labels"]["helm.sh/chart"], "chime-2");
    assert_eq!(bench.served(), "ding\n");
}

fn set(step: &str, value: &str, more: &str) -> String {
    format!(
        "[[step]]\nid = \"{step}\"\nuses = \"core/kube-apply\"\ncluster = \"lab\"\n{more}\nwith.manifest = {{ apiVersion = \"v1\", \
         kind = \"ConfigMap\", metadata = {{ name = \"c\", namespace = \"${{NAMESPACE}}\" }}, data = {{ a = \"{value}\" }} }}\n"
    )
}

#[test]
fn runbook_does_not_conflict_with_itself() {
    let bench = Bench::new();
    let exec = |step: &str, value: &str| {
        bench.runbook(&set(step, value, ""));
        bench.plan().ok();
        bench.exec().ok();
        assert_eq!(bench.cluster.get("configmap/c").expect("it is there")["data"]["a"], value);
    };
    exec("first", "1");
    exec("first", "2");
    bench.undo().ok();
    exec("first", "2");
    exec("renamed", "3");
}

#[test]
fn an_undo_gives_back_what_was_taken_by_force_or_deleted() {
    let bench = Bench::new();
    let theirs = |value: &str| json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "c" }, "data": { "a": value } });
    apply_as(&bench, "git", &theirs("theirs"));
    let (shapes, managers) = (bench.shapes(), bench.cluster.managers("configmap/c"));
    let delete = "[[step]]\nid = \"gone\"\nuses = \"core/kube-absent\"\ncluster = \"lab\"\nwith = { kind = \"ConfigMap\", namespace = \"${NAMESPACE}\", name = \"c\" }";
    for steps in [set("s", "ours", "with.force = true"), delete.to_owned()] {
        bench.runbook(&steps);
        bench.exec().ok().stdout_has(" 1 changed,");
        bench.undo().ok();
        assert_same(&shapes, &bench.shapes());
        assert_eq!(bench.cluster.managers("configmap/c"), managers, "{steps}");
    }
    apply_as(&bench, "git", &theirs("newer"));
}
