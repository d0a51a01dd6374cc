//! Merges everything but the steps: inputs, hosts, vars and the like, each by its name and its value.

use std::collections::BTreeSet;

use toml::{Table, Value};

use super::lines::own_comments;
use super::{Merger, Three};
use crate::recoveries::outline::{Outline, Piece, PieceName, with_default};

/// The sections that describe the user's site. There, the user's value wins if the recovery has changed its example.
const ANSWERS: [&str; 4] = ["", "inputs", "hosts", "clusters"];

/// Both sides have changed a value in different ways.
struct Disagreement;

impl Merger {
    /// Returns the text of the merged declarations, in the layout of the shipped file. `None` if the user's are written
    /// in a way that doesn't fit into that layout.
    pub(super) fn declarations(&mut self, outlines: Three<&Outline>) -> Option<String> {
        let is_shipped = |piece: &&Piece| outlines.shipped.declaration(&piece.name).is_some();
        // A section that has become a dotted key is merged as that, unless the user's comments would be lost.
        let has_moved = |piece: &Piece| {
            let key = PieceName { section: String::new(), key: piece.name.section.clone() };
            let base = outlines.base.declaration(&piece.name).cloned().unwrap_or_default();
            outlines.shipped.declaration(&key).is_some()
                && (piece.lead.trim(), &piece.comments) == (base.lead.trim(), &base.comments)
        };
        let own = outlines.mine.declarations.iter().filter(|piece| !is_shipped(piece) && !has_moved(piece));
        let (mut pieces, mut values) = (Vec::new(), Vec::new());
        for Piece { name, .. } in outlines.shipped.declarations.iter().chain(own) {
            let (piece, value) = self.declaration(name, outlines);
            if let Some(piece) = piece {
                insert(&mut pieces, piece);
            }
            values.extend((!name.key.is_empty()).then_some((name, value)));
        }

        let text: String = pieces.iter().map(Piece::text).collect();
        let written = Outline::of(&text)?;
        values.iter().all(|(name, value)| written.value(name) == *value).then_some(text)
    }

    /// Merges one declaration, and returns its piece and its value.
    fn declaration(&mut self, name: &PieceName, outlines: Three<&Outline>) -> (Option<Piece>, Option<Value>) {
        let pieces = outlines.map(|outline| outline.declaration(name));
        let values = outlines.map(|outline| outline.value(name));
        let values = values.each_ref().map(Option::as_ref);
        let place = [name.section.as_str(), &name.key].join(".");
        let place = place.trim_matches('.');

        let is_answer = ANSWERS.contains(&name.section.as_str());
        // An answer to something that the recovery no longer has would be without effect.
        let merged = merge_values(values, is_answer && values.shipped.is_some());
        let value = merged.unwrap_or_else(|Disagreement| {
            let bodies = pieces.map(|piece| piece.map_or("", |piece| piece.body.as_str()));
            values.take(self.conflict(place, bodies)).cloned()
        });

        let body = match (&value, pieces.shipped) {
            // The header of a section has no value.
            (None, shipped) if name.key.is_empty() => shipped.map(|piece| piece.body.clone()),
            (None, _) => None,
            (Some(value), _) => write(value, pieces, values),
        };
        let leads = pieces.map(|piece| piece.map_or("", |piece| piece.lead.as_str()));
        let mut lead = self.lines(place, leads);
        let comments = pieces.map(|piece| piece.map_or(&[][..], |piece| &piece.comments));
        for comment in comments.mine.iter().filter(|comment| !comments.base.contains(comment)) {
            if !body.as_ref().is_some_and(|body| body.contains(comment.trim())) {
                lead.extend([comment.trim(), "\n"]);
            }
        }

        // The user's comments on something that is gone stay in the file.
        let lead = if body.is_some() { lead } else { own_comments(Three { mine: &lead, ..leads }) };
        let piece = Piece { name: name.clone(), lead, body: body.unwrap_or_default(), comments: Vec::new() };
        (Some(piece).filter(|piece| !piece.text().is_empty()), value)
    }
}

/// Merges a value, and tables key by key. `None` stands for a value that isn't there.
fn merge_values(values: Three<Option<&Value>>, mine_wins: bool) -> Result<Option<Value>, Disagreement> {
    if let Some(side) = values.changed_side() {
        return Ok(values.take(side).cloned());
    }
    let (Some(Value::Table(mine)), Some(Value::Table(shipped))) = (values.mine, values.shipped) else {
        return if mine_wins { Ok(values.mine.cloned()) } else { Err(Disagreement) };
    };
    let mut merged = Table::new();
    for key in mine.keys().chain(shipped.keys()).collect::<BTreeSet<_>>() {
        let value = merge_values(values.map(|value| value?.get(key)), mine_wins)?;
        merged.extend(value.map(|value| (key.clone(), value)));
    }
    Ok(Some(Value::Table(merged)))
}

/// Returns the lines that declare a value. Existing lines are preferred, because they have comments and an order.
fn write(value: &Value, pieces: Three<Option<&Piece>>, values: Three<Option<&Value>>) -> Option<String> {
    let form = pieces.shipped.or(pieces.mine)?;
    let PieceName { section, key } = &form.name;
    if values.shipped == Some(value) {
        return Some(form.body.clone());
    }

    let without_default = |value: &Value| {
        let mut rest = value.as_table().cloned().unwrap_or_default();
        rest.remove("default");
        rest
    };
    if section == "inputs"
        && values.shipped.map(without_default) == Some(without_default(value))
        && let Some(body) = value.get("default").and_then(|default| with_default(&form.body, key, default))
    {
        return Some(body);
    }
    if let Some(mine) = pieces.mine.filter(|_| values.mine == Some(value)) {
        return Some(mine.body.clone());
    }

    let line = |(key, value): (&String, &Value)| format!("{} = {value}\n", quote(key));
    let mut value = value.clone();
    // The implied type of an input was left out for the comparison.
    if let (Some(table), Ok(shipped)) = (value.as_table_mut(), form.body.parse::<Table>())
        && let Some(kind) = shipped.get("inputs").and_then(|inputs| inputs.get(key)?.get("type"))
    {
        table.entry("type").or_insert_with(|| kind.clone());
    }
    Some(match value.as_table().filter(|_| form.is_table()) {
        Some(table) => format!("[{}.{}]\n{}", quote(section), quote(key), table.iter().map(line).collect::<String>()),
        None => line((key, &value)),
    })
}

fn quote(key: &str) -> String {
    let is_bare = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    if is_bare { key.to_owned() } else { format!("{key:?}") }
}

/// Adds a piece at a place where it has its meaning: a line under the header of its section, and a table after all
/// others of its section.
fn insert(pieces: &mut Vec<Piece>, piece: Piece) {
    let section = &piece.name.section;
    let is_line = !piece.is_table() && !piece.body.is_empty();
    let takes_lines = |other: &Piece| !other.body.is_empty() && (!other.is_table() || other.name.key.is_empty());
    let last = pieces.iter().rposition(|other| other.name.section == *section && (!is_line || takes_lines(other)));
    match last {
        Some(last) => pieces.insert(last + 1, piece),
        None if section.is_empty() => pieces.insert(0, piece),
        None if is_line => {
            let name = PieceName { section: section.clone(), key: String::new() };
            let body = format!("[{}]\n", quote(section));
            pieces.extend([Piece { name, lead: "\n".to_owned(), body, comments: Vec::new() }, piece]);
        }
        None => pieces.push(piece),
    }
}
