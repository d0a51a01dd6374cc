//! Resolves the values of a runbook's inputs: parses the given strings, applies defaults and checks types.

use std::collections::BTreeMap;
use std::io;

use serde_json::{Map, Number, Value};

use crate::diagnostic::{Diagnostic, list, name_help};
use crate::expr::{is_reference, is_reserved};
use crate::input_schema::type_of;
use crate::plan::{InputDef, InputFrom, InputType};

/// The reason why a value is invalid for an input. The message is a fragment that follows "input `NAME`".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// A string can't be parsed as a boolean or number.
    #[error("must be {}, not {text:?}", with_article(*expected))]
    Unparsable {
        /// The type of the input.
        expected: InputType,
        /// The string that was given.
        text: String,
    },
    /// The string for a list or table isn't JSON.
    #[error("must be JSON, such as {example}")]
    NotJson {
        /// An example of the expected JSON.
        example: &'static str,
    },
    /// The value contains something that looks like a reference to a secret.
    #[error("holds a key that is reserved for secrets (`$secret` or `$text`)")]
    ReservedKey,
    /// The value has another type than the input.
    #[error("must be {}, not {found}", with_article(*expected))]
    WrongType {
        /// The type of the input.
        expected: InputType,
        /// The type of the value, such as "a string".
        found: &'static str,
    },
    /// The value isn't one of these choices.
    #[error("must be one of {}", list(.0))]
    NotAChoice(Vec<String>),
}

/// The reason why an input of an included runbook has no value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IncludeInputError {
    /// The including step doesn't give the input with this name, and it has no default.
    #[error("input `{0}` is missing")]
    Missing(String),
    /// The including step gives an invalid value for the input with this name.
    #[error("input `{0}` {1}")]
    Invalid(String, ValueError),
}

/// The inputs of a run.
#[derive(Clone, Default, PartialEq)]
pub struct ResolvedInputs {
    /// The values that expressions see. A secret appears as a reference.
    pub values: Map<String, Value>,
    /// The values of the secrets, by name.
    pub secrets: BTreeMap<String, String>,
}

impl std::fmt::Debug for ResolvedInputs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<&String> = self.secrets.keys().collect();
        f.debug_struct("Resolved").field("values", &self.values).field("secrets", &names).finish()
    }
}

/// Returns the inputs that have a `from` and weren't given on the command line. The caller must read these.
pub fn to_read<'d>(defs: &'d [InputDef], given: &BTreeMap<String, String>) -> Vec<(&'d InputDef, &'d InputFrom)> {
    defs.iter().filter(|d| !given.contains_key(&d.name)).filter_map(|d| d.from.as_ref().map(|from| (d, from))).collect()
}

/// Resolves the inputs of a run. The command line takes precedence, then the input's `from`, then its default.
///
/// `given` holds the `--var NAME=TEXT` arguments. `read` holds the results of reading the inputs that [`to_read`]
/// returned. An input that is absent from `read` had nothing to read, such as an unset environment variable.
///
/// # Errors
///
/// Returns a diagnostic for every input that is unknown, missing, unreadable or invalid.
pub fn resolve(
    defs: &[InputDef],
    given: &BTreeMap<String, String>,
    read: &BTreeMap<String, io::Result<String>>,
) -> Result<ResolvedInputs, Vec<Diagnostic>> {
    let mut out = ResolvedInputs::default();
    let mut errors = Vec::new();
    for name in given.keys().filter(|name| !defs.iter().any(|d| d.name == **name)) {
        let help = name_help(name, "inputs", defs.iter().map(|d| d.name.as_str()));
        errors.push(Diagnostic::error("unknown-input", format!("the runbook has no input `{name}`")).maybe_help(help));
    }

    for def in defs {
        let name = &def.name;
        if def.kind == InputType::Secret && given.contains_key(name) {
            let message = format!(
                "the secret `{name}` cannot be given with `--var`, where everybody on this machine can read it"
            );
            errors.push(Diagnostic::error("secret-in-argv", message).help(from_help(def)));
            continue;
        }

        let text = match (given.get(name), read.get(name)) {
            (Some(text), _) => Some(text),
            (None, Some(Ok(text))) => Some(text),
            (None, Some(Err(reason))) => {
                errors
                    .push(Diagnostic::error("input-unreadable", format!("input `{name}` could not be read: {reason}")));
                continue;
            }
            (None, None) => None,
        };

        if def.kind == InputType::Secret {
            match text.filter(|text| !text.is_empty() || def.default.is_none()) {
                // An omitted optional secret is a plain empty string, so that expressions can compare it with "".
                None if def.default.is_some() => drop(out.values.insert(name.clone(), String::new().into())),
                Some(text) => {
                    out.secrets.insert(name.clone(), text.clone());
                    out.values.insert(name.clone(), crate::expr::secret_reference(name));
                }
                None => errors.push(missing(def)),
            }
            continue;
        }

        let value = match (text, &def.default) {
            (Some(text), _) => from_text(def, text),
            (None, Some(default)) => Ok(default.clone()),
            (None, None) => {
                errors.push(missing(def));
                continue;
            }
        };
        match value {
            Ok(value) => drop(out.values.insert(name.clone(), value)),
            Err(reason) => errors.push(Diagnostic::error("bad-input", format!("input `{name}` {reason}"))),
        }
    }

    if errors.is_empty() { Ok(out) } else { Err(errors) }
}

/// Resolves the inputs of an included runbook from the rendered `with` of the including step.
///
/// # Errors
///
/// Returns an error for every input that is missing or invalid.
pub fn of_include(defs: &[InputDef], with: &Map<String, Value>) -> Result<Map<String, Value>, Vec<IncludeInputError>> {
    let mut out = Map::new();
    let mut errors = Vec::new();
    for def in defs {
        let name = &def.name;
        match (with.get(name), &def.default) {
            (Some(value), _) => match check_rendered(def, value.clone()) {
                Ok(value) => drop(out.insert(name.clone(), value)),
                Err(error) => errors.push(IncludeInputError::Invalid(name.clone(), error)),
            },
            (None, Some(default)) => drop(out.insert(name.clone(), default.clone())),
            (None, None) => errors.push(IncludeInputError::Missing(name.clone())),
        }
    }
    if errors.is_empty() { Ok(out) } else { Err(errors) }
}

fn missing(def: &InputDef) -> Diagnostic {
    let what = def.description.as_ref().map(|d| format!(" ({d})")).unwrap_or_default();
    Diagnostic::error("missing-input", format!("input `{}` has no value{what}", def.name)).help(from_help(def))
}

fn from_help(def: &InputDef) -> String {
    let name = &def.name;
    match &def.from {
        Some(InputFrom::Env(variable)) => format!("set the environment variable {variable}"),
        Some(InputFrom::File(file) | InputFrom::Age { file, .. } | InputFrom::Sops { file, key: None }) => {
            format!("it is read from the file {file}")
        }
        Some(InputFrom::FileKey { file, key } | InputFrom::Sops { file, key: Some(key) }) => {
            format!("it is read from the key `{key}` of the file {file}")
        }
        Some(InputFrom::Command(argv)) => format!("it is what `{}` prints", argv.join(" ")),
        Some(InputFrom::Prompt(_)) => {
            format!(
                "it is asked for at a terminal; without one, say in the runbook where it is read: \
                 `[inputs.{name}] from = ...`"
            )
        }
        None => format!("give it with `--var {name}=VALUE`"),
    }
}

/// Parses a string as a value of the input's type, and checks it.
///
/// # Errors
///
/// Fails if the string can't be parsed, or if [`check_value`] rejects the value.
pub fn from_text(def: &InputDef, text: &str) -> Result<Value, ValueError> {
    let unparsable = || ValueError::Unparsable { expected: def.kind, text: text.to_owned() };
    let value = match def.kind {
        InputType::String | InputType::Secret => Value::String(text.to_owned()),
        InputType::Bool => match text.trim() {
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            _ => return Err(unparsable()),
        },
        InputType::Integer => match text.trim().parse::<i64>() {
            Ok(number) => Value::from(number),
            Err(_) => return Err(unparsable()),
        },
        InputType::Number => match text.trim().parse::<f64>().ok().and_then(Number::from_f64) {
            Some(number) => text.trim().parse::<i64>().map_or(Value::Number(number), Value::from),
            None => return Err(unparsable()),
        },
        InputType::List | InputType::Map => {
            let example = if def.kind == InputType::List { r#"["a", "b"]"# } else { r#"{"a": 1}"# };
            serde_json::from_str(text).map_err(|_| ValueError::NotJson { example })?
        }
    };
    check_value(def, value)
}

/// Returns the value if it is valid for the input.
///
/// # Errors
///
/// Fails if the value has the wrong type, isn't one of the choices, or contains a key that is reserved for secrets.
pub fn check_value(def: &InputDef, value: Value) -> Result<Value, ValueError> {
    if has_reserved_key(&value) {
        return Err(ValueError::ReservedKey);
    }
    check_rendered(def, value)
}

/// Like [`check_value`], but accepts references to secrets, which an including runbook may pass on in rendered values.
fn check_rendered(def: &InputDef, value: Value) -> Result<Value, ValueError> {
    let is_secret = is_reference(&value);
    let fits = match def.kind {
        InputType::String | InputType::Secret => value.is_string() || is_secret,
        InputType::Number => value.is_number(),
        InputType::Integer => value.is_i64() || value.is_u64(),
        InputType::Bool => value.is_boolean(),
        InputType::List => value.is_array(),
        InputType::Map => value.is_object() && !is_secret,
    };
    if !fits {
        return Err(ValueError::WrongType { expected: def.kind, found: describe(&value) });
    }
    if !def.choices.is_empty() && !def.choices.contains(&value) {
        let choices: Vec<String> =
            def.choices.iter().map(|c| c.as_str().map_or_else(|| c.to_string(), str::to_owned)).collect();
        return Err(ValueError::NotAChoice(choices));
    }
    Ok(value)
}

fn has_reserved_key(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_reserved_key),
        Value::Object(map) => map.iter().any(|(k, v)| is_reserved(k) || has_reserved_key(v)),
        _ => false,
    }
}

fn with_article(kind: InputType) -> &'static str {
    match kind {
        InputType::String => "a string",
        InputType::Number => "a number",
        InputType::Integer => "an integer",
        InputType::Bool => "true or false",
        InputType::List => "a list",
        InputType::Map => "a table",
        InputType::Secret => "a text",
    }
}

fn describe(value: &Value) -> &'static str {
    if is_reference(value) { "a secret" } else { type_of(value) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn def(name: &str, kind: InputType) -> InputDef {
        InputDef { name: name.to_owned(), kind, default: None, description: None, from: None, choices: Vec::new() }
    }

    #[test]
    fn texts_become_typed_values() {
        for (kind, text, want) in [
            (InputType::String, "5", json!("5")),
            (InputType::Integer, "5", json!(5)),
            (InputType::Number, "5", json!(5)),
            (InputType::Number, "0.5", json!(0.5)),
            (InputType::Bool, "true", json!(true)),
            (InputType::List, "[1, \"a\"]", json!([1, "a"])),
            (InputType::Map, "{\"a\": {}}", json!({"a": {}})),
        ] {
            assert_eq!(from_text(&def("x", kind), text), Ok(want), "{kind:?} {text}");
        }
        for (kind, text) in [
            (InputType::Integer, "5.5"),
            (InputType::Number, "nan"),
            (InputType::Bool, "yes"),
            (InputType::List, "a,b"),
            (InputType::List, "{}"),
            (InputType::Map, "{\"$secret\": \"pw\"}"),
            (InputType::List, "[{\"$text\": []}]"),
            (InputType::Map, "{\"a\": {\"$secret\": \"pw\", \"b\": 1}}"),
        ] {
            assert!(from_text(&def("x", kind), text).is_err(), "{kind:?} {text}");
        }
    }

    #[test]
    fn the_command_line_cannot_name_secrets() {
        // A reference is accepted from an including runbook only, where the renderer made it.
        let text = r#"[{"$secret": "pw"}]"#;
        let given = BTreeMap::from([("l".to_owned(), text.to_owned())]);
        let resolved = resolve(&[def("l", InputType::List)], &given, &BTreeMap::new());
        assert!(resolved.is_err());
    }

    #[test]
    fn finds_all_that_is_wrong() {
        let mut mode = def("mode", InputType::String);
        mode.choices = vec![json!("a"), json!("b")];
        let mut pw = def("pw", InputType::Secret);
        pw.from = Some(InputFrom::Env("PW".to_owned()));
        let mut file = def("file", InputType::String);
        file.from = Some(InputFrom::File("f".to_owned()));
        let defs = [mode, pw, file, def("n", InputType::Integer), def("gone", InputType::Bool)];
        let given = BTreeMap::from([
            ("mode".to_owned(), "c".to_owned()),
            ("n".to_owned(), "x".to_owned()),
            ("mod".to_owned(), "a".to_owned()),
        ]);
        let read = BTreeMap::from([("file".to_owned(), Err(io::Error::other("no such file")))]);
        let wrong = resolve(&defs, &given, &read).expect_err("all are wrong");
        let codes: Vec<&str> = wrong.iter().map(|d| d.code).collect();
        assert_eq!(
            codes,
            ["unknown-input", "bad-input", "missing-input", "input-unreadable", "bad-input", "missing-input"]
        );
        assert_eq!(wrong[2].help.as_deref(), Some("set the environment variable PW"));
    }

    #[test]
    fn secrets_stay_apart() {
        let mut pw = def("pw", InputType::Secret);
        pw.from = Some(InputFrom::Env("PW".to_owned()));
        let read = BTreeMap::from([("pw".to_owned(), Ok("hunter2".to_owned()))]);
        let resolved = resolve(&[pw.clone()], &BTreeMap::new(), &read).expect("resolves");
        assert_eq!(resolved.values["pw"], json!({"$secret": "pw"}));
        assert_eq!(resolved.secrets["pw"], "hunter2");
        assert!(!format!("{resolved:?}").contains("hunter2"));
        let mut optional = pw.clone();
        optional.default = Some(json!(""));
        let resolved = resolve(&[optional], &BTreeMap::new(), &BTreeMap::new()).expect("it may be left out");
        assert_eq!((&resolved.values["pw"], resolved.secrets.len()), (&json!(""), 0));
        let given = BTreeMap::from([("pw".to_owned(), "hunter2".to_owned())]);
        let wrong = resolve(&[pw], &given, &BTreeMap::new()).expect_err("refused");
        assert_eq!(wrong[0].code, "secret-in-argv");
        assert!(!wrong[0].render(false).contains("hunter2"));
    }
}
