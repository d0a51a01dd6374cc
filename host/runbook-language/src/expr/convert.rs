//! Converts between JSON values and minijinja values.

use std::collections::BTreeSet;
use std::sync::Arc;

use minijinja::Value as Jinja;
use minijinja::value::{Object, ObjectRepr, ValueKind};
use serde_json::{Map, Number, Value};

use super::secret;

/// The reason why a value can't be converted.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConvertError {
    #[error("a reference to a secret is not well formed")]
    MalformedReference,
    #[error("a value holds a character that is reserved for secrets (U+10F8F0 or U+10F8F1)")]
    ReservedCharacter,
    #[error("the result is not defined")]
    Undefined,
    #[error("the keys of a map must be strings")]
    NonStringKey,
    #[error("the outputs of a skipped step are none")]
    SkippedStep,
    #[error("the result is {0}, which cannot be passed on")]
    UnsupportedType(ValueKind),
    #[error("the number {0} is too large")]
    TooLarge(Jinja),
    #[error("the result {0} is not a finite number")]
    NotFinite(f64),
    /// The value has this type, such as "a list", and has no text form.
    #[error("{0} cannot stand in the middle of a string")]
    NotText(&'static str),
    #[error(transparent)]
    Jinja(#[from] minijinja::Error),
}

/// The origin of a value, which decides whether it may refer to secrets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The value comes from the runbook. References to secrets in it become markers.
    Runbook,
    /// The value comes from a host or a person. It is plain data, even if it looks like a reference.
    Untrusted,
}

/// Converts JSON to minijinja values, and records the secrets in them.
#[derive(Default)]
pub(super) struct Importer {
    /// The names of the secrets for which markers were created.
    pub(super) issued: BTreeSet<String>,
}

impl Importer {
    /// Converts a JSON value.
    pub(super) fn value(&mut self, value: &Value, origin: Origin) -> Result<Jinja, ConvertError> {
        Ok(match value {
            Value::Null => Jinja::from(()),
            Value::Bool(flag) => Jinja::from(*flag),
            Value::Number(number) => import_number(number),
            Value::String(text) => Jinja::from(without_marker(text)?),
            Value::Array(items) => {
                Jinja::from(items.iter().map(|v| self.value(v, origin)).collect::<Result<Vec<_>, _>>()?)
            }
            Value::Object(map) if origin == Origin::Runbook && secret::is_reference(value) => {
                let markers = secret::to_markers(map).ok_or(ConvertError::MalformedReference)?;
                self.issued.extend(secret::names_in(&markers));
                Jinja::from(markers)
            }
            Value::Object(map) => self.map(map, origin)?,
        })
    }

    /// Converts a JSON object.
    pub(super) fn map(&mut self, map: &Map<String, Value>, origin: Origin) -> Result<Jinja, ConvertError> {
        let mut entries = Vec::with_capacity(map.len());
        for (key, value) in map {
            entries.push((without_marker(key)?, self.value(value, origin)?));
        }
        Ok(Jinja::from_pairs(entries))
    }
}

fn without_marker(text: &str) -> Result<String, ConvertError> {
    if secret::has_marker(text) {
        return Err(ConvertError::ReservedCharacter);
    }
    Ok(text.to_owned())
}

fn import_number(number: &Number) -> Jinja {
    if let Some(n) = number.as_i64() {
        Jinja::from(n)
    } else if let Some(n) = number.as_u64() {
        Jinja::from(n)
    } else {
        Jinja::from(number.as_f64().unwrap_or_default())
    }
}

/// Converts the result of an expression to JSON. Markers stay in its strings.
pub(super) fn export(value: &Jinja) -> Result<Value, ConvertError> {
    Ok(match value.kind() {
        ValueKind::Undefined => return Err(ConvertError::Undefined),
        ValueKind::None => Value::Null,
        ValueKind::Bool => Value::Bool(value.is_true()),
        ValueKind::Number => export_number(value)?,
        ValueKind::String => Value::String(value.as_str().unwrap_or_default().to_owned()),
        ValueKind::Seq | ValueKind::Iterable => {
            let items = value.try_iter()?;
            Value::Array(items.map(|v| export(&v)).collect::<Result<_, _>>()?)
        }
        ValueKind::Map => {
            let mut map = Map::new();
            for key in value.try_iter()? {
                let name = match key.as_str() {
                    Some(name) => name.to_owned(),
                    None if key.is_number() => key.to_string(),
                    None => return Err(ConvertError::NonStringKey),
                };
                let inner = value.get_item(&key)?;
                map.insert(name, export(&inner)?);
            }
            Value::Object(map)
        }
        ValueKind::Plain if value.downcast_object_ref::<SkippedOutputs>().is_some() => {
            return Err(ConvertError::SkippedStep);
        }
        ValueKind::Plain => Value::String(value.to_string()),
        kind => return Err(ConvertError::UnsupportedType(kind)),
    })
}

fn export_number(value: &Jinja) -> Result<Value, ConvertError> {
    if value.is_integer() {
        if let Ok(n) = i64::try_from(value.clone()) {
            return Ok(Value::from(n));
        }
        if let Ok(n) = u64::try_from(value.clone()) {
            return Ok(Value::from(n));
        }
        return Err(ConvertError::TooLarge(value.clone()));
    }
    let number = f64::try_from(value.clone())?;
    Number::from_f64(number).map(Value::Number).ok_or(ConvertError::NotFinite(number))
}

/// The outputs of a skipped step. Every attribute of this object is undefined.
#[derive(Debug)]
pub(super) struct SkippedOutputs;

impl Object for SkippedOutputs {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn get_value(self: &Arc<Self>, _key: &Jinja) -> Option<Jinja> {
        None
    }

    fn is_true(self: &Arc<Self>) -> bool {
        false
    }
}
