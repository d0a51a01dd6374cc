//! Evaluates `for_each` and `key` to the items of a step.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::eval::{ExprError, kind, render, text};
use super::scope::Scope;
use super::secret::is_reserved;
use super::syntax::bare;
use super::trust::{Trust, trust_in};

/// The maximum number of items in a `for_each`.
const MAX_ITEMS: usize = 10_000;

/// The result of evaluating `for_each`.
#[derive(Debug, Clone, PartialEq)]
pub enum Items {
    /// The items, in order.
    Known(Vec<Item>),
    /// The number of items is unknown in this plan, until the step with this id has run.
    Unknown(String),
}

/// One item of `for_each`.
#[derive(Debug, Clone, PartialEq)]
pub struct Item {
    /// The unique name of the item's instance.
    pub name: String,
    /// The value of `item`.
    pub value: Value,
    /// The trust in the value, if it depends on outputs of steps. It belongs in [`Scope::computed`] as "item".
    pub computed: Option<Trust>,
    /// The step that must run before the value is known. The caller must add it to [`Scope::unknown`] as "item".
    pub unknown: Option<String>,
}

/// Evaluates a `for_each`. The expression `key` names the items. Without it, their indices do, starting at 0.
///
/// # Errors
///
/// Fails if the value can't be evaluated, isn't a list or table, has too many items, or two items have the same name.
pub fn items(for_each: &Value, key: Option<&str>, scope: &Scope) -> Result<Items, ExprError> {
    let mut found: Vec<Item> = Vec::new();
    let mut add = |value: Value, computed: Option<Trust>, unknown: Option<String>| {
        found.push(Item { name: String::new(), value, computed, unknown });
    };

    match for_each {
        Value::Array(elements) => {
            for element in elements {
                let rendered = render(element, scope)?;
                let computed = trust_in(element, scope);
                add(rendered.value, computed, rendered.unknown.into_iter().next().map(|u| u.step));
            }
        }
        Value::Object(map) => {
            for (name, element) in map {
                let rendered = render(element, scope)?;
                let computed = trust_in(element, scope);
                let unknown = rendered.unknown.into_iter().next().map(|u| u.step);
                add(json!({ "key": name, "value": rendered.value }), computed, unknown);
            }
        }
        other => {
            let trimmed = other.as_str().map_or_else(|| other.clone(), |text| Value::String(text.trim().to_owned()));
            let rendered = render(&trimmed, scope)?;
            if let Some(unknown) = rendered.unknown.into_iter().next() {
                return Ok(Items::Unknown(unknown.step));
            }
            let computed = trust_in(other, scope);
            match rendered.value {
                Value::Array(elements) => elements.into_iter().for_each(|e| add(e, computed, None)),
                Value::Object(map) if !map.keys().any(|k| is_reserved(k)) => {
                    map.into_iter().for_each(|(name, e)| add(json!({ "key": name, "value": e }), computed, None));
                }
                value => {
                    let source = other.as_str().unwrap_or_default();
                    return Err(ExprError::new(
                        source,
                        format!("`for_each` needs a list or a table, not {}", kind(&value)),
                        None,
                    ));
                }
            }
        }
    }

    if found.len() > MAX_ITEMS {
        return Err(ExprError::new(
            "",
            format!("`for_each` has {} items; at most {MAX_ITEMS} are possible", found.len()),
            None,
        ));
    }

    let mut names = BTreeSet::new();
    for (index, item) in found.iter_mut().enumerate() {
        item.name = match key {
            Some(source) => {
                let mut inner = scope.clone();
                inner.item = Some(item.value.clone());
                inner.unknown.extend(item.unknown.clone().map(|step| ("item".to_owned(), step)));
                self::key(source, &inner)?.unwrap_or_else(|| index.to_string())
            }
            None => index.to_string(),
        };
        if !names.insert(item.name.clone()) {
            let message = format!("two items of `for_each` have the name `{}`", item.name);
            return Err(ExprError::new(key.unwrap_or_default(), message, Some("let `key` tell them apart".to_owned())));
        }
    }
    Ok(Items::Known(found))
}

/// Evaluates the `key` of an item. Returns `None` if it is unknown in this plan.
///
/// # Errors
///
/// Fails if the expression can't be evaluated, or if the result isn't a valid name.
pub fn key(source: &str, scope: &Scope) -> Result<Option<String>, ExprError> {
    let (expr, _) = bare(source).map_err(|e| ExprError::syntax(source, e))?;
    let Some(name) = text(&format!("{{{{ {expr} }}}}"), scope)? else { return Ok(None) };
    let ok =
        !name.is_empty() && name.chars().count() <= 64 && !name.chars().any(|c| c.is_control() || "/[]".contains(c));
    if ok {
        return Ok(Some(name));
    }
    let help = "1 to 64 characters, none of them `/`, `[` or `]`".to_owned();
    Err(ExprError::new(expr, format!("{name:?} cannot name an item"), Some(help)))
}
