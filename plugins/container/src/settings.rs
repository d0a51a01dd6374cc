//! Compares an existing network or volume with the options that it should have been created with.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

/// Refuses a network or volume that differs from the options. Replacing it would cut off containers, or lose data.
///
/// `look` prints it as `inspect` does, or nothing if it doesn't exist.
pub(crate) fn require_same(machine: &Machine, look: Cmd<'_>, what: &str, options: &[String]) -> Result<()> {
    if options.is_empty() {
        return Ok(());
    }
    let Some(output) = look.observe().if_known()?.map(Output::ok).transpose()?.filter(|it| !it.text().is_empty())
    else {
        return Ok(());
    };
    if let Some(option) = output.json::<Vec<Value>>()?.first().and_then(|found| first_missing(found, options)) {
        conflict!("{what} on {} was created without {option}: remove it, or change `options`", machine.name());
    }
    Ok(())
}

/// Returns the first option that the object lacks. Options that its description has no field for are passed over.
fn first_missing(found: &Value, options: &[String]) -> Option<String> {
    let mut words = options.iter().peekable();
    while let Some(word) = words.next() {
        let (name, value) = match word.split_once('=') {
            Some(both) => both,
            None => (word.as_str(), words.next_if(|next| !next.starts_with('-')).map_or("true", String::as_str)),
        };
        let has_address = |key: &str| {
            let ranges = found.get("IPAM").map(|ipam| ipam["Config"].as_array().map_or(&[][..], Vec::as_slice));
            ranges.map(|ranges| {
                ranges.iter().any(|range| range[key].as_str().is_some_and(|it| it.eq_ignore_ascii_case(value)))
            })
        };
        let is_there = match (name, value.split_once('=')) {
            ("--driver" | "-d", _) => {
                found.get("Driver").map(|driver| driver == value || *driver == format!("{value}:latest"))
            }
            ("--internal", _) => found.get("Internal").map(|is_internal| *is_internal == (value == "true")),
            ("--subnet", _) => has_address("Subnet"),
            ("--gateway", _) => has_address("Gateway"),
            ("--opt" | "-o", Some((key, value))) => found.get("Options").map(|options| options[key] == value),
            _ => None,
        };
        if is_there == Some(false) {
            // The value of a mount option may have a password.
            return Some(format!("{name}={}", value.split('=').next().unwrap_or_default()));
        }
    }
    None
}
