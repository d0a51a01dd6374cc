//! A TOML document as an owned tree in which every key and value has a span.

use std::ops::Range;
use std::sync::Arc;

use serde_json::{Map, Value};
use toml::Spanned as TomlSpanned;
use toml::de::{DeTable, DeValue};

use crate::diagnostic::{Diagnostic, Source};
use crate::json_pointer::join_pointer;

/// A value and its position in the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Spanned<T> {
    /// The value.
    pub(crate) value: T,
    /// The byte range of the value.
    pub(crate) span: Range<usize>,
}

impl<T> Spanned<T> {
    /// Attaches a span to a value.
    pub(crate) fn new(value: T, span: Range<usize>) -> Self {
        Self { value, span }
    }
}

/// Copies a list of strings without their spans.
pub(crate) fn unspanned(texts: &[Spanned<String>]) -> Vec<String> {
    texts.iter().map(|text| text.value.clone()).collect()
}

/// Copies an optional string without its span.
pub(crate) fn unspanned_option(text: &Option<Spanned<String>>) -> Option<String> {
    text.as_ref().map(|text| text.value.clone())
}

/// A TOML value and its position.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    /// The byte range of the value. For a `[table]`, this is its header.
    pub(crate) span: Range<usize>,
    /// The value.
    pub(crate) data: Data,
}

/// The types of TOML values.
#[derive(Debug, Clone)]
pub(crate) enum Data {
    /// A string.
    String(String),
    /// An integer.
    Integer(i64),
    /// A finite floating-point number.
    Float(f64),
    /// True or false.
    Bool(bool),
    /// A date or time, as written in the file.
    Date(String),
    /// A list.
    List(Vec<Node>),
    /// A table, with its entries in file order.
    Table(Vec<Entry>),
    /// A value that couldn't be parsed. Its error has already been reported.
    Broken,
}

/// A key of a table and its value: either a [`Node`], or the result of reading one.
#[derive(Debug, Clone)]
pub(crate) struct Entry<T = Node> {
    /// The key.
    pub(crate) key: String,
    /// The byte range of the key.
    pub(crate) key_span: Range<usize>,
    /// The value.
    pub(crate) value: T,
}

impl<T> Entry<T> {
    /// Returns the key with its span.
    pub(crate) fn name(&self) -> Spanned<String> {
        Spanned::new(self.key.clone(), self.key_span.clone())
    }
}

impl Node {
    /// Names the type for messages, such as "a string".
    pub(crate) fn kind(&self) -> &'static str {
        match &self.data {
            Data::String(_) => "a string",
            Data::Integer(_) => "an integer",
            Data::Float(_) => "a float",
            Data::Bool(_) => "a boolean",
            Data::Date(_) => "a date",
            Data::List(_) => "a list",
            Data::Table(_) => "a table",
            Data::Broken => "nothing",
        }
    }

    /// Returns the text if the value is a string.
    pub(crate) fn as_str(&self) -> Option<&str> {
        match &self.data {
            Data::String(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the entries if the value is a table.
    pub(crate) fn as_table(&self) -> Option<&[Entry]> {
        match &self.data {
            Data::Table(entries) => Some(entries),
            _ => None,
        }
    }

    /// True if the value is a list without elements.
    pub(crate) fn is_empty_list(&self) -> bool {
        matches!(&self.data, Data::List(nodes) if nodes.is_empty())
    }

    /// Returns the entry with this key if the value is a table.
    pub(crate) fn entry(&self, key: &str) -> Option<&Entry> {
        self.as_table()?.iter().find(|e| e.key == key)
    }

    /// Converts the value to JSON. Dates become strings.
    pub(crate) fn to_json(&self) -> Value {
        match &self.data {
            Data::String(text) | Data::Date(text) => Value::String(text.clone()),
            Data::Integer(number) => Value::from(*number),
            Data::Float(number) => Value::from(*number),
            Data::Bool(flag) => Value::Bool(*flag),
            Data::List(nodes) => Value::Array(nodes.iter().map(Self::to_json).collect()),
            Data::Table(entries) => Value::Object(table_to_json(entries)),
            Data::Broken => Value::Null,
        }
    }

    /// Follows a JSON pointer as far as it exists, and returns the last node that it reached.
    pub(crate) fn at(&self, pointer: &str) -> &Self {
        let mut node = self;
        for raw in pointer.split('/').skip(1) {
            let key = raw.replace("~1", "/").replace("~0", "~");
            let next = match &node.data {
                Data::Table(entries) => entries.iter().find(|e| e.key == key).map(|e| &e.value),
                Data::List(nodes) => key.parse::<usize>().ok().and_then(|i| nodes.get(i)),
                _ => None,
            };
            let Some(next) = next else { break };
            node = next;
        }
        node
    }

    /// Calls `visit` with the JSON pointer, node and text of each string in the value.
    pub(crate) fn visit_strings<'n>(&'n self, pointer: &str, visit: &mut dyn FnMut(&str, &'n Self, &'n str)) {
        match &self.data {
            Data::String(text) => visit(pointer, self, text),
            Data::List(nodes) => {
                for (i, node) in nodes.iter().enumerate() {
                    node.visit_strings(&format!("{pointer}/{i}"), visit);
                }
            }
            Data::Table(entries) => {
                for entry in entries {
                    entry.value.visit_strings(&join_pointer(pointer, &entry.key), visit);
                }
            }
            _ => {}
        }
    }

    /// True if the value, or any part of it, couldn't be parsed.
    pub(crate) fn has_broken(&self) -> bool {
        match &self.data {
            Data::Broken => true,
            Data::List(nodes) => nodes.iter().any(Self::has_broken),
            Data::Table(entries) => entries.iter().any(|e| e.value.has_broken()),
            _ => false,
        }
    }
}

/// Converts the entries of a table to a JSON object.
pub(crate) fn table_to_json(entries: &[Entry]) -> Map<String, Value> {
    entries.iter().map(|e| (e.key.clone(), e.value.to_json())).collect()
}

/// Parses a document. Returns everything that could be parsed, and the syntax errors.
pub(crate) fn parse(source: &Arc<Source>) -> (Node, Vec<Diagnostic>) {
    let (table, errors) = DeTable::parse_recoverable(&source.text);
    let mut out: Vec<Diagnostic> = Vec::new();
    let mut broken: Vec<Range<usize>> = Vec::new();
    for error in errors {
        let span = error.span().unwrap_or(0..0);
        // The parser may report several errors for one span. The first one is the cause.
        if out.iter().any(|known| known.span == span) {
            continue;
        }
        let diagnostic = Diagnostic::error("syntax", error.message().trim_end()).at(source, span.clone());
        out.push(diagnostic.maybe_help(syntax_help(error.message(), &source.text, span.start)));
        broken.push(span);
    }

    let mut reader = TreeReader { source, broken: &broken, out: &mut out };
    let entries = reader.table(table.get_ref());
    (Node { span: 0..0, data: Data::Table(entries) }, out)
}

fn syntax_help(message: &str, text: &str, offset: usize) -> Option<String> {
    let rest = text.get(offset..).unwrap_or_default();
    if message.contains("must be quoted") {
        let word: String =
            rest.chars().take_while(|c| !c.is_whitespace() && *c != ',' && *c != ']' && *c != '}').collect();
        return Some(if word.is_empty() { "there is no value".to_owned() } else { format!("write \"{word}\"") });
    }
    if message == "duplicate key" {
        return Some(
            "each key may stand once in its table; a further step begins with its own `[[step]]` line".to_owned(),
        );
    }
    None
}

struct TreeReader<'a> {
    source: &'a Arc<Source>,
    broken: &'a [Range<usize>],
    out: &'a mut Vec<Diagnostic>,
}

impl TreeReader<'_> {
    fn table(&mut self, table: &DeTable<'_>) -> Vec<Entry> {
        let mut entries: Vec<Entry> = table
            .iter()
            .map(|(key, value)| Entry {
                key: key.get_ref().to_string(),
                key_span: key.span(),
                value: self.value(value, &key.span()),
            })
            .collect();
        entries.sort_by_key(|e| e.key_span.start);
        entries
    }

    fn value(&mut self, value: &TomlSpanned<DeValue<'_>>, key: &Range<usize>) -> Node {
        let span = value.span();
        let scalar_is_broken =
            || self.broken.iter().any(|b| b.start >= key.start && b.start <= span.end && b.start >= span.start);
        let data = match value.get_ref() {
            DeValue::Table(table) => Data::Table(self.table(table)),
            DeValue::Array(nodes) => Data::List(nodes.iter().map(|n| self.value(n, &n.span())).collect()),
            _ if scalar_is_broken() => Data::Broken,
            DeValue::String(text) => Data::String(text.to_string()),
            DeValue::Boolean(flag) => Data::Bool(*flag),
            DeValue::Datetime(date) => Data::Date(date.to_string()),
            DeValue::Integer(number) => match i64::from_str_radix(number.as_str(), number.radix()) {
                Ok(number) => Data::Integer(number),
                Err(_) => self.bad_number(&span),
            },
            DeValue::Float(number) => match number.as_str().parse::<f64>() {
                Ok(number) if number.is_finite() => Data::Float(number),
                _ => self.bad_number(&span),
            },
        };
        Node { span, data }
    }

    fn bad_number(&mut self, span: &Range<usize>) -> Data {
        let diagnostic =
            Diagnostic::error("wrong-type", "this number cannot be used here: it is not finite or too large");
        self.out.push(diagnostic.at(self.source, span.clone()));
        Data::Broken
    }
}
