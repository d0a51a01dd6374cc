//! The [`ValueType`] trait, and the adapters that derive one value type from another.

use serde_json::{Value, json};

use super::node::{Node, Spanned};
use super::reporter::Reporter;
use crate::diagnostic::{Diagnostic, did_you_mean, list};

/// A key and its value in a file that is being read.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    pub(super) reporter: &'a Reporter<'a>,
    /// The key, for messages. An element of a list has the key of the list.
    pub(super) key: &'a str,
    pub(super) node: &'a Node,
}

impl Field<'_> {
    /// Reports a diagnostic at the value.
    pub(super) fn report(&self, diagnostic: Diagnostic) {
        self.reporter.report(&self.node.span, diagnostic);
    }

    /// Reports a diagnostic at the value and returns `None`.
    pub(super) fn reject<T>(&self, diagnostic: Diagnostic) -> Option<T> {
        self.report(diagnostic);
        None
    }

    /// Reports that the value isn't of the expected type, such as "a string", and returns `None`.
    pub(super) fn wrong_type<T>(&self, expected: &str) -> Option<T> {
        self.reporter.wrong_type(self.key, expected, self.node);
        None
    }

    /// Attaches the span of the value to something that was read from it.
    pub(super) fn spanned<T>(&self, value: T) -> Spanned<T> {
        Spanned::new(value, self.node.span.clone())
    }
}

/// A type of value that a key can have. It reads such a value, and describes it to editors.
pub(super) trait ValueType: Sized {
    /// The result of reading.
    type Output;

    /// Reads a value and reports its mistakes. Returns `None` if no part of it is usable.
    fn read(&self, field: Field<'_>) -> Option<Self::Output>;

    /// Returns the JSON Schema of the value. It should accept every value that [`ValueType::read`] accepts.
    fn schema(&self) -> Value;

    /// Returns the help for a missing key if the key is required, and `None` if it is optional.
    fn help_if_missing(&self) -> Option<&'static str> {
        None
    }

    /// Makes the key required. `help` is shown if it is missing.
    fn required(self, help: &'static str) -> Required<Self> {
        Required(self, help)
    }

    /// Checks or converts the value after it has been read. The schema stays the same.
    fn and_then<T, F: Fn(Field<'_>, Self::Output) -> Option<T>>(self, function: F) -> AndThen<Self, F> {
        AndThen(self, function)
    }

    /// Adds keywords to the schema, to tell editors about a check that [`ValueType::and_then`] makes.
    fn with_schema(self, keywords: fn() -> Value) -> WithSchema<Self> {
        WithSchema(self, keywords)
    }

    /// Restricts a string to a list of keywords, and converts it to the value that is paired with its keyword.
    fn one_of<T>(self, keywords: &'static [(&'static str, T)]) -> OneOf<Self, T> {
        OneOf(self, keywords)
    }
}

/// The result of [`ValueType::required`].
pub(super) struct Required<V>(V, &'static str);

impl<V: ValueType> ValueType for Required<V> {
    type Output = V::Output;

    fn read(&self, field: Field<'_>) -> Option<V::Output> {
        self.0.read(field)
    }

    fn schema(&self) -> Value {
        self.0.schema()
    }

    fn help_if_missing(&self) -> Option<&'static str> {
        Some(self.1)
    }
}

/// The result of [`ValueType::and_then`].
pub(super) struct AndThen<V, F>(V, F);

impl<V: ValueType, T, F: Fn(Field<'_>, V::Output) -> Option<T>> ValueType for AndThen<V, F> {
    type Output = T;

    fn read(&self, field: Field<'_>) -> Option<T> {
        self.1(field, self.0.read(field)?)
    }

    fn schema(&self) -> Value {
        self.0.schema()
    }

    fn help_if_missing(&self) -> Option<&'static str> {
        self.0.help_if_missing()
    }
}

/// The result of [`ValueType::with_schema`].
pub(super) struct WithSchema<V>(V, fn() -> Value);

impl<V: ValueType> ValueType for WithSchema<V> {
    type Output = V::Output;

    fn read(&self, field: Field<'_>) -> Option<V::Output> {
        self.0.read(field)
    }

    fn schema(&self) -> Value {
        let mut schema = self.0.schema();
        if let (Value::Object(schema), Value::Object(keywords)) = (&mut schema, self.1()) {
            schema.extend(keywords);
        }
        schema
    }

    fn help_if_missing(&self) -> Option<&'static str> {
        self.0.help_if_missing()
    }
}

/// The result of [`ValueType::one_of`].
pub(super) struct OneOf<V, T: 'static>(V, &'static [(&'static str, T)]);

impl<V, T> OneOf<V, T> {
    fn keywords(&self) -> Vec<&'static str> {
        self.1.iter().map(|(keyword, _)| *keyword).collect()
    }
}

impl<V: ValueType<Output = Spanned<String>>, T: Copy> ValueType for OneOf<V, T> {
    type Output = T;

    fn read(&self, field: Field<'_>) -> Option<T> {
        let text = self.0.read(field)?.value;
        if let Some((_, value)) = self.1.iter().find(|(keyword, _)| *keyword == text) {
            return Some(*value);
        }

        let help = match did_you_mean(&text, self.keywords()) {
            Some(best) => format!("did you mean \"{best}\"?"),
            None => format!("it is one of {}", list(&self.keywords())),
        };
        field.reject(Diagnostic::error("bad-value", format!("`{}` cannot be \"{text}\"", field.key)).help(help))
    }

    fn schema(&self) -> Value {
        json!({ "enum": self.keywords() })
    }

    fn help_if_missing(&self) -> Option<&'static str> {
        self.0.help_if_missing()
    }
}
