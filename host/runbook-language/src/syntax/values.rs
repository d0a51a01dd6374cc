//! The value types that several tables use.

use std::ops::{Range, RangeInclusive};

use runbook_model::duration;
use serde_json::{Value, json};

use super::node::{Data, Entry, Node, Spanned};
use super::reporter::Reporter;
use super::value_type::{Field, ValueType};
use crate::diagnostic::Diagnostic;
use crate::plan::is_id;

/// The JSON Schema pattern for [`is_id`].
const ID_PATTERN: &str = "^[a-z][a-z0-9_]*$";

/// Any string.
pub(super) struct Str;

impl ValueType for Str {
    type Output = Spanned<String>;

    fn read(&self, field: Field<'_>) -> Option<Self::Output> {
        match field.node.as_str() {
            Some(text) => Some(field.spanned(text.to_owned())),
            None => field.wrong_type("a string"),
        }
    }

    fn schema(&self) -> Value {
        json!({ "type": "string" })
    }
}

/// A string that must be present and not empty. The argument is the help for both mistakes.
pub(super) struct RequiredStr(pub(super) &'static str);

impl ValueType for RequiredStr {
    type Output = Spanned<String>;

    fn read(&self, field: Field<'_>) -> Option<Self::Output> {
        let text = Str.read(field)?;
        if text.value.is_empty() {
            return field.reject(Diagnostic::error("empty", format!("`{}` is empty", field.key)).help(self.0));
        }
        Some(text)
    }

    fn schema(&self) -> Value {
        Str.schema()
    }

    fn help_if_missing(&self) -> Option<&'static str> {
        Some(self.0)
    }
}

/// A list of strings. Elements of another type are reported and left out.
pub(super) struct StrList;

impl ValueType for StrList {
    type Output = Vec<Spanned<String>>;

    fn read(&self, field: Field<'_>) -> Option<Self::Output> {
        const EXPECTED: &str = "a list of strings";
        let Data::List(nodes) = &field.node.data else { return field.wrong_type(EXPECTED) };
        let read = |node: &Node| match node.as_str() {
            Some(text) => Some(Spanned::new(text.to_owned(), node.span.clone())),
            None => Field { node, ..field }.wrong_type(EXPECTED),
        };
        Some(nodes.iter().filter_map(read).collect())
    }

    fn schema(&self) -> Value {
        json!({ "type": "array", "items": { "type": "string" } })
    }
}

/// A list of strings, or a single string as a list of one. The argument names the type in a `wrong-type` error.
pub(super) struct StrOrList(pub(super) &'static str);

impl ValueType for StrOrList {
    type Output = Vec<Spanned<String>>;

    fn read(&self, field: Field<'_>) -> Option<Self::Output> {
        match &field.node.data {
            Data::String(text) => Some(vec![field.spanned(text.clone())]),
            Data::List(_) => StrList.read(field),
            _ => field.wrong_type(self.0),
        }
    }

    fn schema(&self) -> Value {
        json!({ "type": ["array", "string"], "items": { "type": "string" } })
    }
}

/// `true` or `false`.
pub(super) struct Bool;

impl ValueType for Bool {
    type Output = bool;

    fn read(&self, field: Field<'_>) -> Option<bool> {
        match field.node.data {
            Data::Bool(flag) => Some(flag),
            _ => field.wrong_type("true or false"),
        }
    }

    fn schema(&self) -> Value {
        json!({ "type": "boolean" })
    }
}

/// An integer within a range.
pub(super) struct Integer<T>(pub(super) RangeInclusive<T>);

impl<T: Copy + Into<i64>> Integer<T> {
    fn limits(&self) -> (i64, i64) {
        ((*self.0.start()).into(), (*self.0.end()).into())
    }
}

impl<T: Copy + Into<i64> + TryFrom<i64>> ValueType for Integer<T> {
    type Output = T;

    fn read(&self, field: Field<'_>) -> Option<T> {
        let Data::Integer(number) = field.node.data else { return field.wrong_type("an integer") };
        let (min, max) = self.limits();
        if !(min..=max).contains(&number) {
            let message = format!("`{}` must be from {min} to {max}, not {number}", field.key);
            return field.reject(Diagnostic::error("bad-value", message));
        }
        T::try_from(number).ok()
    }

    fn schema(&self) -> Value {
        let (min, max) = self.limits();
        json!({ "type": "integer", "minimum": min, "maximum": max })
    }
}

/// A duration such as `"1h30m"`, read as milliseconds.
pub(super) struct Duration;

impl ValueType for Duration {
    type Output = u64;

    fn read(&self, field: Field<'_>) -> Option<u64> {
        const HELP: &str = "write a number with a unit, such as \"500ms\", \"5s\", \"10m\" or \"1h30m\"";
        let key = field.key;
        if let Data::Integer(number) = field.node.data {
            let message = format!("`{key}` must be a duration in quotes, not a number");
            let help = format!("write \"{number}s\" if you mean seconds");
            return field.reject(Diagnostic::error("wrong-type", message).help(help));
        }

        let text = Str.read(field)?.value;
        match duration::parse(&text) {
            Ok(ms) => Some(ms),
            Err(error) => {
                field.reject(Diagnostic::error("bad-duration", format!("`{key}`: \"{text}\" {error}")).help(HELP))
            }
        }
    }

    fn schema(&self) -> Value {
        json!({ "type": "string", "pattern": "^([0-9]+(ms|s|m|h|d))+$" })
    }
}

/// An expression that decides whether something runs. `true` and `false` need no quotes.
pub(super) struct Condition;

impl ValueType for Condition {
    type Output = Spanned<String>;

    fn read(&self, field: Field<'_>) -> Option<Self::Output> {
        match &field.node.data {
            Data::Bool(flag) => Some(field.spanned(flag.to_string())),
            Data::String(text) if text.trim().is_empty() => {
                field.reject(Diagnostic::error("empty", format!("`{}` is empty", field.key)))
            }
            Data::String(text) => Some(field.spanned(text.clone())),
            _ => field.wrong_type("an expression in quotes"),
        }
    }

    fn schema(&self) -> Value {
        json!({ "type": ["string", "boolean"] })
    }
}

/// A value that later code checks, because the check needs other keys or the inventory. The argument gives its schema.
pub(super) struct Unchecked(pub(super) fn() -> Value);

/// Any value.
pub(super) const ANY: Unchecked = Unchecked(|| json!({}));

impl ValueType for Unchecked {
    type Output = Node;

    fn read(&self, field: Field<'_>) -> Option<Node> {
        Some(field.node.clone())
    }

    fn schema(&self) -> Value {
        self.0()
    }
}

/// A table that can be abbreviated to a string, such as `become = "sudo"`.
pub(super) struct StrOrTable<S, T> {
    pub(super) string: S,
    pub(super) table: T,
    /// The name of the type in a `wrong-type` error.
    pub(super) expected: &'static str,
}

impl<S: ValueType, T: ValueType<Output = S::Output>> ValueType for StrOrTable<S, T> {
    type Output = S::Output;

    fn read(&self, field: Field<'_>) -> Option<Self::Output> {
        match field.node.data {
            Data::String(_) => self.string.read(field),
            Data::Table(_) => self.table.read(field),
            _ => field.wrong_type(self.expected),
        }
    }

    fn schema(&self) -> Value {
        json!({ "anyOf": [self.string.schema(), self.table.schema()] })
    }
}

/// A table whose keys are ids that the user chooses, such as `[hosts.NAME]`.
///
/// The arguments are the name of one entry in messages, such as "a host", and the type of the values.
pub(super) struct IdMap<V>(pub(super) &'static str, pub(super) V);

impl<V: ValueType> ValueType for IdMap<V> {
    type Output = Vec<Entry<V::Output>>;

    fn read(&self, field: Field<'_>) -> Option<Self::Output> {
        read_entries(field, &self.1, |entry| check_id(field.reporter, self.0, &entry.key, &entry.key_span))
    }

    fn schema(&self) -> Value {
        json!({ "type": "object", "propertyNames": { "pattern": ID_PATTERN }, "additionalProperties": self.1.schema() })
    }
}

/// Reads all values of a table as one type. Entries that fail `check_key` or have an unusable value are left out.
pub(super) fn read_entries<V: ValueType>(
    field: Field<'_>,
    value_type: &V,
    check_key: impl Fn(&Entry) -> bool,
) -> Option<Vec<Entry<V::Output>>> {
    let Some(entries) = field.node.as_table() else { return field.wrong_type("a table") };
    let read = |entry: &Entry| {
        let value = value_type.read(Field { key: &entry.key, node: &entry.value, ..field })?;
        Some(Entry { key: entry.key.clone(), key_span: entry.key_span.clone(), value })
    };
    Some(entries.iter().filter(|entry| check_key(entry)).filter_map(read).collect())
}

/// The required `id` of a step or block. An invalid id is reported but kept, so that references to it still resolve.
pub(super) fn id(what: &'static str, help: &'static str) -> impl ValueType<Output = Spanned<String>> {
    RequiredStr(help)
        .and_then(move |field, id| {
            check_id(field.reporter, what, &id.value, &id.span);
            Some(id)
        })
        .with_schema(|| json!({ "pattern": ID_PATTERN }))
}

/// Returns true if `id` is a valid id. Otherwise reports it, with a valid spelling if there is one.
fn check_id(r: &Reporter<'_>, what: &str, id: &str, span: &Range<usize>) -> bool {
    if is_id(id) {
        return true;
    }

    let rule = if id.contains('-') {
        "a hyphen would be a minus sign in expressions"
    } else {
        "ids are lower-case letters, digits and `_`, and begin with a letter"
    };
    let mut better: String =
        id.to_lowercase().chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    if better.starts_with(|c: char| c.is_ascii_digit()) {
        better.insert(0, 'n');
    }
    let help = if is_id(&better) { format!("{rule}: write `{better}`") } else { rule.to_owned() };

    r.report(span, Diagnostic::error("bad-id", format!("`{id}` cannot be the id of {what}")).help(help));
    false
}

/// True if a string is valid as a label, or as the name of a plugin or pack. Unlike an id, it may contain `-`.
pub(super) fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_')
}

/// The help for a string that fails [`is_name`].
pub(super) const NAME_HELP: &str = "lower-case letters, digits, `-` and `_`";
