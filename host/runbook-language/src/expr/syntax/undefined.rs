//! Finds the names that a template file uses and doesn't get.

use minijinja::Environment;
use minijinja::machinery::ast::{Expr, Stmt};
use minijinja::machinery::parse;
use minijinja::syntax::SyntaxConfig;

use super::analysis::check_lengths;

/// A name without a value.
pub(crate) struct UndefinedName {
    pub(crate) name: String,
    /// True if rendering is sure to fail, and false if that depends on a condition or a loop.
    pub(crate) is_certain: bool,
}

/// Returns the names that aren't `given`, except those that the template seems to do without.
///
/// A template that can't be parsed here is left to its plugin.
pub(crate) fn undefined_names(text: &str, given: &[&str]) -> Vec<UndefinedName> {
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
    let is_mentioned_with = |name: &str, words: &[&str]| {
        text.lines().any(|line| line.contains(name) && words.iter().any(|word| line.contains(word)))
    };

    let mut names = Vec::from_iter(template.undeclared_variables(false));
    names.retain(|name| !given.contains(&name.as_str()) && environment.globals().all(|(global, _)| global != name));
    names.sort();
    // minijinja takes a name for undeclared if it's set in each branch of a condition.
    let judged = names.into_iter().take(100).filter(|name| !text.contains(&format!("set {name}")));
    let judged = judged.map(|name| UndefinedName { is_certain: certain.contains(&name.as_str()), name });
    judged.filter(|it| it.is_certain || !is_mentioned_with(&it.name, &["defined", "default", "d(", "set "])).collect()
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
