//! Describes what the runbooks and scripts of a pack would do, for a person who has to agree to them.
//!
//! The description is made from the files as they are written. It leaves out only comments and prose, so a key that is
//! added to the language is shown without a change here.

use runbook_language::parse::Mentions;
use runbook_model::text;
use runbook_model::words::safe;
use runbook_packs::pack::Pack;
use toml::{Table, Value};

use super::pack_files::{PackFiles, all_steps, file_name, possible_paths, tables};
use crate::catalog::Catalog;
use crate::frontend::Frontend;

/// The keys of a runbook that have no effect on its steps.
const INERT_KEYS: [&str; 4] = ["schema", "name", "description", "targets"];

/// The description of one file.
pub struct ReviewedFile {
    /// The path of the file.
    pub path: String,
    /// The lines, which are indented and safe to print. Lines that are quoted from a script begin with `|`.
    pub lines: Vec<String>,
}

/// Describes the runbooks of a pack, the files that they need, and its scripts.
pub fn review_pack(pack: &Pack, frontend: &Frontend) -> Vec<ReviewedFile> {
    let paths = PackFiles::of(pack).runnable();
    of_files(paths.into_iter().filter_map(|path| Some((path, pack.file(path)?))), pack, frontend)
}

pub(super) fn of_files<'a>(
    files: impl Iterator<Item = (&'a str, &'a [u8])>,
    pack: &Pack,
    frontend: &Frontend,
) -> Vec<ReviewedFile> {
    let files: Vec<_> = files.map(|(path, bytes)| (path, bytes, as_runbook(path, bytes))).collect();
    let steps = files.iter().filter_map(|(.., document)| document.as_ref()).flat_map(all_steps);
    let plugins = steps.filter_map(|step| Some(step.get("uses")?.as_str()?.split('/').next()?.to_owned())).collect();
    let mentions = Mentions { plugins, ..Mentions::default() };
    // Without the plugins, the rights of the steps are shown as unknown.
    let catalog = if files.is_empty() { None } else { Catalog::of_pack(&mentions, pack, frontend).ok() };

    let mut named = Vec::new();
    files.iter().filter_map(|(.., document)| document.as_ref()).for_each(|it| possible_paths(it, &mut named));

    let describe = |(path, bytes, document): &(&str, &[u8], Option<Table>)| {
        let mut review = Reviewer { catalog: catalog.as_ref(), lines: Vec::new() };
        document.iter().for_each(|document| review.runbook(document));
        // A runbook that a step uses as a script or a template is also shown as it is.
        if document.is_none() || named.iter().any(|name| file_name(name) == file_name(path)) {
            review.content(bytes);
        }
        ReviewedFile { path: (*path).to_owned(), lines: review.lines }
    };
    files.iter().map(describe).collect()
}

fn as_runbook(path: &str, bytes: &[u8]) -> Option<Table> {
    path.strip_suffix(".toml")?;
    let document: Table = text::read(bytes).ok()?.parse().ok()?;
    let has_steps = tables(&document, "step").next().is_some();
    has_steps.then_some(document)
}

struct Reviewer<'a> {
    catalog: Option<&'a Catalog>,
    lines: Vec<String>,
}

impl Reviewer<'_> {
    fn line(&mut self, depth: usize, text: &str) {
        self.lines.push(format!("{}{}", "  ".repeat(depth), safe(text).replace('\n', "\\n")));
    }

    fn quote(&mut self, depth: usize, text: &str) {
        text.lines().for_each(|line| self.line(depth, format!("| {line}").trim_end()));
    }

    fn content(&mut self, bytes: &[u8]) {
        // A shell runs a script even if some of its bytes aren't text.
        if bytes.starts_with(b"#!") || text::read(bytes).is_ok() {
            self.quote(1, &String::from_utf8_lossy(bytes));
        } else {
            self.line(1, &format!("{} bytes that aren't text, and can't be shown", bytes.len()));
        }
    }

    fn runbook(&mut self, document: &Table) {
        for (key, value) in document.iter().filter(|(key, _)| *key != "step" && !INERT_KEYS.contains(&key.as_str())) {
            match value.as_table() {
                Some(inputs) if key == "inputs" => inputs.iter().for_each(|(name, input)| self.input(name, input)),
                Some(entries) => entries.iter().for_each(|(name, it)| self.value(1, &format!("{key}.{name}"), it)),
                None => self.value(1, key, value),
            }
        }
        let default_hosts = document.get("defaults").and_then(|defaults| defaults.get("on"));
        tables(document, "step").for_each(|step| self.step(1, "step", step, default_hosts));
    }

    fn input(&mut self, name: &str, input: &Value) {
        let Some(mut input) = input.as_table().cloned() else { return self.value(1, &format!("input {name}"), input) };
        input.remove("description");
        let from = input.remove("from");
        self.value(1, &format!("input {name}"), &Value::Table(input));
        match from {
            Some(from) if from.get("command").is_some() => self.value(2, "runs on this computer", &from),
            Some(from) if from.get("prompt").is_some() => self.value(2, "asks", &from),
            Some(from) => self.value(2, "reads on this computer", &from),
            None => {}
        }
    }

    fn step(&mut self, depth: usize, kind: &str, step: &Table, default_hosts: Option<&Value>) {
        let word = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let hosts = step.get("on").or(default_hosts);
        let mut parts: Vec<String> = step.get("uses").map(word).into_iter().collect();
        parts.extend(step.get("include").map(|file| format!("includes {}", word(file))));
        parts.extend(hosts.map(|hosts| format!("on {}", word(hosts))));
        parts.extend(self.rights(step));
        let id = step.get("id").map(word).unwrap_or_default();
        self.line(depth, format!("{kind} {id}: {}", parts.join(", ")).trim_end());

        for (key, value) in step {
            match (key.as_str(), value) {
                ("id" | "uses" | "include" | "on" | "why" | "do" | "rescue", _) => {}
                ("with", Value::Table(with)) => with.iter().for_each(|(key, value)| self.value(depth + 1, key, value)),
                _ => self.value(depth + 1, key, value),
            }
        }
        let hosts = step.get("defaults").and_then(|defaults| defaults.get("on")).or(hosts);
        tables(step, "do").for_each(|inner| self.step(depth + 1, "step", inner, hosts));
        tables(step, "rescue").for_each(|inner| self.step(depth + 1, "rescue step", inner, hosts));
    }

    /// Says with whose rights a step's action works. `None` for a step without an action.
    fn rights(&self, step: &Table) -> Option<String> {
        let (plugin, action) = step.get("uses")?.as_str()?.split_once('/')?;
        let Some((catalog, action)) = self.catalog.and_then(|it| Some((it, it.find(plugin, action)?))) else {
            return Some("with unknown rights".to_owned());
        };
        // Only the standard plugins are known to honour the input.
        let declines = !catalog.is_third_party(plugin)
            && step.get("with").and_then(|with| with.get("privileged")?.as_bool()) == Some(false);
        Some(match step.get("as_user").and_then(Value::as_str) {
            Some(user) => format!("as {user}"),
            None if !declines && action.asks.iter().any(|ask| ask.privileged) => "as root".to_owned(),
            None => "not as root".to_owned(),
        })
    }

    /// Shows a value. A string of several lines is quoted in full, wherever it is nested.
    fn value(&mut self, depth: usize, key: &str, value: &Value) {
        match value {
            Value::String(text) if text.contains('\n') => {
                self.line(depth, &format!("{key}:"));
                self.quote(depth + 1, text);
            }
            Value::String(text) if !text.is_empty() => self.line(depth, &format!("{key}: {text}")),
            Value::Table(table) if value.to_string().contains('\n') => {
                table.iter().for_each(|(inner, value)| self.value(depth, &format!("{key}.{inner}"), value));
            }
            Value::Array(items) if value.to_string().contains('\n') => {
                items.iter().enumerate().for_each(|(at, value)| self.value(depth, &format!("{key}[{at}]"), value));
            }
            _ => self.line(depth, &format!("{key}: {value}")),
        }
    }
}
