//! The syntax of a step's `trusted`.

use serde_json::{Value, json};

use super::node::{Data, Node};
use super::on::AMONG;
use super::table::table;
use super::value_type::{Field, ValueType};

table! {
    /// The declaration that the outputs of a step are trusted.
    struct Trusted("`trusted`") {
        /// The hosts that the outputs may name when a later step uses them in `on`.
        among: Option<Node> = AMONG.required("write `trusted = true`, or `trusted = { among = \"LABEL\" }`"),
    }
}

/// The value type of `trusted`: true, false or a [`Trusted`].
pub(super) struct BoolOrAmong;

impl ValueType for BoolOrAmong {
    type Output = Trusted;

    fn read(&self, field: Field<'_>) -> Option<Trusted> {
        match field.node.data {
            Data::Bool(is_trusted) => is_trusted.then(Trusted::default),
            Data::Table(_) => Trusted::TABLE.read(field),
            _ => field.wrong_type("true, false, or a table such as { among = \"LABEL\" }"),
        }
    }

    fn schema(&self) -> Value {
        json!({ "anyOf": [{ "type": "boolean" }, Trusted::TABLE.schema()] })
    }
}
