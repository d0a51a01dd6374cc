//! YAML, and the files that inputs and `inspect` take values from.

use std::collections::HashMap;

use runbook_model::document::{Document, DocumentError};
use runbook_model::text;
use runbook_yaml::{EventKind, Events, Value};

/// Reads YAML. The values must be those of the parser's events, with each alias standing for its latest anchor.
pub(crate) fn yaml(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Ok(documents) = runbook_yaml::documents::<Value>(&text) else { return };
    let mut found = Vec::new();
    documents.iter().for_each(|document| collect_scalars(document, &mut found));
    let expected = scalars_of_events(text.trim_prefix('\u{feff}'));
    // A text without events is read as one empty document.
    assert_eq!(found.len(), expected.len().max(1), "{documents:?}");
    for (found, expected) in found.iter().zip(expected) {
        assert!(found.is_none_or(|found| found == expected), "{found:?} should be {expected:?}");
    }
}

/// Collects the keys and values in their order. Those that aren't strings become `None`.
fn collect_scalars<'a>(value: &'a Value, found: &mut Vec<Option<&'a str>>) {
    match value {
        Value::Sequence(items) => items.iter().for_each(|item| collect_scalars(item, found)),
        Value::Mapping(table) => {
            table.iter().flat_map(|(key, value)| [key, value]).for_each(|it| collect_scalars(it, found));
        }
        Value::Tagged(tagged) => collect_scalars(&tagged.value, found),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => found.push(value.as_str()),
    }
}

/// Returns the text of each scalar, with aliases expanded.
fn scalars_of_events(text: &str) -> Vec<String> {
    let (mut scalars, mut open) = (Vec::new(), Vec::new());
    let (mut anchors, mut ranges) = (HashMap::new(), Vec::new());
    for event in Events::new(text) {
        let event = event.unwrap_or_else(|error| panic!("a text with a mistake was read: {error}"));
        anchors.extend(event.anchor.map(|name| (name, ranges.len())));
        ranges.push(scalars.len()..scalars.len() + 1);
        match event.kind {
            EventKind::Document => anchors.clear(),
            EventKind::Scalar { text, .. } => scalars.push(text),
            EventKind::Alias(name) => scalars.extend_from_within(ranges[anchors[&name]].clone()),
            EventKind::List | EventKind::Table => open.push(ranges.len() - 1),
            EventKind::End => open.pop().into_iter().for_each(|start| ranges[start].end = scalars.len()),
        }
    }
    scalars
}

/// Reads a JSON, YAML, dotenv or INI file in any encoding. Each key that is listed must be found.
pub(crate) fn document(data: &[u8]) {
    let Ok(text) = text::read(data) else { return };
    match Document::parse(&text) {
        Ok(document) => {
            for key in document.keys().into_iter().chain(document.values().map(|(key, _)| key)) {
                assert!(!matches!(document.get(key), Err(DocumentError::NoKey(_))), "{key:?}");
            }
        }
        Err(error) => drop(error.to_string()),
    }
}
