//! The syntax of the values that select hosts: `on` and `among` of a step, and `hosts` of a quorum.
//!
//! Their meaning depends on the inventory and on the roles of the action, so `parse::on` checks them.

use serde_json::json;

use super::node::Node;
use super::reporter::Reporter;
use super::table::table;
use super::value_type::{Field, ValueType};
use super::values::{ANY, StrList, Unchecked};

/// A host, a label, a list of these, a [`LabelSelector`], or a table with one of these for each role.
pub(super) const HOST_SELECTOR: Unchecked = Unchecked(|| {
    json!({
        "anyOf": [
            { "type": "string" },
            { "type": "array", "items": { "type": "string" }, "minItems": 1 },
            LabelSelector::TABLE.schema(),
            { "type": "object" },
        ],
    })
});

/// The value of `among`.
pub(super) const AMONG: Unchecked = Unchecked(|| json!({ "anyOf": [{ "type": "string" }, StrList.schema()] }));

table! {
    /// The selector `{ label = "LABEL", except = "HOST" }`.
    struct LabelSelector("`on`") {
        /// The label whose hosts are selected.
        label: Option<Node> = ANY.required("which hosts: `{ label = \"LABEL\", except = \"HOST\" }`"),
        /// The hosts to leave out.
        except: Option<Node> = ANY,
    }
}

impl LabelSelector {
    /// Reads a selector from a table.
    pub(crate) fn read(reporter: &Reporter<'_>, node: &Node) -> Option<Self> {
        Self::TABLE.read(Field { reporter, key: "on", node })
    }
}
