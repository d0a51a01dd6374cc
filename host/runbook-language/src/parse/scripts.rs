//! Reads the inputs that a step gives as `{ file = "PATH" }`, such as scripts.

use runbook_model::manifest::Action;
use serde_json::Value;

use crate::diagnostic::Diagnostic;
use crate::expr::syntax::is_template;
use crate::parse::load::Files;
use crate::parse::paths::join_path;
use crate::syntax::Reporter;
use crate::syntax::node::{Data, Node};

/// The maximum size of such a file. Its text becomes a part of the runbook, which every run saves.
const MAX_BYTES: usize = 1 << 20;

/// Replaces each `{ file = "PATH" }` that stands for a string input with the text of that file. Returns true if
/// there was one.
pub(super) fn read_inputs(r: &Reporter<'_>, files: &dyn Files, with: &mut Node, action: &Action) -> bool {
    let Data::Table(inputs) = &mut with.data else { return false };
    let mut has_read = false;
    for input in inputs {
        let schema = action.inputs.get("properties").and_then(|properties| properties.get(&input.key));
        let Some([entry]) = input.value.as_table().filter(|_| schema.is_some_and(is_text)) else { continue };
        if entry.key == "file" {
            input.value.data = read(r, files, &entry.value).map_or(Data::Broken, Data::String);
            has_read = true;
        }
    }
    has_read
}

/// True if an input takes a string, and no table that `{ file = ... }` could be mistaken for.
pub(crate) fn is_text(schema: &Value) -> bool {
    schema.get("type").is_some_and(|kind| kind == "string") && schema.get("format").is_none()
}

fn read(r: &Reporter<'_>, files: &dyn Files, node: &Node) -> Option<String> {
    let Some(path) = node.as_str() else {
        r.wrong_type("file", "a string", node);
        return None;
    };

    let path = join_path(&r.source.name, path);
    let diagnostic = if is_template(&path) {
        Diagnostic::error("bad-value", "`file` cannot hold an expression").help("the file is read before the run")
    } else {
        match files.read(&path) {
            Ok(text) if text.len() <= MAX_BYTES => return Some(as_literal(&text)),
            Ok(_) => Diagnostic::error("bad-value", format!("{path} is larger than {} MiB", MAX_BYTES >> 20))
                .help("copy a large file to the host in a step of its own"),
            Err(reason) => Diagnostic::error("unreadable", format!("cannot read {path}: {reason}")),
        }
    };
    r.report(&node.span, diagnostic);
    None
}

/// Returns a template that renders to this text, with the line ends that a shell expects.
fn as_literal(text: &str) -> String {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text).replace("\r\n", "\n");
    if !is_template(&text) {
        return text;
    }

    let mut template = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, chars.peek()) {
            ('{', Some('{' | '%')) => template.push_str("{{ \"{\" }}"),
            _ => template.push(c),
        }
    }
    template
}

#[cfg(test)]
mod tests {
    use super::as_literal;
    use crate::expr::{Scope, text};

    #[test]
    fn the_text_of_a_file_stays_text() {
        let pieces = ["{", "}", "%", " if x ", "\"", "a\n", "{{", "%}"];
        for mut number in 0..pieces.len().pow(5) {
            let mut script = String::new();
            for _ in 0..5 {
                script.push_str(pieces[number % pieces.len()]);
                number /= pieces.len();
            }
            assert_eq!(text(&as_literal(&script), &Scope::default()), Ok(Some(script)));
        }
        assert_eq!(as_literal("\u{feff}a\r\nb\r\n"), "a\nb\n");
    }
}
