//! Finds the steps that a run may reach, as far as its inputs and hosts tell beforehand.

use std::collections::BTreeSet;

use runbook_language::expr::{self, Scope};
use runbook_language::plan::{Runbook, Step, Uses};
use serde_json::Value;

use super::Session;

impl Session {
    /// Returns the selected steps, except those whose `when` or `unless` the inputs already rule out.
    pub(crate) fn steps_that_may_run(&self) -> Vec<&Step> {
        not_ruled_out(&self.runbook, self.selected_steps(), &self.scope())
    }

    /// Returns the steps that may run, also those in included runbooks, each with its path.
    pub(crate) fn all_steps_that_may_run(&self) -> Vec<(String, &Step)> {
        let mut found = Vec::new();
        collect(&self.runbook, self.selected_steps().collect(), self.scope(), "", &mut found);
        found
    }

    /// Returns the clusters that a run may need with these inputs and hosts.
    pub(crate) fn needed_clusters(&self) -> BTreeSet<String> {
        self.all_steps_that_may_run().into_iter().filter_map(|(_, step)| step.cluster.clone()).collect()
    }
}

fn collect<'r>(
    runbook: &'r Runbook,
    steps: Vec<(usize, &'r Step)>,
    mut scope: Scope,
    prefix: &str,
    found: &mut Vec<(String, &'r Step)>,
) {
    for (name, template) in runbook.steps.iter().flat_map(|step| &step.lets) {
        let value = early_value(template, &scope);
        set(&mut scope, "vars", name, value);
    }
    for step in not_ruled_out(runbook, steps.into_iter(), &scope) {
        if step.for_each.as_ref().and_then(|items| early_value(items, &scope)) == Some(Value::Array(Vec::new())) {
            continue;
        }
        let path = format!("{prefix}{}", step.id);
        found.push((path.clone(), step));
        let Uses::Include { runbook: included, .. } = &step.uses else { continue };
        let mut inner = scope.clone();
        for input in &included.inputs {
            let given = step.with.get(&input.name).map(|template| early_value(template, &scope));
            let default = || input.default.as_ref().and_then(|template| early_value(template, &scope));
            set(&mut inner, "inputs", &input.name, given.unwrap_or_else(default));
        }
        included.vars.keys().for_each(|name| set(&mut inner, "vars", name, None));
        collect(included, included.steps.iter().enumerate().collect(), inner, &format!("{path}/"), found);
    }
}

/// Gives an input or a var its value, or marks it as unknown.
fn set(scope: &mut Scope, root: &str, name: &str, value: Option<Value>) {
    let (path, values) = (format!("{root}.{name}"), if root == "vars" { &mut scope.vars } else { &mut scope.inputs });
    if let Some(value) = value {
        values.insert(name.to_owned(), value);
        scope.unknown.remove(&path);
    } else {
        values.remove(name);
        scope.unknown.entry(path).or_default();
    }
}

/// Returns the value of a template that doesn't depend on a run.
fn early_value(template: &Value, scope: &Scope) -> Option<Value> {
    let Some(text) = template.as_str() else {
        return Some(template.clone()).filter(|it| !it.to_string().contains("{{"));
    };
    let is_early = expr::syntax::references_of_text(text).iter().all(|reference| is_known_early(&reference.root));
    Some(expr::render(template, scope).ok().filter(|it| is_early && it.unknown.is_empty())?.value)
}

fn not_ruled_out<'r>(
    runbook: &Runbook,
    steps: impl Iterator<Item = (usize, &'r Step)>,
    scope: &Scope,
) -> Vec<&'r Step> {
    let is = |source: &Option<String>, value: bool| {
        let source = source.as_deref().filter(|source| expr::uses_only(source, is_known_early));
        source.is_some_and(|source| matches!(expr::condition(source, scope), Ok(Some(found)) if found == value))
    };
    let is_off = |when: &Option<String>, unless: &Option<String>| is(when, false) || is(unless, true);

    let mut is_off_by_block = vec![false; runbook.steps.len()];
    for block in runbook.blocks.iter().filter(|block| is_off(&block.when, &block.unless)) {
        is_off_by_block[block.first..block.end].fill(true);
    }
    let steps = steps.filter(|(index, _)| !is_off_by_block[*index]).map(|(_, step)| step);
    steps.filter(|step| !is_off(&step.when, &step.unless)).collect()
}

/// True for the names in expressions that don't depend on a run.
fn is_known_early(name: &str) -> bool {
    matches!(name, "inputs" | "vars" | "hosts")
}
