//! The syntax of `defaults`, in a runbook or in a block.

use serde_json::{Value, json};

use super::node::{Entry, Node, Spanned};
use super::on::{AMONG, HOST_SELECTOR};
use super::step::timeout;
use super::table::table;
use super::value_type::{Field, ValueType};
use super::values::{ANY, Str, read_entries};
use crate::plan::StepOnFailure;

table! {
    /// The values for keys that steps leave out.
    struct Defaults("`defaults`") {
        /// The hosts of steps whose action needs hosts for exactly one role.
        on: Option<Node> = HOST_SELECTOR,
        /// The hosts from which an expression in `on` may choose.
        among: Option<Node> = AMONG,
        /// The cluster of steps whose action needs one.
        cluster: Option<Spanned<String>> = Str,
        /// The time limit for one attempt.
        timeout_ms as "timeout": Option<u64> = timeout(),
        /// Decides whether the run stops or continues if a step fails, or continues without that host or item.
        on_failure: Option<StepOnFailure> = Str.one_of(&ON_FAILURE),
        /// Inputs by action, such as "backup/save", "backup/*" or "*". An action gets those that it has.
        with: Vec<Entry<Vec<Entry>>> = AnyKeys(AnyKeys(ANY)),
    }
}

/// "accept" is missing on purpose: as a default, it would let a run succeed in which nothing did.
const ON_FAILURE: [(&str, StepOnFailure); 3] =
    [("stop", StepOnFailure::Stop), ("continue", StepOnFailure::Continue), ("drop", StepOnFailure::Drop)];

/// A table with any keys, and values of one type.
struct AnyKeys<V>(V);

impl<V: ValueType> ValueType for AnyKeys<V> {
    type Output = Vec<Entry<V::Output>>;

    fn read(&self, field: Field<'_>) -> Option<Self::Output> {
        read_entries(field, &self.0, |_| true)
    }

    fn schema(&self) -> Value {
        json!({ "type": "object", "additionalProperties": self.0.schema() })
    }
}
