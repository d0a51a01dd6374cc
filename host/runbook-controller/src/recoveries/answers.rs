//! Asks for the values of a recovery's inputs, and writes them into its text as defaults.

use toml::{Table, Value};

use super::outline::{Outline, with_default};
use crate::error::ControllerError;

/// Returns the default of each input of a runbook.
pub(super) fn defaults(text: &str) -> Table {
    let outline = Outline::of(text).unwrap_or_default();
    let inputs = outline.declarations.iter().map(|piece| &piece.name).filter(|name| name.section == "inputs");
    inputs.filter_map(|name| Some((name.key.clone(), outline.value(name)?.get("default")?.clone()))).collect()
}

/// Asks for each input that has a simple default, and returns the text with the answers. Secrets aren't asked for,
/// because they must not be in a file, and neither are the inputs that are `shared`. An `offered` value replaces the
/// default.
pub(super) fn fill_in(
    text: &str,
    shared: &Table,
    offered: &Table,
    ask: &dyn Fn(&str) -> Result<String, ControllerError>,
) -> Result<String, ControllerError> {
    let outline = Outline::of(text).unwrap_or_default();
    let mut text = text.to_owned();
    for name in outline.declarations.iter().map(|piece| &piece.name).filter(|name| name.section == "inputs") {
        let Some(input) = outline.value(name) else { continue };
        let Some(default @ (Value::String(_) | Value::Integer(_) | Value::Boolean(_))) = input.get("default") else {
            continue;
        };
        if input.get("type").and_then(Value::as_str) == Some("secret") || shared.contains_key(&name.key) {
            continue;
        }
        let offer = offered.get(&name.key).filter(|offer| offer.same_type(default)).unwrap_or(default);

        let question = input.get("description").and_then(Value::as_str).unwrap_or(&name.key);
        let shown = offer.as_str().map_or_else(|| offer.to_string(), str::to_owned);
        let value = loop {
            let answer = ask(&format!("{question} [{shown}]: "))?;
            let value = match default {
                _ if answer.is_empty() => Some(offer.clone()),
                Value::String(_) => Some(Value::String(answer)),
                // Numbers and booleans are parsed as TOML.
                _ => format!("v = {answer}").parse::<Table>().ok().and_then(|mut table| table.remove("v")),
            };
            if let Some(value) = value.filter(|value| value.same_type(default)) {
                break value;
            }
        };
        if value != *default {
            text = with_default(&text, &name.key, &value)
                .ok_or_else(|| ControllerError::internal(format!("the input `{}` can't be filled in", name.key)))?;
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_written_into_every_form_of_an_input() {
        let text = |user: &str, port: &str, wipe: &str| {
            format!(
                "[inputs]\nuser = {user} # on the node\nport = {{ default = {port}, description = \"Port\" }}\n\
                 token = {{ type = \"secret\", default = \"\" }}\nonly = []\nsame = 'x'\n\n\
                 [inputs.wipe]\ntype = \"bool\"\ndefault = {wipe}\n"
            )
        };
        let ask = |question: &str| match question {
            "user [ubuntu]: " => Ok("ann".to_owned()),
            "Port [22]: " => Ok("2222".to_owned()),
            "same [x]: " => Ok(String::new()),
            "wipe [false]: " => Ok("true".to_owned()),
            other => panic!("{other} isn't to be asked"),
        };
        let filled =
            fill_in(&text("\"ubuntu\"", "22", "false"), &Table::new(), &Table::new(), &ask).expect("all is answered");
        assert_eq!(filled, text("\"ann\"", "2222", "true"));
    }
}
