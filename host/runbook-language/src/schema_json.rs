//! The JSON Schema of runbooks, for editors.
//!
//! The keys of the language come from their declarations in the private module `syntax`. This module adds the actions
//! of the installed plugins and their inputs.

use runbook_model::manifest::{Action, Manifest, Need};
use serde_json::{Map, Value, json};

use crate::parse::is_text_input;
use crate::syntax::{InventoryFile, RunbookFile, step_definition};

/// Returns the JSON Schema (draft 2020-12) of a runbook that can use these plugins.
///
/// The inputs of actions accept a template (`{{ ... }}`) in place of any value, since it may evaluate to anything.
pub fn schema<'m>(plugins: impl IntoIterator<Item = &'m Manifest>) -> Value {
    let mut schema = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "runbook",
        "description": "A disaster-recovery runbook: ordered steps that bring hosts and clusters to a wanted state",
    });
    if let (Value::Object(schema), Value::Object(keywords)) = (&mut schema, RunbookFile::schema()) {
        schema.extend(keywords);
    }
    schema["$defs"] = json!({ "step": step_definition(|step| add_actions(step, plugins)) });
    schema
}

/// Returns the JSON Schema (draft 2020-12) of an inventory.
pub fn inventory_schema() -> Value {
    let mut schema = InventoryFile::schema();
    schema["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
    schema["title"] = "runbook inventory".into();
    schema
}

/// Adds the plugins' actions to the schema of a step: as suggestions for `uses`, and as rules for the other keys.
fn add_actions<'m>(step: &mut Value, plugins: impl IntoIterator<Item = &'m Manifest>) {
    let (mut names, mut rules) = (Vec::new(), Vec::new());
    for manifest in plugins {
        for action in &manifest.actions {
            let uses = format!("{}/{}", manifest.name, action.name);
            names.push(json!({ "const": uses, "description": action.summary }));
            rules.push(action_rule(&uses, action));
        }
    }
    if names.is_empty() {
        return;
    }

    // The runbook may also use plugins of its own, which the editor doesn't know.
    names.push(json!({ "type": "string", "pattern": "^[a-z][a-z0-9_-]*/[a-z][a-z0-9_-]*$" }));
    step["properties"]["uses"]["anyOf"] = names.into();
    step["allOf"] = rules.into();
}

/// Builds the rule for `with`, `on` and `cluster` in a step that uses this action. None of them is required, nor is
/// any input, since they may come from defaults.
fn action_rule(uses: &str, action: &Action) -> Value {
    let mut inputs = allow_templates(&action.inputs, true);
    if let Value::Object(inputs) = &mut inputs {
        inputs.remove("required");
    }
    let declared = action.inputs.get("properties").and_then(Value::as_object).into_iter().flatten();
    for (name, _) in declared.filter(|(_, schema)| is_text_input(schema)) {
        if let Some(input) = inputs.get_mut("properties").and_then(|properties| properties.get_mut(name)) {
            allow_file(input);
        }
    }

    let mut properties = Map::from_iter([("with".to_owned(), inputs)]);
    if action.roles.is_empty() {
        properties.insert("on".to_owned(), Value::Bool(false));
    }
    if action.cluster == Need::None {
        properties.insert("cluster".to_owned(), Value::Bool(false));
    }
    json!({
        "if": { "properties": { "uses": { "const": uses } }, "required": ["uses"] },
        "then": { "properties": properties },
    })
}

/// Widens the schema of a string input, so that it may be read from a file.
fn allow_file(input: &mut Value) {
    let file = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["file"],
        "properties": { "file": { "type": "string", "description": "The file that has the text." } },
    });
    let description = input.get("description").cloned();
    *input = json!({ "anyOf": [input.take(), file] });
    if let Some(description) = description {
        input["description"] = description;
    }
}

/// Widens the input schema of an action so that any value below the top level may be a template.
///
/// Its `$ref`s are inlined, because they would point elsewhere once it is embedded in the runbook's schema.
fn allow_templates(schema: &Value, top: bool) -> Value {
    // An invalid schema in one plugin must not make the whole schema invalid.
    if top && crate::input_schema::compile(schema).is_err() {
        return Value::Bool(true);
    }

    let inlined = inline_refs(schema, schema, 0);
    let Value::Object(mut map) = inlined else { return inlined };
    map.remove("$defs");
    if let Some(Value::Object(properties)) = map.get_mut("properties") {
        for property in properties.values_mut() {
            *property = allow_templates(property, false);
        }
    }
    for keyword in ["items", "additionalProperties"] {
        if let Some(inner @ Value::Object(_)) = map.get_mut(keyword) {
            *inner = allow_templates(inner, false);
        }
    }

    let takes_text = map.get("type") == Some(&json!("string"))
        && !["enum", "const", "pattern", "format", "maxLength", "minLength"].iter().any(|k| map.contains_key(*k));
    if top || takes_text || map.is_empty() {
        return Value::Object(map);
    }
    let description = map.get("description").cloned();
    let mut out = json!({ "anyOf": [map, { "type": "string", "pattern": "\\{\\{" }] });
    if let Some(description) = description {
        out["description"] = description;
    }
    out
}

/// Replaces the `$ref`s of a schema with their targets. A recursive or dangling one becomes `true`, which accepts all.
fn inline_refs(root: &Value, schema: &Value, depth: usize) -> Value {
    match schema {
        Value::Object(map) => {
            if let Some(target) = map.get("$ref").and_then(Value::as_str) {
                let found = target.strip_prefix('#').and_then(|p| root.pointer(p));
                return match found {
                    Some(found) if depth < 16 => inline_refs(root, found, depth + 1),
                    _ => Value::Bool(true),
                };
            }
            Value::Object(map.iter().map(|(k, v)| (k.clone(), inline_refs(root, v, depth))).collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(|v| inline_refs(root, v, depth)).collect()),
        other => other.clone(),
    }
}
