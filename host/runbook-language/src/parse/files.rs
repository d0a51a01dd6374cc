//! Checks before the run that the controller files which steps name, such as sources and templates, exist.

use runbook_model::manifest::description::TEMPLATE;
use runbook_model::manifest::{Action, Power};
use serde_json::{Map, Value};

use crate::diagnostic::{Diagnostic, name_help};
use crate::expr::syntax::{is_template, undefined_names, uses};
use crate::expr::{self, Items, Scope};
use crate::parse::paths::join_path;
use crate::parse::steps::StepChecker;
use crate::plan::{Step, Transport, Uses};
use crate::prepare::controller_paths;
use crate::syntax::{Block as RawBlock, Step as RawStep};

/// The likelihood that earlier steps create a file on the controller.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FileCreation {
    /// No earlier step can create the file.
    No,
    /// An earlier step runs a command or writes on the controller, so it might create the file.
    Maybe,
    /// An earlier step names the file, and is assumed to create it.
    Named,
}

impl StepChecker<'_> {
    /// Evaluates the vars that have the same value in every run.
    pub(super) fn constants(&self) -> Map<String, Value> {
        let mut scope = Scope::default();
        for entry in self.declared.vars {
            let value = entry.value.to_json();
            if is_constant(&value, &scope)
                && let Ok(rendered) = expr::render(&value, &scope)
            {
                scope.vars.insert(entry.key.clone(), rendered.value);
            }
        }
        scope.vars
    }

    /// Checks that the controller files which a step names exist. `above` holds the steps before it.
    pub(super) fn check_files(
        &self,
        step: &RawStep,
        block: Option<&RawBlock>,
        action: &Action,
        above: &[Step],
        constants: &Map<String, Value>,
    ) {
        let Some(with) = &step.with else { return };
        let value = with.to_json();
        let of_block = block.is_some_and(|block| block.when.is_some() || block.unless.is_some());
        let may_be_skipped = step.when.is_some() || step.unless.is_some() || of_block;

        for (pointer, text) in controller_paths(&action.inputs, &value) {
            let mut paths = paths(step, &text, constants).into_iter();
            let missing = paths.find_map(|path| {
                let why = self.loader.files.check_exists(&join_path(&self.r.source.name, &path)).err()?;
                Some((path, why))
            });
            let Some((path, why)) = missing else {
                let variables = action.inputs["properties"][&pointer[1..]][TEMPLATE].as_str();
                let Some(variables) = variables.filter(|it| !value[it].is_string()) else { continue };
                for path in self::paths(step, &text, constants) {
                    let may_differ = || above.iter().any(|step| self.creates(step, &path) != FileCreation::No);
                    let problem = self.check_template(&path, variables, &value, || may_be_skipped || may_differ());
                    problem.into_iter().for_each(|it| self.r.report(&with.at(&pointer).span, it));
                }
                continue;
            };

            let message = format!("`{path}` cannot be read on this machine: {why}");
            let created = above.iter().map(|step| self.creates(step, &path)).max().unwrap_or(FileCreation::No);
            let diagnostic = match created {
                FileCreation::Named => continue,
                FileCreation::Maybe if !self.loader.files.is_strict() => Diagnostic::warning("missing-file", message)
                    .help("a step above must have made it by the time that this one begins"),
                FileCreation::Maybe | FileCreation::No if may_be_skipped => {
                    Diagnostic::warning("missing-file", message)
                        .help("it must be there in a run that does not skip this step")
                }
                FileCreation::Maybe => Diagnostic::error("missing-file", message)
                    .help("put it there; or, where a command above makes it, name it there: `creates = \"PATH\"`"),
                FileCreation::No => Diagnostic::error("missing-file", message)
                    .help("put it there; paths begin at the runbook's folder, unless they begin with `/` or `~/`"),
            };
            self.r.report(&with.at(&pointer).span, diagnostic);
        }
    }

    /// Reports the names that a template uses, and that the input `variables` lacks.
    fn check_template(
        &self,
        path: &str,
        variables: &str,
        with: &Value,
        is_unsure: impl Fn() -> bool,
    ) -> Vec<Diagnostic> {
        let given = Vec::from_iter(with[variables].as_object().into_iter().flat_map(Map::keys).map(String::as_str));
        let text = match self.loader.files.read_template(&join_path(&self.r.source.name, path)).transpose() {
            Ok(text) => text.unwrap_or_default(),
            Err(error) => return vec![Diagnostic::warning("missing-file", format!("`{path}` can't be read: {error}"))],
        };
        let faults = crate::expr::syntax::template_faults(&text).into_iter();
        let mut problems = Vec::from_iter(faults.map(|it| Diagnostic::warning("expression", format!("`{path}` {it}"))));
        for undefined in undefined_names(&text, &with[variables]) {
            let message = format!("`{path}` uses `{}`, which `with.{variables}` doesn't have", undefined.name);
            let diagnostic = match undefined.is_certain && !is_unsure() {
                true => Diagnostic::error("undefined-name", message),
                false => Diagnostic::warning("undefined-name", message),
            };
            problems.push(diagnostic.maybe_help(name_help(&undefined.name, "variables", given.iter().copied())));
        }
        problems
    }

    /// Estimates whether a step creates a file on the controller.
    fn creates(&self, step: &Step, path: &str) -> FileCreation {
        let (plugin, name) = match &step.uses {
            Uses::Action { plugin, action } => (plugin, action),
            Uses::None => return FileCreation::No,
            Uses::Include { runbook, .. } => {
                return runbook.steps.iter().map(|step| self.creates(step, path)).max().unwrap_or(FileCreation::No);
            }
        };
        let Some(action) = self.loader.catalog.manifest(plugin).and_then(|plugin| plugin.action(name)) else {
            return FileCreation::Maybe;
        };

        let hosts = step.hosts();
        let here =
            |name: &String| self.hosts.iter().any(|host| host.name == *name && host.transport == Transport::Local);
        let is_here = hosts.iter().any(here);
        let asks = |power: Power| action.asks.iter().any(|ask| ask.call == power);

        // Ignore the controller files that the step reads, since it doesn't create them.
        let mut with = step.with.clone();
        for (pointer, _) in controller_paths(&action.inputs, &step.with) {
            with.pointer_mut(&pointer).map(Value::take);
        }

        let by_a_person = hosts.is_empty() && step.cluster.is_none() && !asks(Power::ControllerRead);
        let file = path.rsplit('/').next().unwrap_or(path);
        // Any host of the inventory may be the controller under its network address, so an absolute path always counts.
        let is_named = path.starts_with('/') && mentions(&with, path)
            || (is_here || by_a_person || asks(Power::ControllerWrite)) && mentions(&with, file);
        if is_named {
            FileCreation::Named
        } else if is_here && asks(Power::SshChange) || asks(Power::ControllerWrite) {
            FileCreation::Maybe
        } else {
            FileCreation::No
        }
    }
}

/// Renders a path for each item of the step. Paths that can differ between runs are left out.
fn paths(step: &RawStep, text: &str, constants: &Map<String, Value>) -> Vec<String> {
    if !is_template(text) {
        return vec![text.to_owned()];
    }
    let mut scope = Scope { vars: constants.clone(), ..Scope::default() };
    let mut items = vec![None];
    if let Some(for_each) = &step.for_each {
        let for_each = for_each.to_json();
        let known = is_constant(&for_each, &scope).then(|| expr::items(&for_each, None, &scope));
        let Some(Ok(Items::Known(known))) = known else { return Vec::new() };
        items = known.into_iter().map(|item| Some(item.value)).collect();
    }

    let mut paths = Vec::new();
    for item in items {
        scope.item = item;
        if is_constant(&Value::String(text.to_owned()), &scope)
            && let Ok(Some(path)) = expr::text(text, &scope)
        {
            paths.push(path);
        }
    }
    paths
}

/// True if a value only uses names whose values are known before any run.
fn is_constant(value: &Value, scope: &Scope) -> bool {
    match value {
        Value::String(text) => uses(text).is_ok_and(|all| {
            all.iter().all(|(found, _)| {
                found.functions.is_empty()
                    && found.references.iter().all(|reference| match (reference.root.as_str(), reference.key(0)) {
                        ("vars", Some(name)) => scope.vars.contains_key(name),
                        ("item", _) => scope.item.is_some(),
                        _ => false,
                    })
            })
        }),
        Value::Array(items) => items.iter().all(|item| is_constant(item, scope)),
        Value::Object(map) => map.values().all(|value| is_constant(value, scope)),
        Value::Null | Value::Bool(_) | Value::Number(_) => true,
    }
}

/// True if a value contains a path or file name as a whole, not just as part of a longer name.
fn mentions(value: &Value, name: &str) -> bool {
    let is_name_char = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.');
    match value {
        Value::String(text) => text
            .match_indices(name)
            .any(|(at, _)| !text[..at].ends_with(is_name_char) && !text[at + name.len()..].starts_with(is_name_char)),
        Value::Array(items) => items.iter().any(|item| mentions(item, name)),
        Value::Object(map) => map.values().any(|value| mentions(value, name)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}
