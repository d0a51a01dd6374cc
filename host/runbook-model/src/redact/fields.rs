//! Hides secrets by the fields that hold them, whatever their values are.

use memchr::memmem::find;
use serde_json::{Map, Value};

/// The text that replaces a hidden value.
pub const HIDDEN: &str = "(hidden)";

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Hides the values of all Kubernetes Secrets, and patches of Secrets, anywhere in a JSON value.
pub fn hide_kubernetes_secrets(value: &mut Value) {
    match value {
        Value::Object(map) => {
            if map.get("kind").and_then(Value::as_str) == Some("Secret") {
                hide_data(map);
            }
            let patched = map.get("object").and_then(|object| object.pointer("/kind/kind")).and_then(Value::as_str);
            if patched == Some("Secret")
                && let Some(patch) = map.get_mut("patch")
            {
                *patch = Value::String(HIDDEN.to_owned());
            }
            map.values_mut().for_each(hide_kubernetes_secrets);
        }
        Value::Array(items) => items.iter_mut().for_each(hide_kubernetes_secrets),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// True if a JSON value contains a Kubernetes Secret.
pub fn holds_kubernetes_secret(value: &Value) -> bool {
    match value {
        Value::Object(map) => {
            map.get("kind").and_then(Value::as_str) == Some("Secret") || map.values().any(holds_kubernetes_secret)
        }
        Value::Array(items) => items.iter().any(holds_kubernetes_secret),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

fn hide_data(secret: &mut Map<String, Value>) {
    for field in ["data", "stringData"] {
        for value in secret.get_mut(field).and_then(Value::as_object_mut).into_iter().flat_map(|data| data.values_mut())
        {
            *value = Value::String(HIDDEN.to_owned());
        }
    }
    let annotations = secret.get_mut("metadata").and_then(|m| m.get_mut("annotations")).and_then(Value::as_object_mut);
    if let Some(copy) = annotations.and_then(|annotations| annotations.get_mut(LAST_APPLIED)) {
        *copy = Value::String(HIDDEN.to_owned());
    }
}

/// Hides the arguments and input of all commands, requests and step inputs with `secret_output`, anywhere in a JSON
/// value. Only the program stays visible.
///
/// The input that produces a secret, such as a seed or a login password, is often as valuable as the secret itself.
pub fn hide_secret_sources(value: &mut Value) {
    match value {
        Value::Object(map) => {
            if matches!(map.get("secret_output"), Some(Value::String(_) | Value::Bool(true))) {
                if let Some(argv) = map.get_mut("argv").and_then(Value::as_array_mut).filter(|argv| argv.len() > 1) {
                    argv.truncate(1);
                    argv.push(Value::String(HIDDEN.to_owned()));
                }
                for part in ["script", "args", "env", "stdin", "files", "headers", "body"] {
                    map.get_mut(part).into_iter().for_each(hide_texts);
                }
            }
            map.values_mut().for_each(hide_secret_sources);
        }
        Value::Array(items) => items.iter_mut().for_each(hide_secret_sources),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Hides all strings in a value, except the names of secrets and the locations of copied files.
fn hide_texts(value: &mut Value) {
    match value {
        Value::String(text) => HIDDEN.clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(hide_texts),
        Value::Object(map) => {
            let named = |key: &str| ["$secret", "secret", "copy_of", "base64"].contains(&key);
            map.iter_mut().filter(|(key, _)| !named(key)).for_each(|(_, value)| hide_texts(value));
            if map.contains_key("base64") {
                *value = Value::String(HIDDEN.to_owned());
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// True if this encoded JSON may contain a field that this module hides.
pub(crate) fn may_have_to_hide(json: &[u8]) -> bool {
    find(json, b"\"kind\":\"Secret\"").is_some() || find(json, b"\"secret_output\":").is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bytes::Bytes;
    use crate::call::{Command, Input, Text, TextPart};

    #[test]
    fn values_of_kubernetes_secrets_are_hidden() {
        let mut event = serde_json::json!({
            "request": {"manifest": {"kind": "Secret", "stringData": {"pw": "clear"},
                "metadata": {"name": "s", "annotations": {LAST_APPLIED: "clear", "other": "stays"}}}},
            "prior": {"object": {"live": {"kind": "Secret", "data": {"pw": "Y2xlYXI="}}}},
            "patched": {"object": {"kind": {"kind": "Secret"}, "name": "s"}, "patch": {"data": {"pw": "Y2xlYXI="}}},
            "map": {"kind": "ConfigMap", "data": {"a": "seen"}},
        });
        hide_kubernetes_secrets(&mut event);
        let text = event.to_string();
        assert!(
            !text.contains("clear") && !text.contains("Y2xlYXI") && text.contains("seen") && text.contains("stays"),
            "{text}"
        );
    }

    #[test]
    fn of_what_makes_a_secret_only_the_program_is_shown() {
        let text = |plain: &str| Text(vec![TextPart::Plain(plain.into()), TextPart::Secret("pw".into())]);
        for stdin in
            [Input::None, Input::Text(text("seed")), Input::Bytes(Bytes(vec![0xff])), Input::Bytes("seed".into())]
        {
            let command = Command {
                argv: ["mint", "--seed", "seed"].map(String::from).into(),
                env: vec![("A".into(), text("seed"))],
                stdin,
                secret_output: Some("token".into()),
                ..Command::default()
            };
            let mut value = serde_json::to_value(&command).expect("a command");
            hide_secret_sources(&mut value);
            let shown = value.to_string();
            assert!(!shown.contains("seed") && shown.contains("mint") && shown.contains("pw"), "{shown}");
            let again: Command = serde_json::from_value(value.clone()).expect("still a command");
            let mut twice = serde_json::to_value(again).expect("a command");
            hide_secret_sources(&mut twice);
            assert_eq!(twice, value, "a replay compares what is hidden");
        }
        let mut inputs = serde_json::json!({"script": "echo seed", "secret_output": true, "stdin": {"$secret": "pw"}});
        hide_secret_sources(&mut inputs);
        assert_eq!(inputs, serde_json::json!({"script": HIDDEN, "secret_output": true, "stdin": {"$secret": "pw"}}));
    }
}
