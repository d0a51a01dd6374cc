//! Compares two versions of a runbook, for a person who resumes a run after editing it.

use std::collections::HashMap;

use serde_json::Value;

use crate::plan::{Runbook, Step};

/// Lists the differences that affect a run, one per line. Added, changed and removed steps come first.
pub fn between(old: &Runbook, new: &Runbook) -> Vec<String> {
    let mut lines = Vec::new();
    let (old_steps, new_steps) = (by_id(old), by_id(new));
    for step in &new.steps {
        match old_steps.get(step.id.as_str()) {
            None => lines.push(format!("+ step {} ({})", step.id, step.uses)),
            Some(before) => {
                diff_values(&format!("~ step {}: ", step.id), &comparable(before), &comparable(step), "", &mut lines)
            }
        }
    }
    lines.extend(
        old.steps
            .iter()
            .filter(|step| !new_steps.contains_key(step.id.as_str()))
            .map(|step| format!("- step {} ({})", step.id, step.uses)),
    );

    let order = |runbook: &Runbook, other: &HashMap<&str, &Step>| -> Vec<String> {
        runbook.steps.iter().filter(|step| other.contains_key(step.id.as_str())).map(|step| step.id.clone()).collect()
    };
    if order(old, &new_steps) != order(new, &old_steps) {
        lines.push("~ the order of the steps".to_owned());
    }

    let parts = |runbook: &Runbook| {
        let json = |value: Result<Value, _>| value.unwrap_or(Value::Null);
        [
            ("vars", Value::Object(runbook.vars.clone())),
            ("hosts", json(serde_json::to_value(&runbook.hosts))),
            ("clusters", json(serde_json::to_value(&runbook.clusters))),
            ("blocks", json(serde_json::to_value(&runbook.blocks))),
            ("on_failure", json(serde_json::to_value(runbook.on_failure))),
        ]
    };
    for ((name, before), (_, after)) in parts(old).into_iter().zip(parts(new)) {
        if before != after {
            lines.push(format!("~ {name}"));
        }
    }
    lines
}

fn by_id(runbook: &Runbook) -> HashMap<&str, &Step> {
    runbook.steps.iter().map(|step| (step.id.as_str(), step)).collect()
}

fn comparable(step: &Step) -> Value {
    let mut value = serde_json::to_value(step).unwrap_or(Value::Null);
    strip(&mut value);
    value
}

/// Removes the fields that don't affect a run from a step and from the runbook that it includes: positions, and text
/// for people.
fn strip(step: &mut Value) {
    let remove = |value: &mut Value, keys: &[&str]| {
        if let Some(map) = value.as_object_mut() {
            keys.iter().for_each(|key| drop(map.remove(*key)));
        }
    };
    remove(step, &["line", "why", "manual", "tags", "required_by"]);
    if let Some(runbook) = step.pointer_mut("/uses/include/runbook") {
        // The path of a file depends on the folder from which the command was run.
        remove(runbook, &["file", "sha256", "description", "rehearse", "inherited", "reads_files"]);
        runbook.get_mut("steps").and_then(Value::as_array_mut).into_iter().flatten().for_each(strip);
    }
}

/// Appends a line for each field that differs between two values. Each line begins with `head`.
fn diff_values(head: &str, before: &Value, after: &Value, path: &str, lines: &mut Vec<String>) {
    /// Values are truncated to this many characters.
    const MAX_VALUE_CHARS: usize = 60;
    match (before, after) {
        (before, after) if before == after => {}
        (Value::Object(a), Value::Object(b)) => {
            let mut keys: Vec<&String> = a.keys().chain(b.keys().filter(|key| !a.contains_key(*key))).collect();
            keys.dedup();
            for key in keys {
                let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                let (a, b) = (a.get(key).unwrap_or(&Value::Null), b.get(key).unwrap_or(&Value::Null));
                diff_values(head, a, b, &inner, lines);
            }
        }
        (before, after) => {
            let short = |value: &Value| {
                let text = value.to_string();
                match text.char_indices().nth(MAX_VALUE_CHARS) {
                    Some((end, _)) => format!("{}...", &text[..end]),
                    None => text,
                }
            };
            lines.push(format!("{head}{path} {} -> {}", short(before), short(after)));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::{Texts, catalog};
    use crate::parse;

    #[test]
    fn an_included_file_is_the_same_wherever_it_is_named_from() {
        let inner = "schema = 1\nname = \"y\"\n# A\n[[step]]\nid = \"a\"\nuses = \"core/file\"\non = \"n1\"\n\
                     with = { path = \"/a\", content = \"x\" }\n";
        let outer = "schema = 1\nname = \"x\"\n[hosts.n1]\naddress = \"192.0.2.1\"\n\
                     [[step]]\nid = \"i\"\ninclude = \"y.toml\"\n";
        let read = |folder: &str, inner: String| {
            let files = Texts(std::collections::BTreeMap::from([(format!("{folder}y.toml"), inner)]));
            let (runbook, diagnostics) = parse::load(&format!("{folder}x.toml"), outer, &files, &catalog());
            runbook.unwrap_or_else(|| panic!("{diagnostics:?}"))
        };
        let here = read("", inner.to_owned());
        let there = read("/home/ann/", inner.replace("# A", "# Another comment"));
        assert_eq!(super::between(&here, &there), Vec::<String>::new());
        let other = read("", inner.replace("/a", "/b"));
        assert_eq!(super::between(&here, &other).len(), 1);
    }

    #[test]
    fn steps_that_came_went_and_changed_are_told() {
        let read = |steps: &str| {
            let text = format!("schema = 1\nname = \"x\"\n[hosts.n1]\naddress = \"192.0.2.1\"\n{steps}");
            let (runbook, diagnostics) = parse::load("x.toml", &text, &Texts::default(), &catalog());
            runbook.unwrap_or_else(|| panic!("{diagnostics:?}"))
        };
        let step = |id: &str, path: &str, why: &str| {
            format!(
                "[[step]]\nid = \"{id}\"\nuses = \"core/file\"\non = \"n1\"\nwhy = \"{why}\"\n\
                 with = {{ path = \"{path}\", content = \"x\" }}\n"
            )
        };
        let old = read(&[step("a", "/a", ""), step("b", "/b", ""), step("c", "/c", "")].concat());
        let new = read(&[step("c", "/c", "because"), step("a", "/z", ""), step("d", "/d", "")].concat());
        assert_eq!(
            super::between(&old, &new),
            [
                "~ step a: with.path \"/a\" -> \"/z\"",
                "+ step d (core/file)",
                "- step b (core/file)",
                "~ the order of the steps"
            ]
        );
        assert_eq!(super::between(&old, &old), Vec::<String>::new());
    }
}
