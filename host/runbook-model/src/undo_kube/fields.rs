//! Compares Kubernetes objects field by field, and computes the patch that reverts a change.

use std::fmt;

use serde_json::{Map, Value};

use crate::delta::comparable;

/// The maximum length of a value in a message, in characters.
const MAX_SHOWN_CHARS: usize = 120;

/// A field that somebody has changed since the run set it.
#[derive(Debug, Clone, PartialEq)]
pub struct Field {
    /// The JSON pointer to the field.
    pub pointer: String,
    /// The value that the change left. `None` if the field didn't exist.
    pub left: Option<Value>,
    /// The current value. `None` if the field doesn't exist.
    pub now: Option<Value>,
    /// True if the values are secret and must not be shown.
    pub hidden: bool,
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.hidden {
            return write!(f, "{} is not what was left there", self.pointer);
        }
        let shown = |value: &Option<Value>| {
            let text = value.as_ref().map_or_else(|| "nothing".to_owned(), Value::to_string);
            match text.char_indices().nth(MAX_SHOWN_CHARS) {
                Some((end, _)) => format!("{}...", &text[..end]),
                None => text,
            }
        };
        write!(f, "{} was left as {} and is {}", self.pointer, shown(&self.left), shown(&self.now))
    }
}

/// Computes the merge patch for `now` that turns the fields of `left` back into `before`. `None` if nothing is left to
/// do. Fields that others have changed are added to `fields`.
pub(super) fn reverting_patch(
    before: Option<&Value>,
    left: Option<&Value>,
    now: Option<&Value>,
    pointer: &str,
    fields: &mut Vec<Field>,
) -> Option<Value> {
    // Kubernetes treats a null field as missing.
    let [before, left, now] = [before, left, now].map(|value| value.filter(|value| !value.is_null()));
    if before == left || before == now {
        return None;
    }
    if ![before, left, now].into_iter().flatten().all(Value::is_object) {
        if now == left {
            return Some(before.cloned().unwrap_or_default());
        }
        fields.push(field(pointer, left, now));
        return None;
    }

    let nothing = Map::new();
    let [old, ours, there] = [before, left, now].map(|value| value.and_then(Value::as_object).unwrap_or(&nothing));
    let mut patch = Map::new();

    for key in keys(old, ours) {
        let part = reverting_patch(old.get(key), ours.get(key), there.get(key), &child_pointer(pointer, key), fields);
        patch.extend(part.map(|part| (key.clone(), part)));
    }

    // A map that the change created is removed with the change's last field, unless others have added fields to it.
    if before.is_none() {
        let stays = there.keys().any(|key| patch.get(key) != Some(&Value::Null));
        return (!stays).then_some(Value::Null).or_else(|| non_empty(patch));
    }

    if left.is_none() && now.is_none() {
        return Some(Value::Object(patch));
    }
    non_empty(patch)
}

fn non_empty(patch: Map<String, Value>) -> Option<Value> {
    (!patch.is_empty()).then_some(Value::Object(patch))
}

/// True if a write is still in effect: at least one field that it altered has the written value in `now`.
pub fn shows_write(before: &Value, left: &Value, now: &Value) -> bool {
    fn one(before: Option<&Value>, left: Option<&Value>, now: Option<&Value>) -> bool {
        let [before, left, now] = [before, left, now].map(|value| value.filter(|value| !value.is_null()));
        if before == left {
            return false;
        }
        if left == now {
            return true;
        }
        let (Some(Value::Object(ours)), Some(Value::Object(there))) = (left, now) else { return false };
        let nothing = Map::new();
        let old = before.and_then(Value::as_object).unwrap_or(&nothing);
        keys(old, ours).any(|key| one(old.get(key), ours.get(key), there.get(key)))
    }
    one(Some(&comparable(before)), Some(&comparable(left)), Some(&comparable(now)))
}

/// Adds the fields in which two values differ to `fields`. Lists are compared as a whole.
pub(super) fn differences(left: &Value, now: &Value, pointer: &str, fields: &mut Vec<Field>) {
    match (left, now) {
        (Value::Object(ours), Value::Object(there)) => {
            for key in keys(ours, there) {
                match (ours.get(key), there.get(key)) {
                    (Some(left), Some(now)) => differences(left, now, &child_pointer(pointer, key), fields),
                    (left, now) => fields.push(field(&child_pointer(pointer, key), left, now)),
                }
            }
        }
        (left, now) if left == now => {}
        (left, now) => fields.push(field(pointer, Some(left), Some(now))),
    }
}

/// Returns the fields that a manifest sets, in the places where the stored object has them.
pub(super) fn shape(manifest: &Value) -> Value {
    let mut shape = comparable(manifest);
    if shape["kind"] == "Secret"
        && let Some(Value::Object(texts)) = shape.as_object_mut().and_then(|map| map.remove("stringData"))
    {
        for key in texts.keys() {
            shape["data"][key] = Value::Null;
        }
    }
    shape
}

/// Reduces an object to the fields that `shape` has.
pub(super) fn project(shape: &Value, object: &Value) -> Value {
    match (shape, object) {
        (Value::Object(shape), Value::Object(object)) => Value::Object(
            shape.iter().filter_map(|(key, part)| Some((key.clone(), project(part, object.get(key)?)))).collect(),
        ),
        (Value::Array(shape), Value::Array(items)) => {
            let named: Option<Vec<&str>> = shape.iter().map(|part| part["name"].as_str()).collect();
            match named {
                // The server adds items to named lists, such as the volume for the service account's token.
                Some(names) => {
                    let of = |name| items.iter().find(|item| item["name"] == name);
                    let pairs = shape.iter().zip(names);
                    Value::Array(pairs.filter_map(|(part, name)| Some(project(part, of(name)?))).collect())
                }
                None if shape.len() == items.len() => {
                    Value::Array(shape.iter().zip(items).map(|(part, item)| project(part, item)).collect())
                }
                None => object.clone(),
            }
        }
        _ => object.clone(),
    }
}

fn field(pointer: &str, left: Option<&Value>, now: Option<&Value>) -> Field {
    Field { pointer: pointer.to_owned(), left: left.cloned(), now: now.cloned(), hidden: false }
}

fn keys<'a>(one: &'a Map<String, Value>, other: &'a Map<String, Value>) -> impl Iterator<Item = &'a String> {
    one.keys().chain(other.keys().filter(|key| !one.contains_key(*key)))
}

/// Appends a key to a JSON pointer (RFC 6901).
fn child_pointer(pointer: &str, key: &str) -> String {
    format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"))
}
