//! Fills a step's values into the instructions of its action's manifest.

use runbook_model::manifest::ByHand;
use runbook_model::manifest::condition::{self, Condition, UNKNOWN};
use runbook_model::manifest::template::{Piece, pieces};
use serde_json::Value;

use super::by_hand::{hide_secrets, secret, shell_quote, with_note_on_hidden};

/// The keys beside [`UNKNOWN`] that say in words when the value is true, and when it is false or empty.
pub(super) const IF_TRUE: &str = "if_true";
pub(super) const IF_FALSE: &str = "if_false";

/// The values of one instance of a step.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct StepValues {
    /// The inputs with their defaults. One that depends on the run is a table with the key [`UNKNOWN`].
    pub(super) inputs: Value,
    /// The hosts of each role.
    pub(super) roles: Vec<(String, Vec<String>)>,
}

/// The instructions for doing one instance of a step by hand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Instructions {
    /// Sentences, for a step that needs no commands.
    Text(String),
    /// Lines for a shell, with the sentences as comments.
    Shell(String),
}

impl Instructions {
    /// Fills in the values. Returns `None` if no instruction applies to them.
    pub(super) fn of(by_hand: &[ByHand], values: &StepValues) -> Option<Self> {
        let filled: Vec<(String, String)> = by_hand.iter().filter_map(|one| fill(one, values)).collect();
        if filled.is_empty() {
            return None;
        }
        if filled.iter().all(|(_, run)| run.is_empty()) {
            return Some(Self::Text(filled.into_iter().map(|(say, _)| say).collect::<Vec<_>>().join(" ")));
        }

        let mut lines = Vec::new();
        for (say, run) in &filled {
            lines.extend(say.lines().map(|line| format!("# {line}")));
            lines.extend(run.lines().map(str::to_owned));
        }
        Some(Self::Shell(with_note_on_hidden(&lines.join("\n"))))
    }
}

/// Returns the sentence and the commands of an instruction, or `None` if it doesn't apply.
fn fill(instruction: &ByHand, values: &StepValues) -> Option<(String, String)> {
    // The person has to decide a condition whose input isn't known yet.
    let mut undecided = Vec::new();
    for condition in instruction.when.iter().map(|text| Condition::parse(text)) {
        match condition.holds(&values.inputs) {
            Some(true) => {}
            Some(false) => return None,
            None => undecided.push(in_words(condition, values)?),
        }
    }

    let say = sentence(instruction.say.trim(), values)?;
    let say = if undecided.is_empty() { say } else { format!("Only if {}: {say}", undecided.join(" and ")) };
    Some((say.trim_end().to_owned(), commands(instruction.run.trim(), values)?))
}

/// Words a condition on an input that is only known on the day.
fn in_words(condition: Condition<'_>, values: &StepValues) -> Option<String> {
    let value = condition::input(&values.inputs, condition.input())?;
    let said = |key: &str| value[key].as_str().filter(|_| !condition.input().contains('.')).map(str::to_owned);
    let name = shown(value);
    Some(match condition {
        Condition::Set(_) | Condition::Equals(_, "true") => said(IF_TRUE).unwrap_or(format!("{name} is set")),
        Condition::Unset(_) | Condition::Equals(_, "false") => said(IF_FALSE).unwrap_or(format!("{name} isn't set")),
        Condition::Equals(_, wanted) => format!("{name} is {wanted}"),
    })
}

fn sentence(text: &str, values: &StepValues) -> Option<String> {
    let filled = pieces(text).into_iter().map(|piece| match piece {
        Piece::Text(text) | Piece::Unclosed(text) => Some(text.to_owned()),
        Piece::Input(name) | Piece::Elements(name) => value_of(name, values, ", "),
        Piece::Role(name) => hosts_of(name, values, ", "),
    });
    filled.collect()
}

fn commands(text: &str, values: &StepValues) -> Option<String> {
    let mut out = String::new();
    // The position in `out` at which the current word of the command begins.
    let mut word_start = 0;
    for piece in pieces(text) {
        match piece {
            Piece::Text(text) | Piece::Unclosed(text) => {
                if let Some(space) = text.rfind([' ', '\n']) {
                    word_start = out.len() + space + 1;
                }
                out.push_str(text);
            }
            Piece::Input(name) => out.push_str(&shell_quote(&value_of(name, values, ",")?)),
            Piece::Role(name) => out.push_str(&shell_quote(&hosts_of(name, values, ",")?)),
            // The whole word is repeated for each element, so it vanishes if there is none.
            Piece::Elements(name) => {
                let prefix = out.split_off(word_start);
                let all = condition::input(&values.inputs, name).map(|value| elements(name, value)).unwrap_or_default();
                let words: Vec<String> = all.iter().map(|one| format!("{prefix}{}", shell_quote(one))).collect();
                if words.is_empty() && out.ends_with(' ') {
                    out.pop();
                }
                out.push_str(&words.join(" "));
                word_start = out.len();
            }
        }
    }
    Some(out)
}

fn hosts_of(role: &str, values: &StepValues, separator: &str) -> Option<String> {
    let (_, hosts) = values.roles.iter().find(|(name, hosts)| name == role && !hosts.is_empty())?;
    Some(hosts.join(separator))
}

fn value_of(name: &str, values: &StepValues, separator: &str) -> Option<String> {
    Some(elements(name, condition::input(&values.inputs, name)?).join(separator))
}

/// Returns the items of a list, the entries of a table as `KEY=VALUE`, or else the value itself.
fn elements(name: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Array(items) => items.iter().map(|item| text(name, item)).collect(),
        Value::Object(map) if !condition::is_unknown(value) && with_secret_names(value).is_none() => {
            map.iter().map(|(key, value)| format!("{key}={}", text(key, value))).collect()
        }
        _ => vec![text(name, value)],
    }
}

/// Formats a single value. It is hidden if it looks like a secret, by its name or by its content.
pub(super) fn text(name: &str, value: &Value) -> String {
    let plain = match flattened(value) {
        Value::String(text) => text,
        other => other.to_string(),
    };
    let prefix = format!("{name}=");
    let hidden = hide_secrets(&format!("{prefix}{}", hide_secrets(&plain)));
    hidden.trim_prefix(&prefix).to_owned()
}

/// Formats a value for a sentence.
pub(super) fn shown(value: &Value) -> String {
    match flattened(value) {
        Value::String(text) => text,
        Value::Array(items) => items.iter().map(shown).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// Replaces unknown values with their placeholders, and secrets with their names, at any depth.
fn flattened(value: &Value) -> Value {
    let value = value.get(UNKNOWN).unwrap_or(value);
    match (with_secret_names(value), value) {
        (Some(text), _) => text.into(),
        (None, Value::Array(items)) => items.iter().map(flattened).collect(),
        (None, Value::Object(map)) => Value::Object(map.iter().map(|(key, it)| (key.clone(), flattened(it))).collect()),
        (None, other) => other.clone(),
    }
}

/// Formats a reference to a secret, or a text with such references. Returns `None` for any other value.
fn with_secret_names(value: &Value) -> Option<String> {
    if let Some(name) = value.get("$secret") {
        return name.as_str().map(secret);
    }
    let part = |part: &Value| part.as_str().map(str::to_owned).or_else(|| with_secret_names(part));
    value.get("$text")?.as_array()?.iter().map(part).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use serde_json::json;

    use super::*;

    fn instructions(by_hand: Value, inputs: Value) -> Option<Instructions> {
        let by_hand: Vec<ByHand> = serde_json::from_value(by_hand).expect("instructions");
        Instructions::of(&by_hand, &StepValues { inputs, roles: vec![("to".to_owned(), vec!["nas".to_owned()])] })
    }

    fn shell(by_hand: Value, inputs: Value) -> String {
        match instructions(by_hand, inputs) {
            Some(Instructions::Shell(lines)) => lines,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_shell_gets_each_value_as_it_is() {
        let run =
            "printf '[%s]' ${input.name}/x --in=${input.paths...} -n=${input.none...} ${input.env...} ${input.tags}";
        let name = "it's $(echo no)\necho no";
        let inputs = json!({"name": name, "paths": ["/a b", "*"], "none": [], "env": {"A": 1}, "tags": ["x", "y"]});
        let lines = shell(json!([{"say": "For ${input.name} on ${role.to}:", "run": run}]), inputs);
        let output = Command::new("sh").args(["-c", &lines]).output().expect("sh runs");
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("[{name}/x][--in=/a b][--in=*][A=1][x,y]"));
    }

    #[test]
    fn only_the_instructions_that_apply_are_printed() {
        let by_hand = json!([
            {"when": ["state=absent"], "run": "remove"},
            {"run": "hold ${input.tag}"},
            {"when": ["!quiet"], "say": "Tell ${role.to}."},
        ]);
        let text = Instructions::Text("Tell nas.".to_owned());
        assert_eq!(instructions(by_hand.clone(), json!({"tag": ""})), Some(text));
        assert_eq!(instructions(by_hand.clone(), json!({"quiet": true})), None);
        assert_eq!(shell(by_hand.clone(), json!({"state": "absent", "tag": "t"})), "remove\nhold t\n# Tell nas.");
        assert_eq!(
            shell(by_hand, json!({"state": {UNKNOWN: "A"}, "tag": {UNKNOWN: "B"}, "quiet": {UNKNOWN: "C"}})),
            "# Only if A is absent:\nremove\nhold B\n# Only if C isn't set: Tell nas."
        );
    }

    #[test]
    fn no_secret_is_printed() {
        let by_hand = json!([{"run": "open ${input.url} ${input.password} ${input.env...}"}]);
        let declared = json!({"url": {"$text": ["s3:", {"$secret": "a"}]}, "password": {"$secret": "b"}});
        assert_eq!(shell(by_hand.clone(), declared), "open 's3:<a>' '<b>'");
        let written = json!({"url": "https://ann:hunter2@nas", "password": "hunter2", "env": {"API_TOKEN": "hunter2"}});
        let lines = shell(by_hand, written);
        assert!(lines.ends_with("open 'https://ann:(hidden)@nas' '(hidden)' 'API_TOKEN=(hidden)'"), "{lines}");
    }
}
