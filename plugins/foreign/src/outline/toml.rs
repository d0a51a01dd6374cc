//! Writes steps as TOML, in the layout of the shipped recoveries.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use runbook_sdk::prelude::*;

const WIDTH: usize = 120;

/// Returns a value that stands for this text, which is never evaluated as a template.
pub(super) fn literal(text: &str) -> Value {
    let mut escaped = String::new();
    let mut characters = text.chars().peekable();
    while let Some(c) = characters.next() {
        match c == '{' && characters.peek().is_some_and(|next| "{%#".contains(*next)) {
            true => escaped += "{{ '{' }}",
            false => escaped.push(c),
        }
    }
    escaped.into()
}

/// Makes each text in a value a [`literal`], and drops the empty members of its tables.
pub(super) fn data(value: Value) -> Value {
    match value {
        Value::String(text) => literal(&text),
        Value::Array(all) => all.into_iter().map(data).collect(),
        Value::Object(all) => {
            all.into_iter().filter(|it| !is_empty(&it.1)).map(|(name, it)| (name, data(it))).collect()
        }
        value => value,
    }
}

#[derive(Default)]
pub(super) struct Steps {
    text: String,
    ids: BTreeSet<String>,
}

impl Steps {
    pub(super) fn into_text(self) -> String {
        self.text
    }

    pub(super) fn append(&mut self, text: &str) {
        self.text += text;
    }

    /// Adds keys to the last table, unless their values are empty.
    pub(super) fn keys(&mut self, keys: &[(&str, Value)]) {
        keys.iter().filter(|(_, value)| !is_empty(value)).for_each(|(name, value)| self.assign(name, value));
    }

    fn assign(&mut self, name: &str, value: &Value) {
        let line = format!("{name} = {}\n", inline(value));
        match value {
            Value::Array(all) if line.len() > WIDTH => {
                let lines = all.iter().map(|value| format!("  {},\n", inline(value)));
                let _ = writeln!(self.text, "{name} = [\n{}]", lines.collect::<Vec<_>>().concat());
            }
            Value::Object(all) if line.len() > WIDTH => {
                all.iter().for_each(|(inner, value)| self.assign(&format!("{name}.{}", key(inner)), value));
            }
            Value::String(text) if text.ends_with('\n') && !text.contains("''") => {
                let _ = writeln!(self.text, "{name} = '''\n{text}'''");
            }
            _ => self.text += &line,
        }
    }

    /// Adds a step, and returns its id: `id`, or that with a number if it's taken.
    pub(super) fn add(&mut self, id: &str, uses: &str, keys: &[(&str, Value)], with: &[(&str, Value)]) -> String {
        let mut ids = (1..).map(|number| if number == 1 { id.to_owned() } else { format!("{id}_{number}") });
        let id = ids.find(|id| self.ids.insert(id.clone())).unwrap_or_default();
        self.text += "\n[[step]]\n";
        self.keys(&[("id", json!(id)), ("uses", json!(uses))]);
        self.keys(keys);
        match with.iter().filter(|(_, value)| !is_empty(value)).collect::<Vec<_>>()[..] {
            [] => {}
            [(name, value)] => self.keys(&[(&format!("with.{name}"), value.clone())]),
            _ => {
                self.text += "[step.with]\n";
                self.keys(with);
            }
        }
        id
    }
}

pub(super) fn is_empty(value: &Value) -> bool {
    [json!(""), json!([]), json!({}), Value::Null].contains(value)
}

fn key(name: &str) -> String {
    let is_bare = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    if is_bare { name.to_owned() } else { inline(&json!(name)) }
}

/// JSON's strings are also TOML's, except for the character DEL.
fn inline(value: &Value) -> String {
    match value {
        Value::Array(all) => format!("[{}]", all.iter().map(inline).collect::<Vec<_>>().join(", ")),
        Value::Object(all) => {
            let pairs = all.iter().map(|(name, value)| format!("{} = {}", key(name), inline(value)));
            format!("{{ {} }}", pairs.collect::<Vec<_>>().join(", "))
        }
        value => value.to_string().replace('\u{7f}', "\\u007f"),
    }
}
