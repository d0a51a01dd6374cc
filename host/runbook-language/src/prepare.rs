//! Prepares a step's inputs for the plugin: fills in defaults, and makes paths on the controller absolute.

use serde_json::Value;

use crate::json_pointer::join_pointer;

/// Fills in the schema's defaults, so that the plugin, the grants and the journal see the same inputs.
pub fn fill_defaults(schema: &Value, inputs: &mut Value) {
    let (Some(properties), Some(inputs)) =
        (schema.get("properties").and_then(Value::as_object), inputs.as_object_mut())
    else {
        return;
    };
    for (name, property) in properties {
        if let Some(default) = property.get("default")
            && !inputs.contains_key(name)
        {
            inputs.insert(name.clone(), default.clone());
        }
    }
}

/// Makes every string with the format `controller-path` absolute. `~/` is the user's home, and a relative path starts
/// at the runbook's folder.
pub fn resolve_paths(schema: &Value, value: &mut Value, folder: &str, home: &str) {
    for (pointer, path) in controller_paths(schema, value) {
        if let Some(written) = value.pointer_mut(&pointer) {
            *written = Value::String(absolute(&path, folder, home));
        }
    }
}

/// Returns the JSON pointer and the text of every string with the format `controller-path`.
pub fn controller_paths(schema: &Value, value: &Value) -> Vec<(String, String)> {
    let mut found = Vec::new();
    gather_paths(schema, value, "", &mut found);
    found
}

fn gather_paths(schema: &Value, value: &Value, pointer: &str, found: &mut Vec<(String, String)>) {
    if schema.get("format").and_then(Value::as_str) == Some("controller-path")
        && let Value::String(path) = value
    {
        found.push((pointer.to_owned(), path.clone()));
    }
    for branch in ["anyOf", "oneOf", "allOf"] {
        for schema in schema.get(branch).and_then(Value::as_array).into_iter().flatten() {
            gather_paths(schema, value, pointer, found);
        }
    }

    match value {
        Value::Object(map) => {
            for (key, value) in map {
                let schema =
                    schema.get("properties").and_then(|p| p.get(key)).or_else(|| schema.get("additionalProperties"));
                if let Some(schema) = schema {
                    gather_paths(schema, value, &join_pointer(pointer, key), found);
                }
            }
        }
        Value::Array(items) => {
            if let Some(schema) = schema.get("items") {
                for (index, item) in items.iter().enumerate() {
                    gather_paths(schema, item, &format!("{pointer}/{index}"), found);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Makes a path from a runbook absolute. It also resolves `..`, which plugins aren't allowed to use.
pub fn absolute(path: &str, folder: &str, home: &str) -> String {
    let joined = match path.strip_prefix("~/") {
        Some(rest) => format!("{home}/{rest}"),
        None if path.starts_with('/') => path.to_owned(),
        None => format!("{folder}/{path}"),
    };
    let mut parts: Vec<&str> = Vec::new();
    for part in joined.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn defaults_are_put_in_where_nothing_was_said() {
        let schema = json!({"properties": {"a": {"default": 1}, "b": {"default": 2}, "c": {}}});
        let mut inputs = json!({"b": 3});
        fill_defaults(&schema, &mut inputs);
        assert_eq!(inputs, json!({"a": 1, "b": 3}));
    }

    #[test]
    fn paths_are_found_wherever_the_schema_says() {
        let schema = json!({"properties": {
            "source": {"type": "string", "format": "controller-path"},
            "path": {"type": "string", "format": "target-path"},
            "files": {"items": {"properties": {"source": {"format": "controller-path"}}}},
            "env": {"additionalProperties": {"type": "string"}},
            "either": {"oneOf": [{"type": "array"}, {"format": "controller-path"}]},
        }});
        let mut value = json!({"source": "files/../a.mp3", "path": "x", "files": [{"source": "~/b"}], "env": {"A": "c"}, "either": "d"});
        let written = controller_paths(&schema, &value);
        let mut written: Vec<(&str, &str)> = written.iter().map(|(at, path)| (at.as_str(), path.as_str())).collect();
        written.sort_unstable();
        assert_eq!(written, [("/either", "d"), ("/files/0/source", "~/b"), ("/source", "files/../a.mp3")]);
        resolve_paths(&schema, &mut value, "/home/u/dr", "/home/u");
        assert_eq!(
            value,
            json!({"source": "/home/u/dr/a.mp3", "path": "x", "files": [{"source": "/home/u/b"}], "env": {"A": "c"}, "either": "/home/u/dr/d"})
        );
    }
}
