//! Texts cut into plain pieces and expressions, and the names that an expression uses, without running it.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::LazyLock;

use minijinja::machinery::ast::{BinOpKind, CallArg, Expr, Stmt};
use minijinja::machinery::{Span, parse, parse_expr};
use minijinja::syntax::SyntaxConfig;

/// A piece of a text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece<'t> {
    /// Characters as they are.
    Plain(&'t str),
    /// An expression, and the offset of its first byte in the text.
    Expr(&'t str, usize),
    /// A whole text with statements in it, such as `{% for ... %}`.
    Template(&'t str),
}

/// What is wrong with a text or an expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyntaxError {
    /// What is wrong.
    pub message: String,
    /// Where, in bytes of the text.
    pub range: Range<usize>,
    /// How to put it right.
    pub help: Option<String>,
}

/// Help for braces that were not meant as an expression.
const BRACES_HELP: &str =
    "`{{` begins an expression here; for the characters themselves write {{ \"{{\" }} and {{ \"}}\" }}";

/// Longest expression, in bytes. A chain of names is as deep a tree as it is long, and trees are walked on the stack.
const MAX_LENGTH: usize = 2000;

/// What begins a statement, and what ends one.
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

/// Help for statements that were not meant as such.
const STATEMENT_HELP: &str =
    "`{%` begins a statement here; for the characters themselves write {% raw %} before and {% endraw %} behind them";

/// Whether statements stand in a text. Scripts and other templates hold `{%` as well: then it is text.
pub fn has_statements(text: &str) -> bool {
    let Some(last_end) = text.rfind("%}") else { return false };
    text[..last_end].match_indices("{%").any(|(at, _)| {
        let rest = text[at + 2..].trim_start_matches(['-', '+']).trim_start();
        let end = rest.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(rest.len());
        STATEMENTS.contains(&&rest[..end])
    })
}

/// How texts with statements are read: as template files are, but `{#` stays text, since scripts hold `${#name}`.
pub(super) fn syntax_config() -> SyntaxConfig {
    static CONFIG: LazyLock<SyntaxConfig> = LazyLock::new(|| {
        let mut config = SyntaxConfig::builder();
        config.comment_delimiters("\u{10F8F2}#", "#\u{10F8F2}");
        config.keep_trailing_newline(true).trim_blocks(true).lstrip_blocks(true);
        config.build().unwrap_or_default()
    });
    CONFIG.clone()
}

/// Cuts a text into its pieces.
///
/// # Errors
///
/// An expression has no end, or is empty.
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

/// Offset of the `}}` that ends the expression which begins at `start`: not inside of quotes or of other brackets.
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

/// The expression of a text that is one whole `{{ ... }}`, and its offset.
pub fn whole(text: &str) -> Option<(&str, usize)> {
    let start = text.len() - text.trim_start().len();
    match split(text.trim()).ok()?.as_slice() {
        [Piece::Expr(expr, offset)] => Some((expr, offset + start)),
        _ => None,
    }
}

/// The expression of a condition, with or without braces, and its offset.
///
/// # Errors
///
/// Braces stand around parts of it only.
pub fn bare(text: &str) -> Result<(&str, usize), SyntaxError> {
    if let Some(found) = whole(text) {
        return Ok(found);
    }
    // A map literal may end in two braces; two opening ones outside of quotes mean a template.
    match split(text) {
        Ok(pieces) if pieces.iter().all(|p| matches!(p, Piece::Plain(_))) => Ok((text, 0)),
        _ => Err(SyntaxError {
            message: "a condition is one expression, not a text with expressions in it".to_owned(),
            range: 0..text.len(),
            help: Some("leave the braces out: `when = \"inputs.a and inputs.b\"`".to_owned()),
        }),
    }
}

/// Whether a text has an expression or a statement in it, or tries to.
pub fn is_template(text: &str) -> bool {
    text.contains("{{") || has_statements(text)
}

/// One step into a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Segment {
    /// `.name` or `["name"]`.
    Key(String),
    /// `[anything else]`.
    Dynamic,
}

/// A name that an expression uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The first name: "inputs", "steps", ...
    pub root: String,
    /// What follows.
    pub path: Vec<Segment>,
    /// Where, in bytes of the expression.
    pub range: Range<usize>,
    /// The value is only passed on: it is the result, or a part of a result that is put together.
    pub passed_on: bool,
}

impl Reference {
    /// The key at a place of the path.
    pub fn key(&self, index: usize) -> Option<&str> {
        match self.path.get(index) {
            Some(Segment::Key(key)) => Some(key),
            _ => None,
        }
    }

    /// As it could be written.
    pub fn display(&self) -> String {
        let mut out = self.root.clone();
        for segment in &self.path {
            match segment {
                Segment::Key(key) if crate::schema::read::is_id(key) => {
                    out.push('.');
                    out.push_str(key);
                }
                Segment::Key(key) => {
                    let _ = write!(out, "[{key:?}]");
                }
                Segment::Dynamic => out.push_str("[...]"),
            }
        }
        out
    }
}

/// A filter, test or function that an expression uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Use {
    /// Its name.
    pub name: String,
    /// Where, in bytes of the expression.
    pub range: Range<usize>,
    /// The first argument, where it is a string.
    pub text: Option<String>,
}

/// What an expression uses.
#[derive(Debug, Clone, Default)]
pub struct Analysis {
    /// Names.
    pub references: Vec<Reference>,
    /// `x | NAME`.
    pub filters: Vec<Use>,
    /// `x is NAME`.
    pub tests: Vec<Use>,
    /// `NAME(...)`.
    pub functions: Vec<Use>,
    /// `x.NAME(...)`: there are none.
    pub methods: Vec<Use>,
}

/// Filters that hand their input on as it is.
const PASSING_FILTERS: [&str; 3] = ["default", "d", "join"];

/// Finds what an expression uses.
///
/// # Errors
///
/// It is no expression, or too long.
pub fn analyse(source: &str) -> Result<Analysis, SyntaxError> {
    if source.len() > MAX_LENGTH {
        return Err(SyntaxError {
            message: format!("this expression is longer than {MAX_LENGTH} bytes"),
            range: 0..source.len(),
            help: Some("put a part of it into `[vars]`".to_owned()),
        });
    }
    if minus_signs_in_a_row(source) > 8 {
        // The parser takes each of them on its stack, without a limit of its own.
        return Err(SyntaxError {
            message: "too many minus signs in a row".to_owned(),
            range: 0..source.len(),
            help: None,
        });
    }
    let expr = parse_expr(source).map_err(|error| {
        let range = error.range().filter(|r| r.end <= source.len()).unwrap_or(0..source.len());
        let trimmed = source.trim_start();
        let help = (trimmed.starts_with('.') || trimmed.starts_with('-') || trimmed.starts_with('%'))
            .then(|| BRACES_HELP.to_owned());
        SyntaxError { message: error.detail().unwrap_or("this is no expression").to_owned(), range, help }
    })?;
    let mut analysis = Analysis::default();
    walk(&expr, true, &mut analysis);
    Ok(analysis)
}

/// What the pieces of a text use, each with the offset of its places.
///
/// # Errors
///
/// The first piece that is no expression, with its place in the text.
pub fn uses(text: &str) -> Result<Vec<(Analysis, usize)>, SyntaxError> {
    let moved =
        |error: SyntaxError, by: usize| SyntaxError { range: error.range.start + by..error.range.end + by, ..error };
    let pieces = split(text)?.into_iter().filter_map(|piece| match piece {
        Piece::Plain(_) => None,
        Piece::Expr(expr, offset) => Some(analyse(expr).map(|found| (found, offset)).map_err(|e| moved(e, offset))),
        Piece::Template(text) => Some(analyse_template(text).map(|found| (found, 0))),
    });
    pieces.collect()
}

/// Finds what a text with statements uses; the names that it defines itself are left out.
///
/// # Errors
///
/// It cannot be read, or a part of it is too long.
pub fn analyse_template(text: &str) -> Result<Analysis, SyntaxError> {
    let error =
        |message: String, range: Range<usize>, help: &str| SyntaxError { message, range, help: Some(help.to_owned()) };
    // As in `analyse`: the parser works on the stack.
    for (at, open) in text.match_indices("{{").chain(text.match_indices("{%")) {
        let close: &[u8] = if open == "{{" { b"}}" } else { b"%}" };
        let near = &text.as_bytes()[at..text.len().min(at + MAX_LENGTH)];
        let end = near.windows(2).position(|two| two == close);
        let is_cut = end.is_none() && at + near.len() < text.len();
        if is_cut || minus_signs_in_a_row(&String::from_utf8_lossy(&near[..end.unwrap_or(near.len())])) > 8 {
            return Err(error("this expression is too long".to_owned(), at..at + 2, "put a part of it into `[vars]`"));
        }
    }
    let tree = parse(text, "<text>", syntax_config()).map_err(|wrong| {
        let range = wrong.range().filter(|r| r.end <= text.len()).unwrap_or(0..text.len());
        error(wrong.detail().unwrap_or("this is no template").to_owned(), range, STATEMENT_HELP)
    })?;
    let mut found = Analysis::default();
    walk_statements(std::slice::from_ref(&tree), &mut vec!["loop".to_owned()], &mut found);
    Ok(found)
}

/// `names`: those that the text defined so far. What a loop defines is gone behind it.
fn walk_statements(statements: &[Stmt<'_>], names: &mut Vec<String>, out: &mut Analysis) {
    for statement in statements {
        let known = names.len();
        match statement {
            Stmt::Template(template) => walk_statements(&template.children, names, out),
            Stmt::EmitExpr(emit) => walk_with(&emit.expr, true, names, out),
            Stmt::EmitRaw(_) => {}
            Stmt::ForLoop(turns) => {
                walk_with(&turns.iter, true, names, out);
                define(&turns.target, names);
                if let Some(filter) = &turns.filter_expr {
                    walk_with(filter, false, names, out);
                }
                walk_statements(&turns.body, names, out);
                names.truncate(known);
                walk_statements(&turns.else_body, names, out);
                names.truncate(known);
            }
            Stmt::IfCond(condition) => {
                walk_with(&condition.expr, false, names, out);
                walk_statements(&condition.true_body, names, out);
                walk_statements(&condition.false_body, names, out);
            }
            Stmt::WithBlock(with) => {
                for (target, value) in &with.assignments {
                    walk_with(value, true, names, out);
                    define(target, names);
                }
                walk_statements(&with.body, names, out);
                names.truncate(known);
            }
            Stmt::Set(set) => {
                walk_with(&set.expr, true, names, out);
                define(&set.target, names);
            }
            Stmt::SetBlock(set) => {
                walk_statements(&set.body, names, out);
                if let Some(filter) = &set.filter {
                    walk_with(filter, false, names, out);
                }
                define(&set.target, names);
            }
            Stmt::AutoEscape(escape) => walk_statements(&escape.body, names, out),
            Stmt::FilterBlock(filter) => {
                walk_with(&filter.filter, false, names, out);
                walk_statements(&filter.body, names, out);
            }
            Stmt::Do(action) => gather(names, out, |found| walk_args(&action.call.args, false, found)),
        }
    }
}

/// The names that a statement gives values.
fn define(target: &Expr<'_>, names: &mut Vec<String>) {
    match target {
        Expr::Var(var) => names.push(var.id.to_owned()),
        Expr::List(list) => list.items.iter().for_each(|item| define(item, names)),
        Expr::Tuple(tuple) => tuple.items.iter().for_each(|item| define(item, names)),
        _ => {}
    }
}

fn walk_with(expr: &Expr<'_>, passed_on: bool, names: &[String], out: &mut Analysis) {
    gather(names, out, |found| walk(expr, passed_on, found));
}

fn gather(names: &[String], out: &mut Analysis, walk: impl FnOnce(&mut Analysis)) {
    let mut found = Analysis::default();
    walk(&mut found);
    found.references.retain(|reference| !names.contains(&reference.root));
    found.methods.retain(|method| !["cycle", "changed"].contains(&method.name.as_str()));
    out.references.append(&mut found.references);
    out.filters.append(&mut found.filters);
    out.tests.append(&mut found.tests);
    out.functions.append(&mut found.functions);
    out.methods.append(&mut found.methods);
}

fn minus_signs_in_a_row(source: &str) -> usize {
    let (mut most, mut run, mut quote, mut escaped) = (0, 0, None, false);
    for c in source.chars() {
        match quote {
            Some(_) if escaped => escaped = false,
            Some(_) if c == '\\' => escaped = true,
            Some(q) if c == q => quote = None,
            Some(_) => {}
            None if c == '"' || c == '\'' => quote = Some(c),
            None if c == '-' => run += 1,
            None if c.is_whitespace() => continue,
            None => run = 0,
        }
        if quote.is_some() {
            run = 0;
        }
        most = most.max(run);
    }
    most
}

fn range_of(span: Span) -> Range<usize> {
    span.start_offset as usize..span.end_offset as usize
}

/// A chain such as `a.b["c"]`: its first name with its place, and what follows.
fn chain(expr: &Expr<'_>) -> Option<(String, Range<usize>, Vec<Segment>)> {
    match expr {
        Expr::Var(var) => Some((var.id.to_owned(), range_of(var.span()), Vec::new())),
        Expr::GetAttr(attr) => {
            let (root, at, mut path) = chain(&attr.expr)?;
            path.push(Segment::Key(attr.name.to_owned()));
            Some((root, at, path))
        }
        Expr::GetItem(item) => {
            let (root, at, mut path) = chain(&item.expr)?;
            path.push(match text_of(&item.subscript_expr) {
                Some(key) => Segment::Key(key),
                None => Segment::Dynamic,
            });
            Some((root, at, path))
        }
        _ => None,
    }
}

fn text_of(expr: &Expr<'_>) -> Option<String> {
    match expr {
        Expr::Const(constant) => constant.value.as_str().map(str::to_owned),
        _ => None,
    }
}

/// The subscripts of a chain are expressions of their own.
fn walk_subscripts(expr: &Expr<'_>, out: &mut Analysis) {
    match expr {
        Expr::GetAttr(attr) => walk_subscripts(&attr.expr, out),
        Expr::GetItem(item) => {
            walk_subscripts(&item.expr, out);
            walk(&item.subscript_expr, false, out);
        }
        _ => {}
    }
}

fn walk_args(args: &[CallArg<'_>], passed_on: bool, out: &mut Analysis) {
    for arg in args {
        let (CallArg::Pos(e) | CallArg::Kwarg(_, e) | CallArg::PosSplat(e) | CallArg::KwargSplat(e)) = arg;
        walk(e, passed_on, out);
    }
}

fn first_text(args: &[CallArg<'_>]) -> Option<String> {
    match args.first() {
        Some(CallArg::Pos(e)) => text_of(e),
        _ => None,
    }
}

fn walk(expr: &Expr<'_>, passed_on: bool, out: &mut Analysis) {
    if let Some((root, at, path)) = chain(expr) {
        // The tree places an attribute at its dot.
        let range = at.start..range_of(expr.span()).end.max(at.end);
        out.references.push(Reference { root, path, range, passed_on });
        walk_subscripts(expr, out);
        return;
    }
    match expr {
        Expr::Var(_) | Expr::Const(_) => {}
        Expr::GetAttr(attr) => walk(&attr.expr, false, out),
        Expr::GetItem(item) => {
            walk(&item.expr, false, out);
            walk(&item.subscript_expr, false, out);
        }
        Expr::Slice(slice) => {
            walk(&slice.expr, false, out);
            for part in [&slice.start, &slice.stop, &slice.step].into_iter().flatten() {
                walk(part, false, out);
            }
        }
        Expr::UnaryOp(unary) => walk(&unary.expr, false, out),
        Expr::BinOp(binary) => {
            let puts_together = passed_on && matches!(binary.op, BinOpKind::Concat | BinOpKind::Add);
            walk(&binary.left, puts_together, out);
            walk(&binary.right, puts_together, out);
        }
        Expr::Compare(compare) => {
            walk(&compare.expr, false, out);
            for op in &compare.ops {
                walk(&op.expr, false, out);
            }
        }
        Expr::IfExpr(choice) => {
            walk(&choice.test_expr, false, out);
            walk(&choice.true_expr, passed_on, out);
            if let Some(other) = &choice.false_expr {
                walk(other, passed_on, out);
            }
        }
        Expr::Filter(filter) => {
            out.filters.push(Use {
                name: filter.name.to_owned(),
                range: range_of(filter.span()),
                text: first_text(&filter.args),
            });
            let passes = passed_on && PASSING_FILTERS.contains(&filter.name);
            if let Some(input) = &filter.expr {
                walk(input, passes, out);
            }
            walk_args(&filter.args, passes, out);
        }
        Expr::Test(test) => {
            out.tests.push(Use { name: test.name.to_owned(), range: range_of(test.span()), text: None });
            walk(&test.expr, false, out);
            walk_args(&test.args, false, out);
        }
        Expr::Call(call) => {
            let range = range_of(call.span());
            let text = first_text(&call.args);
            match &call.expr {
                Expr::Var(var) => out.functions.push(Use { name: var.id.to_owned(), range, text }),
                Expr::GetAttr(attr) => {
                    out.methods.push(Use { name: attr.name.to_owned(), range, text });
                    walk(&attr.expr, false, out);
                }
                other => {
                    out.methods.push(Use { name: "(...)".to_owned(), range, text });
                    walk(other, false, out);
                }
            }
            walk_args(&call.args, false, out);
        }
        Expr::List(list) => list.items.iter().for_each(|e| walk(e, passed_on, out)),
        Expr::Tuple(tuple) => tuple.items.iter().for_each(|e| walk(e, passed_on, out)),
        Expr::Map(map) => {
            map.keys.iter().for_each(|e| walk(e, false, out));
            map.values.iter().for_each(|e| walk(e, passed_on, out));
        }
    }
}
