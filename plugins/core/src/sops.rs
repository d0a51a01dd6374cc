//! Keeps the ciphertext of sops out of clusters. A plugin never sees a secret, so it can't decrypt a manifest itself.

use runbook_sdk::prelude::*;

/// The start of each value that sops has encrypted, as it is and in Base64, as Kustomize writes it into a Secret.
const CIPHERTEXT: [&str; 2] = ["ENC[AES256_GCM,", "RU5DW0FFUzI1Nl9HQ00s"];

/// Fails if one of the objects is still encrypted. `file` is where they come from, if that's known.
pub(crate) fn refuse_ciphertext(objects: &[Value], file: Option<&str>) -> Result<()> {
    for object in objects.iter().filter(|object| !is_decrypted_in_cluster(object)) {
        let key = encrypted_key(object);
        let has_metadata = object.get("sops").is_some_and(|sops| sops.get("mac").or(sops.get("version")).is_some());
        let is_one_secret = Text::is_reference(object);
        if key.is_none() && !has_metadata && !is_one_secret {
            continue;
        }
        let trouble = match is_one_secret {
            true => "a whole manifest can't be a secret, such as a file that sops has decrypted".to_owned(),
            false => format!("{} is encrypted with sops", file.unwrap_or("the manifest")),
        };
        let key = key.filter(|key| key.contains('.')).unwrap_or_else(|| "stringData.password".to_owned());
        invalid!(
            "{trouble}, so nothing was applied. Declare an input for each encrypted value:\n  \
             [inputs.value]\n  type = \"secret\"\n  from = {{ sops = \"{}\", key = \"{key}\" }}\n\
             Then write the object under `manifest`, without `sops`, and with \"{{{{ inputs.value }}}}\" in place of that value",
            file.unwrap_or("FILE")
        );
    }
    Ok(())
}

/// True for the objects of sops-secrets-operator, which are meant to be applied encrypted.
fn is_decrypted_in_cluster(object: &Value) -> bool {
    let group = object["apiVersion"].as_str().and_then(|version| version.split('/').next());
    object["kind"] == "SopsSecret" && group == Some("isindir.github.com")
}

/// Returns the way to an encrypted value, such as `stringData.password`. A Secret's data come first.
fn encrypted_key(value: &Value) -> Option<String> {
    let below = |name: &str, value: &Value| {
        encrypted_key(value).map(|rest| if rest.is_empty() { name.to_owned() } else { format!("{name}.{rest}") })
    };
    match value {
        Value::String(text) => CIPHERTEXT.iter().any(|start| text.starts_with(start)).then(String::new),
        Value::Array(items) => items.iter().enumerate().find_map(|(index, item)| below(&index.to_string(), item)),
        Value::Object(map) => {
            let data = ["stringData", "data"].into_iter().filter_map(|name| map.get_key_value(name));
            data.chain(map).find_map(|(name, value)| below(name, value))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ciphertext_that_nothing_will_decrypt_is_refused() {
        let encrypted = "ENC[AES256_GCM,data:AA==,iv:AA==,tag:AA==,type:str]";
        let is_refused = |object: Value| refuse_ciphertext(&[json!({ "kind": "Namespace" }), object], None).is_err();
        assert!(is_refused(json!({ "kind": "Pod", "spec": { "env": [{ "value": encrypted }] } })));
        assert!(is_refused(json!({ "kind": "Secret", "data": { "a": "RU5DW0FFUzI1Nl9HQ00sZGF0YTo=" } })));
        assert!(is_refused(json!({ "kind": "Secret", "sops": { "version": "3.13.1" } })));
        assert!(!is_refused(
            json!({ "kind": "ConfigMap", "data": { "sops": "yes", "file": format!("a: {encrypted}") } })
        ));
        assert!(!is_refused(
            json!({ "apiVersion": "isindir.github.com/v1alpha3", "kind": "SopsSecret", "spec": encrypted })
        ));
    }
}
