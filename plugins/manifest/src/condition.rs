//! Conditions on a step's inputs, as `x-image-unless` and the `when` of `by_hand` write them.

use std::fmt;

use serde_json::Value;

/// The key of the table that stands for a value which is only known during a run: `{"$unknown": "as it is written"}`.
pub const UNKNOWN: &str = "$unknown";

/// A condition on one input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition<'a> {
    /// `NAME`: the input is given, and is neither false nor empty.
    Set(&'a str),
    /// `!NAME`: the opposite of [`Condition::Set`].
    Unset(&'a str),
    /// `NAME=VALUE`: the input has this value, which may begin or end with `*`. In a list, one element has it.
    Equals(&'a str, &'a str),
}

impl<'a> Condition<'a> {
    /// Parses a condition. Any text is one; a mistake shows as the name of an input that doesn't exist.
    pub fn parse(text: &'a str) -> Self {
        match (text.split_once('='), text.strip_prefix('!')) {
            (Some((name, value)), _) => Self::Equals(name, value),
            (None, Some(name)) => Self::Unset(name),
            (None, None) => Self::Set(text),
        }
    }

    /// Returns the name of the input.
    pub fn input(self) -> &'a str {
        match self {
            Self::Set(name) | Self::Unset(name) | Self::Equals(name, _) => name,
        }
    }

    /// Evaluates the condition. Returns `None` if the input is only known during a run.
    pub fn holds(self, inputs: &Value) -> Option<bool> {
        let value = input(inputs, self.input());
        if value.is_some_and(is_unknown) {
            return None;
        }
        let is_set = value.is_some_and(|value| *value != Value::Bool(false));
        Some(match (self, value) {
            (Self::Set(_), _) => is_set,
            (Self::Unset(_), _) => !is_set,
            (Self::Equals(_, wanted), value) => value.is_some_and(|value| is_match(value, wanted)),
        })
    }
}

fn is_match(value: &Value, wanted: &str) -> bool {
    match value {
        Value::String(text) => match (wanted.strip_prefix('*'), wanted.strip_suffix('*')) {
            (Some(end), None) => text.to_ascii_lowercase().ends_with(end),
            (None, Some(start)) => text.starts_with(start),
            _ => text == wanted,
        },
        Value::Array(elements) if elements.iter().any(|it| is_match(it, wanted)) => true,
        _ => wanted.parse::<Value>().is_ok_and(|it| it == *value),
    }
}

impl fmt::Display for Condition<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set(name) => write!(f, "`{name}` is set"),
            Self::Unset(name) => write!(f, "`{name}` isn't set"),
            Self::Equals(name, value) => write!(f, "`{name}` is {value}"),
        }
    }
}

/// True if a value is only known during a run.
pub fn is_unknown(value: &Value) -> bool {
    value.get(UNKNOWN).is_some()
}

/// Returns an input by a path such as `until.tcp`, or `None` if it is missing or empty. A field of an unknown table is
/// unknown too.
pub fn input<'v>(inputs: &'v Value, path: &str) -> Option<&'v Value> {
    let value = path.split('.').try_fold(inputs, |at, key| if is_unknown(at) { Some(at) } else { at.get(key) })?;
    let is_empty = match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    };
    (!is_empty).then_some(value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn conditions_hold_fail_or_are_unknown() {
        let inputs =
            json!({"state": "absent", "off": false, "n": 0, "none": [], "t": {"a": "x"}, "late": {UNKNOWN: "x"}});
        for (text, expected) in [
            ("state=absent", Some(true)),
            ("state=present", Some(false)),
            ("off", Some(false)),
            ("off=false", Some(true)),
            ("n", Some(true)),
            ("n=0", Some(true)),
            ("!none", Some(true)),
            ("missing", Some(false)),
            ("t.a=x", Some(true)),
            ("late", None),
            ("late.a=x", None),
        ] {
            assert_eq!(Condition::parse(text).holds(&inputs), expected, "{text}");
        }
    }
}
