//! Finds the secret outputs of a step, and names them for the journal.
//!
//! An action marks an output in its output schema. `x-secret = true` makes it always secret, and `x-secret = "NAME"`
//! makes it secret if the step sets the input NAME to true. Later steps get a reference to such an output, as they do
//! for any other secret.

use std::collections::BTreeSet;

use runbook_model::event::Instance;
use serde_json::Value;

/// Returns the names of the secret outputs, given an action's output schema and the step's inputs.
pub fn names(outputs: &Value, inputs: &Value) -> BTreeSet<String> {
    let properties = outputs.get("properties").and_then(Value::as_object);
    let is_secret = |schema: &Value| match schema.get("x-secret") {
        Some(Value::Bool(always)) => *always,
        Some(Value::String(input)) => inputs.get(input) == Some(&Value::Bool(true)),
        _ => false,
    };
    properties.into_iter().flatten().filter(|(_, schema)| is_secret(schema)).map(|(name, _)| name.clone()).collect()
}

/// Returns the name, unique in the run, of the secret that a step instance calls `name`.
pub fn full_name(instance: &Instance, name: &str) -> String {
    // In a redaction token, the bracket ends the token and a colon introduces the secret's encoding, so the name must
    // contain neither.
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
