//! Finds values by their keys in JSON, YAML, dotenv and INI text. No error quotes the text.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use runbook_yaml::{LimitError, Prepared};
use serde::de::{self, DeserializeSeed, Deserializer, VariantAccess as _};

/// The most bytes of all keys together. Each key repeats the names of the tables above it.
const MAX_KEY_BYTES: usize = 64 << 20;

/// The values of a file, each with its key, such as `repos.0.password`. Of equal keys, the first one counts.
#[derive(Default)]
pub struct Document {
    entries: Vec<Entry>,
    /// The index of the first entry with each key.
    first: HashMap<String, usize>,
    key_bytes: usize,
    /// The number of YAML documents. Several are like a list, so each key begins with a number.
    count: usize,
}

struct Entry {
    key: String,
    value: Leaf,
    /// True if the key was taken from a `NAME=VALUE` string. It may be a piece of a password, so it's never listed.
    is_from_text: bool,
}

enum Leaf {
    Text(String),
    /// A table or a list.
    Collection,
    /// A YAML scalar with a tag such as `!include`, whose meaning only its own program knows.
    Tagged,
}

/// The reason why a file doesn't give a value. Each message follows the name of the file.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum DocumentError {
    /// The text has a mistake.
    #[error("is not valid {format}{}", line.map(|line| format!(" (line {line})")).unwrap_or_default())]
    Syntax {
        /// The format that the text seems to have.
        format: &'static str,
        /// The line of the mistake, from 1.
        line: Option<usize>,
    },
    /// The text exceeds a limit of YAML.
    #[error("exceeds a limit: {0}")]
    Limit(#[from] LimitError),
    /// The keys are too long.
    #[error("exceeds a limit: written out in full, its keys take more than {} MiB", MAX_KEY_BYTES >> 20)]
    LongKeys,
    /// No value has this key.
    #[error("has no key `{0}`")]
    NoKey(String),
    /// Several documents have the key. These are its full forms.
    #[error("has that key in several documents: write one of {}", .0.join(", "))]
    Ambiguous(Vec<String>),
    /// The value of this key is a table or a list.
    #[error("has a table or a list at `{0}`: name one value in it")]
    Collection(String),
    /// The value of this key has a tag.
    #[error("has a YAML tag, such as `!include`, at `{0}`: name the file that holds the value itself")]
    Tagged(String),
}

impl Document {
    /// Parses a text, and tells the format by its content.
    pub fn parse(text: &str) -> Result<Self, DocumentError> {
        let mut document = Self::default();
        let is_content = |line: &&str| !line.is_empty() && !line.starts_with(['#', ';']);
        let first = text.lines().map(str::trim).find(is_content).unwrap_or_default();
        if let Some(json) = json(text) {
            document.add("", &json)?;
        } else if assignment(first).is_some() || section(first).is_some() {
            dotenv(text)?.into_iter().try_for_each(|(key, value)| document.add(&key, &Node::Text(value)))?;
        } else {
            let format = if first.starts_with(['{', '[']) { "JSON" } else { "YAML" };
            let syntax = |error: runbook_yaml::Error| DocumentError::Syntax {
                format,
                line: error.location().map(|place| place.line()),
            };
            let mut nodes = yaml(&Prepared::new(text)?).map_err(syntax)?;
            nodes.retain(|node| !matches!(node, Node::Null));
            document.count = nodes.len();
            match &nodes[..] {
                [only] => document.add("", only)?,
                _ => document.add("", &Node::List(nodes))?,
            }
        }
        Ok(document)
    }

    /// Returns the value of a key.
    pub fn get(&self, key: &str) -> Result<&str, DocumentError> {
        let find = |key: &str| self.first.get(key).map(|index| &self.entries[*index]);
        // The number of the document can be left out if only one has the key.
        let mut found = Vec::from_iter(find(key));
        if found.is_empty() && self.count > 1 {
            found.extend((0..self.count).filter_map(|index| find(&format!("{index}.{key}"))));
        }
        if found.len() > 1 {
            return Err(DocumentError::Ambiguous(found.iter().map(|entry| entry.key.clone()).collect()));
        }
        match found.first().map(|entry| &entry.value) {
            Some(Leaf::Text(text)) => Ok(text),
            Some(Leaf::Collection) => Err(DocumentError::Collection(key.to_owned())),
            Some(Leaf::Tagged) => Err(DocumentError::Tagged(key.to_owned())),
            None => Err(DocumentError::NoKey(key.to_owned())),
        }
    }

    /// Returns all single values with their keys.
    pub fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries.iter().filter_map(|entry| match &entry.value {
            Leaf::Text(text) if !entry.key.is_empty() => Some((entry.key.as_str(), text.as_str())),
            _ => None,
        })
    }

    /// Returns the keys that may be shown. A line of Base64 looks like `KEY=` or `KEY==`, so those are left out.
    pub fn keys(&self) -> Vec<&str> {
        let has_value = |entry: &&Entry| matches!(&entry.value, Leaf::Text(text) if !text.trim_matches('=').is_empty());
        let named = self.entries.iter().filter(|entry| !entry.is_from_text && !entry.key.is_empty());
        named.filter(has_value).map(|entry| entry.key.as_str()).collect()
    }

    fn add(&mut self, key: &str, node: &Node) -> Result<(), DocumentError> {
        let below = |name: &str| if key.is_empty() { name.to_owned() } else { format!("{key}.{name}") };
        let value = match node {
            Node::Text(text) => Leaf::Text(text.clone()),
            Node::Null => Leaf::Text(String::new()),
            Node::Tagged => Leaf::Tagged,
            Node::List(_) | Node::Map(_) => Leaf::Collection,
        };
        self.push(Entry { key: key.to_owned(), value, is_from_text: false })?;
        match node {
            Node::List(items) => {
                items.iter().enumerate().try_for_each(|(index, item)| self.add(&below(&index.to_string()), item))?;
                // As in an environment, the last of several assignments counts.
                for item in items.iter().rev() {
                    if let Node::Text(text) = item
                        && let Some((name, value)) = text.split_once('=').filter(|(name, _)| is_name(name))
                    {
                        self.push(Entry { key: below(name), value: Leaf::Text(value.to_owned()), is_from_text: true })?;
                    }
                }
            }
            Node::Map(entries) => {
                let (merged, own): (Vec<_>, Vec<_>) = entries.iter().partition(|(name, _)| name == "<<");
                own.iter().try_for_each(|(name, value)| self.add(&below(name), value))?;
                for (_, value) in merged {
                    match value {
                        Node::List(tables) => tables.iter().try_for_each(|table| self.add(key, table))?,
                        table => self.add(key, table)?,
                    }
                }
            }
            Node::Text(_) | Node::Null | Node::Tagged => {}
        }
        Ok(())
    }

    fn push(&mut self, entry: Entry) -> Result<(), DocumentError> {
        count_key(&mut self.key_bytes, &entry.key)?;
        self.first.entry(entry.key.clone()).or_insert(self.entries.len());
        self.entries.push(entry);
        Ok(())
    }
}

/// Adds a key to the bytes of all keys, and fails past their limit.
fn count_key(total: &mut usize, key: &str) -> Result<(), DocumentError> {
    *total += key.len();
    if *total > MAX_KEY_BYTES { Err(DocumentError::LongKeys) } else { Ok(()) }
}

fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_alphanumeric() || c == '_')
        && name.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c))
}

/// Splits `NAME=VALUE` or `export NAME=VALUE`.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.trim_prefix("export ").split_once('=')?;
    is_name(name.trim()).then(|| (name.trim(), value))
}

/// Returns the name in an INI file's `[NAME]`.
fn section(line: &str) -> Option<&str> {
    line.trim_end().strip_circumfix('[', ']').filter(|name| is_name(name))
}

/// Reads assignments with Compose's rules for quotes and comments. `$NAME` isn't expanded.
fn dotenv(text: &str) -> Result<BTreeMap<String, String>, DocumentError> {
    let (mut values, mut prefix, mut key_bytes) = (BTreeMap::new(), String::new(), 0);
    let mut lines = text.lines().enumerate();
    while let Some((index, line)) = lines.next() {
        if let Some(name) = section(line.trim_start()) {
            prefix = format!("{name}.");
        }
        let Some((name, rest)) = assignment(line.trim_start()) else { continue };
        let value = match rest.trim_start().chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let later = lines.by_ref().flat_map(|(_, line)| "\n".chars().chain(line.chars()));
                let unclosed = DocumentError::Syntax { format: "dotenv", line: Some(index + 1) };
                unquote(rest.trim_start()[1..].chars().chain(later), quote).ok_or(unclosed)?
            }
            _ => rest.split(" #").next().unwrap_or_default().trim().to_owned(),
        };
        let key = format!("{prefix}{name}");
        count_key(&mut key_bytes, &key)?;
        values.insert(key, value);
    }
    Ok(values)
}

/// Returns the text up to the closing quote, or `None` if there is none.
fn unquote(mut chars: impl Iterator<Item = char>, quote: char) -> Option<String> {
    let mut value = String::new();
    loop {
        match chars.next()? {
            c if c == quote => return Some(value),
            '\\' => match (chars.next()?, quote) {
                (c, _) if c == quote => value.push(c),
                (c @ ('\\' | '$'), '"') => value.push(c),
                ('n', '"') => value.push('\n'),
                ('r', '"') => value.push('\r'),
                ('t', '"') => value.push('\t'),
                (c, _) => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
}

/// Parses JSON. Numbers are put in quotes first, so that they stay as they were typed.
fn json(text: &str) -> Option<Node> {
    serde_json::from_str::<de::IgnoredAny>(text).ok()?;
    let (mut quoted, mut in_string, mut in_number, mut is_escaped) = (String::new(), false, false, false);
    for c in text.chars().chain([' ']) {
        let is_number = !in_string && (c.is_ascii_digit() || c == '-' || in_number && "+.eE".contains(c));
        if is_number != in_number {
            quoted.push('"');
        }
        in_number = is_number;
        in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        quoted.push(c);
    }
    NodeReader(None).deserialize(&mut serde_json::Deserializer::from_str(&quoted)).ok()
}

/// Parses YAML documents. The parser only gives a scalar as it was typed when it's asked for a string. So a first
/// pass finds out where the scalars are, and a second one reads them.
fn yaml(text: &Prepared<'_>) -> Result<Vec<Node>, runbook_yaml::Error> {
    let read = |(first, second)| NodeReader(Some(&NodeReader(None).deserialize(first)?)).deserialize(second);
    text.documents().zip(text.documents()).map(read).collect()
}

enum Node {
    Text(String),
    Null,
    Tagged,
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

/// Reads a [`Node`]. It holds what the first pass found at the same place, if this is the second.
#[derive(Clone, Copy)]
struct NodeReader<'a>(Option<&'a Node>);

impl NodeReader<'_> {
    fn child(self, index: usize) -> Self {
        Self(match self.0 {
            Some(Node::List(items)) => items.get(index),
            Some(Node::Map(entries)) => entries.get(index).map(|(_, value)| value),
            _ => None,
        })
    }
}

impl<'de> DeserializeSeed<'de> for NodeReader<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        match self.0 {
            Some(Node::Text(_)) => deserializer.deserialize_str(self),
            _ => deserializer.deserialize_any(self),
        }
    }
}

macro_rules! visit_as_text {
    ($($method:ident: $type:ty),+) => {$(
        fn $method<E>(self, value: $type) -> Result<Node, E> {
            Ok(Node::Text(value.to_string()))
        }
    )+};
}

impl<'de> de::Visitor<'de> for NodeReader<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    visit_as_text!(visit_str: &str, visit_bool: bool, visit_f64: f64);
    visit_as_text!(visit_i64: i64, visit_u64: u64, visit_i128: i128, visit_u128: u128);

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_none<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut list: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element_seed(self.child(items.len()))? {
            items.push(item);
        }
        Ok(Node::List(items))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<Node, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = map.next_key()? {
            entries.push((key, map.next_value_seed(self.child(entries.len()))?));
        }
        Ok(Node::Map(entries))
    }

    /// Reads a value with a tag.
    fn visit_enum<A: de::EnumAccess<'de>>(self, tagged: A) -> Result<Node, A::Error> {
        let (_, value) = tagged.variant::<String>()?;
        Ok(match value.newtype_variant_seed(self)? {
            Node::Text(_) | Node::Null => Node::Tagged,
            collection => collection,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(text: &str, key: &str) -> Result<String, DocumentError> {
        Document::parse(text)?.get(key).map(str::to_owned)
    }

    #[test]
    fn values_come_out_as_they_were_typed() {
        for typed in ["007", "1e3", "no", "True", "0x1F", "1.10", "1_000", "123456789012345678901234567890", "12:30"] {
            assert_eq!(get(&format!("a: !retain\n  b: [x, {typed}]"), "a.b.1").as_deref(), Ok(typed));
        }
        for typed in ["1e3", "-1.10", "123456789012345678901234567890", "true"] {
            assert_eq!(get(&format!("{{\"q\\\"1\\\\\": 2,\t\"a\": {typed}}}"), "a").as_deref(), Ok(typed));
        }
    }

    #[test]
    fn keys_are_found_in_each_format() {
        for (text, key, value) in [
            (r#"{"repos": [{"env": ["A=1", "KEY=x=y"]}]}"#, "repos.0.env.KEY", "x=y"),
            (r#"{"a": {"tls.key": {"b": "\ud83d\ude00"}}}"#, "a.tls.key.b", "\u{1f600}"),
            ("<<: !include common.yaml\nkeep: !include [a, b]\n7: seven", "7", "seven"),
            ("base: &base { a: 01, b: 2 }\nown: { <<: *base, b: 3 }", "own.a", "01"),
            ("base: &base { a: 01, b: 2 }\nown: { <<: *base, b: 3 }", "own.b", "3"),
            ("old: &p one\nnew: &p two\nuser: &u ann\nown: *p", "own", "two"),
            ("a: |\n  one\n  two\n", "a", "one\ntwo\n"),
            ("a: 1\n---\nb: 2\n---\n", "b", "2"),
            ("a: 1\n---\na: 2\n", "1.a", "2"),
            ("# note\nA=old\nexport A=b: c#d # why", "A", "b: c#d"),
            ("A=\"one\\n\\\"two\\\" # 2\" # why", "A", "one\n\"two\" # 2"),
            ("A='one\nB=\\n'\nB=2", "A", "one\nB=\\n"),
            ("[nas]\npass = word", "nas.pass", "word"),
        ] {
            assert_eq!(get(text, key).as_deref(), Ok(value), "{text}");
        }
    }

    /// If the work grew with the square of the length, each of these would take hours or all memory.
    #[test]
    fn long_files_are_read_or_refused() {
        let (many, long) = (200_000, "k".repeat(1 << 20));
        let lines = "B=0123456789\n".repeat(many);
        assert_eq!(get(&format!("a='{lines}'"), "a"), Ok(lines.clone()));
        assert!(matches!(get(&format!("a='{lines}"), "a"), Err(DocumentError::Syntax { line: Some(1), .. })));
        assert_eq!(get(&("b: 1\n---\n".repeat(many) + "a: 2"), "a").as_deref(), Ok("2"));
        assert_eq!(get(&format!("[{long}]\n{lines}"), "a"), Err(DocumentError::LongKeys));
        assert_eq!(get(&format!("{{\"{long}\": [{}1]}}", "1,".repeat(many)), "a"), Err(DocumentError::LongKeys));
        let aliases = format!("a: &a {long}\nb: [{}]", "*a,".repeat(many));
        assert_eq!(get(&aliases, "a"), Err(LimitError::Repetition(2).into()));
    }

    #[test]
    fn errors_quote_nothing_of_the_file() {
        for (text, said) in [
            ("a: [hush", "is not valid YAML (line 2)"),
            ("{\"a\": \"hush", "is not valid JSON (line 1)"),
            ("b=1\na='hush", "is not valid dotenv (line 2)"),
            ("hush", "has no key `a`"),
            ("", "has no key `a`"),
            ("a: [hush]", "has a table or a list at `a`: name one value in it"),
            (
                "a: !include hush",
                "has a YAML tag, such as `!include`, at `a`: name the file that holds the value itself",
            ),
            ("a: hush\n---\na: hush", "has that key in several documents: write one of 0.a, 1.a"),
        ] {
            assert_eq!(get(text, "a").map_err(|error| error.to_string()), Err(said.to_owned()), "{text}");
        }
    }
}
