//! The syntax of `[plugins]` and `[packs]`.

use std::collections::BTreeMap;

use runbook_model::pack_source::PackSource;
use serde_json::{Value, json};

use super::node::{Entry, Node, Spanned};
use super::table::table;
use super::value_type::{Field, ValueType};
use super::values::{NAME_HELP, Str, StrOrTable, is_name, read_entries};
use crate::diagnostic::Diagnostic;

table! {
    /// An entry of `[packs]`.
    struct Pack("a pack") {
        /// The source of the pack: "NAME:VERSION", "NAME@sha256:DIGEST", or a path.
        source: Spanned<String> = pack_source().required("source = \"NAME:VERSION\", or the path of a pack"),
        /// Other names for plugins of the pack, as PLUGIN = "NAME".
        rename: Vec<Entry<Spanned<String>>> = NameMap("a plugin", plugin_name()),
    }
}

const SOURCE: &str = "the source of a pack";

/// The value type of `[plugins]`.
pub(super) fn plugins() -> impl ValueType<Output = Vec<Entry<Spanned<String>>>> {
    NameMap("a plugin", NonEmptyStr("the path of a component"))
}

/// The value type of `[packs]`. A pack without a valid source is left out.
pub(super) fn packs() -> impl ValueType<Output = Vec<Entry<Pack>>> {
    let string = pack_source().and_then(|_, source| Some(Pack { source, ..Pack::default() }));
    let table = Pack::TABLE.and_then(|_, pack| (!pack.source.value.is_empty()).then_some(pack));
    NameMap("a pack", StrOrTable { string, table, expected: SOURCE })
}

/// Returns the valid entries of a pack's `rename` and reports nothing. This is for a file that isn't checked yet.
pub(crate) fn valid_renames(pack: &Node) -> BTreeMap<String, String> {
    let entries = pack.entry("rename").and_then(|entry| entry.value.as_table()).unwrap_or_default();
    let renames = entries.iter().filter_map(|entry| Some((entry.key.clone(), entry.value.as_str()?.to_owned())));
    renames.filter(|(_, name)| is_name(name)).collect()
}

fn pack_source() -> impl ValueType<Output = Spanned<String>> {
    NonEmptyStr(SOURCE).and_then(|field, source| match PackSource::parse(&source.value) {
        Ok(_) => Some(source),
        Err(error) => field.reject(Diagnostic::error("bad-value", error.to_string()).help(error.help)),
    })
}

fn plugin_name() -> impl ValueType<Output = Spanned<String>> {
    NonEmptyStr("the name of a plugin")
        .and_then(check_plugin_name)
        .with_schema(|| json!({ "pattern": "^[a-z][a-z0-9_-]*$" }))
}

fn check_plugin_name(field: Field<'_>, name: Spanned<String>) -> Option<Spanned<String>> {
    if is_name(&name.value) { Some(name) } else { field.reject(bad_name(&name.value, "a plugin")) }
}

fn bad_name(name: &str, what: &str) -> Diagnostic {
    Diagnostic::error("bad-id", format!("`{name}` cannot be the name of {what}")).help(NAME_HELP)
}

/// A table whose keys are names of plugins or packs.
///
/// The arguments are the name of one entry in messages, such as "a pack", and the type of the values.
struct NameMap<V>(&'static str, V);

impl<V: ValueType> ValueType for NameMap<V> {
    type Output = Vec<Entry<V::Output>>;

    fn read(&self, field: Field<'_>) -> Option<Self::Output> {
        read_entries(field, &self.1, |entry| {
            let is_valid = is_name(&entry.key);
            if !is_valid {
                field.reporter.report(&entry.key_span, bad_name(&entry.key, self.0));
            }
            is_valid
        })
    }

    fn schema(&self) -> Value {
        json!({ "type": "object", "additionalProperties": self.1.schema() })
    }
}

/// A string that isn't empty. The argument names the value in messages.
struct NonEmptyStr(&'static str);

impl ValueType for NonEmptyStr {
    type Output = Spanned<String>;

    fn read(&self, field: Field<'_>) -> Option<Self::Output> {
        match field.node.as_str() {
            Some("") => field.reject(Diagnostic::error("empty", format!("{} is empty", self.0))),
            Some(text) => Some(field.spanned(text.to_owned())),
            None => field.wrong_type(self.0),
        }
    }

    fn schema(&self) -> Value {
        Str.schema()
    }
}
