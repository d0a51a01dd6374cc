//! The syntax of a step's `require`.

use serde_json::{Value, json};

use super::node::{Data, Spanned};
use super::table::table;
use super::value_type::{Field, ValueType};
use super::values::{Condition, RequiredStr};
use crate::diagnostic::Diagnostic;

table! {
    /// One requirement.
    struct Require("`require`") {
        /// An expression that must be true.
        that: Spanned<String> = Condition.required("the condition, such as `that = \"steps.check.outputs.ok\"`"),
        /// The message if it is false: what is wrong, and what to do about it.
        otherwise as "else": Spanned<String> = RequiredStr("say what is wrong, and what to do about it"),
    }
}

/// The value type of `require`: one requirement, or a list of them.
pub(super) struct Requirements;

impl ValueType for Requirements {
    type Output = Vec<Require>;

    fn read(&self, field: Field<'_>) -> Option<Vec<Require>> {
        let nodes = match &field.node.data {
            Data::List(nodes) if nodes.is_empty() => {
                return field.reject(Diagnostic::error("empty", "`require` has no requirement"));
            }
            Data::List(nodes) => nodes.as_slice(),
            Data::Table(_) => std::slice::from_ref(field.node),
            _ => return field.wrong_type("a table such as { that = \"...\", else = \"...\" }, or a list of them"),
        };
        let read = nodes.iter().filter_map(|node| Require::TABLE.read(Field { node, ..field }));
        Some(read.filter(|require| !require.that.value.is_empty()).collect())
    }

    fn schema(&self) -> Value {
        let one = Require::TABLE.schema();
        json!({ "anyOf": [one, { "type": "array", "minItems": 1, "items": one }] })
    }
}
