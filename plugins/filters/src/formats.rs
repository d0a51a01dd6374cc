//! Filters that convert to and from JSON and YAML.

use minijinja::value::Kwargs;
use minijinja::{Error, Value};

use crate::Values;
use crate::arguments::{failure, refuse_secret, text};

pub(crate) fn to_json<V: Values>(value: &Value, indent: Option<Value>) -> Result<String, Error> {
    json::<V>(value, indent.is_some_and(|indent| indent.is_true()))
}

pub(crate) fn json<V: Values>(value: &Value, is_nice: bool) -> Result<String, Error> {
    let data = V::to_data(value)?;
    let text = if is_nice { serde_json::to_string_pretty(&data) } else { serde_json::to_string(&data) };
    let text = text.map_err(|error| failure(error.to_string()))?;
    refuse_secret::<V>(&text, "to_json")?;
    Ok(text)
}

pub(crate) fn from_json<V: Values>(value: &Value) -> Result<Value, Error> {
    let data = serde_json::from_str(text::<V>(value, "from_json")?);
    V::from_data(&data.map_err(|error| failure(format!("this is not JSON: {error}")))?)
}

/// Writes a value as YAML. Ansible's options such as `indent` are ignored, since they don't change the meaning.
pub(crate) fn to_yaml<V: Values>(value: &Value, _options: Kwargs) -> Result<String, Error> {
    let text = runbook_yaml::to_string(&V::to_data(value)?).map_err(|error| failure(error.to_string()))?;
    refuse_secret::<V>(&text, "to_yaml")?;
    Ok(text)
}

pub(crate) fn from_yaml<V: Values>(value: &Value) -> Result<Value, Error> {
    let data = runbook_yaml::from_str(text::<V>(value, "from_yaml")?);
    V::from_data(&data.map_err(|error| failure(format!("this is not YAML: {error}")))?)
}
