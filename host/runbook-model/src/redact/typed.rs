//! Redacts a typed value, such as a record, without damaging its type.
//!
//! A short secret can be part of a field's name, of a variant's name, or of the base64 of binary data, by chance. The
//! type itself tells which strings those are: with one of them replaced, the value isn't read back whole.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Redactor;

/// No name of a field or variant is longer.
const MAX_NAME_BYTES: usize = 32;

impl Redactor {
    /// Redacts the JSON form of a `T`. Returns `None` if the result isn't a whole `T`.
    pub(crate) fn typed<T: Serialize + DeserializeOwned>(&self, value: &Value) -> Option<Value> {
        let clean = self.json(value.clone());
        if clean == *value || fits::<T>(&clean) {
            return Some(clean);
        }

        let mut suspects = BTreeSet::new();
        self.find_suspects(value, false, &mut suspects);
        let mut exceptions = BTreeMap::new();
        for (suspect, is_binary) in suspects {
            let only_this = |text: &str| if text == suspect { self.text(text) } else { text.to_owned() };
            if !fits::<T>(&map_strings(value, &only_this)) {
                let bytes = STANDARD.decode(suspect).ok().filter(|_| is_binary);
                let encoded = bytes.map(|bytes| STANDARD.encode(self.bytes(bytes.into()).0));
                exceptions.insert(suspect, encoded.unwrap_or_else(|| suspect.to_owned()));
            }
        }
        let clean = map_strings(value, &|text| exceptions.get(text).cloned().unwrap_or_else(|| self.text(text)));
        fits::<T>(&clean).then_some(clean)
    }

    /// Collects the strings with a secret that may be names or binary data. The flag marks the latter.
    fn find_suspects<'v>(&self, value: &'v Value, is_binary: bool, found: &mut BTreeSet<(&'v str, bool)>) {
        let suspect = |text: &'v str, is_binary: bool| {
            let is_name =
                text.len() <= MAX_NAME_BYTES && text.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
            ((is_name || is_binary) && self.text(text) != text).then_some((text, is_binary))
        };
        match value {
            Value::String(text) => found.extend(suspect(text, is_binary)),
            Value::Array(items) => items.iter().for_each(|item| self.find_suspects(item, false, found)),
            Value::Object(map) => {
                for (key, value) in map {
                    found.extend(suspect(key, false));
                    self.find_suspects(value, key == "base64", found);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// True if JSON is read as a `T` without a loss. Reading alone would pass over unknown fields and kinds of events.
fn fits<T: Serialize + DeserializeOwned>(value: &Value) -> bool {
    T::deserialize(value).and_then(serde_json::to_value).is_ok_and(|again| again == *value)
}

/// Replaces each string and key.
fn map_strings(value: &Value, replace: &impl Fn(&str) -> String) -> Value {
    match value {
        Value::String(text) => replace(text).into(),
        Value::Array(items) => items.iter().map(|item| map_strings(item, replace)).collect(),
        Value::Object(map) => map.iter().map(|(key, value)| (replace(key), map_strings(value, replace))).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}
