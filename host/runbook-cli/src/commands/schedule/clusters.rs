//! How a pod finds the cluster that it runs in: where the runbook looks for it, under the name that it has there.

use std::collections::BTreeSet;

use runbook_language::plan::{Kubeconfig, Runbook};
use serde_json::{Value, json};

use crate::inputs;

/// A kubeconfig file, and a context in it.
type Place = (String, Option<String>);

/// Where the steps' clusters are found, as far as that is known before a run.
pub(super) fn places(runbook: &Runbook, vars: &[(String, String)]) -> BTreeSet<Place> {
    let scope = inputs::beforehand(runbook, vars);
    let said = |text: &str| inputs::said(text, &scope);
    let mut places = BTreeSet::new();
    for level in runbook.with_includes() {
        for cluster in level.steps.iter().filter_map(|step| level.cluster(step.cluster.as_deref()?)) {
            let Kubeconfig::File(file) = &cluster.kubeconfig else { continue };
            let Some(file) = said(file).filter(|_| cluster.created_by.is_none()) else { continue };
            let context = cluster.context.as_deref().map(said);
            if context != Some(None) {
                places.insert((file, context.flatten()));
            }
        }
    }
    places
}

/// The kubeconfig of the cluster that a pod runs in: as the current context, and under this name.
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
