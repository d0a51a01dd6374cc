//! Compares and sorts version numbers.

use std::cmp::Ordering;

use minijinja::value::Kwargs;
use minijinja::{Error, Value};

use crate::Values;
use crate::arguments::{failure, list, plain};

/// Compares two versions. Runs of digits compare as numbers, everything else as text.
fn compare_versions(one: &str, other: &str) -> Ordering {
    let parts = |text: &str| {
        let mut parts: Vec<(u64, String)> = Vec::new();
        let mut rest = text.trim().trim_start_matches('v');
        while let Some(first) = rest.chars().next() {
            let end = rest.find(|c: char| c.is_ascii_digit() != first.is_ascii_digit()).unwrap_or(rest.len());
            let part = &rest[..end];
            match part.parse() {
                Ok(number) => parts.push((number, String::new())),
                Err(_) => parts.extend(
                    Some(part.trim_matches(['.', '-', '_', '+', ' ']))
                        .filter(|p| !p.is_empty())
                        .map(|p| (0, p.to_owned())),
                ),
            }
            rest = &rest[end..];
        }
        // 1.30 and 1.30.0 are the same.
        while parts.last().is_some_and(|(number, text)| *number == 0 && text.is_empty()) {
            parts.pop();
        }
        parts
    };
    parts(one).cmp(&parts(other))
}

/// Sorts like `sort`, but with 9 before 12, for versions and names that contain numbers.
pub(crate) fn version_sort<V: Values>(value: &Value, options: Kwargs) -> Result<Value, Error> {
    let attribute = options.get::<Option<String>>("attribute")?;
    let is_reverse = options.get::<Option<bool>>("reverse")?.unwrap_or_default();
    options.assert_all_used()?;
    let keyed = list(value)?.into_iter().map(|item| {
        let path = attribute.iter().flat_map(|path| path.split('.'));
        let key = path.filter(|part| !part.is_empty()).try_fold(item.clone(), |value, part| value.get_attr(part))?;
        Ok((plain::<V>(&key, "version_sort")?, item))
    });
    let mut keyed = keyed.collect::<Result<Vec<_>, Error>>()?;
    keyed.sort_by(|(one, _), (other, _)| compare_versions(one, other));
    let sorted = keyed.into_iter().map(|(_, item)| item);
    Ok(Value::from(if is_reverse { sorted.rev().collect::<Vec<_>>() } else { sorted.collect() }))
}

/// Implements the test `x is version("1.30", ">=")`.
pub(crate) fn version<V: Values>(value: &Value, other: &Value, operator: Option<&str>) -> Result<bool, Error> {
    let order = compare_versions(&plain::<V>(value, "version")?, &plain::<V>(other, "version")?);
    Ok(match operator.unwrap_or("==") {
        "==" | "=" | "eq" => order.is_eq(),
        "!=" | "<>" | "ne" => order.is_ne(),
        "<" | "lt" => order.is_lt(),
        "<=" | "le" => order.is_le(),
        ">" | "gt" => order.is_gt(),
        ">=" | "ge" => order.is_ge(),
        other => return Err(failure(format!("`version` knows no operator {other:?}"))),
    })
}
