//! Splits a TOML file into the pieces that have names: steps, and declarations such as an input or a host. The pieces
//! keep their text, so that a file can be put together again with its comments.

use std::ops::Range;

use toml::de::{DeTable, DeValue};
use toml::{Table, Value};

/// The name of a declaration: its top-level table, which is empty for a key of the file itself, and its key there. An
/// empty key stands for the table's header.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PieceName {
    pub(super) section: String,
    pub(super) key: String,
}

/// A step or a declaration.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Piece {
    /// The name. A step's key is its id.
    pub(super) name: PieceName,
    /// The comments and empty lines above it.
    pub(super) lead: String,
    /// Its own lines.
    pub(super) body: String,
    /// The comments within and at the ends of these lines.
    pub(super) comments: Vec<String>,
}

impl Piece {
    pub(super) fn text(&self) -> String {
        format!("{}{}", self.lead, self.body)
    }

    /// True if it has a header of its own, and so can stand anywhere.
    pub(super) fn is_table(&self) -> bool {
        self.body.trim_start().starts_with('[')
    }
}

/// The pieces of a file.
#[derive(Debug, Default)]
pub(super) struct Outline {
    pub(super) document: Table,
    pub(super) declarations: Vec<Piece>,
    pub(super) steps: Vec<Piece>,
    /// The comments at the end.
    pub(super) tail: String,
}

impl Outline {
    /// Splits a text. `None` if it isn't TOML.
    pub(super) fn of(text: &str) -> Option<Self> {
        let mut outline = Self { document: text.parse().ok()?, ..Self::default() };
        let (mut header, mut statement) = (Vec::new(), String::new());
        for line in text.lines() {
            if statement.is_empty() && is_comment(line) {
                outline.tail.extend([line, "\n"]);
                continue;
            }
            // A statement is complete as soon as it is TOML by itself.
            statement.extend([line, "\n"]);
            let Ok(parsed) = DeTable::parse(&statement) else { continue };
            let (mut path, end) = path_and_end(parsed.get_ref());
            let comment = statement.get(end..).and_then(|rest| Some(rest[rest.find('#')?..].trim_end().to_owned()));

            let is_header = statement.trim_start().starts_with('[');
            if is_header {
                header.clone_from(&path);
            } else {
                path = header.iter().cloned().chain(path.into_iter().take(1)).collect();
            }
            let lead = std::mem::take(&mut outline.tail);
            let piece = outline.piece_for(&path, is_header);
            if piece.body.is_empty() {
                piece.lead = lead;
            } else {
                piece.comments.extend(lead.lines().filter(|line| !line.trim().is_empty()).map(str::to_owned));
                piece.body.push_str(&lead);
            }
            piece.comments.extend(comment);
            piece.body.push_str(&std::mem::take(&mut statement));
        }

        let steps = outline.document.get("step").and_then(Value::as_array).into_iter().flatten();
        for (piece, step) in outline.steps.iter_mut().zip(steps) {
            piece.name.key = step.get("id").and_then(Value::as_str).unwrap_or_default().to_owned();
        }
        Some(outline)
    }

    /// Returns the piece that a statement with this path belongs to, and adds it if it is new.
    fn piece_for(&mut self, path: &[String], is_header: bool) -> &mut Piece {
        let (section, key) = match path {
            [section] if is_header => (section.as_str(), ""),
            [key] => ("", key.as_str()),
            [section, key, ..] => (section.as_str(), key.as_str()),
            [] => ("", ""),
        };
        let name = PieceName { section: section.to_owned(), key: key.to_owned() };
        let (pieces, known) = match (section, key) {
            ("step", "") => (&mut self.steps, None),
            ("step", _) => {
                let last = self.steps.len().checked_sub(1);
                (&mut self.steps, last)
            }
            _ => {
                let known = self.declarations.iter().position(|piece| piece.name == name);
                (&mut self.declarations, known)
            }
        };
        let at = known.unwrap_or_else(|| {
            pieces.push(Piece { name, ..Piece::default() });
            pieces.len() - 1
        });
        &mut pieces[at]
    }

    pub(super) fn declaration(&self, name: &PieceName) -> Option<&Piece> {
        self.declarations.iter().find(|piece| piece.name == *name)
    }

    /// Returns the value of a declaration. All forms of an input give the same table.
    pub(super) fn value(&self, name: &PieceName) -> Option<Value> {
        let value = match name.section.as_str() {
            "" => self.document.get(&name.key)?,
            section => self.document.get(section)?.get(&name.key)?,
        };
        Some(if name.section == "inputs" { Value::Table(input_table(value)) } else { value.clone() })
    }
}

/// Converts an input to a table, without a `type` that its default implies.
pub(super) fn input_table(input: &Value) -> Table {
    let mut table = input.as_table().cloned().unwrap_or_else(|| Table::from_iter([("default".into(), input.clone())]));
    let implied = table.get("default").map(|default| match default {
        Value::Integer(_) => "integer",
        Value::Float(_) => "number",
        Value::Boolean(_) => "bool",
        Value::Array(_) => "list",
        Value::Table(_) => "map",
        Value::String(_) | Value::Datetime(_) => "string",
    });
    if !table.contains_key("from") && table.get("type").and_then(Value::as_str) == implied {
        table.remove("type");
    }
    table
}

/// True for a line that is empty or only has a comment.
pub(super) fn is_comment(line: &str) -> bool {
    line.trim().is_empty() || line.trim_start().starts_with('#')
}

/// Returns the first keys of a single statement, and the offset at which its value ends.
fn path_and_end(table: &DeTable<'_>) -> (Vec<String>, usize) {
    let Some((key, value)) = table.iter().next() else { return (Vec::new(), 0) };
    let (rest, end) = value.get_ref().as_table().map(path_and_end).unwrap_or_default();
    ([vec![key.get_ref().to_string()], rest].concat(), end.max(value.span().end))
}

/// Returns the text with another default for an input, in whichever form the input is written. The text may be a file,
/// or the body of the input's piece. `None` if the input has no default that can be replaced in place.
pub(super) fn with_default(text: &str, input: &str, default: &Value) -> Option<String> {
    let document = DeTable::parse(text).ok()?;
    let document = document.get_ref();
    let inputs = document.get("inputs").and_then(|inputs| inputs.get_ref().as_table()).unwrap_or(document);
    let declared = inputs.get(input)?;
    let Range { start, end } = match declared.get_ref() {
        DeValue::Table(table) => table.get("default")?.span(),
        _ if default.is_table() => return None,
        _ => declared.span(),
    };
    let text = format!("{}{default}{}", &text[..start], &text[end..]);
    text.parse::<Table>().is_ok().then_some(text)
}
