//! Renders the question of a step's `confirm`, and remembers the user's answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use runbook_language::expr;
use runbook_language::plan::{Confirm, Step};
use runbook_model::event::Instance;
use serde_json::{Map, Value};

use super::{Item, Level, NotRun};
use crate::attempt::Outputs;
use crate::gate::Choice;
use crate::sync::lock;

/// The state of the `confirm`s of one level. Its instances have no host, since the user is asked once for all hosts.
#[derive(Default)]
pub(super) struct Answers {
    picked: Mutex<BTreeMap<Instance, String>>,
    /// The instances whose `confirm` wasn't asked, because they had nothing to do.
    unconfirmed: Mutex<BTreeSet<Instance>>,
}

impl Answers {
    pub(super) fn picked(&self, instance: &Instance) -> Option<String> {
        lock(&self.picked).get(instance).cloned()
    }
}

impl Level<'_> {
    /// Renders the question, and the word that the user must type.
    pub(crate) fn confirm_texts(
        &self,
        confirm: &Confirm,
        item: Option<&Item>,
    ) -> Result<(String, Option<String>), NotRun> {
        let scope = self.scope(None, item);
        let text = |template: &str| expr::text(template, &scope).map(Option::unwrap_or_default);
        let typed = confirm.typed.as_deref().map(text).transpose()?;
        Ok((text(&confirm.text)?, typed))
    }

    /// Renders `confirm.choose`.
    pub(crate) fn choices(&self, choose: &Value, item: Option<&Item>) -> Result<Vec<Choice>, NotRun> {
        let template = Value::Object(Map::from_iter([("choose".to_owned(), choose.clone())]));
        let rendered = expr::render(&template, &self.scope(None, item))?;
        let choices: Option<Vec<Choice>> = match &rendered.value["choose"] {
            Value::Array(items) => items.iter().map(choice).collect(),
            Value::Object(map) => {
                Some(map.iter().map(|(value, about)| Choice { value: value.clone(), about: describe(about) }).collect())
            }
            _ => None,
        };

        let invalid = |why: &str| Err(NotRun::Invalid(format!("`confirm.choose` {why}")));
        match choices {
            None => invalid("must be a list of texts, a table, or the table of a step's hosts (`steps.ID.all`)"),
            Some(choices) if choices.is_empty() => invalid("gives nothing to choose from"),
            Some(choices) => Ok(choices),
        }
    }

    /// Stores the value that the user picked for an instance.
    pub(crate) fn store_picked(&self, instance: Instance, value: String) {
        lock(&self.answers.picked).insert(instance, value);
    }

    /// Adds the output `chosen` to the outputs of a step with `confirm.choose`.
    pub(crate) fn add_picked(&self, step: &Step, item: Option<&Item>, outputs: Outputs) -> Outputs {
        if step.confirm.as_ref().is_none_or(|confirm| confirm.choose.is_none()) {
            return outputs;
        }
        match (self.answers.picked(&self.instance(step, None, item)), outputs) {
            (Some(picked), Outputs::Known(Value::Object(mut outputs))) => {
                outputs.insert("chosen".to_owned(), Value::String(picked));
                Outputs::Known(Value::Object(outputs))
            }
            // A plan doesn't ask the user.
            (None, Outputs::Known(_)) => Outputs::Unknown,
            (_, outputs) => outputs,
        }
    }

    /// Notes that a step's `confirm` wasn't asked, so that it must not change anything.
    pub(crate) fn leave_unconfirmed(&self, step: &Step, item: Option<&Item>) {
        lock(&self.answers.unconfirmed).insert(self.instance(step, None, item));
    }

    /// True if the step's `confirm` wasn't asked.
    pub(crate) fn is_unconfirmed(&self, step: &Step, item: Option<&Item>) -> bool {
        step.confirm.is_some() && lock(&self.answers.unconfirmed).contains(&self.instance(step, None, item))
    }
}

/// Converts an element of a list of choices: a string, a number, or a row of `steps.ID.all`.
fn choice(value: &Value) -> Option<Choice> {
    match value {
        Value::Object(row) => {
            let name = row.get("host").or_else(|| row.get("item"))?.as_str()?;
            Some(Choice { value: name.to_owned(), about: row.get("outputs").map(describe).unwrap_or_default() })
        }
        Value::String(_) | Value::Number(_) => Some(Choice { value: describe(value), about: String::new() }),
        Value::Array(_) | Value::Bool(_) | Value::Null => None,
    }
}

/// Formats a value for the user.
fn describe(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Object(map) => {
            map.iter().map(|(name, value)| format!("{name}: {}", describe(value))).collect::<Vec<_>>().join(", ")
        }
        Value::Null => String::new(),
        other => other.to_string(),
    }
}
