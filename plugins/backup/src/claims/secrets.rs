//! Writes, compares and restores the Secrets of a snapshot.
//!
//! Their values only travel as the input of a command or as the content of a file, which the journal encrypts.

use runbook_sdk::Change;
use runbook_sdk::prelude::*;
use serde_json::Map;

use super::record::{self, LAST_APPLIED, OBJECTS, SecretRecord, items, name, objects_folder, text};
use super::stage;
use crate::repository;
use crate::store::Store;

/// The two ends of the token that runbook puts in the place of one of the run's own secrets.
const TOKEN: [&str; 2] = ["\u{27E6}secret:", "\u{27E7}"];

/// The folder below `OBJECTS` for fetched Secrets. No namespace has this name.
const FETCHED: &str = "_restore";

/// Returns the path of the Secrets in the snapshots of a PVC.
pub(super) fn file(claim: &str) -> String {
    format!("{}/secrets.json", objects_folder(claim))
}

/// True unless the Secret is only valid in its own cluster.
pub(super) fn is_portable(secret: &Value) -> bool {
    !matches!(text(secret, "/type"), "kubernetes.io/service-account-token" | "bootstrap.kubernetes.io/token")
}

pub(super) fn describe(secret: &Value, is_own: bool) -> SecretRecord {
    let renewable = ["kubernetes.io/tls", "kubernetes.io/dockerconfigjson", "kubernetes.io/dockercfg"];
    SecretRecord {
        name: name(secret).to_owned(),
        keys: secret["data"].as_object().into_iter().flat_map(Map::keys).cloned().collect(),
        is_own,
        is_renewable: renewable.contains(&text(secret, "/type")),
    }
}

/// Formats Secrets as a list that `kubectl create -f` takes, too. Each one begins as [`opening`] says.
pub(super) fn serialise(secrets: &[Value]) -> Result<String> {
    let one = |live: &Value| {
        let mut manifest = record::manifest("Secret", live, &["type", "immutable"]);
        record::remove(&mut manifest, "/metadata/annotations", &[LAST_APPLIED]);
        if items(live, "/metadata/ownerReferences").iter().any(|owner| owner["kind"] == "SealedSecret") {
            // Its controller only takes over a Secret without an owner if that has this annotation.
            manifest["metadata"]["annotations"]["sealedsecrets.bitnami.com/managed"] = json!("true");
        }
        let mut ordered = json!({ "data": values(live, &describe(live, true)), "metadata": null });
        for (key, value) in manifest.as_object().into_iter().flatten() {
            ordered[key] = value.clone();
        }
        with_references(&ordered).context(format!("the Secret {}", record::key(live)))?;
        Ok(ordered)
    };
    let items: Vec<Value> = secrets.iter().map(one).collect::<Result<_>>()?;
    Ok(json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string())
}

/// Returns the values that a Secret has for the saved keys.
fn values(secret: &Value, saved: &SecretRecord) -> Value {
    saved.keys.iter().map(|key| (key.clone(), secret["data"][key].clone())).collect()
}

/// Returns the text with which a saved Secret begins if it has the same values as this one.
fn opening(live: &Value, saved: &SecretRecord) -> String {
    format!(r#"{{"data":{},"metadata":{{"name":{}"#, values(live, saved), json!(saved.name))
}

/// True if a Secret still has the values that a snapshot of `claim` has for it. It may have more keys.
pub(super) fn is_as_saved(
    store: Store<'_>,
    snapshot: &str,
    claim: &str,
    live: &Value,
    saved: &SecretRecord,
) -> Result<bool> {
    let output = store.look(&["compare", snapshot, &file(claim)]).stdin(opening(live, saved) + "\n").observe()?;
    repository::check(&output, "comparing a Secret with its backup")?;
    Ok(output.text() == "same")
}

/// Returns these Secrets from a snapshot of `claim`. They stay in a temporary file until [`clear_fetched`].
pub(super) fn fetch(store: Store<'_>, snapshot: &str, claim: &str, names: &[&str]) -> Result<Vec<Value>> {
    let fetch = store.with_key(stage::script(store.machine, &["fetch", FETCHED, snapshot, &file(claim)]));
    stage::temporary(fetch, format!("fetch these Secrets of {claim}: {}", names.join(", "))).run()?;
    let list: Value =
        serde_json::from_slice(&store.machine.files().read(&format!("{OBJECTS}/{FETCHED}/{snapshot}.json"))?)?;
    let find = |wanted: &&str| {
        let found = items(&list, "/items").iter().find(|it| it["kind"] == "Secret" && name(it) == *wanted);
        found.cloned().context(format!("the backup of {claim} lacks the Secret {wanted}"))
    };
    names.iter().map(find).collect()
}

pub(super) fn clear_fetched(store: Store<'_>) -> Change<'_> {
    stage::clear(store.machine, FETCHED)
}

/// Creates a saved Secret, or gives an existing one its saved values if `copy` names a Secret to keep the present ones.
pub(super) fn restore(cluster: &Cluster, saved: &Value, copy: Option<&str>) -> Result<()> {
    let object = ObjectRef::of(saved)?;
    let create = || cluster.apply(&with_references(saved)?)?.summary(format!("restore {object}")).run().map(drop);
    let Some(live) = cluster.get::<Value>(&object)? else { return create() };
    let described = describe(saved, true);
    if values(&live, &described) == saved["data"] || copy.is_none() && described.is_renewable {
        return Ok(());
    }
    let Some(copy) = copy else {
        conflict!("somebody has just created {object} with other values than its backup has: start the run anew")
    };

    let metadata = json!({ "name": copy, "namespace": object.namespace });
    let kept = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": live["data"] });
    cluster.apply(&with_references(&kept)?)?.summary(format!("keep {object} as {copy}")).run()?;
    warn!("the earlier values of {object} are kept in the Secret {copy}");
    if live["immutable"] == true {
        cluster.delete(&object).uid(text(&live, "/metadata/uid")).run()?;
        return create();
    }
    let patch = with_references(&json!({ "data": saved["data"] }))?;
    cluster.patch_merge(&object, &patch).summary(format!("restore {object}")).run().map(drop)
}

/// Turns the tokens in a manifest into references, for which the host fills in the values.
pub(super) fn with_references(value: &Value) -> Result<Value> {
    match value {
        Value::String(text) if text.contains(TOKEN[0]) => {
            let mut pieces = text.split(TOKEN[0]);
            let mut whole = Text::plain(pieces.next().unwrap_or_default());
            for (secret, rest) in pieces.map(|piece| piece.split_once(TOKEN[1]).unwrap_or((piece, ""))) {
                ensure!(!secret.contains(':'), "it can't be copied, since it has a secret of this run in it: {secret}");
                whole = whole.and(Text::secret(secret)).and(rest);
            }
            Ok(serde_json::to_value(whole)?)
        }
        Value::Array(items) => items.iter().map(with_references).collect(),
        Value::Object(fields) => fields.iter().map(|(key, it)| Ok((key.clone(), with_references(it)?))).collect(),
        other => Ok(other.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_values_under_the_same_name_are_found_in_the_file() {
        let secret = |name: &str, data: Value| json!({ "metadata": { "namespace": "a", "name": name }, "data": data });
        let db = secret("db", json!({ "user": "YQ==", "password": "Yg==" }));
        let other = json!({ "user": "YQ==", "password": "Yw==" });
        let file = serialise(&[db.clone(), secret("db2", other.clone())]).unwrap();
        let is_found = |data: Value| file.contains(&opening(&secret("db", data), &describe(&db, true)));
        assert!(is_found(json!({ "added": "eA==", "password": "Yg==", "user": "YQ==" })));
        assert!(!is_found(other) && !is_found(json!({ "user": "YQ==" })) && !is_found(Value::Null));
    }

    #[test]
    fn a_value_that_redaction_has_damaged_is_never_saved() {
        let secret = json!({ "metadata": { "name": "db" }, "data": { "a": "\u{27E6}secret:password:base64\u{27E7}" } });
        assert!(serialise(&[secret]).unwrap_err().message().contains("can't be copied"));
    }
}
