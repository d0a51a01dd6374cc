//! Evaluates templates and conditions in a [`Scope`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use minijinja::{ErrorKind, Value as Jinja};
use serde_json::{Map, Value};

use super::context::{LookupError, build, explain};
use super::convert::{ConvertError, Importer, export};
use super::filters::{environment, render_template};
use super::scope::Scope;
use super::secret::{from_markers, has_marker, is_reference, is_reserved};
use super::syntax::{Analysis, Piece, SyntaxError, analyse, analyse_template, bare, is_template, split, whole};
use super::trust::{self, Trust};
use crate::json_pointer::join_pointer;

/// The help for an expression that transforms a secret.
pub(crate) const SECRET_HELP: &str =
    "its value is put in at the very end, where it is needed; in expressions it can stand alone or beside other text";

/// An error in the evaluation of an expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExprError {
    /// The JSON pointer to the failed string in the template. It is empty for the template itself.
    pub path: String,
    /// The expression. It may be empty.
    pub expression: String,
    /// A description of the error.
    pub message: String,
    /// Advice on how to correct the error.
    pub help: Option<String>,
}

impl fmt::Display for ExprError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.message)?;
        if !self.expression.is_empty() {
            write!(f, " (in `{}`)", self.expression)?;
        }
        Ok(())
    }
}

impl std::error::Error for ExprError {}

impl ExprError {
    pub(super) fn new(expression: &str, message: impl Into<String>, help: Option<String>) -> Self {
        Self { path: String::new(), expression: expression.trim().to_owned(), message: message.into(), help }
    }

    fn lookup(expression: &str, error: LookupError) -> Self {
        Self::new(expression, error.message, error.help)
    }

    pub(super) fn syntax(expression: &str, error: SyntaxError) -> Self {
        Self::new(expression, error.message, error.help)
    }
}

/// The result of rendering a template.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rendered {
    /// The value. Unknown parts are null, and secrets are references.
    pub value: Value,
    /// The parts that are unknown in this plan.
    pub unknown: Vec<Unknown>,
    /// The top-level keys whose values depend on outputs of steps.
    pub computed: BTreeMap<String, Trust>,
}

/// A part of a value that is unknown in this plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unknown {
    /// The JSON pointer to the part.
    pub path: String,
    /// The id of the step that must run before the part is known.
    pub step: String,
}

/// Renders all strings in a value. Keys and other types are left unchanged.
///
/// # Errors
///
/// Fails at the first string that can't be evaluated.
pub fn render(template: &Value, scope: &Scope) -> Result<Rendered, ExprError> {
    let mut renderer = Renderer { scope, unknown: Vec::new(), computed: BTreeMap::new() };
    let value = renderer.value(template, "")?;
    Ok(Rendered { value, unknown: renderer.unknown, computed: renderer.computed })
}

/// Renders a string for people, such as a question. Returns `None` if it is unknown in this plan.
///
/// # Errors
///
/// Fails if the template can't be evaluated, or if the result contains a secret or isn't a scalar.
pub fn text(template: &str, scope: &Scope) -> Result<Option<String>, ExprError> {
    let rendered = render(&Value::String(template.to_owned()), scope)?;
    if !rendered.unknown.is_empty() {
        return Ok(None);
    }
    match rendered.value {
        Value::String(text) => Ok(Some(text)),
        Value::Number(number) => Ok(Some(number.to_string())),
        Value::Bool(flag) => Ok(Some(flag.to_string())),
        Value::Object(map) if map.keys().any(|k| is_reserved(k)) => {
            Err(ExprError::new(template, "a secret cannot be shown here", None))
        }
        other => Err(ExprError::new(template, format!("this must be a string, not {}", kind(&other)), None)),
    }
}

/// Evaluates a condition. Returns `None` if it is unknown in this plan.
///
/// # Errors
///
/// Fails if the condition can't be evaluated or isn't a boolean.
pub fn condition(source: &str, scope: &Scope) -> Result<Option<bool>, ExprError> {
    let (expr, _) = bare(source).map_err(|e| ExprError::syntax(source, e))?;
    match Evaluation::of(expr, scope)? {
        Evaluation::Unknown { .. } => Ok(None),
        Evaluation::Known { value, .. } => match restore_references(expr, &value, &BTreeSet::new())? {
            Value::Bool(flag) => Ok(Some(flag)),
            other => Err(ExprError::new(
                expr,
                format!("a condition must be true or false, not {}", kind(&other)),
                Some("compare it with something, such as `x == \"yes\"` or `x | length > 0`".to_owned()),
            )),
        },
    }
}

/// True if a condition is valid and `is_known` accepts the first name of each of its references.
pub fn uses_only(source: &str, is_known: impl Fn(&str) -> bool) -> bool {
    let analysis = bare(source).and_then(|(expr, _)| analyse(expr));
    analysis.is_ok_and(|analysis| analysis.references.iter().all(|reference| is_known(&reference.root)))
}

/// Evaluates an expression in `on` to host names. Returns `None` if it is unknown in this plan.
///
/// # Errors
///
/// Fails if the expression can't be evaluated, or doesn't give one or more names from `among`.
pub fn on_hosts(template: &str, among: &[String], scope: &Scope) -> Result<Option<Vec<String>>, ExprError> {
    let rendered = render(&Value::String(template.trim().to_owned()), scope)?;
    if !rendered.unknown.is_empty() {
        return Ok(None);
    }

    let given = match rendered.value {
        Value::Array(items) => items,
        other => vec![other],
    };
    let mut names: Vec<String> = Vec::new();
    for value in given {
        let Value::String(name) = value else {
            return Err(ExprError::new(template, format!("`on` must give names of hosts, not {}", kind(&value)), None));
        };
        if !among.contains(&name) {
            return Err(ExprError::new(
                template,
                format!("`{name}` is not one of the hosts in `among`"),
                Some(format!("these are {}", crate::diagnostic::list(among))),
            ));
        }
        if !names.contains(&name) {
            names.push(name);
        }
    }
    if names.is_empty() {
        return Err(ExprError::new(template, "`on` gives no host", None));
    }
    Ok(Some(names))
}

/// The result of an expression, before its markers are turned back into references.
enum Evaluation {
    Known { value: Value, issued: BTreeSet<String>, computed: Option<Trust> },
    Unknown { step: String, computed: Option<Trust> },
}

impl Evaluation {
    fn of(expr: &str, scope: &Scope) -> Result<Self, ExprError> {
        let analysis = analyse(expr).map_err(|e| ExprError::syntax(expr, e))?;
        Self::with(expr, &analysis, scope, |context| environment().compile_expression(expr)?.eval(context))
    }

    /// Evaluates a template with statements to a string.
    fn of_template(text: &str, scope: &Scope) -> Result<Self, ExprError> {
        let analysis = analyse_template(text).map_err(|e| ExprError::syntax(first_line(text), e))?;
        Self::with(first_line(text), &analysis, scope, |context| render_template(text, context))
    }

    fn with(
        expr: &str,
        analysis: &Analysis,
        scope: &Scope,
        evaluate: impl FnOnce(Jinja) -> Result<Jinja, minijinja::Error>,
    ) -> Result<Self, ExprError> {
        if let Some(step) = analysis.references.iter().flat_map(|r| scope.pending_steps(r)).next() {
            // A secret doesn't count as computed, because it can't name anything that a grant covers.
            let references = analysis.references.iter().filter(|r| !scope.is_secret_output(r));
            let computed = references.filter_map(|r| trust::of_reference(r, scope)).max();
            return Ok(Self::Unknown { step, computed });
        }
        let mut vars = analysis.references.iter().filter(|r| r.root == "vars").filter_map(|r| r.key(0));
        if let Some((name, cause)) = vars.find_map(|name| scope.undefined.get_key_value(name)) {
            let message = format!("`vars.{name}` has no value: {}", cause.message);
            return Err(ExprError::new(&cause.expression, message, cause.help.clone()));
        }
        if let Some(reference) = analysis.references.iter().find(|r| scope.misuses_secret(r)) {
            let message = format!("`{}` is a secret: it can only be passed on, not computed with", reference.display());
            return Err(ExprError::new(expr, message, Some(SECRET_HELP.to_owned())));
        }

        let computed = trust::of_references(&analysis.references, scope);
        let mut importer = Importer::default();
        let context = build(scope, analysis, &mut importer).map_err(|error| ExprError::lookup(expr, error))?;
        let value = evaluate(context).map_err(|error| evaluation_error(expr, &error, scope, analysis))?;
        let value = export(&value).map_err(|error| {
            let explained = value.is_undefined().then(|| explain(scope, &analysis.references)).flatten();
            ExprError::lookup(expr, explained.unwrap_or_else(|| error.into()))
        })?;
        Ok(Self::Known { value, issued: importer.issued, computed })
    }
}

/// Converts an error from minijinja. For an undefined value, it finds out which name is missing.
fn evaluation_error(expr: &str, error: &minijinja::Error, scope: &Scope, analysis: &Analysis) -> ExprError {
    let explained = (error.kind() == ErrorKind::UndefinedError).then(|| explain(scope, &analysis.references)).flatten();
    let LookupError { message, help } =
        explained.unwrap_or_else(|| LookupError { message: describe(error), help: None });
    let line =
        error.line().filter(|line| *line > 1).map(|line| format!("line {line} of the text: ")).unwrap_or_default();
    ExprError::new(expr, format!("{line}{}", hide_markers(&message)), help)
}

fn first_line(text: &str) -> &str {
    text.trim().lines().next().unwrap_or_default()
}

fn describe(error: &minijinja::Error) -> String {
    match error.detail() {
        Some(detail) => detail.to_owned(),
        None => error.kind().to_string(),
    }
}

/// Replaces a message that contains a marker. Messages from minijinja may quote their operands.
fn hide_markers(message: &str) -> String {
    if has_marker(message) || message.contains("u{10f8f0}") {
        "a secret can only be passed on, not computed with".to_owned()
    } else {
        message.to_owned()
    }
}

/// Turns all markers in a value back into references.
fn restore_references(expr: &str, value: &Value, issued: &BTreeSet<String>) -> Result<Value, ExprError> {
    let damaged =
        || ExprError::new(expr, "a secret can only be passed on, not computed with", Some(SECRET_HELP.to_owned()));
    Ok(match value {
        Value::String(text) => from_markers(text, issued).map_err(|_| damaged())?,
        Value::Array(items) => {
            Value::Array(items.iter().map(|v| restore_references(expr, v, issued)).collect::<Result<_, _>>()?)
        }
        Value::Object(map) => {
            let mut out = Map::new();
            for (key, inner) in map {
                if is_reserved(key) {
                    let message = format!("a value holds the key `{key}`, which is reserved for secrets");
                    return Err(ExprError::new(expr, message, None));
                }
                if has_marker(key) {
                    return Err(damaged());
                }
                out.insert(key.clone(), restore_references(expr, inner, issued)?);
            }
            Value::Object(out)
        }
        other => other.clone(),
    })
}

struct Renderer<'s> {
    scope: &'s Scope,
    unknown: Vec<Unknown>,
    computed: BTreeMap<String, Trust>,
}

impl Renderer<'_> {
    fn value(&mut self, template: &Value, path: &str) -> Result<Value, ExprError> {
        match template {
            Value::String(text) => self.text(text, path).map_err(|e| ExprError { path: path.to_owned(), ..e }),
            Value::Array(items) => {
                let mut out = Vec::with_capacity(items.len());
                for (i, item) in items.iter().enumerate() {
                    out.push(self.value(item, &format!("{path}/{i}"))?);
                }
                Ok(Value::Array(out))
            }
            Value::Object(map) => {
                let mut out = Map::new();
                for (key, item) in map {
                    if is_reserved(key) || has_marker(key) {
                        let message = format!("the key `{}` is reserved for secrets", hide_markers(key));
                        return Err(ExprError { path: path.to_owned(), ..ExprError::new("", message, None) });
                    }
                    out.insert(key.clone(), self.value(item, &join_pointer(path, key))?);
                }
                Ok(Value::Object(out))
            }
            other => Ok(other.clone()),
        }
    }

    fn text(&mut self, text: &str, path: &str) -> Result<Value, ExprError> {
        if has_marker(text) {
            return Err(ExprError::new(
                "",
                "this text holds a character that is reserved for secrets (U+10F8F0 or U+10F8F1)",
                None,
            ));
        }
        if !is_template(text) {
            return Ok(Value::String(text.to_owned()));
        }

        if let Some((expr, _)) = whole(text).filter(|_| text.trim() == text) {
            return match Evaluation::of(expr, self.scope)? {
                Evaluation::Unknown { step, computed } => Ok(self.set_unknown(path, step, computed)),
                Evaluation::Known { value, issued, computed } => {
                    let value = restore_references(expr, &value, &issued)?;
                    self.note_computed(path, computed.filter(|_| !is_reference(&value)));
                    Ok(value)
                }
            };
        }

        let mut out = String::new();
        let mut all_issued = BTreeSet::new();
        let (mut waits, mut trust) = (None, None);
        for piece in split(text).map_err(|e| ExprError::syntax(text, e))? {
            match piece {
                Piece::Plain(plain) => out.push_str(plain),
                Piece::Expr(expr, _) => match Evaluation::of(expr, self.scope)? {
                    Evaluation::Unknown { step, computed } => {
                        trust = trust.max(computed);
                        waits = Some(step);
                    }
                    Evaluation::Known { value, issued, computed } => {
                        trust = trust.max(computed);
                        all_issued.extend(issued);
                        out.push_str(&inside_text(expr, &value)?);
                    }
                },
                Piece::Template(text) => match Evaluation::of_template(text, self.scope)? {
                    Evaluation::Unknown { step, computed } => {
                        trust = trust.max(computed);
                        waits = Some(step);
                    }
                    Evaluation::Known { value, issued, computed } => {
                        trust = trust.max(computed);
                        all_issued.extend(issued);
                        out.push_str(value.as_str().unwrap_or_default());
                    }
                },
            }
        }

        match waits {
            Some(step) => Ok(self.set_unknown(path, step, trust)),
            None => {
                // A secret doesn't count as computed, because it can't name anything that a grant covers.
                let value = restore_references(text, &Value::String(out), &all_issued)?;
                self.note_computed(path, trust.filter(|_| !is_reference(&value)));
                Ok(value)
            }
        }
    }

    fn set_unknown(&mut self, path: &str, step: String, computed: Option<Trust>) -> Value {
        self.note_computed(path, computed);
        self.unknown.push(Unknown { path: path.to_owned(), step });
        Value::Null
    }

    fn note_computed(&mut self, path: &str, computed: Option<Trust>) {
        if let (Some(trust), Some(first)) = (computed, path.split('/').nth(1)) {
            let known = self.computed.entry(first.replace("~1", "/").replace("~0", "~")).or_insert(trust);
            *known = trust.max(*known);
        }
    }
}

/// Formats the value of an expression that is surrounded by other text.
fn inside_text(expr: &str, value: &Value) -> Result<String, ExprError> {
    in_text(value).map_err(|error| {
        let help = if value.is_null() {
            "say what to write instead, with `| default(...)`"
        } else {
            "write `| to_json` or `| join(\",\")`"
        };
        ExprError::new(expr, error.to_string(), Some(help.to_owned()))
    })
}

/// Formats a string, number or boolean as text. Other values can't be part of a string.
pub(super) fn in_text(value: &Value) -> Result<String, ConvertError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) => Ok(number.to_string()),
        Value::Bool(flag) => Ok(flag.to_string()),
        other => Err(ConvertError::NotText(kind(other))),
    }
}

/// Names the type of a value for messages.
pub(super) fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "none",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(map) if map.keys().any(|k| is_reserved(k)) => "a secret",
        Value::Object(_) => "a table",
    }
}
