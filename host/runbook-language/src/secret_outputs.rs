//! Outputs that are secret: which ones, and how they stand in a run's journal.
//!
//! An action says it in the schema of its outputs: `x-secret = true`, or `x-secret = "NAME"` where the step decides, by the input of that
//! name being true. Later steps get such an output as they get any secret: by reference.

use std::collections::BTreeSet;

use runbook_model::event::Instance;
use serde_json::Value;

/// Names of the outputs that are secret, by the schema of an action's outputs and the inputs of the step.
pub fn names(outputs: &Value, inputs: &Value) -> BTreeSet<String> {
    let properties = outputs.get("properties").and_then(Value::as_object);
    let is_secret = |schema: &Value| match schema.get("x-secret") {
        Some(Value::Bool(always)) => *always,
        Some(Value::String(input)) => inputs.get(input) == Some(&Value::Bool(true)),
        _ => false,
    };
    properties.into_iter().flatten().filter(|(_, schema)| is_secret(schema)).map(|(name, _)| name.clone()).collect()
}

/// The name that a run gives to a secret which an instance of a step knows as `name`.
pub fn full_name(instance: &Instance, name: &str) -> String {
    // A token ends with the bracket, and what follows a colon says in which form a secret stood somewhere.
    format!("{instance}.{name}").replace(':', "%3A").replace(['\u{27E6}', '\u{27E7}'], "%")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn schema_and_inputs_say_which_outputs_are_secret() {
        let outputs = json!({"properties": {
            "token": {"type": "string", "x-secret": true},
            "stdout": {"type": "string", "x-secret": "secret_output"},
            "changed": {"type": "boolean"},
        }});
        let of = |inputs| names(&outputs, &inputs).into_iter().collect::<Vec<_>>();
        assert_eq!(of(json!({})), ["token"]);
        assert_eq!(of(json!({"secret_output": false})), ["token"]);
        assert_eq!(of(json!({"secret_output": true})), ["stdout", "token"]);
    }

    #[test]
    fn a_name_can_stand_in_a_token() {
        let instance = Instance { step: "mint".into(), host: Some("n1".into()), item: Some("a:\u{27E7}b".into()) };
        let name = full_name(&instance, "stdout");
        let text = runbook_model::redact::token(&name);
        assert_eq!(runbook_model::redact::names(&text), BTreeSet::from([name]));
    }
}
