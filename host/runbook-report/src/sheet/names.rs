//! Fills in templates as far as they are known before a run. The rest becomes placeholders.

use std::collections::BTreeMap;
use std::sync::Arc;

use runbook_language::expr::syntax::{self, Piece, Reference, Segment};
use runbook_language::expr::{self, FACTS, Scope};
use runbook_model::manifest::condition::UNKNOWN;
use serde_json::{Value, json};

use super::clauses::{Clause, split_once, split_top, unwrapped};
use super::instructions::{IF_FALSE, IF_TRUE, shown};
use super::legend::Legend;

/// The filters that leave a value what it is to a reader.
const COSMETIC_FILTERS: [&str; 8] = ["default", "d", "join", "list", "trim", "string", "int", "sort"];

/// The outputs whose names say nothing without the name of their step.
const VAGUE_OUTPUTS: [&str; 5] = ["stdout", "stderr", "ok", "code", "json"];

/// A value that is only known on the day.
#[derive(Debug, Clone, Default)]
pub(super) struct LateValue {
    /// The name of its placeholder.
    pub(super) name: String,
    /// One sentence, without the full stop.
    pub(super) meaning: String,
    /// The number of the step that finds it.
    pub(super) step: Option<String>,
    /// The schema from the action's manifest, or null.
    pub(super) schema: Value,
    /// The text with placeholders that is printed in its place, if parts of it are known.
    text: Option<String>,
    /// True if it is one entry of a list. The descriptions of its fields then don't say whose they are.
    is_entry: bool,
}

impl LateValue {
    fn new(name: &str, meaning: impl Into<String>) -> Self {
        Self { name: name.to_owned(), meaning: meaning.into(), ..Self::default() }
    }
}

/// The names that the expressions of a step can use.
#[derive(Clone)]
pub(super) struct Names<'a> {
    /// The known values. Its `steps` are only those that are left out.
    scope: Scope,
    legend: &'a Legend,
    /// The values of "item", "inputs.NAME" and "vars.NAME" that aren't known.
    late: BTreeMap<String, LateValue>,
    /// The number of each printed step and the schema of its outputs, by id.
    steps: BTreeMap<String, (String, Option<&'a Value>)>,
}

impl<'a> Names<'a> {
    pub(super) fn new(mut scope: Scope, legend: &'a Legend) -> Self {
        scope.unknown.clear();
        Self { scope, legend, late: BTreeMap::new(), steps: BTreeMap::new() }
    }

    /// Sets `host`. It is unknown if no host has this name.
    pub(super) fn set_host(&mut self, name: Option<&str>) {
        self.scope.host = self.scope.hosts.iter().find(|host| Some(host.name.as_str()) == name).cloned();
        if let Some(host) = &mut self.scope.host {
            // The sheet says that its commands are for Debian and Ubuntu.
            host.facts.insert("os_family".to_owned(), "debian".into());
        }
    }

    /// Notes the number of a printed step.
    pub(super) fn add_step(&mut self, id: &str, number: &str, outputs: Option<&'a Value>) {
        self.steps.insert(id.to_owned(), (number.to_owned(), outputs));
    }

    /// Notes that a step is left out, so that it has no outputs.
    pub(super) fn skip_step(&mut self, id: &str) {
        Arc::make_mut(&mut self.scope.steps).insert(id.to_owned(), Vec::new());
    }

    /// Forgets all steps and the item, as an included runbook doesn't see them.
    pub(super) fn enter_file(&mut self) {
        self.steps.clear();
        self.scope.steps = Arc::default();
        self.scope.item = None;
        self.late.remove("item");
    }

    pub(super) fn step_number(&self, id: &str) -> Option<&str> {
        self.steps.get(id).map(|(number, _)| number.as_str())
    }

    /// Gives `ROOT.NAME` a value, where the root is "inputs" or "vars".
    pub(super) fn define(&mut self, root: &str, name: &str, value: Result<Value, Box<LateValue>>) {
        let known = if root == "inputs" { &mut self.scope.inputs } else { &mut self.scope.vars };
        let key = format!("{root}.{name}");
        match value {
            Ok(value) => {
                known.insert(name.to_owned(), value);
                self.late.remove(&key);
            }
            Err(mut late) => {
                if late.name == "entry" {
                    name.clone_into(&mut late.name);
                }
                self.late.insert(key, *late);
            }
        }
    }

    /// Returns the value of a template, or else its description under this name.
    pub(super) fn definition(&self, template: &Value, name: &str) -> Result<Value, Box<LateValue>> {
        if let Some(value) = self.known(template) {
            return Ok(value);
        }
        match template.as_str().and_then(syntax::whole) {
            Some((source, _)) => {
                let source = self.chosen_branch(source);
                self.evaluate(source).ok_or_else(|| Box::new(self.late_value(source, name)))
            }
            None => {
                let text = Some(shown(&self.value(template, name)));
                Err(Box::new(LateValue { text, ..LateValue::new(name, "") }))
            }
        }
    }

    /// Returns the names for each item of a loop, with the item's name. If the items aren't known, one without a name
    /// stands for all, and the sentence says so.
    pub(super) fn items(&self, for_each: &Value, key: Option<&str>) -> (Vec<(Option<String>, Self)>, Option<String>) {
        let known = self.known(for_each).and_then(|_| expr::items(for_each, key, &self.scope).ok());
        if let Some(expr::Items::Known(items)) = known {
            let names = items.into_iter().map(|item| {
                let mut names = self.clone();
                names.scope.item = Some(item.value);
                names.late.remove("item");
                (Some(item.name), names)
            });
            return (names.collect(), None);
        }

        let (list, schema) = match self.definition(for_each, "list") {
            Ok(value) if value == json!([]) => return (Vec::new(), None),
            Ok(value) => (shown(&value), Value::Null),
            Err(late) => (self.placeholder(&late), late.schema["items"].clone()),
        };
        let item =
            LateValue { schema, is_entry: true, ..LateValue::new("item", format!("The current entry of {list}")) };
        let mut names = self.clone();
        names.late.insert("item".to_owned(), item);
        (vec![(None, names)], Some(format!("Do this for each entry of {list}, one after the other.")))
    }

    /// Renders a template, unless some of it is only known on the day.
    pub(super) fn known(&self, template: &Value) -> Option<Value> {
        let rendered = (!self.has_late(template)).then(|| expr::render(template, &self.scope).ok());
        rendered.flatten().map(|rendered| rendered.value)
    }

    /// Evaluates an expression without braces, unless some of it is only known on the day.
    pub(super) fn evaluate(&self, source: &str) -> Option<Value> {
        self.known(&format!("{{{{ {source} }}}}").into())
    }

    fn has_late(&self, template: &Value) -> bool {
        match template {
            Value::String(text) => syntax::references_of_text(text).iter().any(|it| self.is_late(it)),
            Value::Array(items) => items.iter().any(|item| self.has_late(item)),
            Value::Object(map) => map.values().any(|item| self.has_late(item)),
            Value::Null | Value::Bool(_) | Value::Number(_) => false,
        }
    }

    fn is_late(&self, reference: &Reference) -> bool {
        match (reference.root.as_str(), reference.key(0)) {
            ("steps", id) => id.is_none_or(|id| !self.scope.steps.contains_key(id)),
            ("run" | "chosen", _) => true,
            ("item", _) => self.late.contains_key("item"),
            ("host", key) => match &self.scope.host {
                Some(host) => key.is_some_and(|key| FACTS.contains(&key) && !host.facts.contains_key(key)),
                None => true,
            },
            (root @ ("inputs" | "vars"), Some(name)) => self.late.contains_key(&format!("{root}.{name}")),
            (root @ ("inputs" | "vars"), None) => self.late.keys().any(|key| key.starts_with(root)),
            _ => false,
        }
    }

    /// Renders the input `name`. A part that is wholly unknown becomes a table with the key [`UNKNOWN`].
    pub(super) fn value(&self, template: &Value, name: &str) -> Value {
        let text = match template {
            Value::Array(items) => return items.iter().map(|item| self.value(item, name)).collect(),
            Value::Object(map) => {
                return Value::Object(map.iter().map(|(key, item)| (key.clone(), self.value(item, key))).collect());
            }
            Value::String(text) => text,
            Value::Null | Value::Bool(_) | Value::Number(_) => return template.clone(),
        };
        let Some((source, _)) = syntax::whole(text) else {
            return self.known(template).unwrap_or_else(|| self.text(text, name, false).into());
        };
        let words = |wanted| match self.clause(source, wanted) {
            Clause::Open(words) => Some(words),
            Clause::Decided(_) => None,
        };
        match self.definition(template, name) {
            Ok(value) => value,
            Err(late) if late.text.is_some() => self.placeholder(&late).into(),
            Err(late) => json!({ UNKNOWN: self.placeholder(&late), IF_TRUE: words(true), IF_FALSE: words(false) }),
        }
    }

    /// Renders a text for people, such as a question.
    pub(super) fn prose(&self, template: &str) -> String {
        match self.known(&template.into()) {
            Some(value) => shown(&value),
            None => self.text(&self.without_statements(template), "value", true),
        }
    }

    /// Replaces the statements of a text with words.
    fn without_statements(&self, template: &str) -> String {
        let (mut out, mut rest) = (String::new(), template);
        while let Some((before, after)) = rest.split_once("{%").filter(|_| syntax::has_statements(rest)) {
            let Some((statement, after)) = after.split_once("%}") else { break };
            let statement = statement.trim_matches(['-', '+']).trim();
            let words = match statement.split_once(' ').unwrap_or((statement, "")) {
                ("if" | "elif", source) => match self.clause(source, true) {
                    Clause::Open(words) => format!("[Only if {words}: "),
                    Clause::Decided(true) => "[".to_owned(),
                    Clause::Decided(false) => "[Doesn't apply: ".to_owned(),
                },
                ("for", source) => {
                    format!("[For each of {}: ", self.phrase(source.split_once(" in ").map_or(source, |it| it.1)))
                }
                ("else", _) => "] [Otherwise: ".to_owned(),
                ("endif" | "endfor", _) => "] ".to_owned(),
                _ => String::new(),
            };
            out.push_str(if words.starts_with(']') { before.trim_end() } else { before });
            out.push_str(if statement.starts_with("elif") { "] " } else { "" });
            out.push_str(&words);
            rest = after.trim_start();
        }
        out + rest
    }

    /// Renders a string piece by piece.
    fn text(&self, template: &str, name: &str, is_prose: bool) -> String {
        let pieces = syntax::split(template).unwrap_or_else(|_| vec![Piece::Plain(template)]);
        let mut out = String::new();
        for (index, piece) in pieces.iter().enumerate() {
            let late = match piece {
                Piece::Plain(text) => {
                    out.push_str(text);
                    continue;
                }
                Piece::Template(text) => self.derived(text, &syntax::references_of_text(text), name),
                Piece::Expr(source, _) => match self.definition(&format!("{{{{{source}}}}}").into(), name) {
                    Ok(value) => {
                        out.push_str(&shown(&value));
                        continue;
                    }
                    Err(late) => *late,
                },
            };
            // A line that only quotes a step is that step's account of its findings, which the reader has made.
            let ends_line = pieces.get(index + 1).is_none_or(|it| matches!(it, Piece::Plain(t) if t.starts_with('\n')));
            let is_account = is_prose && ends_line && (out.is_empty() || out.ends_with('\n'));
            let text = match &late.step {
                Some(step) if is_account && late.schema["type"] == "string" => {
                    format!("Go over what you found in step {step}.")
                }
                _ => self.placeholder(&late),
            };
            out.push_str(&text);
        }
        out
    }

    /// Returns the text that is printed for a value.
    pub(super) fn placeholder(&self, late: &LateValue) -> String {
        let step = late.step.as_ref().map(|step| format!(" (step {step})")).unwrap_or_default();
        late.text.clone().unwrap_or_else(|| self.legend.mark(&late.name, format!("{}{step}.", late.meaning)))
    }

    /// Returns the part of `A if C else B` or `A or B` that counts, if that is known.
    fn chosen_branch<'s>(&self, source: &'s str) -> &'s str {
        let source = unwrapped(source);
        if let Some((first, rest)) = split_once(source, " if ") {
            let Some((test, second)) = split_once(rest, " else ") else { return source };
            return match self.clause(test, true) {
                Clause::Decided(holds) => self.chosen_branch(if holds { first } else { second }),
                Clause::Open(_) => source,
            };
        }
        let Some((first, second)) = split_once(source, " or ") else { return source };
        match self.clause(first, true) {
            Clause::Decided(holds) => self.chosen_branch(if holds { first } else { second }),
            // A constant only stands in for an empty value.
            Clause::Open(_) if self.evaluate(second).is_some_and(|value| value.is_string()) => first,
            Clause::Open(_) => source,
        }
    }

    /// Describes an expression that can't be evaluated. It gets `name`, unless it is only another value.
    pub(super) fn late_value(&self, source: &str, name: &str) -> LateValue {
        if let Some((first, rest)) = split_once(source, " if ")
            && let Some((test, second)) = split_once(rest, " else ")
            && let Clause::Open(test) = self.clause(test, true)
        {
            return LateValue::new(
                name,
                format!("{} if {test}, otherwise {}", self.phrase(first), self.phrase(second)),
            );
        }

        if [" if ", " and ", " or ", "not "].iter().all(|it| split_once(source, it).is_none())
            && let Some(words) = self.comparison(source, true)
        {
            return LateValue::new(name, format!("True if {words}"));
        }
        // A list of one value reads as that value.
        if let Some(inner) = source.strip_circumfix('[', ']')
            && !inner.contains([',', '[', ']'])
        {
            return self.late_value(inner.trim(), name);
        }

        let is_cosmetic = |filter: &&str| COSMETIC_FILTERS.contains(&filter.split('(').next().unwrap_or("").trim());
        let parts = split_top(source, "|");
        let filters: Vec<&str> = parts.iter().skip(1).copied().filter(|it| !is_cosmetic(it)).collect();
        let references = syntax::references_of_condition(source);
        let is_chain = |text: &str| [" ", "(", "~", "+", "-", "*", "/"].iter().all(|it| split_once(text, it).is_none());
        let chain = parts.first().zip(references.first()).filter(|(text, it)| {
            text.starts_with(&it.root) && is_chain(text) && (it.key(1) != Some("all") || it.root != "steps")
        });
        let Some((text, reference)) = chain else { return self.derived(source, &references, name) };

        let late = self.of_reference(reference, text);
        match filters[..] {
            [] => late,
            [end @ ("first" | "last")] => LateValue::new(end, format!("The {end} of {}", self.placeholder(&late))),
            ["length" | "count"] => LateValue::new("count", format!("The length of {}", self.placeholder(&late))),
            _ => self.derived(source, &references, name),
        }
    }

    /// Describes a value by the unknown values that it is computed from.
    fn derived(&self, source: &str, references: &[Reference], name: &str) -> LateValue {
        let mut from: Vec<String> = Vec::new();
        for reference in references.iter().filter(|it| self.is_late(it)) {
            let mut late = self.of_reference(reference, source);
            // The filters after `steps.ID.all` name the output in a string.
            if reference.root == "steps"
                && reference.key(1) == Some("all")
                && let Some((_, output)) = source.split_once("'outputs.")
            {
                late = self.field(&late, output.split(['\'', '.']).next().unwrap_or(output));
            }
            let placeholder = self.placeholder(&late);
            if !from.contains(&placeholder) {
                from.push(placeholder);
            }
        }

        let attribute = source.rsplit_once("map(attribute='").and_then(|(_, rest)| rest.split('\'').next());
        let from = from.join(" and ");
        let meaning = match attribute {
            _ if from.is_empty() => "Only known on the day".to_owned(),
            Some(attribute) if source.contains("selectattr") && !attribute.contains('.') => {
                let relation = if source.contains("'in',") { "is in" } else { "has" };
                format!("The {attribute} of each that {relation} {from}")
            }
            _ if source.contains("union(") => format!("All that are in one of {from}"),
            _ => format!("Follows from {from}"),
        };
        LateValue::new(name, meaning)
    }

    /// Describes the value of a reference in the expression `source`.
    fn of_reference(&self, reference: &Reference, source: &str) -> LateValue {
        let (root, key) = (reference.root.as_str(), reference.key(0).unwrap_or_default());
        let path = reference.path.as_slice();
        let after = |skipped: usize| path.get(skipped..).unwrap_or_default();
        let (start, path) = match (root, self.late.get(&format!("{root}.{key}")), self.late.get(root)) {
            (_, Some(late), _) => (late.clone(), after(1)),
            (_, None, Some(late)) => (late.clone(), path),
            ("steps", ..) => {
                let (step, schema) = self.steps.get(key).cloned().unzip();
                let schema = schema.flatten().cloned().unwrap_or_default();
                let found = LateValue { step, schema, ..LateValue::new(key, "All that you found") };
                let position = |word: &str| path.iter().position(|it| matches!(it, Segment::Key(key) if key == word));
                if position("outputs").is_none() && position("outcome").or(position("outcome_here")).is_some() {
                    let meaning = "How it ended: changed, unchanged, skipped or failed".to_owned();
                    return LateValue { name: format!("{key}_outcome"), meaning, schema: Value::Null, ..found };
                }
                (found, position("outputs").map_or(&[][..], |at| after(at + 1)))
            }
            ("run", ..) if key == "dir" => return LateValue::new("run_dir", "A new folder on your computer"),
            ("run", ..) => {
                return LateValue::new("run_id", "A name that you choose for this run, such as today's date");
            }
            ("chosen", ..) => return LateValue::new("chosen", "The option that you have chosen"),
            ("host", ..) => match fact(key) {
                Some(meaning) => return LateValue::new(key, meaning),
                None => (LateValue::new("host", "The machine that you work on"), after(usize::from(key == "vars"))),
            },
            _ => (LateValue::new(root, "Only known on the day"), path),
        };

        path.iter().fold(start, |late, segment| match segment {
            Segment::Key(key) => self.field(&late, key),
            Segment::Dynamic => {
                let which = if source.contains("[0]") { "first" } else { "matching" };
                let meaning = format!("The {which} entry of {}", self.placeholder(&late));
                LateValue { schema: late.schema["items"].clone(), is_entry: true, ..LateValue::new("entry", meaning) }
            }
        })
    }

    /// Describes a field of a table, if possible in the words of the manifest.
    fn field(&self, table: &LateValue, key: &str) -> LateValue {
        let schema = table.schema["properties"][key].clone();
        let is_vague = VAGUE_OUTPUTS.contains(&key) || table.is_entry || table.name == "host";
        let name = if is_vague { format!("{}_{key}", table.name) } else { key.to_owned() };
        let (meaning, step) = match schema["description"].as_str() {
            Some(text) if table.is_entry => (format!("Of {}: {}", self.placeholder(table), first_sentence(text)), None),
            Some(text) => (first_sentence(text), table.step.clone()),
            None => (format!("The {} of {}", key.replace('_', " "), self.placeholder(table)), None),
        };
        LateValue { name, meaning, step, schema, text: None, is_entry: false }
    }
}

/// Returns the first sentence of a description, without its full stop.
fn first_sentence(text: &str) -> String {
    let text = text.replace('\n', " ");
    text.split(". ").next().unwrap_or_default().trim_end_matches('.').to_owned()
}

/// Tells how to find out a fact about a machine.
fn fact(name: &str) -> Option<&'static str> {
    Some(match name {
        "os" => "The machine's ID in /etc/os-release, such as debian or ubuntu",
        "os_version" => "The machine's VERSION_ID in /etc/os-release, such as 12",
        "os_codename" => "The machine's VERSION_CODENAME in /etc/os-release, such as bookworm",
        "os_family" => "The family of the machine's system, such as debian",
        "arch" => "The output of `uname -m` on the machine",
        "package_arch" => "The output of `dpkg --print-architecture` on the machine",
        "hostname" => "The output of `hostname` on the machine",
        "kernel" => "The output of `uname -r` on the machine",
        "user" => "The user that you have logged in as",
        "uid" => "The output of `id -u` for the user that you have logged in as",
        "gid" => "The output of `id -g` for the user that you have logged in as",
        "default_address" => "The machine's own address: `src` in `ip route get 192.0.2.1`",
        "default_interface" => "The machine's network interface: `dev` in `ip route get 192.0.2.1`",
        "default_gateway" => "The machine's gateway: `via` in `ip route get 192.0.2.1`",
        "cpus" => "The output of `nproc` on the machine",
        "memory_mib" => "The machine's total memory in `free -m`",
        _ => return None,
    })
}
