//! Entry points for fuzzers into the private code that parses API responses and untrusted kubeconfigs. Programs must
//! not use them.

use runbook_model::call::{Condition, ObjectRef, Prior, ResourceKind};
use runbook_model::condition::{evaluate, why_still_present};
use runbook_model::evidence::judge_write;
use runbook_traits::backend::Secrets;
use serde_json::Value;

use crate::access::{ClusterAccess, Origin, config};
use crate::refusal::Refusal;
use crate::{diagnose, exec, objects, resource, tls};

/// Loads a kubeconfig as if a machine had supplied it. Returns the local paths and programs that it would use.
pub async fn kubeconfig(text: &str) -> Vec<String> {
    let access = ClusterAccess {
        kubeconfig: text.to_owned(),
        origin: Origin::Machine("n1".to_owned()),
        context: None,
        server: None,
        uid: None,
        via: None,
    };
    let Ok(config) = config(&access).await else { return Vec::new() };
    let user = config.0.auth_info;
    let files = [user.token_file, user.client_certificate, user.client_key];
    let programs = user.exec.into_iter().filter_map(|exec| exec.command);
    files.into_iter().flatten().chain(programs).collect()
}

/// Passes bytes to everything that interprets a response of an API server.
pub fn answers(bytes: &[u8]) {
    for code in [400, 404, 409, 422, 429, 500] {
        let refusal = Refusal::read(code, std::str::from_utf8(bytes).ok(), bytes, &Secrets::default());
        let _ = (
            refusal.absent("pods", "Pod", "web"),
            refusal.unknown_path(),
            refusal.is_disguised_bad_request(),
            refusal.raced(),
        );
        let _ = refusal.into_error("get Pod d/web");
    }

    let _ = tls::is_version_1(bytes);
    let _ = serde_json::from_slice(bytes).map(|status| exec::exit_code(&status));
    let Ok(answer) = serde_json::from_slice::<Value>(bytes) else { return };
    for version in resource::versions(&answer) {
        let _ = resource::find(&answer, "apps", &version, "Deployment");
    }

    let found = resource::find(&answer, "", "v1", "Pod");
    let _ = resource::similar(&answer, "pod");
    judge(&answer);
    let _ = (diagnose::event_time(&answer), diagnose::conditions(&answer), diagnose::containers(&answer));
    if let Some(resource) = found {
        let _ = resource.object(Some("d"), "web");
        let _ = objects::with_type_meta(&answer, &resource);
    }

    let before = Prior::Object { live: Some(serde_json::json!({ "kind": "Pod" })), would: Some(answer.clone()) };
    let _ = objects::verdict(&before, &answer, None);
    let before = Prior::Object { live: Some(answer.clone()), would: Some(answer.clone()) };
    let _ = objects::verdict(&before, &answer, None);
    for nonsense in [Value::Null, Value::from("no object"), Value::from(vec![1])] {
        let _ = objects::verdict(&before, &nonsense, None);
    }
    let _ = judge_write(&before, Some(&answer), "runbook");
}

fn judge(live: &Value) {
    for kind in ["Deployment", "StatefulSet", "DaemonSet", "Pod"] {
        let group = if kind == "Pod" { "" } else { "apps" };
        let resource = ResourceKind { group: group.to_owned(), version: "v1".to_owned(), kind: kind.to_owned() };
        let object = ObjectRef { kind: resource, namespace: Some("d".to_owned()), name: "web".to_owned() };
        let conditions = [
            Condition::RolledOut,
            Condition::Status("Ready".to_owned(), "True".to_owned()),
            Condition::Equals("/status/phase".to_owned(), Value::Null),
        ];
        for condition in conditions {
            let _ = evaluate(&object, &condition, Some(live));
        }
    }
    let _ = why_still_present(live);
}
