//! Checks and converts the arguments of filters.

use minijinja::value::ValueKind;
use minijinja::{Error, ErrorKind, Value};

use crate::Values;

pub(crate) fn failure(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, message.into())
}

pub(crate) fn refuse_secret<V: Values>(text: &str, filter: &str) -> Result<(), Error> {
    if V::holds_secret(text) {
        return Err(failure(format!("`{filter}` cannot be used on a secret")));
    }
    Ok(())
}

/// Returns the value as a string. Fails for other types and for secrets.
pub(crate) fn text<'v, V: Values>(value: &'v Value, filter: &str) -> Result<&'v str, Error> {
    let text = value.as_str().ok_or_else(|| failure(format!("`{filter}` needs a text, not {}", value.kind())))?;
    refuse_secret::<V>(text, filter)?;
    Ok(text)
}

/// Returns a string, number or boolean as a string. Fails for other types and for secrets.
pub(crate) fn plain<V: Values>(value: &Value, filter: &str) -> Result<String, Error> {
    match value.kind() {
        ValueKind::Number | ValueKind::Bool => Ok(value.to_string()),
        _ => text::<V>(value, filter).map(str::to_owned),
    }
}

pub(crate) fn list(value: &Value) -> Result<Vec<Value>, Error> {
    match value.kind() {
        ValueKind::Seq | ValueKind::Iterable => Ok(value.try_iter()?.collect()),
        kind => Err(failure(format!("a list is needed here, not {kind}"))),
    }
}
