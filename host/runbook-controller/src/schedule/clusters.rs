//! Gives a pod the kubeconfig of its own cluster, at the path and with the context name that the runbook expects.

use std::collections::BTreeSet;

use runbook_language::plan::{Kubeconfig, Runbook};
use serde_json::{Value, json};

use crate::inputs;

/// A kubeconfig file, and a context in it.
type KubeconfigLocation = (String, Option<String>);

/// Returns the kubeconfigs of the steps' clusters, as far as they are known before a run.
pub(super) fn places(runbook: &Runbook, vars: &[(String, String)]) -> BTreeSet<KubeconfigLocation> {
    let scope = inputs::early_scope(runbook, vars);
    let render = |text: &str| inputs::render(text, &scope);
    let mut places = BTreeSet::new();
    for level in runbook.with_includes() {
        for cluster in level.steps.iter().filter_map(|step| level.cluster(step.cluster.as_deref()?)) {
            let Kubeconfig::File(file) = &cluster.kubeconfig else { continue };
            let Some(file) = render(file).filter(|_| cluster.created_by.is_none()) else { continue };
            let context = cluster.context.as_deref().map(render);
            if context != Some(None) {
                places.insert((file, context.flatten()));
            }
        }
    }
    places
}

/// Returns the kubeconfig of the cluster that a pod runs in. It is the current context, and is also named `context`.
pub(super) fn kubeconfig(context: Option<&str>) -> Value {
    const HERE: &str = "here";
    let names = std::iter::once(HERE).chain(context.filter(|name| *name != HERE));
    let contexts: Vec<Value> =
        names.map(|name| json!({ "name": name, "context": { "cluster": HERE, "user": HERE } })).collect();
    let account = "/var/run/secrets/kubernetes.io/serviceaccount";
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": HERE,
        "contexts": contexts,
        "clusters": [{
            "name": HERE,
            "cluster": {
                "server": "https://kubernetes.default.svc",
                "certificate-authority": format!("{account}/ca.crt"),
            },
        }],
        "users": [{ "name": HERE, "user": { "tokenFile": format!("{account}/token") } }],
    })
}
