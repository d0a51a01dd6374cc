//! An undo isn't stopped by controllers that write to the same objects, and never leaves a node cordoned.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::bench::Bench;

const BLOCK: &str = r#"
[[step]]
id = "maintenance"

[[step.do]]
id = "cordon"
uses = "core/kube-cordon"
cluster = "lab"
with = { node = "${NAMESPACE}-spare" }

[[step.do]]
id = "note"
uses = "core/kube-apply"
cluster = "lab"
with.manifest = { apiVersion = "v1", kind = "ConfigMap", metadata = { name = "note", namespace = "${NAMESPACE}" }, data = { a = "ours" } }
"#;

/// Returns a bench with a node that has no machine, and that node as `node/NAME`.
fn spare_node() -> (Bench, String) {
    let bench = Bench::new();
    bench.cluster.apply_text(
        "apiVersion: v1\nkind: Node\nmetadata: {name: '${NAMESPACE}-spare', labels: {test: '${NAMESPACE}'}}",
    );
    bench.runbook(BLOCK);
    let node = format!("node/{}-spare", bench.cluster.namespace());
    (bench, node)
}

fn is_cordoned(bench: &Bench, node: &str) -> bool {
    bench.cluster.get(node).expect("it is there")["spec"]["unschedulable"] == true
}

#[test]
fn an_undo_goes_on_while_others_write_to_the_object() {
    let (bench, node) = spare_node();
    bench.cluster.kubectl(&["create", "configmap", "note", "--from-literal=b=theirs"]);
    let is_over = AtomicBool::new(false);
    let outcomes: Vec<_> = std::thread::scope(|scope| {
        // A controller that writes all the time.
        scope.spawn(|| {
            for count in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                bench.cluster.kubectl(&[
                    "annotate",
                    "configmap/note",
                    "--overwrite",
                    &format!("example.org/count={count}"),
                ]);
            }
        });
        let outcomes = (0..5).flat_map(|_| [bench.exec(), bench.undo()]).collect();
        is_over.store(true, Ordering::Relaxed);
        outcomes
    });
    outcomes.into_iter().for_each(|outcome| drop(outcome.ok()));
    assert_eq!(bench.cluster.get("configmap/note").expect("it stays")["data"], serde_json::json!({ "b": "theirs" }));
    assert!(!is_cordoned(&bench, &node));
}

#[test]
fn an_undo_that_is_stuck_leaves_no_node_cordoned() {
    let (bench, node) = spare_node();
    let set = |value: &str| {
        bench.cluster.kubectl(&["patch", "configmap/note", "-p", &format!(r#"{{"data": {{"a": "{value}"}}}}"#)])
    };
    bench.exec().ok();
    set("theirs");
    bench.undo().code(5);
    assert!(!is_cordoned(&bench, &node));
    set("ours");
    bench.undo().ok();
    assert!(!is_cordoned(&bench, &node));
    assert_eq!(bench.cluster.get("configmap/note"), None);
}
