//! Works out a step's inputs as far as they are known before a run.

use runbook_language::expr::{self, Scope};
use runbook_language::plan::Step;
use runbook_language::prepare;
use runbook_model::manifest::Action;
use runbook_model::manifest::condition::UNKNOWN;
use serde_json::{Value, json};

/// Returns the inputs of a step with the action's defaults. An input that depends on the run becomes a table with the
/// key [`UNKNOWN`]. Without a scope, that goes for all templates.
pub(crate) fn known_inputs(step: &Step, action: &Action, scope: Option<&Scope>) -> Value {
    let known = |value: &Value| match scope {
        Some(scope) => expr::render(value, scope).ok().filter(|it| it.unknown.is_empty()).map(|it| it.value),
        None => {
            let text = value.to_string();
            (!text.contains("{{") && !text.contains("{%")).then(|| value.clone())
        }
    };
    let given = step.with.as_object().into_iter().flatten();
    let given = given.map(|(name, value)| (name.clone(), known(value).unwrap_or_else(|| json!({ UNKNOWN: value }))));

    let mut inputs = Value::Object(given.collect());
    prepare::fill_defaults(&action.inputs, &mut inputs);
    inputs
}
