//! Finds paths with a gap: a part that came out empty, so that they name another place than their author meant.
//!
//! A `/` that was written at the end of a path, or that a value has there, is no gap.

use runbook_language::expr::syntax::{Piece, Reference, split, uses};
use runbook_language::expr::{self, Scope};
use runbook_language::plan::Step;
use serde_json::Value;

use super::Level;

/// The number of vars through which a path is followed.
const MAX_DEPTH: u8 = 8;

impl Level<'_> {
    /// True if `path`, which was rendered from `written`, has a gap.
    pub(super) fn has_gap(&self, path: &str, written: &Value, step: &Step, scope: &Scope) -> bool {
        let is_in_path = |text: &String| {
            path.split_once(text.as_str()).is_some_and(|(_, rest)| text.contains("//") || ends_part(rest))
        };
        *written != path && self.gaps_in(written, step, scope, 0).iter().chain(&self.gaps).any(is_in_path)
    }

    /// Returns the texts with gaps that a level below `step` may get from this one.
    pub(super) fn gaps_below(&self, step: &Step, scope: &Scope) -> Vec<String> {
        let names = scope.vars.keys().map(|name| ("vars", name.as_str())).chain([("item", "")]);
        let written = names.flat_map(|(root, name)| self.definitions(root, name, step, scope)).chain([&step.with]);
        written.flat_map(|written| self.gaps_in(written, step, scope, 0)).chain(self.gaps.clone()).collect()
    }

    /// Returns the rendered texts with gaps in a value, and in the vars and items that it uses.
    fn gaps_in(&self, written: &Value, step: &Step, scope: &Scope, depth: u8) -> Vec<String> {
        let mut gaps = Vec::new();
        for text in strings(written).into_iter().filter(|text| text.contains('{') && depth < MAX_DEPTH) {
            gaps.extend(render(text, scope).filter(|it| may_have_gap(it) && leaves_gap(text, scope) == Some(true)));
            for name in references(text) {
                let definitions = self.definitions(&name.root, name.key(0).unwrap_or_default(), step, scope);
                gaps.extend(definitions.into_iter().flat_map(|it| self.gaps_in(it, step, scope, depth + 1)));
            }
        }
        gaps
    }

    /// Returns what was written for a var or the item, unless its value can't have a gap.
    fn definitions<'s>(&'s self, root: &str, name: &str, step: &'s Step, scope: &Scope) -> Vec<&'s Value> {
        let is_suspect = |value: Option<&Value>| value.into_iter().flat_map(strings).any(may_have_gap);
        let tables = self.runbook.steps.iter().map(|step| &step.lets).chain([&self.runbook.vars]);
        match root {
            "item" if is_suspect(scope.item.as_ref()) => step.for_each.iter().collect(),
            "vars" if is_suspect(scope.vars.get(name)) => tables.filter_map(|vars| vars.get(name)).collect(),
            _ => Vec::new(),
        }
    }
}

/// True if an expression of a template leaves a part of the path empty. `None` if it can't be rendered.
fn leaves_gap(text: &str, scope: &Scope) -> Option<bool> {
    let is_blank = |value: &str| value.split('/').all(|part| part.trim().is_empty());
    let mut pieces = Vec::new();
    for piece in split(text).ok()? {
        pieces.push(match piece {
            Piece::Plain(plain) => (String::new(), plain.to_owned()),
            Piece::Expr(source, _) => (braces(source), render(&braces(source), scope)?),
            Piece::Template(source) => (source.to_owned(), render(source, scope)?),
        });
    }
    let joined = |pieces: &[(String, String)]| String::from_iter(pieces.iter().map(|(_, value)| value.as_str()));
    Some(pieces.iter().enumerate().filter(|(_, (source, _))| !source.is_empty()).any(|(at, (source, value))| {
        let (before, after) = (joined(&pieces[..at]), joined(&pieces[at + 1..]));
        if is_blank(value) || value == "." && is_blank(&after) {
            return before.ends_with('/') && ends_part(&after);
        }
        let is_empty = |name: &Reference| render(&braces(&name.display()), scope).is_none_or(|it| is_blank(&it));
        (value.contains("//") || value.ends_with('/') && ends_part(&after)) && references(source).iter().any(is_empty)
    }))
}

fn may_have_gap(text: &str) -> bool {
    !text.contains("://") && text.split('/').skip(1).any(|part| matches!(part.trim(), "" | "."))
}

fn ends_part(rest: &str) -> bool {
    rest.is_empty() || rest.starts_with('/')
}

fn braces(source: &str) -> String {
    format!("{{{{ {source} }}}}")
}

fn render(text: &str, scope: &Scope) -> Option<String> {
    expr::text(text, scope).ok().flatten()
}

fn references(text: &str) -> Vec<Reference> {
    uses(text).unwrap_or_default().into_iter().flat_map(|(analysis, _)| analysis.references).collect()
}

fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(table) => table.values().flat_map(strings).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}
