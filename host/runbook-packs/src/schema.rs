//! Compiles the JSON Schemas of plugins, with limits that a hostile schema can't abuse.

use std::fmt;

use jsonschema::{PatternOptions, Validator};
use serde_json::Value;

/// The forbidden keywords that refer to other schemas. References could loop, and `runbook schema` embeds the schema in
/// a larger one.
const REFERENCES: [&str; 5] = ["$ref", "$dynamicRef", "$recursiveRef", "$id", "$schema"];

/// The maximum bytes of one compiled regular expression. `^[a-z0-9.-]{1,253}$` takes about 100 KiB.
const PATTERN_LIMIT: usize = 1 << 20;

/// The maximum bytes of all regular expressions in a schema. Even a short manifest has room for thousands.
const PATTERNS_LIMIT: usize = 64 << 20;

/// The maximum number of violations in an error message.
const LISTED: usize = 5;

/// A compiled schema of an action's inputs or outputs.
pub struct Schema(Validator);

/// The reason why a schema is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The schema doesn't describe an object, but the inputs and outputs of an action are tables.
    #[error("it must be a JSON object with \"type\": \"object\"")]
    NotAnObject,
    /// The schema refers to another one.
    #[error("`{0}` is not allowed: a schema stands alone, in draft 2020-12")]
    Reference(&'static str),
    /// The value isn't a valid JSON Schema.
    #[error("it is not a JSON Schema (draft 2020-12): {0}")]
    Invalid(String),
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Schema")
    }
}

impl Schema {
    /// Compiles a schema.
    ///
    /// # Errors
    ///
    /// Fails if the schema is invalid, doesn't describe an object, or refers to another one.
    pub fn compile(schema: &Value) -> Result<Self, SchemaError> {
        if schema.get("type").and_then(Value::as_str) != Some("object") {
            return Err(SchemaError::NotAnObject);
        }
        if let Some(keyword) = reference(schema) {
            return Err(SchemaError::Reference(keyword));
        }
        let limit = PATTERN_LIMIT.min(PATTERNS_LIMIT / count_patterns(schema).max(1));
        jsonschema::options()
            .with_draft(jsonschema::Draft::Draft202012)
            // This regex engine runs in linear time, unlike the default one.
            .with_pattern_options(PatternOptions::regex().size_limit(limit))
            .build(schema)
            .map(Self)
            .map_err(|error| SchemaError::Invalid(at(error.instance_path().as_str(), &error.to_string())))
    }

    /// Describes how a value violates the schema. The list is empty if the value is valid.
    pub fn violations(&self, value: &Value) -> Vec<String> {
        self.0.iter_errors(value).take(LISTED).map(|e| at(e.instance_path().as_str(), &e.to_string())).collect()
    }
}

fn at(pointer: &str, message: &str) -> String {
    // A message quotes the value, which may be long.
    let message: String = message.chars().take(300).collect();
    if pointer.is_empty() { message } else { format!("{pointer}: {message}") }
}

fn reference(schema: &Value) -> Option<&'static str> {
    // The depth is bounded: serde_json refuses to parse what is nested deeper than 128 levels.
    match schema {
        Value::Object(map) => map.iter().find_map(|(key, value)| {
            REFERENCES.into_iter().find(|reference| *reference == key).or_else(|| reference(value))
        }),
        Value::Array(items) => items.iter().find_map(reference),
        _ => None,
    }
}

/// Counts the regular expressions in a schema.
fn count_patterns(schema: &Value) -> usize {
    let of_field = |(key, value): (&String, &Value)| {
        let own = match (key.as_str(), value) {
            ("pattern", Value::String(_)) => 1,
            ("patternProperties", Value::Object(named)) => named.len(),
            _ => 0,
        };
        own + count_patterns(value)
    };
    match schema {
        Value::Object(map) => map.iter().map(of_field).sum(),
        Value::Array(items) => items.iter().map(count_patterns).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, json};

    use super::*;

    #[test]
    fn the_patterns_of_a_schema_share_what_they_may_take() {
        let with = |count: usize| {
            let inputs = (0..count).map(|n| (format!("i{n}"), json!({"pattern": format!("^[a-z0-9.-]{{1,253}}{n}$")})));
            json!({"type": "object", "properties": inputs.collect::<Map<String, Value>>()})
        };
        assert!(Schema::compile(&with(60)).is_ok());
        assert!(matches!(Schema::compile(&with(20_000)), Err(SchemaError::Invalid(_))));
    }
}
