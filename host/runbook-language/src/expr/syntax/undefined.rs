//! Finds the names that a template file uses and doesn't get.

use minijinja::Environment;
use minijinja::machinery::ast::{Expr, Stmt};
use minijinja::machinery::parse;
use minijinja::syntax::SyntaxConfig;

use serde_json::Value;

use super::analysis::{Reference, analyse_template, check_lengths};
use crate::expr::{filter_names, test_names};

/// A name without a value.
pub(crate) struct UndefinedName {
    pub(crate) name: String,
    /// True if rendering is sure to fail, and false if that depends on a condition or a loop.
    pub(crate) is_certain: bool,
}

/// Describes what will probably keep a template from being rendered, apart from names without a value.
pub(crate) fn template_faults(text: &str) -> Vec<String> {
    match analyse_template(text) {
        Err(_) if check_lengths(text).is_err() => Vec::new(),
        Err(error) => {
            let line = text.bytes().take(error.range.start).filter(|byte| *byte == b'\n').count() + 1;
            vec![format!("has a mistake in line {line}: {}", error.message)]
        }
        Ok(found) => {
            let filters = found.filters.iter().filter(|it| !filter_names().contains(&it.name.as_str()));
            let tests = found.tests.iter().filter(|it| !test_names().contains(&it.name.as_str()));
            filters.chain(tests).take(10).map(|it| format!("uses the unknown filter or test `{}`", it.name)).collect()
        }
    }
}

/// Returns the beginning of a name such as `db.host`, up to the key that a given table lacks.
fn missing_key(name: &Reference, given: &Value) -> Option<String> {
    let (mut value, mut path) = (given.get(&name.root)?, name.root.clone());
    for key in (0..).map_while(|index| name.key(index)) {
        path = format!("{path}.{key}");
        let Some(inner) = value.as_object()?.get(key) else { return Some(path) };
        value = inner;
    }
    None
}

/// Returns the names that aren't `given`, except those that the template seems to do without.
///
/// A template that can't be parsed here is left to its plugin.
pub(crate) fn undefined_names(text: &str, given: &Value) -> Vec<UndefinedName> {
    let environment = Environment::new();
    let Some(template) = check_lengths(text).ok().and_then(|()| environment.template_from_str(text).ok()) else {
        return Vec::new();
    };
    let Ok(Stmt::Template(tree)) = parse(text, "<file>", SyntaxConfig::default()) else { return Vec::new() };
    let certain = Vec::from_iter(tree.children.iter().filter_map(|statement| match statement {
        Stmt::EmitExpr(emit) => first_name(&emit.expr),
        Stmt::ForLoop(for_loop) => first_name(&for_loop.iter),
        Stmt::IfCond(condition) => first_name(&condition.expr),
        _ => None,
    }));
    let is_followed_by = |name: &str, words: &[&str]| {
        let mut rests = text.split(name).skip(1).filter_map(|rest| rest.split('}').next());
        rests.any(|rest| words.iter().any(|word| rest.contains(word)))
    };

    let mut names = Vec::from_iter(template.undeclared_variables(false));
    let read_before_set = Vec::from_iter(tree.children.iter().take(1000).filter_map(|it| read_before_set(it, text)));
    names.extend(read_before_set.iter().map(|name| (*name).to_owned()));
    names.retain(|name| given.get(name).is_none() && environment.globals().all(|(global, _)| global != name));
    names.extend(analyse_template(text).unwrap_or_default().references.iter().filter_map(|it| missing_key(it, given)));
    names.sort();
    names.dedup();
    // minijinja takes a name for undeclared if it's set in each branch of a condition.
    let is_early = |name: &str| read_before_set.contains(&name);
    let judged = names.into_iter().take(100).filter(|name| is_early(name) || !text.contains(&format!("set {name}")));
    let judged = judged.map(|name| UndefinedName { is_certain: certain.contains(&name.as_str()), name });
    let is_optional = |name: &str| !is_early(name) && is_followed_by(name, &["defined", "default", "d(", " = "]);
    judged.filter(|it| it.is_certain || !is_optional(&it.name)).collect()
}

/// Returns the `n` of `set n = n + 1`, if nothing above mentions it.
fn read_before_set<'t>(statement: &Stmt<'t>, text: &str) -> Option<&'t str> {
    let Stmt::Set(set) = statement else { return None };
    let Expr::BinOp(operation) = &set.expr else { return None };
    let above = text.get(..set.span().start_offset as usize)?;
    first_name(&operation.left).filter(|name| !above.contains(name))
}

/// Returns the name that an expression begins with, if it can't do without a value for it.
fn first_name<'t>(expr: &Expr<'t>) -> Option<&'t str> {
    match expr {
        Expr::Var(var) => Some(var.id),
        Expr::GetAttr(attr) => first_name(&attr.expr),
        Expr::GetItem(item) => first_name(&item.expr),
        _ => None,
    }
}
