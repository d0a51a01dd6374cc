//! Recognises the recorded work of a run that continues in another folder, or on another computer.
//!
//! Paths on the controller are absolute by the time that a plugin sees them, and they are recorded that way in inputs
//! and requests. Without this module, every step with such a path would look edited, and would run again.

use runbook_language::prepare;
use runbook_model::call::{Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The folders of the controller that the paths of a session depend on. All are absolute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The runbook's folder.
    pub folder: String,
    /// The user's home.
    pub home: String,
    /// The run's artifacts: `run.dir`.
    pub artifacts: String,
}

/// The paths of one step instance that have changed since earlier sessions.
#[derive(Debug, Clone, Default)]
pub(crate) struct PathMoves {
    /// The inputs as they were in each earlier location.
    pub(crate) earlier_inputs: Vec<Value>,
    /// Earlier paths with their present ones, the longest first.
    paths: Vec<(String, String)>,
}

impl PathMoves {
    /// Finds the moved paths. `written` are the inputs with their relative paths, and `schema` says which are paths.
    pub(crate) fn of(schema: &Value, written: &Value, earlier: &[Location], here: &Location) -> Self {
        let mut moves = Self::default();
        let resolved = |at: &Location| {
            let mut inputs = written.clone();
            replace_in_strings(&mut inputs, &here.artifacts, &at.artifacts);
            prepare::resolve_paths(schema, &mut inputs, &at.folder, &at.home);
            inputs
        };
        let paths = |inputs: &Value| prepare::controller_paths(schema, inputs).into_iter().map(|(_, path)| path);
        let present = resolved(here);
        for location in earlier {
            let inputs = resolved(location);
            moves.paths.extend(paths(&inputs).zip(paths(&present)));
            moves.paths.push((location.artifacts.clone(), here.artifacts.clone()));
            // Plugins can read below the runbook's folder without an input that names the file.
            moves.paths.push((location.folder.clone(), here.folder.clone()));
            moves.earlier_inputs.push(inputs);
        }
        moves.paths.sort_by_key(|(earlier, _)| std::cmp::Reverse(earlier.len()));
        moves
    }

    /// True if two requests differ only in paths that have moved.
    pub(crate) fn is_same(&self, recorded: &Request, present: &Request) -> bool {
        !self.paths.is_empty()
            && match (serde_json::to_value(recorded), serde_json::to_value(present)) {
                (Ok(recorded), Ok(present)) => self.is_same_value(&recorded, &present),
                _ => false,
            }
    }

    fn is_same_value(&self, recorded: &Value, present: &Value) -> bool {
        match (recorded, present) {
            (Value::String(recorded), Value::String(present)) => {
                recorded == present || self.paths.iter().any(|(from, to)| recorded.replace(from, to) == *present)
            }
            (Value::Array(recorded), Value::Array(present)) => {
                recorded.len() == present.len() && recorded.iter().zip(present).all(|(a, b)| self.is_same_value(a, b))
            }
            (Value::Object(recorded), Value::Object(present)) => {
                recorded.len() == present.len()
                    && recorded.iter().all(|(key, a)| present.get(key).is_some_and(|b| self.is_same_value(a, b)))
            }
            _ => recorded == present,
        }
    }

    /// Updates the paths of the controller in a recorded answer. Paths on hosts stay as they are.
    pub(crate) fn update(&self, response: &mut Response) {
        if self.paths.is_empty() {
            return;
        }
        let Ok(mut value) = serde_json::to_value(&*response) else { return };
        self.update_sources(&mut value);
        if let Ok(updated) = serde_json::from_value(value) {
            *response = updated;
        }
    }

    fn update_sources(&self, value: &mut Value) {
        let is_source =
            value.get("target").is_some_and(|target| target == "controller") && value.get("sha256").is_some();
        match value {
            Value::Object(source) if is_source => {
                if let Some(Value::String(path)) = source.get_mut("path") {
                    let moved = self.paths.iter().find_map(|(from, to)| {
                        let below = path.strip_prefix(from).filter(|rest| rest.is_empty() || rest.starts_with('/'))?;
                        Some(format!("{to}{below}"))
                    });
                    *path = moved.unwrap_or_else(|| path.clone());
                }
            }
            Value::Object(map) => map.values_mut().for_each(|value| self.update_sources(value)),
            Value::Array(items) => items.iter_mut().for_each(|item| self.update_sources(item)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
}

/// Replaces a text in all strings of a value. That is safe for the artifacts' path, which has the run's unique name.
pub(crate) fn replace_in_strings(value: &mut Value, from: &str, to: &str) {
    match value {
        // One path can be the end of the other, as after a restore of the home below /mnt.
        Value::String(text) if to.contains(from) => {
            *text = text.split(to).map(|part| part.replace(from, to)).collect::<Vec<_>>().join(to);
        }
        Value::String(text) => *text = text.replace(from, to),
        Value::Array(items) => items.iter_mut().for_each(|item| replace_in_strings(item, from, to)),
        Value::Object(map) => map.values_mut().for_each(|value| replace_in_strings(value, from, to)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use runbook_model::call::{Answer, SourceRef, Target};
    use serde_json::json;

    use super::*;

    fn moves() -> PathMoves {
        let at = |folder: &str, home: &str| Location {
            folder: folder.to_owned(),
            home: home.to_owned(),
            artifacts: format!("{home}/runs/r1/artifacts"),
        };
        let schema = json!({"properties": {"sources": {"items": {"format": "controller-path"}}}});
        let written = json!({
            "sources": ["a", "../common/b", "~/c", "/home/ann/dr/fixed"],
            "path": "/stick/dr/on-the-host",
            "script": "dump > /mnt/home/ann/runs/r1/artifacts/db",
        });
        PathMoves::of(&schema, &written, &[at("/home/ann/dr", "/home/ann")], &at("/stick/dr", "/mnt/home/ann"))
    }

    #[test]
    fn only_paths_that_depend_on_the_location_have_moved() {
        let earlier = json!({
            "sources": ["/home/ann/dr/a", "/home/ann/common/b", "/home/ann/c", "/home/ann/dr/fixed"],
            "path": "/stick/dr/on-the-host",
            "script": "dump > /home/ann/runs/r1/artifacts/db",
        });
        assert_eq!(moves().earlier_inputs, [earlier]);
    }

    #[test]
    fn recorded_sources_on_the_controller_are_updated() {
        let source = |target: &Target, path: &str| -> Response {
            Ok(Answer::Source(SourceRef { target: target.clone(), path: path.into(), size: 1, sha256: "00".into() }))
        };
        for (target, recorded, present) in [
            (Target::Controller, "/home/ann/common/b/inner", "/stick/common/b/inner"),
            (Target::Controller, "/home/ann/dr/fixed", "/home/ann/dr/fixed"),
            (Target::Controller, "/home/ann/cd", "/home/ann/cd"),
            (Target::Machine("nas".into()), "/home/ann/dr/a", "/home/ann/dr/a"),
        ] {
            let mut response = source(&target, recorded);
            moves().update(&mut response);
            assert_eq!(response, source(&target, present));
        }
    }
}
