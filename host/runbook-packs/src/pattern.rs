//! Checks that the pattern of an ask is well-formed, and fits the call that it asks for.

use runbook_model::manifest::{Action, Ask, Pattern, Power, is_script};
use serde_json::Value;

/// A mistake in the pattern of an ask.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The pattern lacks a key that the call needs.
    #[error("`{power}` needs `on.{part}`")]
    Missing {
        /// The name of the call.
        power: String,
        /// The key.
        part: &'static str,
    },
    /// The pattern has a key that doesn't apply to the call.
    #[error("`{power}` has no `on.{part}`")]
    Foreign {
        /// The name of the call.
        power: String,
        /// The key.
        part: &'static str,
    },
    /// A value is empty.
    #[error("`on.{0}` is empty")]
    Empty(&'static str),
    /// A star is in a place where none is allowed.
    #[error("`{0}`: a `*` may only stand at the end of an element, and `**` only as the last")]
    Star(String),
    /// The pattern would allow any program.
    #[error("the first element of `on.argv` must name the program: a literal or `${{input.NAME}}`")]
    AnyProgram,
    /// The kind is neither a literal nor `*`.
    #[error("`{0}`: a kind is written `KIND`, `KIND.GROUP`, or `*` for any")]
    Kind(String),
    /// A path isn't absolute, contains `..`, or has a misplaced star.
    #[error(
        "`{0}` must be absolute or begin with `${{input.NAME}}`, must not contain `..`, and may have a star only as \
         a final `/**`"
    )]
    Path(String),
    /// A `${` doesn't start a valid reference.
    #[error(
        "`{0}`: references are written `${{input.NAME}}`, in argv and env also `${{input.NAME...}}` as a whole element"
    )]
    Reference(String),
    /// A reference names an input that the action doesn't have.
    #[error("the action has no input `{0}`")]
    NoInput(String),
    /// A read is marked as irreversible.
    #[error("`{0}` only looks, so it cannot be irreversible")]
    Irreversible(String),
    /// `privileged` is set for a call that doesn't support it.
    #[error("`{0}` knows no `privileged`")]
    Privileged(String),
}

/// Returns all mistakes in an ask.
pub(crate) fn check(action: &Action, ask: &Ask) -> Vec<PatternError> {
    let mut wrong = Vec::new();
    let power = serde_json::to_value(ask.call).ok().and_then(|v| v.as_str().map(str::to_owned)).unwrap_or_default();
    let kind = rules_for(ask.call);
    parts(&ask.on, kind, &power, &mut wrong);
    if ask.irreversible.is_some() && kind.is_read {
        wrong.push(PatternError::Irreversible(power.clone()));
    }

    if ask.privileged && !kind.privileged {
        wrong.push(PatternError::Privileged(power));
    }

    let on = &ask.on;
    if let Some(argv) = &on.argv {
        check_argv(argv, &mut wrong);
    }
    if let Some(path) = &on.path {
        let stem = path.trim_suffix(" -> *");
        let stem = stem.trim_suffix("/**");
        let climbs = path.split('/').any(|part| part == "..");
        if !(path.starts_with('/') || path.starts_with("${input.")) || climbs || stem.contains('*') {
            wrong.push(PatternError::Path(path.clone()));
        }
    }

    if let Some(kind) = on.kind.as_ref().filter(|kind| *kind != "*" && kind.contains(['*', '$'])) {
        wrong.push(PatternError::Kind(kind.clone()));
    }
    for text in [&on.namespace, &on.name, &on.url].into_iter().flatten().chain(on.env.iter().flatten()) {
        star_at_end(text, &mut wrong);
    }

    for text in [&on.path, &on.namespace, &on.name, &on.url].into_iter().flatten() {
        references(text, false, action, &mut wrong);
    }
    let arguments = on.argv.iter().flatten().filter(|element| !is_script(element));
    for element in arguments.chain(on.env.iter().flatten()) {
        references(element, true, action, &mut wrong);
    }
    wrong
}

/// The keys and flags that the pattern of a call needs or allows.
#[derive(Clone, Copy)]
struct PatternRules {
    needs: Option<&'static str>,
    allows: &'static [&'static str],
    is_read: bool,
    privileged: bool,
}

fn rules_for(power: Power) -> PatternRules {
    const COMMAND: PatternRules =
        PatternRules { needs: Some("argv"), allows: &["argv", "env"], is_read: false, privileged: true };
    const URL: PatternRules = PatternRules { needs: Some("url"), allows: &["url"], is_read: false, privileged: false };
    const PATH: PatternRules =
        PatternRules { needs: Some("path"), allows: &["path"], is_read: false, privileged: true };
    const OBJECT: PatternRules =
        PatternRules { needs: Some("kind"), allows: &["kind", "namespace", "name"], is_read: false, privileged: false };
    const EXEC: PatternRules = PatternRules { allows: &["argv", "path", "kind", "namespace", "name"], ..OBJECT };
    match power {
        Power::SshObserve => PatternRules { is_read: true, ..COMMAND },
        Power::SshChange => COMMAND,
        Power::SshReboot => PatternRules { needs: None, allows: &[], is_read: false, privileged: true },
        Power::SshNet => PatternRules { is_read: true, ..URL },
        Power::SshHttpChange => URL,
        Power::FilesRead => PatternRules { is_read: true, ..PATH },
        Power::FilesWrite => PATH,
        Power::ControllerRead => PatternRules { is_read: true, privileged: false, ..PATH },
        Power::ControllerWrite => PatternRules { privileged: false, ..PATH },
        Power::KubeRead | Power::KubeLogs => PatternRules { is_read: true, ..OBJECT },
        Power::KubeApply | Power::KubePatch | Power::KubeDelete | Power::KubeScale | Power::KubeEvict => OBJECT,
        Power::KubeExecObserve => PatternRules { is_read: true, ..EXEC },
        Power::KubeExecChange => EXEC,
    }
}

fn parts(on: &Pattern, rules: PatternRules, power: &str, wrong: &mut Vec<PatternError>) {
    let present = [
        ("argv", on.argv.as_ref().map(Vec::is_empty)),
        ("env", on.env.as_ref().map(Vec::is_empty)),
        ("path", on.path.as_ref().map(String::is_empty)),
        ("kind", on.kind.as_ref().map(String::is_empty)),
        // An empty namespace is valid. It matches only cluster-scoped kinds.
        ("namespace", on.namespace.as_ref().map(|_| false)),
        ("name", on.name.as_ref().map(String::is_empty)),
        ("url", on.url.as_ref().map(String::is_empty)),
    ];
    for (part, empty) in present {
        match empty {
            None if rules.needs == Some(part) => {
                wrong.push(PatternError::Missing { power: power.to_owned(), part });
            }
            Some(_) if !rules.allows.contains(&part) => {
                wrong.push(PatternError::Foreign { power: power.to_owned(), part });
            }
            Some(true) => wrong.push(PatternError::Empty(part)),
            None | Some(false) => {}
        }
    }
}

fn check_argv(argv: &[String], wrong: &mut Vec<PatternError>) {
    if argv.first().is_some_and(|program| matches!(program.as_str(), "" | "*" | "**")) {
        wrong.push(PatternError::AnyProgram);
    }
    for (i, element) in argv.iter().enumerate() {
        match element.as_str() {
            "**" if i + 1 == argv.len() => {}
            script if is_script(script) => {}
            other => star_at_end(other, wrong),
        }
    }
}

/// Checks that a star only occurs as the last character.
fn star_at_end(text: &str, wrong: &mut Vec<PatternError>) {
    if text.trim_suffix('*').contains('*') {
        wrong.push(PatternError::Star(text.to_owned()));
    }
}

/// Checks that each `${` starts an `${input.NAME}` of an existing input.
fn references(text: &str, argv: bool, action: &Action, wrong: &mut Vec<PatternError>) {
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        let bad = || PatternError::Reference(text.to_owned());
        let Some((inner, tail)) = after.split_once('}') else {
            wrong.push(bad());
            return;
        };
        let whole = before.is_empty() && tail.is_empty() && rest.len() == text.len();
        let name = match inner.strip_prefix("input.") {
            Some(name) => match name.strip_suffix("...") {
                Some(_) if !(argv && whole) => None,
                Some(name) => Some(name),
                None => Some(name),
            },
            None => None,
        };
        match name {
            Some(name) if !has_input(action, name) => wrong.push(PatternError::NoInput(name.to_owned())),
            Some(_) => {}
            None => wrong.push(bad()),
        }
        rest = tail;
    }
}

fn has_input(action: &Action, name: &str) -> bool {
    // `a.b` is the field `b` of the input `a`.
    let top = name.split('.').next().unwrap_or(name);
    action.inputs.get("properties").and_then(Value::as_object).is_some_and(|inputs| inputs.contains_key(top))
}
