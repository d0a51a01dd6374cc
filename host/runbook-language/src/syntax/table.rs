//! The [`table!`] macro, which declares a table of the language, and the code that it expands to.

use std::ops::Range;

use serde_json::{Value, json};

use super::node::Entry;
use super::value_type::{Field, ValueType};
use crate::diagnostic::{Diagnostic, name_help};

/// Declares a table of the language: a struct with one field per key, its reader, and its JSON Schema.
///
/// ```text
/// table! {
///     /// The doc comment of the struct.
///     struct Confirm("`confirm`") {                 // The table's name in messages.
///         /// The question.                         // Editors show this as the description of the key.
///         text: Spanned<String> = RequiredStr("the question that is asked"),
///         /// The text that must be typed.
///         typed as "type": Option<Spanned<String>> = Str,
///     }
///     computed {                                    // Optional: fields that aren't keys.
///         /// Later code fills this in.
///         block: Option<String>,
///     }
/// }
/// ```
///
/// The expression after `=` is the key's [`ValueType`]. The field's type is the output of that, or an `Option` of it.
/// A field has its default value if the key is missing or invalid. Messages list the keys in the order of the fields.
///
/// The struct also gets the field `spans`, a [`TableSpans`], and the constant `TABLE`, its own [`ValueType`].
macro_rules! table {
    (
        $(#[$attribute:meta])*
        struct $name:ident($what:literal) {
            $(
                $(#[doc = $description:literal])+
                $field:ident $(as $key:literal)?: $type:ty = $value_type:expr,
            )+
        }
        $(computed {
            $($(#[$computed_attribute:meta])* $computed:ident: $computed_type:ty,)+
        })?
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Default)]
        pub(crate) struct $name {
            $($(#[doc = $description])+ pub(crate) $field: $type,)+
            $($($(#[$computed_attribute])* pub(crate) $computed: $computed_type,)+)?
            /// The positions of the table and its keys.
            #[allow(dead_code, reason = "some tables have no check that needs them")]
            pub(crate) spans: $crate::syntax::table::TableSpans,
        }

        impl $name {
            pub(super) const TABLE: $crate::syntax::table::Table<Self> = $crate::syntax::table::Table {
                what: $what,
                keys: &[$(table!(@key $field $($key)?)),+],
                read_keys: |reader| Self {
                    $($field: reader.read(table!(@key $field $($key)?), &$value_type),)+
                    $($($computed: Default::default(),)+)?
                    spans: reader.spans(),
                },
                describe_keys: |schema| {
                    $(schema.add(table!(@key $field $($key)?), concat!($($description),+), &$value_type);)+
                },
            };
        }
    };
    (@key $field:ident) => { stringify!($field) };
    (@key $field:ident $key:literal) => { $key };
}
pub(super) use table;

/// The value type of a struct that [`table!`] declared.
pub(super) struct Table<T> {
    /// The table's name in messages, such as "a step".
    pub(super) what: &'static str,
    pub(super) keys: &'static [&'static str],
    pub(super) read_keys: fn(&TableReader<'_>) -> T,
    pub(super) describe_keys: fn(&mut TableSchema),
}

impl<T> ValueType for Table<T> {
    type Output = T;

    fn read(&self, field: Field<'_>) -> Option<T> {
        let Some(entries) = field.node.as_table() else { return field.wrong_type("a table") };
        let table = (self.read_keys)(&TableReader { table: field, entries, what: self.what, keys: self.keys });

        for entry in entries.iter().filter(|entry| !self.keys.contains(&entry.key.as_str())) {
            let diagnostic = Diagnostic::error("unknown-key", format!("{} has no key `{}`", self.what, entry.key))
                .maybe_help(name_help(&entry.key, "keys", self.keys.iter().copied()));
            field.reporter.report(&entry.key_span, diagnostic);
        }
        Some(table)
    }

    fn schema(&self) -> Value {
        let mut schema = TableSchema::default();
        (self.describe_keys)(&mut schema);
        json!({
            "type": "object",
            "additionalProperties": false,
            "properties": schema.properties,
            "required": schema.required,
        })
    }
}

/// Reads the keys of one table.
pub(super) struct TableReader<'a> {
    table: Field<'a>,
    entries: &'a [Entry],
    what: &'static str,
    keys: &'static [&'static str],
}

impl TableReader<'_> {
    /// Reads one key. Returns the default of `T` if the key is missing or invalid.
    pub(super) fn read<V: ValueType, T: From<V::Output> + Default>(&self, key: &'static str, value_type: &V) -> T {
        let Some(entry) = self.entries.iter().find(|entry| entry.key == key) else {
            if let Some(help) = value_type.help_if_missing() {
                self.table.report(missing_key(self.what, key, help));
            }
            return T::default();
        };
        value_type.read(Field { key, node: &entry.value, ..self.table }).map(T::from).unwrap_or_default()
    }

    pub(super) fn spans(&self) -> TableSpans {
        let span_of = |entry: &Entry| Some((*self.keys.iter().find(|key| **key == entry.key)?, entry.key_span.clone()));
        TableSpans {
            table: self.table.node.span.clone(),
            present: self.entries.iter().filter_map(span_of).collect(),
            declared: self.keys,
        }
    }
}

/// Builds the error for a required key that a table lacks.
pub(super) fn missing_key(what: &str, key: &str, help: &str) -> Diagnostic {
    Diagnostic::error("missing-key", format!("{what} needs the key `{key}`")).help(help)
}

/// Collects the JSON Schemas of the keys of one table.
#[derive(Default)]
pub(super) struct TableSchema {
    properties: serde_json::Map<String, Value>,
    required: Vec<&'static str>,
}

impl TableSchema {
    pub(super) fn add(&mut self, key: &'static str, description: &str, value_type: &impl ValueType) {
        let mut schema = value_type.schema();
        schema["description"] = description.trim().into();
        self.properties.insert(key.to_owned(), schema);
        if value_type.help_if_missing().is_some() {
            self.required.push(key);
        }
    }
}

/// The positions of a table and its keys in the file.
#[derive(Debug, Default)]
pub(crate) struct TableSpans {
    /// The span of the table. For a `[table]`, this is its header.
    pub(crate) table: Range<usize>,
    present: Vec<(&'static str, Range<usize>)>,
    declared: &'static [&'static str],
}

impl TableSpans {
    /// Returns the span of a key if the table has it, even if its value is invalid.
    pub(crate) fn key(&self, key: &str) -> Option<&Range<usize>> {
        debug_assert!(self.declared.contains(&key), "the table doesn't declare the key `{key}`");
        self.present.iter().find(|(name, _)| *name == key).map(|(_, span)| span)
    }

    /// Returns the span of a key, or that of the table if it lacks the key.
    pub(crate) fn key_or_table(&self, key: &str) -> &Range<usize> {
        self.key(key).unwrap_or(&self.table)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;

    use super::*;
    use crate::diagnostic::Source;
    use crate::syntax::values::{Bool, Integer};
    use crate::syntax::{Reporter, node};

    table! {
        /// A table for tests.
        struct Example("an example") {
            /// The number of
            /// things.
            count: Option<u16> = Integer::<u16>(1..=9).required("say how many"),
            /// A switch.
            enabled as "if": bool = Bool,
        }
    }

    fn read(text: &str) -> (Example, Vec<String>) {
        let source = Arc::new(Source::new("x.toml", text));
        let (root, _) = node::parse(&source);
        let out = RefCell::default();
        let reporter = Reporter { source, out: &out };
        let example = Example::TABLE.read(Field { reporter: &reporter, key: "example", node: &root });
        (example.expect("a table"), out.take().into_iter().map(|diagnostic| diagnostic.message).collect())
    }

    #[test]
    fn a_declaration_gives_the_reader() {
        let (example, messages) = read("count = 3\nif = true");
        assert_eq!((example.count, example.enabled, messages.len()), (Some(3), true, 0));

        let (example, messages) = read("if = 1\nenabled = true");
        assert_eq!((example.count, example.enabled, example.spans.key("if")), (None, false, Some(&(0..2))));
        let expected = [
            "an example needs the key `count`",
            "`if` must be true or false, not an integer",
            "an example has no key `enabled`",
        ];
        assert_eq!(messages, expected);
    }

    #[test]
    fn a_declaration_gives_the_schema() {
        let expected = json!({
            "type": "object",
            "additionalProperties": false,
            "required": ["count"],
            "properties": {
                "count": { "type": "integer", "minimum": 1, "maximum": 9, "description": "The number of things." },
                "if": { "type": "boolean", "description": "A switch." },
            },
        });
        assert_eq!(Example::TABLE.schema(), expected);
    }
}
