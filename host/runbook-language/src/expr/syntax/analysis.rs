//! Finds the names, filters, tests and functions that an expression uses, by walking its syntax tree.

use std::fmt::Write as _;
use std::ops::Range;

use minijinja::machinery::ast::{BinOpKind, CallArg, Expr, Stmt};
use minijinja::machinery::{Span, parse, parse_expr};

use super::{BRACES_HELP, Piece, SyntaxError, split, syntax_config};
use crate::plan::is_id;

/// The maximum length of an expression, in bytes. The depth of its syntax tree can grow with its length, and trees are
/// walked recursively.
const MAX_LENGTH: usize = 2000;

/// The help for a `{%` that wasn't meant as a statement.
const STATEMENT_HELP: &str =
    "`{%` begins a statement here; for the characters themselves write {% raw %} before and {% endraw %} behind them";

/// One part of the path of a [`Reference`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Segment {
    /// `.name` or `["name"]`.
    Key(String),
    /// Any other subscript, whose value is only known at run time.
    Dynamic,
}

/// A name that an expression uses, such as `steps.a.outputs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The first name, such as "inputs" or "steps".
    pub root: String,
    /// The attributes and subscripts after the first name.
    pub path: Vec<Segment>,
    /// The byte range in the expression.
    pub range: Range<usize>,
    /// True if the value is only passed on: it is the result, or is concatenated or collected into the result.
    pub passed_on: bool,
}

impl Reference {
    /// Returns the key at an index of the path, unless that segment is dynamic.
    pub fn key(&self, index: usize) -> Option<&str> {
        match self.path.get(index) {
            Some(Segment::Key(key)) => Some(key),
            _ => None,
        }
    }

    /// Formats the reference for messages.
    pub fn display(&self) -> String {
        let mut out = self.root.clone();
        for segment in &self.path {
            match segment {
                Segment::Key(key) if is_id(key) => {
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
    /// The name of the filter, test or function.
    pub name: String,
    /// The byte range in the expression.
    pub range: Range<usize>,
    /// The first argument, if it is a string literal.
    pub text: Option<String>,
}

/// The names that an expression uses.
#[derive(Debug, Clone, Default)]
pub struct Analysis {
    /// The references to values.
    pub references: Vec<Reference>,
    /// The filters, as in `x | NAME`.
    pub filters: Vec<Use>,
    /// The tests, as in `x is NAME`.
    pub tests: Vec<Use>,
    /// The functions, as in `NAME(...)`.
    pub functions: Vec<Use>,
    /// The methods, as in `x.NAME(...)`.
    pub methods: Vec<Use>,
}

/// The filters that pass their input on unchanged.
const PASSING_FILTERS: [&str; 3] = ["default", "d", "join"];

/// Finds the names that an expression uses.
///
/// # Errors
///
/// Fails if the expression is invalid or too long.
pub fn analyse(source: &str) -> Result<Analysis, SyntaxError> {
    if source.len() > MAX_LENGTH {
        return Err(SyntaxError {
            message: format!("this expression is longer than {MAX_LENGTH} bytes"),
            range: 0..source.len(),
            help: Some("put a part of it into `[vars]`".to_owned()),
        });
    }
    if minus_signs_in_a_row(source) > 8 {
        // The parser recurses for each minus sign, and has no limit of its own.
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

/// Analyses each expression of a template. Each result comes with the offset to add to its ranges.
///
/// # Errors
///
/// Fails at the first invalid expression. The error's range is relative to the template.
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

/// Finds the names that a template with statements uses, except those that it defines itself.
///
/// # Errors
///
/// Fails if the template is invalid, or if an expression in it is too long.
pub fn analyse_template(text: &str) -> Result<Analysis, SyntaxError> {
    let error =
        |message: String, range: Range<usize>, help: &str| SyntaxError { message, range, help: Some(help.to_owned()) };
    check_lengths(text)?;
    let tree = parse(text, "<text>", syntax_config()).map_err(|cause| {
        let range = cause.range().filter(|r| r.end <= text.len()).unwrap_or(0..text.len());
        error(cause.detail().unwrap_or("this is no template").to_owned(), range, STATEMENT_HELP)
    })?;
    let mut found = Analysis::default();
    walk_statements(std::slice::from_ref(&tree), &mut vec!["loop".to_owned()], &mut found);
    Ok(found)
}

/// Applies the limits of [`analyse`] to a whole template, since the parser is recursive.
pub(super) fn check_lengths(text: &str) -> Result<(), SyntaxError> {
    for (at, open) in text.match_indices("{{").chain(text.match_indices("{%")) {
        let close: &[u8] = if open == "{{" { b"}}" } else { b"%}" };
        let near = &text.as_bytes()[at..text.len().min(at + MAX_LENGTH)];
        let end = near.windows(2).position(|two| two == close);
        let is_cut = end.is_none() && at + near.len() < text.len();
        if is_cut || minus_signs_in_a_row(&String::from_utf8_lossy(&near[..end.unwrap_or(near.len())])) > 8 {
            let help = Some("put a part of it into `[vars]`".to_owned());
            return Err(SyntaxError { message: "this expression is too long".to_owned(), range: at..at + 2, help });
        }
    }
    Ok(())
}

/// Analyses statements. `names` holds the variables defined so far. Those of a loop go out of scope at its end.
fn walk_statements(statements: &[Stmt<'_>], names: &mut Vec<String>, out: &mut Analysis) {
    for statement in statements {
        let known = names.len();
        match statement {
            Stmt::Template(template) => walk_statements(&template.children, names, out),
            Stmt::EmitExpr(emit) => walk_with(&emit.expr, true, names, out),
            Stmt::EmitRaw(_) => {}
            Stmt::ForLoop(for_loop) => {
                walk_with(&for_loop.iter, true, names, out);
                define(&for_loop.target, names);
                if let Some(filter) = &for_loop.filter_expr {
                    walk_with(filter, false, names, out);
                }
                walk_statements(&for_loop.body, names, out);
                names.truncate(known);
                walk_statements(&for_loop.else_body, names, out);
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

/// Adds the variables that the target of an assignment or loop defines.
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

/// Runs `walk` and adds its results to `out`, except the variables in `names` and the methods of `loop`.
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

/// Parses a chain such as `a.b["c"]` into its first name, the range of that name, and the rest of the path.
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

/// Analyses the subscripts of a chain, which are expressions of their own.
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

/// Adds everything that an expression uses to `out`. See [`Reference::passed_on`] for `passed_on`.
fn walk(expr: &Expr<'_>, passed_on: bool, out: &mut Analysis) {
    if let Some((root, at, path)) = chain(expr) {
        // The span of an attribute begins at its dot, so the start comes from the first name.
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
