//! Splits templates into plain text and expressions, and finds the names that they use without evaluating them.

mod analysis;
mod undefined;

use std::ops::Range;
use std::sync::LazyLock;

use minijinja::syntax::SyntaxConfig;

pub use analysis::{Analysis, Reference, Segment, Use, analyse, analyse_template, uses};
pub(crate) use undefined::{template_faults, undefined_names};

/// A piece of a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece<'t> {
    /// Literal text.
    Plain(&'t str),
    /// An expression, and its byte offset in the template.
    Expr(&'t str, usize),
    /// A whole template that contains statements, such as `{% for ... %}`.
    Template(&'t str),
}

/// A syntax error in a template or expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyntaxError {
    /// A description of the error.
    pub message: String,
    /// The byte range in the template or expression.
    pub range: Range<usize>,
    /// Advice on how to correct the error.
    pub help: Option<String>,
}

/// The help for braces that weren't meant as an expression.
const BRACES_HELP: &str =
    "`{{` begins an expression here; for the characters themselves write {{ \"{{\" }} and {{ \"}}\" }}";

/// The keywords that begin or end a statement.
const STATEMENTS: [&str; 24] = [
    "for",
    "endfor",
    "if",
    "elif",
    "else",
    "endif",
    "set",
    "endset",
    "with",
    "endwith",
    "raw",
    "endraw",
    "filter",
    "endfilter",
    "autoescape",
    "endautoescape",
    "macro",
    "endmacro",
    "call",
    "endcall",
    "block",
    "include",
    "import",
    "from",
];

/// True if a string contains statements. A `{%` without a keyword, as in scripts, is plain text.
pub fn has_statements(text: &str) -> bool {
    let Some(last_end) = text.rfind("%}") else { return false };
    text[..last_end].match_indices("{%").any(|(at, _)| {
        let rest = text[at + 2..].trim_start_matches(['-', '+']).trim_start();
        let end = rest.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(rest.len());
        STATEMENTS.contains(&&rest[..end])
    })
}

/// Returns the syntax for templates with statements. It is that of template files, except that `{#` is plain text,
/// since scripts contain `${#name}`.
pub(super) fn syntax_config() -> SyntaxConfig {
    static CONFIG: LazyLock<SyntaxConfig> = LazyLock::new(|| {
        let mut config = SyntaxConfig::builder();
        config.comment_delimiters("\u{10F8F2}#", "#\u{10F8F2}");
        config.keep_trailing_newline(true).trim_blocks(true).lstrip_blocks(true);
        config.build().unwrap_or_default()
    });
    CONFIG.clone()
}

/// Splits a template into its pieces.
///
/// # Errors
///
/// Fails if an expression is empty or isn't closed.
pub fn split(text: &str) -> Result<Vec<Piece<'_>>, SyntaxError> {
    if has_statements(text) {
        return Ok(vec![Piece::Template(text)]);
    }
    let mut pieces = Vec::new();
    let mut at = 0;
    while let Some(found) = text[at..].find("{{") {
        let open = at + found;
        if open > at {
            pieces.push(Piece::Plain(&text[at..open]));
        }
        let Some(close) = find_end(text, open + 2) else {
            return Err(SyntaxError {
                message: "an expression begins with `{{` and is not ended by `}}`".to_owned(),
                range: open..open + 2,
                help: Some(BRACES_HELP.to_owned()),
            });
        };
        if text[open + 2..close].trim().is_empty() {
            return Err(SyntaxError {
                message: "there is no expression between `{{` and `}}`".to_owned(),
                range: open..close + 2,
                help: Some(BRACES_HELP.to_owned()),
            });
        }
        pieces.push(Piece::Expr(&text[open + 2..close], open + 2));
        at = close + 2;
    }
    if at < text.len() {
        pieces.push(Piece::Plain(&text[at..]));
    }
    Ok(pieces)
}

/// Returns the offset of the `}}` that closes the expression at `start`, skipping quotes and nested brackets.
fn find_end(text: &str, start: usize) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut depth = 0usize;
    let mut quote = None;
    let mut i = start;
    while i < bytes.len() {
        let byte = bytes[i];
        match quote {
            Some(_) if byte == b'\\' => i += 1,
            Some(q) if byte == q => quote = None,
            Some(_) => {}
            None => match byte {
                b'"' | b'\'' => quote = Some(byte),
                b'{' | b'[' | b'(' => depth += 1,
                b'}' if depth == 0 => return (bytes.get(i + 1) == Some(&b'}')).then_some(i),
                b'}' | b']' | b')' => depth = depth.saturating_sub(1),
                _ => {}
            },
        }
        i += 1;
    }
    None
}

/// Returns the expression and its offset if the string is a single `{{ ... }}`.
pub fn whole(text: &str) -> Option<(&str, usize)> {
    let start = text.len() - text.trim_start().len();
    match split(text.trim()).ok()?.as_slice() {
        [Piece::Expr(expr, offset)] => Some((expr, offset + start)),
        _ => None,
    }
}

/// Returns the expression of a condition and its offset. The condition may be written with or without braces.
///
/// # Errors
///
/// Fails if braces enclose only a part of the condition.
pub fn bare(text: &str) -> Result<(&str, usize), SyntaxError> {
    if let Some(found) = whole(text) {
        return Ok(found);
    }
    // A map literal may end in `}}`, so only a `{{` outside of quotes indicates a template.
    match split(text) {
        Ok(pieces) if pieces.iter().all(|p| matches!(p, Piece::Plain(_))) => Ok((text, 0)),
        _ => Err(SyntaxError {
            message: "a condition is one expression, not a string with expressions in it".to_owned(),
            range: 0..text.len(),
            help: Some("leave the braces out: `when = \"inputs.a and inputs.b\"`".to_owned()),
        }),
    }
}

/// True if a string contains an expression or a statement, even a malformed one.
pub fn is_template(text: &str) -> bool {
    text.contains("{{") || has_statements(text)
}

/// Returns the references of a template. An invalid one has none.
pub fn references_of_text(text: &str) -> Vec<Reference> {
    uses(text).unwrap_or_default().into_iter().flat_map(|(found, _)| found.references).collect()
}

/// Returns the references of a condition. An invalid one has none.
pub fn references_of_condition(text: &str) -> Vec<Reference> {
    bare(text).and_then(|(expr, _)| analyse(expr)).map(|found| found.references).unwrap_or_default()
}
